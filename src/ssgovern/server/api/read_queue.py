"""Limits the client input that one iteration of the event loop handles.

Without a limit, an iteration reads the whole input of every client, which can take seconds. The
node's own heartbeats, Raft and replication need several iterations each, so busy clients could make
the node lose its lease.

Each iteration therefore has a budget. Once it is spent, a connection's received bytes wait in a
queue, and its socket is not read again until they are handled; TCP then slows the client down.

The queue also pauses while many entries are uncommitted, because every copy of a shard applies the
whole backlog in one iteration. The pause has a time limit, so that a shard that cannot commit does
not block the other shards.

A long queue would answer every request just after its client has timed out, and the retries would
keep it long. For impatient clients, most of the budget then goes to the newest input, so that some
clients finish their work and stop retrying.

The budget is in bytes, not in time, so that simulations stay deterministic.

Invariant: the bytes of a connection are handled in order.
"""

from __future__ import annotations

import asyncio
import math
from collections import OrderedDict, deque
from collections.abc import Callable
from typing import Protocol

from ssgovern import limits

_POLL_S = 0.002
_KEEP_ALIVE_S = 0.25
"""The sessions of the waiting connections are extended this often.

The interval is far below the shortest TTL.
"""


class QueuedReader(Protocol):
    """A connection, as the queue sees it."""

    transport: asyncio.Transport | None

    def handle(self, data: bytes) -> None:
        """Handle bytes that the client sent."""

    def keep_alive(self) -> None:
        """Extend the client's session, because its heartbeats are not being read."""


class ReadQueue:
    """Limits how much client input is handled in one iteration of the event loop.

    Input within that budget is handled at once, and the rest is queued for later iterations.
    """

    def __init__(
        self,
        is_backlogged: Callable[[], bool],
        budget_bytes: int = limits.CLIENT_READ_BUDGET_BYTES,
        patience_s: float = math.inf,
    ) -> None:
        """`is_backlogged` tells whether this node has many entries that are not yet committed.

        `patience_s` is the time after which the clients abandon a request.
        """
        self.is_input_abandoned = False
        """Whether the input that is being handled has waited for longer than `patience_s`."""
        self._patience_s = patience_s
        self._loop = asyncio.get_running_loop()
        self._is_backlogged = is_backlogged
        self._left_bytes = self._budget_bytes = budget_bytes
        self._keep_alive_at_s = 0.0
        self._refills = False
        """Whether a refill of the budget is scheduled. Always true while connections wait."""
        self.waiting: OrderedDict[QueuedReader, bytes] = OrderedDict()
        """The unhandled bytes of each connection that is paused. Do not modify."""
        self._queued_s: deque[float] = deque()
        """When each of the waiting connections was queued."""

    def __repr__(self) -> str:
        return f"<ReadQueue waiting={len(self.waiting)} left_bytes={self._left_bytes}>"

    def delay_s(self) -> float:
        """Return how long the oldest queued input has waited."""
        return self._loop.time() - self._queued_s[0] if self._queued_s else 0.0

    def offer(self, reader: QueuedReader, received: bytes) -> None:
        """Let `reader` handle the bytes now, or queue the bytes and pause its socket."""
        if reader in self.waiting:
            # The socket is already paused, but TLS may still deliver bytes that it has decrypted.
            self.waiting[reader] += received
        elif self._left_bytes > 0:
            self._spend(reader, received)
        elif reader.transport is not None:
            self.waiting[reader] = received
            self._queued_s.append(self._loop.time())
            reader.transport.pause_reading()
            reader.keep_alive()

    def _spend(self, reader: QueuedReader, received: bytes) -> None:
        self._left_bytes -= len(received)
        # A refill costs a further iteration, so a few small requests share one.
        if not self._refills and self._left_bytes < self._budget_bytes * 7 // 8:
            self._refills = True
            latest = self._loop.time() + limits.CLIENT_READ_PAUSE_MS_MAX / 1000.0
            self._loop.call_soon(self._maybe_refill, latest)
        reader.handle(received)

    def _maybe_refill(self, latest: float) -> None:
        if self._is_backlogged() and self._loop.time() < latest:
            self._left_bytes = 0
            self._loop.call_later(_POLL_S, self._maybe_refill, latest)
            self._keep_waiting_alive()
            return
        self._refills = False
        self._left_bytes = self._budget_bytes
        waiting, is_long = self.waiting, self.delay_s() > self._patience_s / 3
        abandoned_s = self._loop.time() - self._patience_s
        while waiting and self._left_bytes > 0:
            # The first quarter always goes to the oldest input, so that no connection starves.
            is_newest = is_long and self._left_bytes < self._budget_bytes * 3 // 4
            reader, received = waiting.popitem(last=is_newest)
            queued_s = self._queued_s.pop() if is_newest else self._queued_s.popleft()
            self.is_input_abandoned = queued_s < abandoned_s
            transport = reader.transport
            if transport is not None and not transport.is_closing():
                transport.resume_reading()
                self._spend(reader, received)
        self.is_input_abandoned = False
        self._keep_waiting_alive()

    def _keep_waiting_alive(self) -> None:
        if not self.waiting or self._loop.time() < self._keep_alive_at_s:
            return
        self._keep_alive_at_s = self._loop.time() + _KEEP_ALIVE_S
        for reader in self.waiting:
            reader.keep_alive()
