"""Moves gRPC clients to other nodes: all before a stop, some after a node's return (ADR 139).

A `ConnectResetRequest` makes a Java client connect to the next address in its list before it closes
its old connection. The request names no target, because the client may know the nodes only by names
or through a load balancer.

Invariants: only Java clients are moved for balance, and none while any node is overloaded; a client
that comes straight back is not moved for balance again; a moved client keeps its whole lease.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import deque
from collections.abc import Hashable

from ssgovern.limits import REBALANCED_PER_S
from ssgovern.protocols.nacos import limits
from ssgovern.protocols.nacos.grpc.session import NacosPush, NacosSession
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.port_loads import SETTLED_S, TOLERATED_CLIENTS, surplus
from ssgovern.server.api.foreign.tcp import TcpPort

log = logging.getLogger("ssgovern.nacos")

_ROUND_S = 5.0
_STEP_S = 0.25
_SWITCH_STEPS = 4
"""How many steps a stopping node waits for a reset client before it closes the connection."""


class ClientMoves:
    """Chooses which of one node's connections move, and when."""

    def __init__(self, context: ProtocolContext, reset: NacosPush) -> None:
        self._protocol = context.name
        self._loads = context.loads
        self._reset = reset
        self._loop = asyncio.get_running_loop()
        self._sessions: dict[NacosSession, None] = {}
        self._movable: dict[NacosSession, tuple[Hashable, float]] = {}
        """The origin and the start of each session that may move for balance; oldest first."""
        self._moved_s: dict[Hashable, float] = {}
        """When the recently moved origins were reset."""

    def on_set_up(self, session: NacosSession, origin: Hashable) -> None:
        """Add a session. `origin` is equal for the successive connections of one client."""
        self._sessions[session] = None
        if session.is_java and origin not in self._moved_s:
            self._movable[session] = origin, self._loop.time()

    def on_closed(self, session: NacosSession) -> None:
        """Forget a session."""
        del self._sessions[session]
        self._movable.pop(session, None)

    async def rebalance(self) -> None:
        """Move this node's surplus of connections to the others, until cancelled."""
        loads, was_moving = self._loads, False
        while True:
            count = 0
            if len(self._sessions) > TOLERATED_CLIENTS and self._maybe_oldest() is not None:
                others = await loads.serving(self._protocol, loads.peers())
                count = surplus(self._protocol, loads.own(), others)
            if count and not was_moving:
                log.info("moving about %d Nacos connections to nodes that have fewer", count)
            was_moving = count > 0
            await self._move_in_one_round(count)

    async def _move_in_one_round(self, count: int) -> None:
        before_s = self._loop.time() - _ROUND_S
        self._moved_s = {client: at_s for client, at_s in self._moved_s.items() if at_s > before_s}
        count = min(count, int(REBALANCED_PER_S * _ROUND_S))
        if not count:
            await asyncio.sleep(_ROUND_S)
        for _ in range(count):
            if not self._loads.hold.is_active and (session := self._maybe_oldest()) is not None:
                origin, _ = self._movable.pop(session)
                self._moved_s[origin] = self._loop.time()
                self._ask_to_move(session)
            await asyncio.sleep(_ROUND_S / count)

    def _maybe_oldest(self) -> NacosSession | None:
        for session, (_, since_s) in self._movable.items():
            return session if self._loop.time() - since_s >= SETTLED_S else None
        return None

    def _ask_to_move(self, session: NacosSession) -> None:
        session.keeps_lease = True
        session.send(self._reset.message)

    async def hand_over(self, port: TcpPort) -> None:
        """Move all clients within `limits.NACOS_HAND_OVER_MS`, if another machine serves them."""
        loads = self._loads
        # The processes of one machine stop together.
        peers = loads.peers(same_machine=False) if self._sessions else []
        if not await loads.serving(self._protocol, peers):
            return
        log.info("stopping: moving %d Nacos connections to other nodes", len(self._sessions))
        port.stop_accepting()
        self._movable.clear()
        # These clients go first, because a slow reconnection can harm them.
        staying = deque(
            sorted(self._sessions, key=lambda nacos_session: not nacos_session.may_reconnect_twice)
        )
        switching: deque[list[NacosSession]] = deque([] for _ in range(_SWITCH_STEPS))
        end_s = self._loop.time() + limits.NACOS_HAND_OVER_MS / 1000.0
        while self._sessions and (staying or any(switching)):
            count = len(staying) / max(1.0, (end_s - self._loop.time()) / _STEP_S)
            if not loads.hold.is_active:
                count = max(count, limits.NACOS_HANDED_OVER_PER_S * _STEP_S)
            switching.append([staying.popleft() for _ in range(math.ceil(count)) if staying])
            for session in switching[-1]:
                if session.is_open and session.is_java:
                    self._ask_to_move(session)
                else:
                    session.close()
            # While its old connection is open, a Java client retries without any pause.
            for session in switching.popleft():
                session.close()
            await asyncio.sleep(_STEP_S)
