"""The interface of a server under test, and functions to start and stop one.

A contender is one process, or several in a cluster. The harness starts it on an empty directory and
given cores, prepares it, loads it through its own client, verifies the acknowledged writes, stops
it by process id, and removes the directory.
"""

import asyncio
import contextlib
import itertools
import os
import random
import shutil
import socket
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from benchmarks.harness.load import ClosedLoop, LoadError, Tally

HOST = "127.0.0.1"
Address = tuple[str, int]
START_S_MAX = 60.0
STOP_S_MAX = 20.0
_ports = itertools.cycle(random.sample(range(10_000, 16_000, 3), 1_000))
"""Below the ports of the tests, and those that any outgoing connection can occupy."""


class StartError(RuntimeError):
    """A server did not come up; the message ends with the last lines it logged."""


@dataclass(frozen=True, slots=True)
class Place:
    """A server's directory, and the cores for the server and for the load generator."""

    directory: Path
    server_cores: Sequence[int]
    load_cores: Sequence[int]

    def member(self, number: int) -> Place:
        """Return the place of one cluster member."""
        return Place(self.directory / str(number), self.server_cores, self.load_cores)


class Server(Protocol):
    """A running server. `services` are numbers that make keys of separate runs distinct."""

    @property
    def pids(self) -> Sequence[int]: ...

    @property
    def addresses(self) -> Sequence[Address]:
        """Client addresses, used round-robin."""

    async def prepare(self, services: Sequence[int], /) -> None:
        """Create prerequisites of the load, such as parent keys."""

    def client(
        self, address: Address, service: int, tally: Tally, in_flight: int, value: bytes
    ) -> ClosedLoop:
        """Build a connection to `address` that keeps writing new keys of this service."""

    async def confirm(self, services: Sequence[int], acked: int, /) -> None:
        """Raise `LoadError` unless the server holds exactly what it acknowledged."""


class Contender(Protocol):
    """A kind of server that can be started here."""

    @property
    def name(self) -> str: ...

    @property
    def operation(self) -> str:
        """The server's own name for one durable write."""

    @property
    def settings(self) -> str:
        """Non-default settings that may affect the figures."""

    @property
    def warm_up_s(self) -> float:
        """Minimum time under load before measuring, for example for JIT compilation."""

    def absent(self) -> str | None:
        """Return an installation hint if the server is missing, else None."""

    def version(self) -> str: ...

    def start(self, place: Place) -> AbstractAsyncContextManager[Server]: ...


def free_port(count: int = 1) -> int:
    """Return the first of `count` free loopback ports; another process may still take it first."""
    while True:
        port = next(_ports)
        with contextlib.ExitStack() as probes, contextlib.suppress(OSError):
            for index in range(port, port + count):
                probes.enter_context(socket.socket()).bind((HOST, index))
            return port


@contextlib.contextmanager
def on_cores(cores: Sequence[int]) -> Iterator[None]:
    """Run the calling thread on these cores; a process started meanwhile inherits them.

    Affinity must be set before the start: runtimes count their cores only once, and running threads
    keep their original mask.
    """
    mine = os.sched_getaffinity(0)
    os.sched_setaffinity(0, cores)
    try:
        yield
    finally:
        os.sched_setaffinity(0, mine)


@contextlib.asynccontextmanager
async def running(
    argv: Sequence[str], place: Place, *, files: Mapping[str, str] | None = None
) -> AsyncIterator[Process]:
    """Run a command on the server's cores in a directory that holds just `files`.

    On exit, terminates the process (killing it after a timeout) and removes the directory.
    """
    shutil.rmtree(place.directory, ignore_errors=True)
    place.directory.mkdir(parents=True)
    for name, text in (files or {}).items():
        (place.directory / name).parent.mkdir(parents=True, exist_ok=True)
        (place.directory / name).write_text(text)
    log = place.directory / "server.log"
    with log.open("wb") as output, on_cores(place.server_cores):
        process = subprocess.Popen(
            [*dying_with_us(), *argv],
            cwd=place.directory,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
        )
    try:
        yield Process(process, log)
    finally:
        await _stop(process)
        shutil.rmtree(place.directory, ignore_errors=True)


class Process:
    """A started command and its log."""

    def __init__(self, process: subprocess.Popen[bytes], log: Path) -> None:
        self._process = process
        self._log = log
        self.pid = process.pid

    async def until_serving(
        self, probe: Callable[[], Awaitable[None]], *, within_s: float = START_S_MAX
    ) -> None:
        """Call the probe until it does not fail; raise `StartError` if that takes too long."""
        why = "it did not answer"
        try:
            async with asyncio.timeout(within_s):
                while True:
                    if (code := self._process.poll()) is not None:
                        raise StartError(f"it exited with {code}:\n{self.last_lines()}")
                    try:
                        await probe()
                    except (OSError, LoadError) as fault:
                        why = str(fault)
                    else:
                        return
                    await asyncio.sleep(0.05)
        except TimeoutError:
            raise StartError(
                f"not serving after {within_s} s ({why}):\n{self.last_lines()}"
            ) from None

    def last_lines(self, count: int = 12) -> str:
        return "\n".join(self._log.read_text(errors="replace").splitlines()[-count:])


def dying_with_us() -> list[str]:
    """Return a command prefix that stops a server when this process dies, if available.

    `setpriv` execs the server, so the process id is the server's.
    """
    return ["setpriv", "--pdeathsig", "TERM"] if shutil.which("setpriv") else []


async def _stop(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is None:
        process.terminate()
    loop = asyncio.get_running_loop()
    end = loop.time() + STOP_S_MAX
    while process.poll() is None:
        if loop.time() > end:
            process.kill()
        await asyncio.sleep(0.02)
