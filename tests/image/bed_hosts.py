"""The hosts of the test bed in `bed/`, and a terminal into which tests paste the manual's recipes.

With `BED=keep`, the hosts stay after the tests, and the next run uses them again. Remove them with
`tests/image/bed/host.sh remove engine h1 h2 h3 h4 lan`. Their logs are in `.compat/logs/image/`.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path

import pytest
from support.hosts import in_network

ROOT = Path(__file__).parents[2]
CACHE, RUN = ROOT / ".compat/image", ROOT / ".compat/image-run"
WAIT_S = 900
_HOST = ROOT / "tests/image/bed/host.sh"


def host(*words: str) -> None:
    subprocess.run([_HOST, *words], check=True)


def kubernetes(*words: str) -> None:
    subprocess.run([_HOST.with_name("kubernetes.sh"), *words], stdout=subprocess.PIPE, check=True)


@contextmanager
def hosts(*names: str) -> Iterator[bool]:
    """Skip if the machine refuses the bed. Yields whether the hosts must still be started."""
    checked = subprocess.run([_HOST, "check"], capture_output=True, text=True, check=False)
    if checked.returncode:
        pytest.skip(checked.stdout + checked.stderr)
    if os.environ.get("BED") == "keep":
        yield not (RUN / names[-1]).exists()
        return
    host("remove", *names)
    later = [_HOST, "remove_later", *names]
    with subprocess.Popen(later, stdin=subprocess.PIPE, start_new_session=True) as remover:
        yield True
    assert remover.returncode == 0


def recipe(page: str, words: str) -> str:
    """Return the one block of a page that has these words. Both languages must agree on it."""
    (found,) = {
        block.partition("\n")[2]
        for language in ("en", "zh")
        for block in (ROOT / "docs" / language / page).read_text("utf-8").split("```")[1::2]
        if words in block
    }
    return found


class Terminal:
    """A shell with this machine's files, in the network of a host, or else in the machine's."""

    def __init__(self, host: str | None, folder: Path, **variables: str) -> None:
        self.folder, self._host = folder, host
        programs = Path(sys.executable).parent, folder / "bin", CACHE / "tools/bin", os.defpath
        self.variables = {"HOME": str(folder), "PATH": ":".join(map(str, programs)), **variables}
        if not (folder / "deploy").exists():
            (folder / "deploy").symlink_to(ROOT / "deploy")
        (folder / "resolv.conf").write_text("nameserver 10.77.0.1\nsearch cluster.local\n")

    def _namespace(self) -> Path:
        return Path(f"/proc/{int((RUN / f'{self._host}/pid').read_text())}/ns/net")

    def network(self) -> AbstractContextManager[None]:
        """Move this thread into the terminal's network."""
        return in_network(self._namespace()) if self._host else nullcontext()

    def start(self, script: str) -> subprocess.Popen[str]:
        """Start a script. `terminate` ends all of its processes."""
        command = ["timeout", str(WAIT_S), "bash", "-eo", "pipefail", "-c", script]
        if self._host:
            resolver = "sh", "-ec", 'mount --bind resolv.conf /etc/resolv.conf; exec "$@"', "sh"
            command[:0] = "nsenter", f"--net={self._namespace()}", "unshare", "--mount", *resolver
        return subprocess.Popen(
            command,
            cwd=self.folder,
            env=self.variables,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def attempt(self, script: str, given: str = "") -> tuple[int, str]:
        """Run a script until its first failure. Return its exit code and all of its output."""
        with self.start(script) as process:
            try:
                output = process.communicate(given)[0]
            finally:
                process.terminate()
        return process.returncode, output

    def run(self, script: str, given: str = "") -> str:
        code, output = self.attempt(script, given)
        assert code == 0, f"{script}\n{output}"
        return output

    def until(self, script: str) -> str:
        """Repeat a script until it succeeds."""
        return self.run(f"until {script}; do sleep 2; done")
