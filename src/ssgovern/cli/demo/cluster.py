"""The cluster demonstration: kills a primary and shows that nothing is lost."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import click

from ssgovern.cli.cluster.command import show_status
from ssgovern.cli.cluster.health import examine
from ssgovern.cli.demo.children import Child
from ssgovern.cli.demo.steps import (
    HOST,
    RegistryDemonstration,
    all_instances,
    command,
    console_port,
    print_result,
    program,
    show_services,
    step,
)
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.output import toned
from ssgovern.errors import SsGovernError
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, shard_of
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.subscriptions.subscription import Subscription
from ssgovern.sdk.client.values import Change, ClusterStatus

NODES_MAX = 9
_SERVICE = "orders"
_NEW_PORT = 8099
_WRITE_TIMEOUT_S = 30.0
_UNTIL_TIMEOUT_S = 120.0
_POLL_S = 0.1


class ClusterDemonstration(RegistryDemonstration):
    """Demonstrates failover in a cluster of two to nine nodes on this machine."""

    def __init__(self, directory: Path, ports: Sequence[int]) -> None:
        self._ports = list(ports)
        self.console_port = console_port(ports[0], ports)
        nodes = cluster_nodes(directory, ports)
        super().__init__(directory, nodes, ",".join(f"{HOST}:{port}" for port in ports))

    async def _run_steps(self) -> int:
        step(f"1. Start {len(self._nodes)} nodes, each with its own configuration")
        began = asyncio.get_running_loop().time()
        for node in self._nodes:
            command(node.arguments)
            await node.start()
        async with self._connected() as registry:
            found = await until(registry, self._nodes, self._is_served, "form a cluster")
            seconds = asyncio.get_running_loop().time() - began
            print_result(f"The cluster formed in {seconds:.1f} s.")
            if not self._is_whole(found):
                print_result(
                    f"Copying {found.shards_below_copies} shards to the nodes that joined."
                )
                found = await until(registry, self._nodes, self._is_whole, "copy every shard")
            seconds = asyncio.get_running_loop().time() - began
            print_result(
                f"The data is divided into shards. After {seconds:.1f} s, every shard has"
                f" {found.copies} copies."
            )
            click.echo()
            show_status(*await examine(registry))
            step("2. Register five instances of three services, each in its own process")
            await self._register(registry)
            await self._kill_one(registry, 3)
            code = await self._kill_primary(registry)
            if code == EXIT_OK:
                await show_services(registry)
            return code

    # --- the cluster -----------------------------------------------------------------------

    def _is_served(self, found: ClusterStatus) -> bool:
        return is_served(found, self._nodes)

    def _is_whole(self, found: ClusterStatus) -> bool:
        return self._is_served(found) and not found.shards_below_copies

    async def _chosen(self, registry: Registry) -> tuple[int, Child]:
        """Return the service's shard and its primary, which is the node to kill."""
        shard = shard_of(DEFAULT_NAMESPACE, DEFAULT_GROUP, _SERVICE)
        found = await registry.cluster_status(shards=True)
        primary = _primary(found, shard)
        if len(found.candidates) == 1 and primary in found.candidates:
            # The primary is the only controller candidate, which must survive to choose the next
            # primary. So hand the shard over to the other node, which will then be killed.
            (other,) = (node.node_id for node in found.nodes if node.node_id != primary)
            print_result(await registry.cluster_transfer(shard, other))
            found = await until(
                registry,
                self._nodes,
                lambda seen: _primary(seen, shard) == other,
                "hand the shard over",
            )
            primary = other
        return shard, self._nodes[primary - 1]

    # --- the failure -----------------------------------------------------------------------

    async def _kill_primary(self, registry: Registry) -> int:
        step(f"4. Kill a node with SIGKILL: the one that accepts the writes for {_SERVICE}")
        shard, victim = await self._chosen(registry)
        before = await all_instances(registry)
        loop = asyncio.get_running_loop()
        async with registry.subscribe(_SERVICE) as view:
            seen = _ReceivedChanges(view)
            listening = asyncio.create_task(seen.listen())
            print_result(
                f"{victim.name} is the primary of shard {shard}, which stores {_SERVICE}."
                f" A watcher sees {len(view.instances)} instances."
            )
            print_result(f"kill -9 {victim.pid}")
            began = loop.time()
            await victim.kill()
            new = await registry.register(
                _SERVICE, host=HOST, port=_NEW_PORT, timeout=_WRITE_TIMEOUT_S
            )
            seconds = loop.time() - began
            print_result(
                f"A new instance of {_SERVICE} was registered after"
                f" {toned(f'{seconds:.1f} s', 'good', sys.stdout)}: another node took over."
            )
            await new.deregister(timeout=_WRITE_TIMEOUT_S)
            survived = await all_instances(registry)
            print_result(f"{victim.name} is started again.")
            began = loop.time()
            await victim.start()
            await until(registry, self._nodes, self._is_whole, "get back in sync")
            print_result(
                f"After {loop.time() - began:.1f} s it has caught up: every shard is in sync."
            )
        await listening
        lost = [change for change in seen.changes if seen.is_loss(change)]
        after = await all_instances(registry)
        if not before == survived == after or lost or not seen.least:
            click.echo(
                f"Error: before {before}, then {survived}, after {after}; the watcher received"
                f" {lost}, its shortest list had {seen.least} instances.",
                err=True,
            )
            return EXIT_FAILED
        print_result(
            toned("Nothing was lost", "good", sys.stdout)
            + f": {len(after)} instances as before. The watcher never saw fewer than {seen.least};"
            " it was notified only of the new instance."
        )
        return EXIT_OK

    def _suggestions(self) -> Iterator[str]:
        own = program()
        first = f"{HOST}:{self._ports[0]}"
        server = "" if self._ports[0] == 7420 else f" -s {first}"
        more = len(self._nodes) + 1
        yield f"{own} cluster status{server}"
        yield f"{own} cluster shards{server}"
        yield (
            f"{own} cluster join --to {first} --port {self._ports[-1] + 10}"
            f" --data-dir {self._directory / f'node-{more}'}   # add a node"
        )
        yield f"{own} cluster leave {more} --wait{server}   # remove it again"
        yield f"{own} watch orders{server}   # keep this running during the next two commands"
        last = self._nodes[-1]
        yield f"kill -9 {last.pid}   # kill {last.name}"
        yield f"{own} {' '.join(last.arguments)}   # start it again"


def cluster_nodes(directory: Path, ports: Sequence[int]) -> list[Child]:
    """Write the configuration of each node, and return the nodes, not yet started."""
    for number, text in enumerate(configurations(directory, ports), start=1):
        (directory / f"node-{number}.toml").write_text(text, encoding="utf-8")
    return [
        Child(
            f"node {number}",
            ("server", "--config", str(directory / f"node-{number}.toml")),
            directory / f"node-{number}.log",
        )
        for number in range(1, len(ports) + 1)
    ]


def is_served(found: ClusterStatus, nodes: Sequence[Child]) -> bool:
    """Whether all nodes are live and every shard has a primary."""
    return (
        found.controller_heard
        and sum(node.live for node in found.nodes) == len(nodes)
        and found.map_version > 0
        and not found.shards_unavailable
    )


async def until(
    registry: Registry,
    nodes: Sequence[Child],
    condition: Callable[[ClusterStatus], bool],
    what: str,
) -> ClusterStatus:
    """Poll the status until the condition holds. Errors include the tails of the node logs."""
    problem = ""
    try:
        async with asyncio.timeout(_UNTIL_TIMEOUT_S):
            while True:
                for node in nodes:
                    if not node.is_alive:
                        raise click.ClickException(f"{node.name} ended:\n{node.log_tail()}")
                try:
                    found = await registry.cluster_status(shards=True, timeout=2.0)
                except SsGovernError as error:
                    problem = error.message
                else:
                    problem = f"{sum(node.live for node in found.nodes)} nodes are live"
                    if condition(found):
                        return found
                await asyncio.sleep(_POLL_S)
    except TimeoutError:
        words = "\n".join(f"  {node.name}:\n{node.log_tail(4)}" for node in nodes)
        raise click.ClickException(
            f"the nodes did not {what} within {_UNTIL_TIMEOUT_S:g} s ({problem}):\n{words}"
        ) from None


def _primary(found: ClusterStatus, shard: int) -> int:
    return next(row.primary for row in found.shards if row.shard == shard)


class _ReceivedChanges:
    """The changes that a watcher of one service received."""

    def __init__(self, view: Subscription) -> None:
        self._view = view
        self.changes: list[Change] = []
        self.least = len(view.instances)

    async def listen(self) -> None:
        """Record every change until the subscription is closed."""
        async for change in self._view:
            self.changes.append(change)
            self.least = min(self.least, len(self._view.instances))

    def is_loss(self, change: Change) -> bool:
        """Whether the change removes an instance that the demonstration did not deregister."""
        return any(gone.port != _NEW_PORT for gone in change.removed)


def configurations(directory: Path, ports: Sequence[int]) -> Iterator[str]:
    """Yield each node's configuration.

    The first three nodes are candidates; in a smaller cluster, only the first is.
    """
    votes = 3 if len(ports) >= 3 else 1
    candidates = ",".join(f"{n}@{HOST}:{port}" for n, port in enumerate(ports[:votes], start=1))
    for number, port in enumerate(ports, start=1):
        membership = (
            f'candidates = "{candidates}"'
            if number <= votes
            else f'join = "{",".join(f"{HOST}:{port}" for port in ports[:votes])}"'
        )
        yield (
            f"data_dir = {json.dumps(str(directory / f'node-{number}'))}\n"
            f'\n[node]\nname = "node-{number}"\nid = {number}\n'
            f'\n[listen]\nhost = "{HOST}"\nport = {port}\n'
            f"\n[cluster]\n{membership}\n"
            + (
                f"\n[http]\nport = {http_port}\n"
                if (http_port := console_port(port, ports))
                else ""
            )
        )
