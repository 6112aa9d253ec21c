"""`make compat` resumes, repeats what a change can touch, and asks why a test has failed."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.attempts import CAUSES, objection

from scripts.areas import can_touch

ROOT = Path(__file__).parents[2]
SEATA, CONSUL = "tests/compat/test_seata.py", "tests/compat/test_consul.py"


class Checkout:
    """A repository with two tests, of which that of Seata fails while `BROKEN` is set."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.git("init", "--initial-branch=main")
        self.write("pytest.ini", "[pytest]")
        self.write(".gitignore", "attempts.jsonl\n__pycache__")
        self.write(CAUSES, "")
        self.write(SEATA, "import os\ndef test(): assert 'BROKEN' not in os.environ")
        self.write(CONSUL, "def test(): pass")
        self.commit()

    def git(self, *words: str) -> str:
        command = ["git", "-c", "user.name=a", "-c", "user.email=a@example.invalid", *words]
        return subprocess.check_output(command, cwd=self.root, text=True).strip()

    def write(self, path: str, text: str) -> None:
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def commit(self) -> None:
        self.git("add", "--all")
        self.git("commit", "--no-gpg-sign", "--message=a")

    def run(self, *options: str, code: int = 0, **variables: str) -> set[str]:
        """Return the files whose tests have run."""
        plugins = "-p", "support.attempts", "-p", "xdist.plugin", "-p", "no:cacheprovider"
        env = {"PATH": os.environ["PATH"], "PYTHONPATH": f"{ROOT}:{ROOT / 'tests'}", **variables}
        done = subprocess.run(
            [sys.executable, "-m", "pytest", "-v", *plugins, "--attempts=attempts.jsonl", *options],
            cwd=self.root,
            env=env | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == code, done.stdout + done.stderr
        results = [
            line for line in done.stdout.splitlines() if "PASSED" in line or "FAILED" in line
        ]
        return {test for test in (SEATA, CONSUL) if any(test in line for line in results)}


@pytest.mark.stage("e2e")
def test_a_run_resumes_and_a_mended_failure_needs_its_cause(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path)
    failed_on = checkout.git("rev-parse", "--short=9", "HEAD")
    assert checkout.run("-n2", "--dist=loadgroup", code=1, BROKEN="1") == {SEATA, CONSUL}
    assert checkout.run() == {SEATA}
    assert checkout.run(code=1, CI="true") == set()
    cause = f"test = '{SEATA}::test'\ncommit = '{failed_on}'\nwhose = 'test'\nwhy = 'A variable.'"
    checkout.write(CAUSES, f"[[failure]]\n{cause}")
    assert checkout.run("-n2", CI="true") == set()

    checkout.write("src/ssgovern/protocols/seata/port.py", "")
    assert checkout.run() == checkout.run() == {SEATA}, "a pass without a commit does not count"
    checkout.commit()
    assert checkout.run() == {SEATA}
    assert checkout.run() == set()
    assert checkout.run("--again") == {SEATA, CONSUL}


@pytest.mark.parametrize(
    ("changed", "touched"),
    [
        ("src/ssgovern/core/registry/state.py", "dns consul upgrade"),
        ("src/ssgovern/protocols/consul/health.py", "consul upgrade"),
        ("a/file/that/no/rule/names", "dns consul upgrade"),
        ("tests/support/processes.py", "dns consul upgrade"),
        ("tests/compat/test_dns.py", "dns"),
        ("tests/unit/test_attempts.py", ""),
        ("CHANGELOG.md", ""),
        ("docs/en/reference/maturity.md", ""),
        ("docs/en/migrate/consul.md", "dns consul upgrade"),
    ],
)
def test_a_change_touches_every_area_unless_it_is_confined(changed: str, touched: str) -> None:
    names = "dns", "consul", "upgrade"
    assert [
        name for name in names if can_touch(changed, f"tests/compat/test_{name}.py")
    ] == touched.split()


def test_an_unknown_cause_must_be_a_known_fault_that_lost_nothing() -> None:
    unknown = {"whose": "unknown", "why": "A call hung.", "lost": "nothing", "known_fault": "a.md"}
    assert not objection(unknown)
    for change in ({"lost": "data"}, {"lost": ""}, {"known_fault": ""}, {"whose": "luck"}):
        assert objection(unknown | change)
