"""Runs `ss-govern` in a fork of a process that has already imported a node's code.

Importing is three quarters of the processor time that a node needs to start, and the tests start
hundreds. The fork runs the command's own `main` with the caller's environment, in a process of its
own. Forks share one hash seed and cannot reveal a missing import, so the tests of the command line,
of installations and of demos start fresh interpreters.
"""

from __future__ import annotations

import multiprocessing
import os
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

_FORKS = multiprocessing.get_context("forkserver")
_FORKS.set_forkserver_preload(
    [
        "uvloop",
        "ssgovern.cli.app",
        "ssgovern.cli.server",
        "ssgovern.node.server",
        "ssgovern.node.http",
        "ssgovern.node.membership.cluster",
    ]
)


class ForkedCommand:
    """A running command, with the methods of `subprocess.Popen` that tests need."""

    def __init__(self, arguments: Sequence[str], log: Path) -> None:
        """Start the command; its standard error is appended to `log`."""
        self._arguments = arguments
        self._process = _FORKS.Process(
            target=_run, args=(arguments, dict(os.environ), log), daemon=True
        )
        self._process.start()
        self.pid = self._process.pid

    def poll(self) -> int | None:
        return self._process.exitcode

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def wait(self, timeout: float) -> int:
        self._process.join(timeout)
        if (code := self.poll()) is None:
            raise subprocess.TimeoutExpired(self._arguments, timeout)
        return code


def _run(arguments: Sequence[str], environment: dict[str, str], log: Path) -> None:
    from ssgovern.cli import main

    os.environ.clear()
    os.environ.update(environment)
    with Path(os.devnull).open("wb") as nowhere, log.open("ab") as errors:
        os.dup2(nowhere.fileno(), 1)
        os.dup2(errors.fileno(), 2)
    sys.argv = [main.__file__, *arguments]
    main.main()
