"""Every test belongs to a target that CI runs, and a failure is named and contained."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from support.stages import TARGETS

ROOT = Path(__file__).parents[2]

SHARING = """
import pytest

@pytest.fixture(scope="module")
def cluster():
    return []

def test_breaks(cluster):
    cluster.append("killed")
    raise TimeoutError("no primary")

def test_next(cluster):
    print("the next test runs")
    assert not cluster
    cluster.append("used")

def test_shares(cluster):
    assert cluster == ["used"]
"""


def python(folder: Path, *arguments: str) -> tuple[int, str]:
    done = subprocess.run(
        [sys.executable, "-u", *arguments],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(ROOT / "tests"), "PYTEST_ADDOPTS": ""},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    return done.returncode, done.stdout


def run_pytest(folder: Path, *options: str) -> tuple[int, str]:
    (folder / "pytest.ini").write_text("[pytest]")
    plugins = ("--disable-plugin-autoload", "-p", "support.stages", "-p", "support.failures")
    return python(folder, "-m", "pytest", "-q", *plugins, *options)


def write_test(folder: Path, name: str, mark: str = "") -> None:
    path = folder / "tests" / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"import pytest\n{mark and f'@pytest.mark.{mark}'}\ndef test(): pass\n")


def test_the_workflow_runs_every_target() -> None:
    """Each stage has a target in the Makefile, and each such target has a job."""
    targets = set(
        re.findall(r"^(test[\w-]*|oldest|compat):", (ROOT / "Makefile").read_text(), re.M)
    )
    jobs = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())["jobs"]
    in_ci = set(jobs["test"]["strategy"]["matrix"]["target"])
    assert {"run": ".ci/run compat"} in jobs["compat"]["steps"]
    assert jobs["image"]["steps"][-1]["run"].endswith("make test-image")
    assert targets >= set(TARGETS.values())
    assert targets == in_ci | {"compat", "test-image", "test-rest", "test-all"}


def test_a_run_fails_if_it_missed_a_test(tmp_path: Path) -> None:
    """New files get a stage by their folder, and the summary compares what ran with what exists."""
    write_test(tmp_path, "new_folder/test_a.py")
    write_test(tmp_path, "unit/test_b.py", "slow")
    write_test(tmp_path, "integration/new_area/test_c.py")
    write_test(tmp_path, "integration/test_d.py", "stage('smoke')")
    (tmp_path / "test").mkdir()
    summarize = (str(ROOT / "scripts/summarize_tests.py"), "test")

    run_pytest(tmp_path, "--count-stages=test/stages.json", "--stage=fast", "--junitxml=test/a.xml")
    stages = json.loads((tmp_path / "test/stages.json").read_text())
    assert {name for name, (_, size) in stages.items() if size} == {"fast", "sim", "e2e", "smoke"}
    code, output = python(tmp_path, *summarize)
    assert code == 1
    assert "0 tests of the stage smoke ran, instead of 1" in output

    run_pytest(tmp_path, "--stage=smoke", "--junitxml=test/b.xml")
    code, output = python(tmp_path, *summarize)
    assert code == 0
    assert re.search(r"smoke: 1 passed.*make test-e2e +1 ", output, re.DOTALL)


@pytest.mark.parametrize("mark", ["long", "stage('smok')"])
def test_a_test_without_a_target_is_rejected(tmp_path: Path, mark: str) -> None:
    """A mark cannot take a test out of all targets."""
    write_test(tmp_path, "unit/test_a.py", mark)
    code, output = run_pytest(tmp_path, "--stage=fast")
    assert code == pytest.ExitCode.USAGE_ERROR
    assert "no target runs tests/unit/test_a.py::test" in output


def test_a_failure_is_named_at_once_and_ends_shared_fixtures(tmp_path: Path) -> None:
    """The next test gets a new cluster, which the tests after it share again."""
    (tmp_path / "test_a.py").write_text(SHARING)
    _, output = run_pytest(tmp_path, "-s")
    named = output.index("FAILED in call: test_a.py::test_breaks: TimeoutError: no primary")
    assert named < output.index("the next test runs")
    assert "1 failed, 2 passed" in output
