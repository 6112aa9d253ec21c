"""Child processes of the demonstration."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import signal
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from ssgovern.cli.demo import parent_watchdog
from ssgovern.errors import UnavailableError

_POLL_S = 0.02


@functools.cache
def _lifeline() -> int:
    """Return the reading end of a pipe that stays open for as long as this process lives."""
    return os.pipe()[0]


class Child:
    """A child process, in its own session so that the terminal's Ctrl-C does not reach it.

    The child runs `python -m module` (by default `ss-govern`), and stops if this process ends.
    """

    def __init__(
        self,
        name: str,
        arguments: Sequence[str],
        log: Path,
        *,
        module: str = "ssgovern.cli.main",
        environ: Mapping[str, str] | None = None,
    ) -> None:
        self.name = name
        self.arguments = tuple(arguments)
        self.log = log
        self._module = module
        self._environ = dict(environ or {})
        self._process: asyncio.subprocess.Process | None = None

    def __repr__(self) -> str:
        return f"<Child {self.name} pid={self.pid} {'alive' if self.is_alive else 'gone'}>"

    @property
    def pid(self) -> int:
        """The process id, or 0 if the process has not been started."""
        return self._process.pid if self._process is not None else 0

    @property
    def is_alive(self) -> bool:
        """Whether the process runs."""
        return self._process is not None and self._process.returncode is None

    async def start(self) -> None:
        """Start the process, sending its output to the log file."""
        environ = {k: v for k, v in os.environ.items() if not k.startswith("SS_GOVERN_")}
        with self.log.open("ab") as output:
            self._process = await asyncio.create_subprocess_exec(
                sys.executable,
                "-m",
                parent_watchdog.__name__,
                self._module,
                *self.arguments,
                stdin=_lifeline(),
                stdout=output,
                stderr=output,
                start_new_session=True,
                env=environ | self._environ,
            )

    def send(self, number: signal.Signals) -> None:
        """Send a signal if the process is running."""
        if self._process is not None and self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                self._process.send_signal(number)

    async def gone(self) -> int:
        """Wait for the end of the process; return its exit code."""
        assert self._process is not None, f"{self!r} was not started"
        return await self._process.wait()

    async def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit."""
        self.send(signal.SIGKILL)
        await self.gone()

    async def stop(self) -> None:
        """Send SIGTERM, then SIGKILL after a timeout."""
        if not self.is_alive:
            return
        self.send(signal.SIGTERM)
        try:
            await asyncio.wait_for(self.gone(), parent_watchdog.STOP_TIMEOUT_S)
        except TimeoutError:
            await self.kill()

    async def listening(self, host: str, port: int, timeout_s: float) -> None:
        """Wait until the port accepts connections; raise on timeout or if the process exits."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        while True:
            try:
                _, writer = await asyncio.open_connection(host, port)
            except OSError:
                if not self.is_alive:
                    raise UnavailableError(
                        f"{self.name} did not start:\n{self.log_tail()}"
                    ) from None
                if loop.time() > deadline:
                    raise UnavailableError(
                        f"{self.name} does not answer after {timeout_s:g} s:\n{self.log_tail()}"
                    ) from None
                await asyncio.sleep(_POLL_S)
                continue
            writer.close()
            with contextlib.suppress(OSError):
                await writer.wait_closed()
            return

    def log_tail(self, lines: int = 12) -> str:
        """Return the end of the log."""
        text = self.log.read_text(encoding="utf-8", errors="replace")
        return "\n".join(f"    {line}" for line in text.splitlines()[-lines:])
