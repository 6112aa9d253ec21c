"""Containers without an engine or image, for the tests that cannot wait for `make test-image`."""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import psutil

ROOT = Path(__file__).parents[2]
DATA = "/var/lib/ss-govern"
USER = 10001
EXIT_S_MAX = 60.0

_IMAGE_VARIABLES = {
    **dict(re.findall(r"(SS_GOVERN_\w+)=(\S+)", (ROOT / "Dockerfile").read_text())),
    "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin",
}


def has_users() -> bool:
    """Whether other users exist: the user namespace of `make compat` has only root."""
    return int(Path("/proc/self/uid_map").read_text().split()[2]) > USER


class Container:
    """One container, which keeps its own files in `folder`. Fill in its fields before `start`."""

    def __init__(self, folder: Path, network: Sequence[str]) -> None:
        self.variables: dict[str, str] = {}
        self.mounts: dict[str, Path] = {}
        """Volumes by their path below /etc or /var/lib."""
        self.hosts: dict[str, str] = {"localhost": "127.0.0.1"}
        self.log = folder / "log"
        self._folder, self._network = folder, network
        self._process: subprocess.Popen[bytes] | None = None
        for name in ("etc", "shm"):
            shutil.rmtree(folder / name, ignore_errors=True)
            (folder / name).mkdir(parents=True)
        (folder / "shm").chmod(0o1777)

    def _command(self, words: Sequence[str]) -> list[str]:
        steps: list[Sequence[object]] = [("hostname", self._folder.name)]
        steps += [("mount", "-t", "proc", "proc", "/proc")]
        steps += [("mount", "-t", "tmpfs", "tmpfs", "/var/lib")]
        own = {"/etc": self._folder / "etc", "/dev/shm": self._folder / "shm"}
        for path, source in {**own, **self.mounts}.items():
            steps += [("mkdir", "-p", path), ("mount", "--bind", source, path)]
        steps += [("mount", "-o", "remount,bind,ro", folder) for folder in ("/var/lib", "/")]
        script = "\n".join([*(shlex.join(map(str, step)) for step in steps), 'exec "$@"'])
        # The capability to read any file stands in for a world-readable interpreter.
        rights = "-all,+dac_read_search"
        as_user = (
            f"setpriv --reuid {USER} --regid {USER} --clear-groups --no-new-privs"
            f" --inh-caps={rights} --ambient-caps={rights} --bounding-set={rights} --pdeathsig KILL"
        )
        variables = {**_IMAGE_VARIABLES, "HOSTNAME": self._folder.name, **self.variables}
        return [
            *self._network,
            *("unshare", "--mount", "--pid", "--uts", "--kill-child", "sh", "-ec", script, "sh"),
            *("env", "-i", "-C", DATA),
            *(f"{key}={value}" for key, value in variables.items()),
            *(as_user.split() if has_users() else ()),
            *words,
        ]

    def start(self, arguments: Sequence[str], entrypoint: Sequence[str] | None = None) -> None:
        lines = (f"{address} {name}\n" for name, address in self.hosts.items())
        (self._folder / "etc/hosts").write_text("".join(lines))
        (self._folder / "etc/nsswitch.conf").write_text("hosts: files\n")
        with self.log.open("ab") as log:
            command = self._command([*(entrypoint or ["ss-govern"]), *arguments])
            self._process = subprocess.Popen(command, stdout=log, stderr=log)

    def exec(self, *words: str, given: str = "") -> str:
        """Run a further command, and return what it prints. Raises ConnectionError if it fails."""
        done = subprocess.run(
            self._command(words), input=given, capture_output=True, text=True, check=False
        )
        if done.returncode != 0:
            raise ConnectionError(done.stdout + done.stderr)
        return done.stdout

    def stop(self) -> int:
        """Send SIGTERM to the first process; return the exit code."""
        assert self._process is not None
        psutil.Process(self._process.pid).children()[0].terminate()
        return self.ended()

    def ended(self) -> int:
        assert self._process is not None
        return self._process.wait(EXIT_S_MAX)

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self.ended()
