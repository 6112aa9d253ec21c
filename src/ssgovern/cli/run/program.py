"""Runs the program of `run` and passes signals on to it.

This module knows no registry. Signals that end a program are held until `end`; others are passed on
at once. Invariants: the program has the caller's standard streams; every child that ends is reaped,
also those that the first process of a container inherits.
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
from collections.abc import Sequence
from types import TracebackType
from typing import Self

_ENDING = (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT)
"""SIGQUIT tells nginx and others to finish their calls and end."""
_PASSED_ON = (
    signal.SIGHUP,
    signal.SIGUSR1,
    signal.SIGUSR2,
    signal.SIGWINCH,
    signal.SIGTTIN,
    signal.SIGTTOU,
)


class Program:
    """One program, from its start until it has ended. `async with` it, in the main thread."""

    def __init__(self, command: Sequence[str]) -> None:
        self._command = command
        self._process: subprocess.Popen[bytes] | None = None
        self._held: signal.Signals | None = None
        self._is_ending = False
        self.asked_to_end = asyncio.Event()
        """A signal to end has come; `end` passes it on."""
        self.hurried = asyncio.Event()
        """A second signal to end has come."""
        self.ended = asyncio.Event()
        self.code = 0
        """Its exit code; if a signal ended it, 128 plus the signal's number."""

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

    def start(self) -> None:
        """Start the program. Raises OSError if it cannot be."""
        # In a session of its own: a terminal's Ctrl-C comes to us alone, and the program can
        # still read from the terminal.
        self._process = subprocess.Popen(self._command, start_new_session=True)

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

    def end(self) -> None:
        """Pass on the signal that was held; further ones are passed on at once."""
        assert self._held is not None, "nobody asked for it"
        self._is_ending = True
        self._send(self._held)

    def _on_ending(self, number: signal.Signals) -> None:
        if self._is_ending:
            self._send(number)
        elif self._held is None:
            self._held = number
            self.asked_to_end.set()
        else:
            self._held = number
            self.hurried.set()

    def _send(self, number: signal.Signals) -> None:
        process = self._process
        if process is None or process.returncode is not None:
            return
        # The process is not reaped yet, so its id still belongs to this program.
        if number is signal.SIGINT:
            # As a terminal does: to the processes that the program started, too.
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
