"""The signals that operate a running gateway: SIGHUP for its log, and SIGUSR2 for an upgrade."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from typing import NoReturn, Self

from ssgovern.errors import ConfigError, UnavailableError
from ssgovern.gateway.envoy.supervisor import EnvoySupervisor


class OperatorSignals:
    """Use with `with`."""

    def __init__(self, announce: Callable[[str], object]) -> None:
        self.is_upgrading = False
        self._announce = announce
        self._events = {signal.SIGHUP: asyncio.Event(), signal.SIGUSR2: asyncio.Event()}

    def __enter__(self) -> Self:
        for number, event in self._events.items():
            asyncio.get_running_loop().add_signal_handler(number, event.set)
        return self

    def __exit__(self, *_: object) -> None:
        for number in self._events:
            asyncio.get_running_loop().remove_signal_handler(number)
            # The next program inherits this, and is then safe until it has its own handlers.
            signal.signal(number, signal.SIG_IGN)

    async def reopen_logs(self, envoy: EnvoySupervisor) -> None:
        """Make Envoy reopen its access log after each SIGHUP, until cancelled."""
        if envoy.is_adopted:
            # A SIGHUP may have come while no agent listened.
            self._events[signal.SIGHUP].set()
        while True:
            await self._next(signal.SIGHUP)
            try:
                await envoy.admin("/reopen_logs", "POST")
            except UnavailableError as error:
                self._announce(f"the access log was not reopened: {error}")
            else:
                self._announce("Envoy reopens the access log, if there is one")

    async def wait_upgrade(self, read_files: Callable[[], object]) -> None:
        """Return after a SIGUSR2, if the installed program accepts this command line.

        `read_files` raises ConfigError for a file that would end the program at its start.
        """
        while not self.is_upgrading:
            await self._next(signal.SIGUSR2)
            try:
                read_files()
            except ConfigError as error:
                self._announce(f"SIGUSR2: not restarting: {error}")
                continue
            if fault := await _why_unusable():
                self._announce(f"SIGUSR2: not upgrading, as the installed program fails: {fault}")
            self.is_upgrading = not fault

    def upgrade(self) -> NoReturn:
        """Replace this process by the installed program, with the same process id."""
        self._announce("SIGUSR2: starting the installed program; Envoy keeps serving")
        command = _command()
        os.execv(command[0], command)

    async def _next(self, number: signal.Signals) -> None:
        await self._events[number].wait()
        self._events[number].clear()


def _command() -> list[str]:
    # A launcher is preferred, because it may be a link to another environment by now.
    is_launcher = os.access(sys.argv[0], os.X_OK)
    return sys.argv if is_launcher else [sys.executable, *sys.orig_argv[1:]]


async def _why_unusable() -> str:
    try:
        trial = await asyncio.create_subprocess_exec(
            *_command(), "--help", stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
        )
    except OSError as error:
        return str(error)
    said = (await trial.communicate())[1].decode(errors="replace").strip().rpartition("\n")[2]
    return (said or f"exit code {trial.returncode}") if trial.returncode else ""
