"""Supervises the program that `run` starts, and forwards signals to it.

This module knows nothing about the registry. A termination signal is held back until `Program.end`
is called. Other signals are forwarded immediately.

Invariants: the program inherits the standard streams that are not replaced; every child process is
reaped, including the orphans that this process inherits when it is PID 1 of a container; on
Linux, the program's process group gets SIGTERM when this process ends, even by SIGKILL.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from types import TracebackType
from typing import Self

_ENDING = (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT)
"""Termination signals. Nginx and others use SIGQUIT for graceful shutdown."""
_PASSED_ON = (
    signal.SIGHUP,
    signal.SIGUSR1,
    signal.SIGUSR2,
    signal.SIGWINCH,
    signal.SIGTTIN,
    signal.SIGTTOU,
)


class Program:
    """A supervised child process. Use with `async with`, in the main thread."""

    def __init__(self, command: Sequence[str]) -> None:
        self._command = command
        self._process: subprocess.Popen[bytes] | None = None
        self._held: signal.Signals | None = None
        self._is_ending = False
        self._lifeline: Sequence[int] = ()
        self.stop_requested = asyncio.Event()
        """Set by the first termination signal, which `end` forwards."""
        self.stop_forced = asyncio.Event()
        """Set by a second termination signal."""
        self.ended = asyncio.Event()
        self.code = 0
        """The program's exit code, or 128 plus the number of the signal that killed it."""

    def __repr__(self) -> str:
        return f"<Program {self._command[0]} pid={self._process and self._process.pid}>"

    async def __aenter__(self) -> Self:
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGCHLD, self._reap)
        for number in _ENDING:
            loop.add_signal_handler(number, self._on_ending, number)
        for number in _PASSED_ON:
            loop.add_signal_handler(number, self._send, number)
        return self

    def start(self, descriptors: Mapping[int, int], variables: Mapping[str, str]) -> int:
        """Start the program and return its pid. Raises OSError.

        `descriptors` replace its standard output (1) and error (2).
        """
        # Start a new session, so that the terminal's Ctrl-C does not reach the program directly.
        # The program can still read from the terminal.
        self._process = subprocess.Popen(
            self._command,
            stdout=descriptors.get(1),
            stderr=descriptors.get(2),
            env={**os.environ, **variables},
            start_new_session=True,
        )
        self._lifeline = _open_lifeline(self._process.pid)
        return self._process.pid

    def send_signal(self, number: signal.Signals) -> None:
        """Send the program a signal, if it runs."""
        if self._process is not None and not self.ended.is_set():
            self._send(number)

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        loop = asyncio.get_running_loop()
        for number in (*_ENDING, *_PASSED_ON, signal.SIGCHLD):
            loop.remove_signal_handler(number)
        self.send_signal(signal.SIGTERM)
        for descriptor in self._lifeline:
            os.close(descriptor)

    def end(self) -> None:
        """Send the program the termination signal that was held back.

        From now on, termination signals are forwarded at once.
        """
        assert self._held is not None, "end() requires a held termination signal"
        self._is_ending = True
        self._send(self._held)

    def _on_ending(self, number: signal.Signals) -> None:
        if self._is_ending:
            self._send(number)
        elif self._held is None:
            self._held = number
            self.stop_requested.set()
        else:
            self._held = number
            self.stop_forced.set()

    def _send(self, number: signal.Signals) -> None:
        process = self._process
        if process is None or process.returncode is not None:
            return
        # Signalling by pid is safe, because the pid cannot be reused until the process is reaped.
        if number is signal.SIGINT:
            # Signal the whole process group, as a terminal does.
            os.killpg(process.pid, number)
        else:
            os.kill(process.pid, number)

    def _reap(self) -> None:
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            process = self._process
            if process is not None and pid == process.pid:
                code = os.waitstatus_to_exitcode(status)
                process.returncode = code
                self.code = code if code >= 0 else 128 - code
                self.ended.set()


def _open_lifeline(group: int) -> Sequence[int]:
    """Return a pipe whose closing makes the kernel send SIGTERM to a process group.

    Closing either end signals the owner of the other, and the kernel closes both at this process's
    death. SIGKILL would leave a server's workers behind. `PR_SET_PDEATHSIG` would need code after a
    fork, which gRPC's fork handlers do not survive.
    """
    if sys.platform != "linux":
        return ()
    ends = os.pipe()
    for end in ends:
        fcntl.fcntl(end, fcntl.F_SETOWN, -group)
        fcntl.fcntl(end, fcntl.F_SETSIG, signal.SIGTERM)
        fcntl.fcntl(end, fcntl.F_SETFL, os.O_ASYNC)
    return ends
