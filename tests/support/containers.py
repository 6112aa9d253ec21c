"""Containers without an engine: namespaces, a read-only root, volumes and a user of their own."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import psutil

from support.waiting import wait_until

ROOT = Path(__file__).parents[2]
DATA = "/var/lib/ss-govern"
USER = 10001
EXIT_S_MAX = 60.0


class Image(NamedTuple):
    root: Path | None
    """The unpacked image, or None for this machine's own files."""
    variables: Mapping[str, str]
    entrypoint: Sequence[str]
    health_check: Sequence[str]


CHECKOUT = Image(
    None,
    {
        **dict(re.findall(r"(SS_GOVERN_\w+)=(\S+)", (ROOT / "Dockerfile").read_text())),
        "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin",
    },
    ["ss-govern"],
    ["python", str(ROOT / "deploy/healthcheck.py")],
)
"""Stands in for the image in the tests that do not build it."""


def has_users() -> bool:
    """Whether other users exist: the user namespace of `make compat` has only root."""
    return int(Path("/proc/self/uid_map").read_text().split()[2]) > USER


class Container:
    """One container, which keeps its own files in `folder`. Fill in its fields before `start`."""

    def __init__(self, image: Image, folder: Path, network: Sequence[str]) -> None:
        self.variables: dict[str, str] = {}
        self.mounts: dict[str, Path] = {}
        """Volumes by their path below /etc or /var/lib."""
        self.user = USER, USER
        self.hosts: dict[str, str] = {"localhost": "127.0.0.1"}
        self.log = folder / "log"
        self.image, self._folder, self._network = image, folder, network
        self._process: subprocess.Popen[bytes] | None = None
        for name in ("etc", "shm"):
            shutil.rmtree(folder / name, ignore_errors=True)
            (folder / name).mkdir(parents=True)
        (folder / "shm").chmod(0o1777)
        if image.root is not None:
            shutil.copytree(image.root / "etc", folder / "etc", symlinks=True, dirs_exist_ok=True)

    def _command(self, words: Sequence[str]) -> list[str]:
        root = self.image.root or Path("/")
        steps: list[Sequence[object]] = [("hostname", self._folder.name)]
        if self.image.root is not None:
            steps += [("mount", "--bind", root, root), ("mount", "--rbind", "/dev", root / "dev")]
        steps += [("mount", "-t", "proc", "proc", root / "proc")]
        steps += [("mount", "-t", "tmpfs", "tmpfs", root / "var/lib")]
        own = {"/etc": self._folder / "etc", "/dev/shm": self._folder / "shm"}
        for path, source in {**own, **self.mounts}.items():
            steps += [
                ("mkdir", "-p", root / path[1:]),
                ("mount", "--bind", source, root / path[1:]),
            ]
        steps += [("mount", "-o", "remount,bind,ro", each) for each in (root / "var/lib", root)]
        script = "\n".join([*(shlex.join(map(str, each)) for each in steps), 'exec "$@"'])
        # The capability to read any file stands in for a world-readable interpreter.
        rights = "-all" if self.image.root else "-all,+dac_read_search"
        as_user = (
            f"setpriv --reuid {self.user[0]} --regid {self.user[1]} --clear-groups --no-new-privs"
            f" --inh-caps={rights} --ambient-caps={rights} --bounding-set={rights} --pdeathsig KILL"
        )
        variables = {**self.image.variables, "HOSTNAME": self._folder.name, **self.variables}
        return [
            *self._network,
            *("unshare", "--mount", "--pid", "--uts", "--kill-child", "sh", "-ec", script, "sh"),
            *("chroot", str(root), "env", "-i", "-C", DATA),
            *(f"{key}={value}" for key, value in variables.items()),
            *(as_user.split() if has_users() else ()),
            *words,
        ]

    def start(self, arguments: Sequence[str], entrypoint: Sequence[str] | None = None) -> None:
        lines = (f"{address} {name}\n" for name, address in self.hosts.items())
        (self._folder / "etc/hosts").write_text("".join(lines))
        (self._folder / "etc/nsswitch.conf").write_text("hosts: files\n")
        with self.log.open("ab") as log:
            command = self._command([*(entrypoint or self.image.entrypoint), *arguments])
            self._process = subprocess.Popen(command, stdout=log, stderr=log)

    def exec(self, *words: str, given: str = "") -> str:
        """Run a further command, and return what it prints. Raises ConnectionError if it fails."""
        done = subprocess.run(
            self._command(words), input=given, capture_output=True, text=True, check=False
        )
        if done.returncode != 0:
            raise ConnectionError(done.stdout + done.stderr)
        return done.stdout

    def until_healthy(self) -> None:
        wait_until(lambda: not self.exec(*self.image.health_check), self.log.read_text, 180)

    def first_process(self) -> list[int]:
        assert self._process is not None
        return children_of(self._process.pid)

    def stop(self) -> int:
        """Send SIGTERM to the first process; return the exit code."""
        os.kill(self.first_process()[0], signal.SIGTERM)
        return self.ended()

    def ended(self) -> int:
        assert self._process is not None
        return self._process.wait(EXIT_S_MAX)

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self.ended()


def children_of(pid: int) -> list[int]:
    return [each.pid for each in psutil.Process(pid).children()]
