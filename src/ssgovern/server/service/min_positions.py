"""Makes the relay's copy of a topic include a position, for SDK clients and polling programs alike.

A copy learns only of its own changes, not that its shard has advanced. So when a client or a wait
names a later position, the node reads the topic from a holder, once for all that need it.

Invariant: `is_complete` is true only if the copy includes every position that this node has
confirmed to a wait. Otherwise a subscriber that arrives after the wait could get an older state.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Coroutine
from typing import Any, NamedTuple

from ssgovern.errors import ShardUnavailableError, SsGovernError
from ssgovern.model import LogPosition, ServiceKey, shard_of
from ssgovern.sdk.client.connections.session import ClientSession
from ssgovern.sdk.client.subscriptions.view import TopicView
from ssgovern.sdk.client.subscriptions.watch import Watch
from ssgovern.sdk.client.subscriptions.watches import Watches
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2, raw_pb2

_logger = logging.getLogger("ssgovern.native")

READ_PAUSE_S = 0.05
"""The least time between two reads of a topic for `ensure_at_least`."""
_READ_S = 1.0
_SWEEP_S = 5.0


class MinPosition(NamedTuple):
    """A position that a copy must include."""

    position: LogPosition
    recheck_after_s: float = math.inf
    """A client may name a position that does not exist. A read from this time on is enough too."""


class MinPositions:
    """The positions that one node's copies must include, and the reads that bring them there."""

    def __init__(self, on_read: Callable[[], None]) -> None:
        self.start: Callable[[Coroutine[Any, Any, None]], None]
        """Runs a read. Raises SsGovernError. The node sets it before it listens."""
        self.position_of: Callable[[TopicView[Any]], LogPosition] = lambda view: view.position
        """Returns the position at which subscribers get a view."""
        self.relay: tuple[ClientSession, Watches] | None = None
        """Set by the first user of the relay."""
        self._on_read = on_read
        self._required: dict[ServiceKey, MinPosition] = {}
        self._reads: dict[ServiceKey, asyncio.Future[bytes | SsGovernError]] = {}
        self._read_s: dict[ServiceKey, float] = {}
        """When the last successful read of each topic began."""
        self._swept_s = -math.inf

    def require(self, key: ServiceKey, minimum: MinPosition, now_s: float) -> None:
        """Make `is_complete` depend on a position."""
        self._maybe_sweep(now_s)
        position, recheck_after_s = self._required.get(key, minimum)
        self._required[key] = MinPosition(
            max(position, minimum.position), max(recheck_after_s, minimum.recheck_after_s)
        )

    def is_complete(self, covers: Callable[[ServiceKey], bool]) -> bool:
        """Whether a copy of some topics may get new subscribers. If not, refresh it."""
        self._maybe_sweep(asyncio.get_running_loop().time())
        required = [(key, minimum) for key, minimum in self._required.items() if covers(key)]
        return not [key for key, minimum in required if not self.ensure_at_least(key, minimum)]

    async def until_complete(self, covers: Callable[[ServiceKey], bool]) -> None:
        """Return once `is_complete` is true."""
        while not self.is_complete(covers):
            await asyncio.sleep(READ_PAUSE_S)

    def ensure_at_least(self, key: ServiceKey, minimum: MinPosition) -> bool:
        """Whether the copy of a topic has every change up to a position. If not, refresh it."""
        watches, read_s = self._watches_of(key), self._read_s.get(key, -math.inf)
        view = watches[0].views.get(key) if watches else None
        is_rechecked = read_s >= minimum.recheck_after_s
        if (
            view is not None
            and view.loaded
            and (is_rechecked or self.position_of(view) >= minimum.position)
        ):
            return True
        is_connected = any(watch.is_current for watch in watches)
        if is_connected and asyncio.get_running_loop().time() - read_s >= READ_PAUSE_S:
            self._reading(key)
        return False

    async def read(self, key: ServiceKey) -> bytes | SsGovernError:
        """Refresh a copy, and return the encoded `GetResponse` of the holder that feeds it."""
        return await asyncio.shield(self._reading(key))

    def _watches_of(self, key: ServiceKey) -> list[Watch[Any]]:
        return [] if self.relay is None else self.relay[1].covering(key)

    def _maybe_sweep(self, now_s: float) -> None:
        if now_s - self._swept_s < _SWEEP_S:
            return
        self._swept_s = now_s
        # A copy that begins after a wait's round has its position, because every holder has it.
        self._required = {
            key: minimum
            for key, minimum in self._required.items()
            if now_s < minimum.recheck_after_s
            or (self._watches_of(key) and not self.ensure_at_least(key, minimum))
        }
        self._read_s = {key: at_s for key, at_s in self._read_s.items() if now_s - at_s < _SWEEP_S}

    def _reading(self, key: ServiceKey) -> asyncio.Future[bytes | SsGovernError]:
        if (reading := self._reads.get(key)) is None:
            reading = asyncio.get_running_loop().create_future()
            try:
                self.start(self._read(key))
                self._reads[key] = reading
            except SsGovernError as stopping:
                reading.set_result(stopping)
        return reading

    async def _read(self, key: ServiceKey) -> None:
        outcome: bytes | SsGovernError
        try:
            outcome = await self._ask_holder(key)
        except SsGovernError as error:
            _logger.debug("%s cannot be read from a holder: %s", key, error)
            outcome = error
        self._reads.pop(key).set_result(outcome)

    async def _ask_holder(self, key: ServiceKey) -> bytes:
        shard, began_s = shard_of(*key), asyncio.get_running_loop().time()
        feeds = (watch.serving.get(shard) for watch in self._watches_of(key) if watch.is_current)
        if (feed := next(feeds, None)) is None or self.relay is None:
            raise ShardUnavailableError(f"no holder sends {key} to this node")
        session, watches = self.relay
        request = native_pb2.GetRequest(service=key_to_wire(key), replica_too=True)
        answer = await session.ask(
            feed.watch_stream.node_id,
            MessageType.GET,
            request,
            raw_pb2.RawGetResponse,
            began_s + _READ_S,
        )
        watches.on_read(feed.watch_stream, key, answer)
        self._read_s[key] = began_s
        self._maybe_sweep(began_s)
        self._on_read()
        return answer.SerializeToString()
