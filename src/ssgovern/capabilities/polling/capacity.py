"""How many polling programs a node accepts, and how fast (ADR 79).

Invariants: a program that the node serves is never refused for lack of room, and one token cannot
take all of it. Polls leave connections free for renewals, registrations and the console.
"""

from __future__ import annotations

import asyncio
import logging
import math
from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import OverloadedError
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.transport.admission import Admission, PortGate, Refusal
from ssgovern.transport.descriptors import Descriptors
from ssgovern.transport.shares import Shares
from ssgovern.wire.pb.health_pb2 import PollingFacts

_logger = logging.getLogger("ssgovern.polling")

_SHARE_OF_CONNECTIONS = 0.8
_NAMED_MAX, _NAMED_S = 10, 180.0
"""A starter that polls tries to open a stream again about once a minute."""
_REMEDIES = {
    "setting": "raise limits.polling_programs_max",
    "connections": "raise limits.connections_max",
    "descriptors": "raise its limit of open files (LimitNOFILE=, or `ulimit -Hn`)",
}


class _Arrival(NamedTuple):
    """A program's first poll in the admission queue."""

    is_admitted: asyncio.Future[bool]
    host: str = ""

    def peek(self) -> bytes:
        return b""

    def has_left(self) -> bool:
        return self.is_admitted.done()

    def admit(self) -> None:
        if not self.is_admitted.done():
            self.is_admitted.set_result(True)

    def turn_away(self, refusal: Refusal | None) -> None:
        if not self.is_admitted.done():
            self.is_admitted.set_result(False)


class Capacity:
    """Counts the programs of one node by caller."""

    def __init__(
        self, config: ServerConfig, descriptors: Descriptors, admission: Admission
    ) -> None:
        connections = config.limits.connections_max
        bounds = {
            "setting": config.limits.polling_programs_max,
            "connections": int(connections * _SHARE_OF_CONNECTIONS),
            "descriptors": int(descriptors.connections_max(connections) * _SHARE_OF_CONNECTIONS),
        }
        self._bound = min(bounds, key=bounds.__getitem__)
        self._shares: Shares[str] = Shares(max(1, bounds[self._bound]))
        self._admission = admission
        self._gate = PortGate(admission, "the HTTP port")
        self._loop = asyncio.get_running_loop()
        self.refused = 0
        self._refused_lately = 0
        self._refused_s = self._logged_s = -math.inf
        self._without_upgrade_s: dict[str, float] = {}

    def __len__(self) -> int:
        return len(self._shares)

    async def admit(self, caller: str, until_s: float | None) -> None:
        """Wait until the node has time for a new program. Raises OverloadedError.

        A poll waits as long as it asks to. After an early refusal, the retries of thousands of
        programs would cost the node more than serving them does.
        """
        self._check(caller)
        while until_s is not None and not self._admission.admits_now():
            arrival = _Arrival(self._loop.create_future())
            self._admission.enqueue(self._gate, arrival)
            if await arrival.is_admitted:
                return
            if (until_s - self._loop.time()) * 1000.0 < limits.ADMISSION_WAIT_MS_MAX / 4:
                raise OverloadedError("this node is busy with other new programs: try again")

    def acquire(self, caller: str) -> None:
        """Count a new program. Raises OverloadedError."""
        self._check(caller)
        self._shares.acquire(caller)

    def release(self, caller: str) -> None:
        """Stop counting a program."""
        self._shares.release(caller)

    def on_no_upgrade(self, program: str) -> None:
        """Note a program that must poll, because a proxy has kept it from opening a stream."""
        self._without_upgrade_s.pop(program, None)
        self._without_upgrade_s[program] = self._loop.time()
        if len(self._without_upgrade_s) > _NAMED_MAX:
            del self._without_upgrade_s[next(iter(self._without_upgrade_s))]

    def facts(self) -> PollingFacts:
        """Return the numbers for `doctor`."""
        is_recent = (self._loop.time() - self._refused_s) * 1000.0 < limits.OVERLOAD_REPORTED_MS
        return PollingFacts(
            programs=len(self._shares),
            programs_max=self._shares.room,
            bound=self._bound,
            refused=self._refused_lately if is_recent else 0,
            without_upgrade=[
                program
                for program, at_s in self._without_upgrade_s.items()
                if self._loop.time() - at_s < _NAMED_S
            ],
        )

    def _check(self, caller: str) -> None:
        shares = self._shares
        if shares.may_acquire(caller):
            return
        # This is no overload, so it must not postpone the expiry of dead instances.
        self.refused, self._refused_lately = self.refused + 1, self.facts().refused + 1
        self._refused_s = self._loop.time()
        reason = (
            f"this node is full: {len(shares)} programs poll it, {shares.of(caller)} of them with"
            f" the same credentials, and it has room for {shares.room}. Add nodes, or"
            f" {_REMEDIES[self._bound]}"
        )
        if (self._refused_s - self._logged_s) * 1000.0 >= limits.REJECTIONS_LOG_MS:
            self._logged_s = self._refused_s
            _logger.error("refusing new Spring starters, because %s", reason)
        raise OverloadedError(reason, limit=shares.room)
