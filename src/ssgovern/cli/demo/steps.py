"""The service processes, steps and output functions shared by the demonstrations.

A demonstration prints each command that a user would type, and its result. It verifies its claims:
if an instance is lost or a dead one reappears, it exits with code 1.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shlex
import shutil
import socket
import sys
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from ssgovern.cli.demo.children import Child
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.interrupt import stop_requested
from ssgovern.cli.output import Cell, print_table, toned
from ssgovern.cli.services.formatting import print_instances
from ssgovern.errors import ConfigError
from ssgovern.sdk.client.registry import Registry, connect

HOST = "127.0.0.1"
START_TIMEOUT_S = 60.0
_NOTIFY_TIMEOUT_S = 15.0
_MARKER = ".ss-govern-demo"
DEFAULT_PORT = 7420
_PORT_STEP = 10
_EPHEMERAL_PORT_MIN = 32_768


@dataclass(frozen=True, slots=True)
class DemoService:
    """One process that registers itself."""

    service: str
    port: int
    options: tuple[str, ...] = ()


SERVICES = (
    DemoService("orders", 8080, ("--meta", "lane=gray")),
    DemoService("orders", 8081),
    DemoService("orders", 8082, ("--weight", "50")),
    DemoService("payments", 9090, ("--zone", "eu-1")),
    DemoService("users", 9191, ("--version", "2.1.0")),
)
_VICTIM = 1


class Demonstration(ABC):
    """A scripted demonstration and its child processes. Call `run` once."""

    def __init__(
        self, directory: Path, nodes: Sequence[Child], services: Collection[Child], address: str
    ) -> None:
        self._directory = directory
        self._nodes = nodes
        self._address = address
        self._services = services

    console_port = 0
    """The first node's console port, or 0 if it has no console."""

    @abstractmethod
    async def _run_steps(self) -> int:
        """Run all steps; return the exit code."""

    @abstractmethod
    def _suggestions(self) -> Iterator[str]:
        """Yield commands for the user to try afterwards."""

    async def run(self, *, leave: bool) -> int:
        """Run the steps, wait for Ctrl-C unless `leave` is set, then stop every process."""
        async with stop_requested() as stop:
            try:
                story = asyncio.create_task(self._story(leave=leave))
                stopped = asyncio.create_task(stop.wait())
                await asyncio.wait({story, stopped}, return_when=asyncio.FIRST_COMPLETED)
                stopped.cancel()
                if not story.done():
                    story.cancel()
                    with contextlib.suppress(asyncio.CancelledError):
                        await story
                    return EXIT_OK
                return story.result()
            finally:
                print_result("Stopping everything.")
                await self._stop()

    async def _stop(self) -> None:
        for children in (self._services, self._nodes):
            async with asyncio.TaskGroup() as tasks:
                for child in children:
                    tasks.create_task(child.stop())

    async def _story(self, *, leave: bool) -> int:
        code = await self._run_steps()
        if code == EXIT_OK and not leave:
            await self._stay()
        return code

    def _connected(self) -> Registry:
        return connect(self._address, tls=False)

    def _invite(self) -> None:
        """Print the introduction to the suggested next steps."""
        if self.console_port:
            step("The demo keeps running. Open the console in a browser:")
            click.echo(f"    {toned(f'http://{HOST}:{self.console_port}/', 'strong', sys.stdout)}")
            click.echo()
            print_result("You can also try these commands in another terminal:")
        else:
            step("The demo keeps running. Try these commands in another terminal:")

    async def _stay(self) -> None:
        self._invite()
        for line in self._suggestions():
            click.echo(f"    {line}")
        print_result("Ctrl-C stops everything.")
        async with asyncio.TaskGroup() as tasks:
            for child in (*self._nodes, *self._services):
                if child.is_alive:
                    tasks.create_task(_report_end(child))
        print_result("All processes have ended.")


class RegistryDemonstration(Demonstration):
    """A demonstration of the registry, whose services only register."""

    def __init__(self, directory: Path, nodes: Sequence[Child], address: str) -> None:
        services = [
            Child(
                f"{s.service}-{s.port}",
                (
                    *("register", s.service, "--host", HOST, "--port", str(s.port)),
                    *(*s.options, "--server", address),
                ),
                directory / f"{s.service}-{s.port}.log",
            )
            for s in SERVICES
        ]
        super().__init__(directory, nodes, services, address)
        self._registrars = services

    async def _register(self, registry: Registry) -> None:
        """Start the service processes and print their registrations."""
        for child in self._services:
            command(child.arguments)
            await child.start()
        async with asyncio.timeout(START_TIMEOUT_S):
            for name in sorted({s.service for s in SERVICES}):
                expected = sum(s.service == name for s in SERVICES)
                async with registry.subscribe(name) as view:
                    while len(view.instances) < expected:
                        await anext(aiter(view))
        command(("services",))
        await show_services(registry)
        command(("get", "orders"))
        print_instances(await registry.get("orders"))

    async def _kill_one(self, registry: Registry, number: int) -> None:
        """Kill one service process and wait until a watcher is notified."""
        child, victim = self._registrars[_VICTIM], SERVICES[_VICTIM]
        step(f"{number}. Kill one of them with SIGKILL: {victim.service} on port {victim.port}")
        loop = asyncio.get_running_loop()
        async with registry.subscribe(victim.service) as view, asyncio.timeout(_NOTIFY_TIMEOUT_S):
            print_result(f"A watcher of {victim.service} sees {len(view.instances)} instances.")
            print_result(f"kill -9 {child.pid}")
            began = loop.time()
            await child.kill()
            async for change in view:
                if any(gone.port == victim.port for gone in change.removed):
                    break
            ms = (loop.time() - began) * 1000
            left = ", ".join(instance.id for instance in view.instances)
        print_result(
            f"The watcher was notified after {toned(f'{ms:.0f} ms', 'good', sys.stdout)}"
            ", which includes the 1 s that a client gets to reconnect."
        )
        print_result(f"The remaining instances are {left}.")


async def _report_end(child: Child) -> None:
    pid = child.pid
    code = await child.gone()
    how = f"signal {-code}" if code < 0 else f"exit code {code}"
    print_result(f"{child.name} (process {pid}) has ended: {how}")


async def all_instances(registry: Registry) -> list[str]:
    """Return the demonstration's registered instances as sorted `service/id` strings."""
    return [
        f"{name}/{instance.id}"
        for name in sorted({s.service for s in SERVICES})
        for instance in sorted(await registry.get(name), key=lambda found: found.id)
    ]


async def show_services(registry: Registry) -> None:
    """Print the list of services."""
    print_table(
        ("SERVICE", "INSTANCES", "AVAILABLE"),
        [
            (Cell(s.service, "strong"), str(s.instances), str(s.available))
            for s in await registry.services()
        ],
        right=("INSTANCES", "AVAILABLE"),
    )


# --- setup and output ----------------------------------------------------------------------


def empty(directory: Path) -> None:
    """Create the directory, or empty it if an earlier demonstration created it."""
    if directory.exists() and any(directory.iterdir()) and not (directory / _MARKER).exists():
        raise ConfigError(
            f"{directory} is not empty and was not created by a demo; choose another --data-dir",
            path=str(directory),
        )
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    (directory / _MARKER).touch()


def free_ports(wanted: int | None, count: int) -> list[int]:
    """Return `count` free ports for the nodes, starting at `wanted` if it is given.

    Otherwise use the default ports, or let the OS choose if any of those is taken.
    """
    for first in (DEFAULT_PORT, 0) if wanted is None else (wanted,):
        numbers = [first + number * _PORT_STEP if first else 0 for number in range(count)]
        with contextlib.ExitStack() as probes:
            try:
                # Keep all sockets open, so that the OS cannot return a port twice.
                return [_bound(probes.enter_context(socket.socket()), port) for port in numbers]
            except OSError, OverflowError:
                continue
    raise ConfigError(
        f"port {wanted} is in use, or one of the {count - 1} further node ports; choose another "
        "--port or omit it"
        if count > 1
        else f"port {wanted} is in use; choose another --port or omit it",
        port=str(wanted),
    )


def console_port(port: int, others: Sequence[int] = ()) -> int:
    """Return a node's console port: the node's port plus one, or 0 if that is in use."""
    if port + 1 in others:
        return 0
    with socket.socket() as probe:
        try:
            return _bound(probe, port + 1)
        except OSError, OverflowError:
            return 0


def spare_ports(nodes: Sequence[int], count: int) -> list[int]:
    """Return `count` free ports, preferably those that follow the first node's port."""
    ports = []
    with contextlib.ExitStack() as probes:
        for port in range(nodes[0] + 1, nodes[0] + 1 + count):
            probe = probes.enter_context(socket.socket())
            # Avoid fixed ports in the ephemeral range: an outgoing connection could take one before
            # the server binds it.
            is_usable = port < _EPHEMERAL_PORT_MIN and port not in nodes
            try:
                ports.append(_bound(probe, port if is_usable else 0))
            except OSError:
                ports.append(_bound(probe, 0))
    return ports


def _bound(probe: socket.socket, port: int) -> int:
    # Bind like the node does, so that a port in TIME_WAIT counts as free.
    probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    probe.bind((HOST, port))
    return int(probe.getsockname()[1])


def program() -> str:
    """Return the command that runs `ss-govern` from the current directory."""
    if shutil.which("ss-govern"):
        return "ss-govern"
    script = Path(sys.argv[0])
    if script.name == "ss-govern":
        return os.path.relpath(script) if script.is_absolute() else str(script)
    return "python -m ssgovern.cli.main"


def step(title: str) -> None:
    """Print the title of a step."""
    click.echo(f"\n{toned(title, 'strong', sys.stdout)}")


def command(arguments: Sequence[str]) -> None:
    """Print what a user would type."""
    click.echo(f"  {toned('$', 'dim', sys.stdout)} ss-govern {shlex.join(arguments)}")


def print_result(text: str) -> None:
    """Print an indented result line."""
    click.echo(f"  {text}")
