"""Runs `ss-govern` in a fork of a process that has already imported the code of its commands.

Importing is most of the processor time that a node or a short command needs, and the tests start
hundreds of each. The fork runs the command's own `main` with the caller's environment, in a process
of its own. Forks share one hash seed and cannot reveal a missing import, so the tests of
installations, extensions, demos and other commands that start processes use fresh interpreters.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from multiprocessing.connection import Connection, wait
from pathlib import Path
from typing import IO, Any

from ssgovern.cli import main
from ssgovern.cli.app import _commands

EXIT_S_MAX = 120.0
CLOCK_SHIFT = "TEST_CLOCK_SHIFT_S"
"""The variable with the seconds that a fork adds to its wall clock."""

_FORKS = multiprocessing.get_context("forkserver")
_FORKS.set_forkserver_preload(
    [
        *(load().callback.__module__ for load, _ in _commands().values()),
        "uvloop",
        "ssgovern.cli.app",
        "ssgovern.server.node.process",
        "ssgovern.server.node.http",
        "ssgovern.server.node.membership.cluster",
    ]
)
# Starting a fork polls all other forks, and two threads must not read the same exit code.
_POLLING = threading.Lock()


class ForkedCommand:
    """A running command, with the methods of `subprocess.Popen` that tests need."""

    def __init__(
        self,
        arguments: Sequence[str],
        *,
        stdin: IO[Any] | None = None,
        stdout: IO[Any] | None = None,
        stderr: IO[Any] | None = None,
        env: Mapping[str, str] = os.environ,
        cwd: Path | None = None,
    ) -> None:
        """Start the command. A stream that is not given is the null device."""
        self._arguments = arguments
        with ExitStack() as opened:
            null = opened.enter_context(Path(os.devnull).open("r+b"))
            # A `Connection` is the wrapper in which multiprocessing passes a descriptor on.
            streams = [
                opened.enter_context(Connection(os.dup((stream or null).fileno())))
                for stream in (stdin, stdout, stderr)
            ]
            self._process = _FORKS.Process(
                target=_run, args=(arguments, streams, dict(env), cwd or Path.cwd()), daemon=True
            )
            with _POLLING:
                self._process.start()
        self.pid = self._process.pid

    def poll(self) -> int | None:
        with _POLLING:
            return self._process.exitcode

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def wait(self, timeout: float = EXIT_S_MAX) -> int:
        wait([self._process.sentinel], timeout)
        if (code := self.poll()) is None:
            raise subprocess.TimeoutExpired(self._arguments, timeout)
        return code


def run_forked(
    *arguments: str, typed: str = "", env: Mapping[str, str] = os.environ, cwd: Path | None = None
) -> subprocess.CompletedProcess[str]:
    """Run a command to its end, with `typed` as its standard input."""
    with ExitStack() as opened:
        stdin, stdout, stderr = (opened.enter_context(tempfile.TemporaryFile("w+")) for _ in "012")
        stdin.write(typed)
        stdin.seek(0)
        command = ForkedCommand(
            arguments, stdin=stdin, stdout=stdout, stderr=stderr, env=env, cwd=cwd
        )
        opened.callback(command.kill)
        code = command.wait()
        stdout.seek(0)
        stderr.seek(0)
        return subprocess.CompletedProcess(arguments, code, stdout.read(), stderr.read())


def _run(
    arguments: Sequence[str], streams: list[Connection], env: dict[str, str], cwd: Path
) -> None:
    os.environ.clear()
    os.environ.update(env)
    os.chdir(cwd)
    if CLOCK_SHIFT in env:
        _shift_clock(int(env[CLOCK_SHIFT]))
    for number, stream in enumerate(streams):
        os.dup2(stream.fileno(), number)
        stream.close()
    # The inherited objects are closed, or remember the positions of other files.
    sys.stdin = os.fdopen(0, closefd=False)
    sys.stdout = os.fdopen(1, "w", closefd=False)
    sys.stderr = os.fdopen(2, "w", buffering=1, errors="backslashreplace", closefd=False)
    sys.argv = [main.__file__, *arguments]
    main.main()


def _shift_clock(shift_s: int) -> None:
    real_ns = time.time_ns
    time.time_ns = lambda: real_ns() + shift_s * 10**9
    time.time = lambda: time.time_ns() / 1e9
