"""What nodes tell each other about the load on their ports (ADR 138).

An overloaded node sends its state to all nodes every second, because any of them may be the primary
of its clients' leases. A node with polling programs does so every ten seconds, because waits must
allow for them if it fails. A node with a late client asks for the others' clients twice a second
(ADR 108). Otherwise a node asks the others only when it needs their state for a decision.

None of this is stored. A node that rejects the request counts as absent.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

from ssgovern import limits
from ssgovern.core.controller.state import NodeRow
from ssgovern.core.registry.expiry_hold import ExpiryHold
from ssgovern.core.registry.silence import CENSUS_EVERY_MS, ClientOrigin, Silence
from ssgovern.model import NodeId
from ssgovern.sdk.client.admin.all_nodes import ask_nodes, split_errors
from ssgovern.transport.links import PeerLinks
from ssgovern.wire.codec import decode, encode
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb.peer_pb2 import ClientSilence, PortLoad

log = logging.getLogger("ssgovern.node")

_TICK_S = 0.25
_ANNOUNCE_EVERY_S = 1.0
_POLLED_EVERY_S, _POLLED_KEPT_S = 10.0, 60.0
_ANSWER_S = 1.0
_CLIENTS_WANTED = 600
"""How many clients a node asks for, from all nodes together."""
POLLING = "polling"
"""The key of the number of polling programs in `PortLoads.connections`."""
SETTLED_S = 45.0
"""A client is moved for balance only after this time at a node, so that it is not passed around."""
TOLERATED_CLIENTS = 20
_TOLERATED_SHARE = 1.1


def surplus(protocol: str, own: PortLoad, others: Sequence[PortLoad]) -> int:
    """Return how many connections a node should move for balance. `others` are the ready nodes."""
    # Clients that lack a node's address would be passed back and forth among the other nodes.
    others = [
        load
        for load in others
        if load.connections[protocol] or load.ready_ms < limits.UNUSED_AFTER_MS
    ]
    loads = [own, *others]
    if not own.ready_ms or any(load.is_overloaded for load in loads):
        return 0
    # An imbalance that outlasts the window is the clients' own choice of addresses.
    if all(load.ready_ms > limits.REBALANCE_MS for load in others):
        return 0
    mine = own.connections[protocol]
    share = sum(load.connections[protocol] for load in loads) / len(loads)
    if mine <= max(share * _TOLERATED_SHARE, share + TOLERATED_CLIENTS):
        return 0
    return int(mine - share)


class PortLoads:
    """This node's load, and the means to ask for that of the others."""

    def __init__(
        self,
        me: NodeId,
        nodes: Callable[[], Mapping[NodeId, NodeRow]],
        links: PeerLinks | None,
        hold: ExpiryHold,
        not_ready: Callable[[], str],
    ) -> None:
        """`links` is None on a node that stands alone."""
        self.hold = hold
        hold.silence.node = me
        hold.silence.is_live = self._is_live
        self.connections: dict[str, Callable[[], int]] = {}
        """Counts the connections of each open TCP port by protocol, and the polling programs."""
        self.before_stop: list[Callable[[], Awaitable[None]]] = []
        """Ports add what they must do at a clean stop, while the node still serves."""
        self._me = me
        self._nodes = nodes
        self._links = links
        self._not_ready = not_ready
        self._loop = asyncio.get_running_loop()
        self._overloaded_s = -math.inf
        self._unready_s = self._loop.time()
        self._polled_s = -math.inf

    @property
    def is_another_polled(self) -> bool:
        """Whether another node has lately had polling programs."""
        return self._loop.time() - self._polled_s < _POLLED_KEPT_S

    def on_overload(self) -> None:
        """Record that clients may be waiting for this node."""
        self._overloaded_s = self._loop.time()
        self.hold.on_overload(self._overloaded_s * 1000.0)

    def own(self) -> PortLoad:
        """Return this node's state."""
        now_s = self._loop.time()
        return PortLoad(
            is_overloaded=(now_s - self._overloaded_s) * 1000.0 < limits.ADMISSION_WAIT_MS_MAX,
            ready_ms=0 if self._not_ready() else int((now_s - self._unready_s) * 1000.0) + 1,
            connections={name: count() for name, count in sorted(self.connections.items())},
        )

    def answer(self, body: bytes) -> bytes:
        """Receive another node's state, and return this node's."""
        other, now_s = decode(PortLoad, body), self._loop.time()
        if other.is_overloaded:
            self.hold.on_overload(now_s * 1000.0)
        if other.connections.get(POLLING):
            self._polled_s = now_s
        own = self.own()
        if other.clients_wanted:
            for origin, silence in self.hold.silence.census(other.clients_wanted):
                own.clients.add(**origin._asdict(), **silence._asdict())
        return encode(own)

    def peers(self, *, same_machine: bool | None = None) -> list[NodeId]:
        """Return the other nodes, optionally only those on this machine or on other machines."""
        nodes = self._nodes()
        machine = nodes[self._me].machine_id if self._me in nodes else self._me
        return [
            node
            for node, row in sorted(nodes.items())
            if node != self._me and same_machine in (None, row.machine_id == machine)
        ]

    async def serving(self, protocol: str, nodes: Iterable[NodeId]) -> list[PortLoad]:
        """Return the state of those of `nodes` that are ready, and have a protocol's TCP port."""
        loads = await self._exchange(nodes)
        return [load for load in loads if load.ready_ms and protocol in load.connections]

    async def run(self) -> None:
        """Announce this node's load and track its readiness, until cancelled."""
        announced_s = -math.inf
        while True:
            await asyncio.sleep(_TICK_S)
            own, now_s = self.own(), self._loop.time()
            if not own.ready_ms:
                self._unready_s = now_s
            every_s = _ANNOUNCE_EVERY_S if own.is_overloaded else _POLLED_EVERY_S
            is_news = own.is_overloaded or own.connections.get(POLLING)
            if self.hold.silence.has_late_clients:
                is_news, every_s = True, CENSUS_EVERY_MS / 1000.0
            if is_news and now_s >= announced_s + every_s:
                announced_s = now_s
                await self._exchange(self.peers())

    def _is_live(self, node: int) -> bool:
        row = self._nodes().get(NodeId(node))
        return node == self._me or (row is not None and row.live)

    async def _exchange(self, nodes: Iterable[NodeId]) -> list[PortLoad]:
        links, own, deadline = self._links, self.own(), self._loop.time() + _ANSWER_S
        if links is None:
            return []
        if self.hold.silence.has_late_clients:
            own.clients_wanted = _CLIENTS_WANTED // (len(self._nodes()) + 1) + 1
        body = encode(own)

        async def ask(node: NodeId) -> PortLoad:
            response = await links.request(node, MessageType.PORT_LOAD, body, deadline)
            load = decode(PortLoad, response)
            if own.clients_wanted:
                # Record it at once, because a node that is cut off delays the whole exchange.
                self.hold.silence.on_report(node, list(map(_client_from_wire, load.clients)))
            return load

        loads, errors = split_errors(await ask_nodes(filter(links.is_open, nodes), ask))
        for node, error in errors.items():
            log.debug("node %d did not report the load on its ports: %s", node, error)
        return list(loads.values())


def _client_from_wire(client: ClientSilence) -> tuple[ClientOrigin, Silence]:
    origin = ClientOrigin(client.host, client.program, client.zone, client.protocol, client.node)
    return origin, Silence(client.silent_ms, client.late_after_ms, client.ttl_ms)
