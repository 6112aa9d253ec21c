"""Moves programs that use `pollAll` to a node that has returned or was added.

An answer with `move` names no target, because a program may know the nodes only by one name or
through a load balancer. The node at which the program arrives tells the one that it came from.

Invariants: no program is moved while any node is overloaded; a program that comes straight back is
not moved again.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine

from ssgovern import limits
from ssgovern.capabilities.polling.subscriber import PollingSubscriber
from ssgovern.errors import SsGovernError
from ssgovern.model import NodeId, SessionId
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.foreign.port_loads import (
    POLLING,
    SETTLED_S,
    TOLERATED_CLIENTS,
    PortLoads,
    surplus,
)
from ssgovern.wire.capability import request_to
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb.polling_pb2 import ProgramsMoved, ProgramsMovedResponse

_logger = logging.getLogger("ssgovern.polling")

_ROUND_S = 5.0
_BATCH_S = 0.1


class Rebalancer:
    """Chooses which programs leave this node, and reports those that arrive from others."""

    def __init__(
        self,
        loads: PortLoads,
        cluster: ClusterClient,
        start: Callable[[Coroutine[None, None, None]], object],
    ) -> None:
        self._loads = loads
        self._cluster = cluster
        self._start = start
        self._loop = asyncio.get_running_loop()
        self._movable: dict[PollingSubscriber, float] = {}
        """When each program arrived that may be moved; oldest first."""
        self._leaving: dict[PollingSubscriber, bool] = {}
        """The chosen programs, and whether each has been told."""
        self._arrived: dict[NodeId, ProgramsMoved] = {}

    def add(self, program: PollingSubscriber) -> None:
        """Add a program that obeys `move`."""
        self._movable[program] = self._loop.time()

    def forget(self, program: PollingSubscriber) -> None:
        """Remove a program that has left."""
        self._movable.pop(program, None)
        self._leaving.pop(program, None)

    def is_due(self, program: PollingSubscriber) -> bool:
        """Whether a program's present answer must have `move`. This is true only once."""
        if (is_told := self._leaving.get(program)) is None:
            return False
        if is_told:
            del self._leaving[program]
        else:
            self._leaving[program] = True
        return not is_told

    def on_arrived(self, origin: NodeId, session_id: SessionId, serial: int) -> None:
        """Tell the node that a program has come from, so that waits there stop counting it."""
        if origin in self._loads.peers():
            if origin not in self._arrived:
                self._start(self._report(origin))
            moved = self._arrived.setdefault(origin, ProgramsMoved())
            moved.programs.add(session_id=session_id, serial=serial)

    async def _report(self, origin: NodeId) -> None:
        await asyncio.sleep(_BATCH_S)
        request = request_to("polling", "moved", self._arrived.pop(origin))
        try:
            await self._cluster.ask(origin, MessageType.CAPABILITY, request, ProgramsMovedResponse)
        except SsGovernError as error:
            _logger.debug("node %d forgets its moved programs only later: %s", origin, error)

    async def rebalance(self) -> None:
        """Move this node's surplus of programs to the others, until cancelled."""
        loads, was_moving = self._loads, False
        while True:
            count = 0
            if len(self._movable) > TOLERATED_CLIENTS and self._maybe_oldest() is not None:
                others = await loads.serving(POLLING, loads.peers())
                own = loads.own()
                own.connections[POLLING] -= len(self._leaving)
                count = surplus(POLLING, own, others)
            if count and not was_moving:
                _logger.info("moving about %d polling programs to nodes that have fewer", count)
            was_moving = count > 0
            await self._move_in_one_round(min(count, int(limits.REBALANCED_PER_S * _ROUND_S)))

    async def _move_in_one_round(self, count: int) -> None:
        if not count:
            await asyncio.sleep(_ROUND_S)
        for _ in range(count):
            if not self._loads.hold.is_active and (program := self._maybe_oldest()) is not None:
                del self._movable[program]
                self._leaving[program] = False
                program.wake_poll()
            await asyncio.sleep(_ROUND_S / count)

    def _maybe_oldest(self) -> PollingSubscriber | None:
        for program, since_s in self._movable.items():
            return program if self._loop.time() - since_s >= SETTLED_S else None
        return None
