"""`demo`: short demonstrations with real processes, of the registry and of governed calls."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path

import click

from ssgovern.cli.connection import log_for
from ssgovern.cli.demo.children import Child
from ssgovern.cli.demo.cluster import NODES_MAX, ClusterDemonstration
from ssgovern.cli.demo.steps import (
    HOST,
    START_TIMEOUT_S,
    Demonstration,
    RegistryDemonstration,
    all_instances,
    command,
    console_port,
    empty,
    free_ports,
    print_result,
    program,
    show_services,
    step,
)
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.output import toned
from ssgovern.errors import ConfigError
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.subscriptions.subscription import PrefixSubscription
from ssgovern.sdk.client.values import Change

_HELP = """\b
Examples:
  ss-govern demo shop              five services, their rules and their live topology
  ss-govern demo                   keeps running so you can experiment; Ctrl-C stops it
  ss-govern demo --nodes 3         a cluster: one of its nodes is killed, and nothing is lost
  ss-govern demo --exit            exits when done
All files go into --data-dir, which is emptied at the start.
"""


@click.command(epilog=_HELP)
@click.argument(
    "name", type=click.Choice(["registry", "shop"], case_sensitive=False), default="registry"
)
@click.option(
    "-d",
    "--data-dir",
    type=click.Path(path_type=Path),
    default=Path("ss-govern-demo"),
    show_default=True,
    help="Directory for the nodes' data and logs.",
)
@click.option(
    "--nodes",
    type=click.IntRange(1, NODES_MAX),
    default=1,
    show_default=True,
    help="Number of nodes; two or more form a cluster.",
)
@click.option(
    "-p",
    "--port",
    type=click.IntRange(0, 65535),
    help="Port of the first node; each further node adds 10.  [default: 7420, or free ports]",
)
@click.option("--exit", "leave", is_flag=True, help="Exit when the demonstration ends.")
@click.option("--debug", is_flag=True, help="Show a traceback on errors.")
def demo(
    name: str,
    data_dir: Path,
    nodes: int,
    port: int | None,
    leave: bool,
    debug: bool,
) -> int:
    """Run a short demonstration with real processes.

    \b
    registry  register instances, kill one, kill a node, lose nothing (the default)
    shop      a gateway, traffic rules, a rollout, an alarm and sagas in a small shop
    """
    log_for(debug=debug)
    if name == "shop" and not all(map(find_spec, ("httpx", "starlette", "uvicorn"))):
        raise ConfigError("the shop needs more packages: pip install '.[telemetry]' in a checkout")
    empty(data_dir)
    ports = free_ports(port, nodes)
    story: Demonstration
    if name == "shop":
        # Imported here because the other demonstration runs without httpx.
        from ssgovern.cli.demo.shop import ShopDemonstration

        story = ShopDemonstration(data_dir, ports)
    elif nodes == 1:
        story = _NodeDemonstration(data_dir, ports[0])
    else:
        story = ClusterDemonstration(data_dir, ports)
    return asyncio.run(story.run(leave=leave))


class _NodeDemonstration(RegistryDemonstration):
    def __init__(self, directory: Path, port: int) -> None:
        self._port = port
        arguments = ["server", "--data-dir", str(directory / "node"), "--port", str(port)]
        self.console_port = console_port(port)
        if self.console_port:
            arguments += ["--http-port", str(self.console_port)]
        self._node = Child("the node", tuple(arguments), directory / "node.log")
        super().__init__(directory, [self._node], f"{HOST}:{port}")

    async def _run_steps(self) -> int:
        await self._start_node()
        async with self._connected() as registry:
            step("2. Register five instances of three services, each in its own process")
            await self._register(registry)
            await self._kill_one(registry, 3)
            return await self._kill_node(registry)

    async def _start_node(self) -> None:
        step("1. Start a node")
        command(self._node.arguments)
        seconds = await self._serving()
        print_result(f"Ready after {seconds:.2f} s: process {self._node.pid}, log {self._node.log}")

    async def _serving(self) -> float:
        loop = asyncio.get_running_loop()
        began = loop.time()
        await self._node.start()
        await self._node.listening(HOST, self._port, START_TIMEOUT_S)
        return loop.time() - began

    async def _kill_node(self, registry: Registry) -> int:
        step("4. Kill the node itself with SIGKILL, and start it again")
        before = await all_instances(registry)
        changes: list[Change] = []

        async def listen(view: PrefixSubscription) -> None:
            async for change in view:
                changes.append(change)  # noqa: PERF401 - the list must grow as changes arrive

        async with registry.subscribe_prefix("") as view:
            listening = asyncio.create_task(listen(view))
            print_result(f"{len(before)} instances are registered, and a watcher follows them.")
            print_result(f"kill -9 {self._node.pid}")
            await self._node.kill()
            seconds = await self._serving()
            print_result(f"The node has restarted, and was ready after {seconds:.2f} s.")
            async with asyncio.timeout(START_TIMEOUT_S):
                # Wait for every service process, and this one, to resume its session.
                while (await registry.status()).connections < len(before) + 1:
                    await asyncio.sleep(0.05)
                while not view.is_current:
                    await asyncio.sleep(0.05)
            after = await all_instances(registry)
        await listening
        if after != before or changes:
            click.echo(f"Error: before {before}, after {after}, changes {changes}.", err=True)
            return EXIT_FAILED
        print_result(
            toned("Everything is still there", "good", sys.stdout)
            + f": {len(after)} instances, without the one that was killed. Their processes "
            "reconnected automatically, and the watcher saw no change."
        )
        await show_services(registry)
        return EXIT_OK

    def _suggestions(self) -> Iterator[str]:
        own = program()
        server = "" if self._port == 7420 else f" -s {self._address}"
        yield f"{own} watch 'o*'{server}   # keep this running, and use a third terminal below"
        yield f"{own} update orders {HOST}:8080 --disable{server}"
        yield f"{own} register orders --port 8090{server}"
        yield f"{own} status{server}"
        yield f"{own} wal inspect {self._directory / 'node'} --records"
        yield f"kill -9 {self._registrars[0].pid}   # kill orders on port 8080"
