"""Follows a tutorial as its reader does, in one shell, with only the ports replaced.

A block that begins with `# NAME` is a file. In a `console` block, each command is followed by its
output, in which `...` stands for anything.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from support.ports import free_port
from support.waiting import wait_until

DOCS = Path(__file__).parents[2] / "docs"
_PORT = re.compile(r"\b(742[01]|800[012]|8080|8848)\b")
_REPEATED = ("curl", "ss-govern get", "ss-govern telemetry")
"""Commands that change nothing, which a reader repeats until a program has started."""


def blocks(page: str) -> list[tuple[str, str]]:
    """Return the language and the text of each block of code."""
    text = (DOCS / page).read_text("utf-8")
    return re.findall(r"^```(\w*)\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


class Reader:
    """A shell in a folder."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._printed = folder, ""
        self._ports: dict[str, str] = {}

    def moved(self, text: str) -> str:
        """Replace the ports by free ones, in the same order."""
        if not self._ports:
            written = ("7420", "7421", "8000", "8001", "8002", "8080", "8848")
            free = sorted(str(free_port()) for _ in written)
            self._ports = dict(zip(written, free, strict=True))
        return _PORT.sub(lambda found: self._ports[found[0]], text)

    def follow(self, page: str, variables: Mapping[str, str] = {}) -> None:
        """Save the page's files and run its commands."""
        own = {"SS_GOVERN_SERVER": "127.0.0.1:7420", "no_proxy": "127.0.0.1", **variables}
        environ = os.environ | {name: self.moved(value) for name, value in own.items()}
        environ["PATH"] = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        with subprocess.Popen(
            ["bash"], cwd=self._folder, env=environ, start_new_session=True, **pipes
        ) as self._shell:
            try:
                for language, text in blocks(page):
                    self._read(language, self.moved(text))
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(self._shell.pid, signal.SIGKILL)

    def _read(self, language: str, text: str) -> None:
        if name := re.match(r"# (\w+\.\w+)\n", text):
            (self._folder / name[1]).write_text(text)
        if language != "console":
            return
        for command, shown in re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", text, re.MULTILINE):
            if command.startswith("ss-govern server") and " --port " not in command:
                ports = self.moved("--port 7420 --http-port 7421")
                self._run(command.replace("server", f"server {ports}", 1))
                self._check("ss-govern status", "", is_repeated=True)
            else:
                is_repeated = bool(shown) and command.startswith(_REPEATED)
                self._check(command, shown, is_repeated=is_repeated)

    def _check(self, command: str, shown: str, *, is_repeated: bool) -> None:
        parts = (re.escape(" ".join(part.split())) for part in (shown or "...").split("..."))
        pattern = ".*".join(parts)

        def holds() -> bool:
            return self._run(command) == 0 and bool(re.fullmatch(pattern, self._printed))

        if is_repeated:
            wait_until(holds, lambda: (command, self._printed), 180)
        else:
            assert holds(), (command, self._printed)

    def _run(self, command: str) -> int:
        assert self._shell.stdin is not None
        assert self._shell.stdout is not None
        # A new file each time, because a program in the background keeps writing to its own.
        self._shell.stdin.write(f"rm -f .out; {{ {command}\n}} > .out 2>&1 < /dev/null; echo $?\n")
        self._shell.stdin.flush()
        code = int(self._shell.stdout.readline())
        self._printed = " ".join((self._folder / ".out").read_text().split())
        return code
