"""Counts what SDK clients cost each real node, with homes and without. `-s` prints the counts.

Every program registers, and follows ten services with their rules, its own rules and a common item.
A node's messages and bytes are those of all native sessions, at whichever end of them the node is.
"""

from __future__ import annotations

import asyncio
import os
import random
from collections import Counter, defaultdict
from collections.abc import Awaitable
from typing import Any

import pytest
from support.homes import Program, key_of
from support.pollers import PolledCluster, until, with_polled_cluster

from ssgovern.sdk.calls.subscriptions.rule_feed import RuleFeed
from ssgovern.sdk.client.connections.links import IDLE_CLOSE_S
from ssgovern.sdk.client.connections.nodes import Nodes
from ssgovern.sdk.client.subscriptions.watches import REBALANCE_LAST_S
from ssgovern.server.api.native.connection import NativeConnection
from ssgovern.server.api.native.server import NativeServer
from ssgovern_sim.taps import Taps
from ssgovern_sim.world.process import Process
from ssgovern_sim.world.tcp import Endpoint

pytestmark = pytest.mark.slow

_CLIENTS_PER_NODE = int(os.environ.get("CLIENTS_PER_NODE", "20"))
_SETTLED_S = REBALANCE_LAST_S + IDLE_CLOSE_S + 2
_LIMIT = "{{kind: limit, service: '{}', rules: [{{rate: 500/s}}]}}"

Counts = dict[str, int]
"""The busiest node's count of each kind, by "phase: kind"."""


class _Traffic:
    """What each node sends and receives on the connections of native sessions."""

    def __init__(self, taps: Taps) -> None:
        self._sent: dict[Endpoint, Counter[str]] = defaultdict(Counter)
        self._accepted: Counter[str] = Counter()
        self._sessions: set[tuple[str, str]] = set()
        taps.after(NativeServer, "welcomed", self._on_session)
        taps.replace(Endpoint, "send", lambda send: lambda *args: self._on_sent(*args, send(*args)))

    def _on_session(self, node: Process, _server: object, connection: NativeConnection) -> None:
        self._accepted[node.name] += 1
        self._sessions.add((node.name, connection.peer.rpartition(":")[2]))

    def _on_sent(self, endpoint: Endpoint, payload: bytes, size: Any) -> Any:
        counts, is_client = self._sent[endpoint], endpoint.remote[1] == 7420
        counts["bytes"] += size
        if is_client or self._is_session(endpoint):
            counts["messages"] += _frames_in(bytes(payload[:size]))
        return size

    def _is_session(self, endpoint: Endpoint) -> bool:
        ends = (endpoint.machine, endpoint.remote), (endpoint.remote_machine, endpoint.local)
        return any((node.name, str(client[1])) in self._sessions for node, client in ends)

    def take(self) -> dict[str, Counter[str]]:
        """Return each node's counts of each kind since the last call."""
        found: dict[str, Counter[str]] = defaultdict(Counter, handshakes=self._accepted)
        for endpoint, counts in self._sent.items():
            for machine in (endpoint.machine, endpoint.remote_machine):
                if machine.name != "test" and self._is_session(endpoint):
                    for kind, count in counts.items():
                        found[kind][machine.name] += count
        self._accepted, self._sent = Counter(), defaultdict(Counter)
        return found


def _frames_in(sent: bytes) -> int:
    count = at = 0
    while at < len(sent):
        count, at = count + 1, at + 4 + int.from_bytes(sent[at : at + 4])
    return count


class _Company:
    def __init__(self, cluster: PolledCluster, traffic: _Traffic, counts: Counts) -> None:
        self._cluster, self._traffic, self._counts = cluster, traffic, counts
        clients = _CLIENTS_PER_NODE * max(3, len(cluster.nodes))
        self._services = [f"svc-{number}" for number in range(clients // 5)]
        self._fleet: list[Program] = []
        self._items: list[Any] = []

    async def play(self) -> None:
        items = self._cluster.admin.configuration
        await items.publish("common.json", '{"n": 0}')
        for service in self._services:
            await items.publish(
                f"@{service}/ssg-rules.limit.yaml", _LIMIT.format(service), force=True
            )
        await self._count("arrival", self._arrive())
        nodes = self._cluster.nodes.values()
        self._counts["rest: connections"] = max(len(node.server) for node in nodes)
        self._counts["rest: copies"] = max(
            len(node.home.copies) if node.home else 0 for node in nodes
        )
        await self._count("rest", asyncio.sleep(20))
        await self._count("a common change", self._change())
        if len(nodes) > 1:
            await self._count("a killed node", self._kill())
            self._cluster.world.processes[f"n{len(nodes)}"].start()
            await asyncio.sleep(_SETTLED_S)
        await self._count("ten drains", self._drain())

    async def _count(self, phase: str, work: Awaitable[None]) -> None:
        self._traffic.take()
        await work
        for kind, by_node in self._traffic.take().items():
            self._counts[f"{phase}: {kind}"] = max(by_node.values(), default=0)

    async def _arrive(self) -> None:
        seeds = ",".join(f"n{number}:7420" for number in self._cluster.nodes)
        for own in self._services:
            callees = random.Random(own).sample(self._services, 10)
            for port in range(1, 6):
                program = await Program(self._cluster, seeds=seeds).start()
                self._fleet.append(program)
                # In a governor's order: name, items and rules come before the registration.
                program.registry.capability("rules").introduce(service=own)
                self._items.append(await program.registry.config("common.json"))
                program.feeds.append(RuleFeed(program.registry, key_of(own), lambda _: None))
                await program.feeds[-1].start()
                await program.registry.register(own, host="h", port=port)
                for callee in callees:
                    await program.follow(callee)
        await asyncio.sleep(_SETTLED_S)

    async def _change(self) -> None:
        await self._cluster.admin.configuration.publish("common.json", '{"n": 1}')
        await until(lambda: all(item.value["n"] == 1 for item in self._items), 0.1)

    async def _drain(self) -> None:
        for own, program in zip(self._services[:10], self._fleet[::5], strict=False):
            assert (await program.registry.drain(own, "h:1", deregister=True)).complete
            await program.registry.close()
            self._fleet.remove(program)

    async def _kill(self) -> None:
        self._cluster.world.processes[f"n{len(self._cluster.nodes)}"].kill()
        await asyncio.sleep(10)
        assert all(program.is_current for program in self._fleet)
        await asyncio.sleep(REBALANCE_LAST_S)


def _counted(nodes: int, *, has_homes: bool) -> Counts:
    counts: Counts = {}
    with Taps() as taps:
        traffic = _Traffic(taps)
        if not has_homes:
            taps.before(Nodes, "on_hello", lambda *args: setattr(args[-1], "relays", False))
        with_polled_cluster(
            lambda cluster: _Company(cluster, traffic, counts).play(), nodes, shards=64
        )
    print(f"\n{nodes} nodes, {'with' if has_homes else 'without'} homes: {counts}")
    return counts


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_small_cluster_pays_nothing_for_homes(nodes: int) -> None:
    """It relays nothing, and no count rises, except that a drain trades handshakes for messages."""
    homed, direct = _counted(nodes, has_homes=True), _counted(nodes, has_homes=False)
    assert homed["rest: copies"] == 0
    risen = {what: count / direct[what] for what, count in homed.items() if count > direct[what]}
    assert risen.keys() <= {"ten drains: messages", "ten drains: bytes"}
    assert max(risen.values(), default=1) < 1.1
    assert nodes == 1 or homed["ten drains: handshakes"] < direct["ten drains: handshakes"]


def test_the_busiest_of_twelve_nodes_carries_about_its_share() -> None:
    """Four times the nodes carry four times the clients, which they do not without homes."""
    few, many = _counted(3, has_homes=True), _counted(12, has_homes=True)
    direct = _counted(12, has_homes=False)
    for what in ("rest: connections", "a common change: messages"):
        assert many[what] < 0.6 * direct[what]
        assert many[what] < 2.5 * few[what]
    assert many["ten drains: handshakes"] <= direct["ten drains: handshakes"]
    assert many["a killed node: handshakes"] < 2 * _CLIENTS_PER_NODE
