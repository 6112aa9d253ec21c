"""The bounded queue between a collector's ports and its writer thread.

A full queue refuses requests with a retryable error. As the queue fills, OTLP requests are refused
first, to leave room for the SDK's reports, which hold the exact counts of calls. If the overload
lasts, the writer is told to count ordinary records without storing them.

Under load, the intake waits for more requests and commits them together ("gathering"). Large
commits need fewer disk writes, which helps a node that runs on the same machine. A full batch ends
the gathering, because its sender drops whatever piles up while it waits for the answer. The writer
then keeps its commits large by means of its journal.
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Callable, Iterator
from concurrent.futures import Executor
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from typing import NamedTuple, TypeVar

from ssgovern.capabilities.telemetry import limits
from ssgovern.collector.ingest.batch import LossName
from ssgovern.collector.ingest.deliveries import Signal, TelemetryDelivery
from ssgovern.collector.overload import OverloadGauge
from ssgovern.collector.writer import Stored, TelemetryWriter
from ssgovern.errors import OverloadedError, SsGovernError, UnavailableError

T = TypeVar("T")

_SHARES: dict[Signal, tuple[float, float]] = {"report": (1.0, 1.0), "metrics": (0.85, 0.85)}
"""How much of the queue's requests and bytes a signal may use, if not three quarters. Metrics come
only once a minute, so a single refusal would leave the alarms of a machine without data.
"""
_CROWDED = 0.2, 0.5
"""Beyond these shares, only the samples among metrics are stored. Applications' metrics cost the
most, and catch up with their next totals.
"""
_NEARLY_FULL = 0.6, 0.6
"""Beyond these shares, the writer and the ports take turns, so that refusals cannot starve it."""
_REFUSED = LossName("", "", "requests", "overload")
_MAINTAIN_S = 2.0
_LOADED_RECORDS = 1_000
"""A commit with at least this many spans and log lines means that the collector is under load."""
_REQUEST_WAIT_MS = 10
"""A commit costs as much as dozens of small requests, so each of them delays the next by this."""
_GROUP_REQUESTS_MAX = 2_048
"""A longer queue is written in several commits, so that its first senders get their answers."""
_SORTED_BYTES_MAX = 4 << 20
_LONG_QUEUE = 100
_FULL_BYTES, _FULL_COMPRESSED_BYTES = 24 << 10, 4 << 10
"""The least size of OpenTelemetry's default batch, which has 512 spans or log lines."""
_BUSY_S = 5.0
"""For this long after a full batch or many senders, requests are answered from the journal."""
_MANY_SENDERS = 16
"""The number of addresses, within `_BUSY_S`, that count as many."""
_SILENCE_S = 0.06
"""The collector stops gathering requests for a commit when none has arrived for this long."""
_TIMER_S = 0.002
"""A shorter wait may end at once."""
_GATHER_PAUSE_S = 1.0
"""Under load, the collector delays a commit to gather enough requests for one of DuckDB's row
groups. If the requests stop arriving, it does not try gathering again for this long.
"""


class _Queued(NamedTuple):
    delivery: TelemetryDelivery
    outcome: asyncio.Future[Stored | SsGovernError]
    arrived_s: float


def _is_full(delivery: TelemetryDelivery) -> bool:
    least_bytes = _FULL_COMPRESSED_BYTES if delivery.is_compressed else _FULL_BYTES
    return delivery.signal in ("traces", "logs") and len(delivery.body) >= least_bytes


class Intake:
    """Queues incoming requests and hands them to the writer, which runs in the single thread of the
    executor `thread`. Use this object only from the collector's event loop.
    """

    def __init__(
        self, writer: TelemetryWriter, thread: Executor, wall_ms: Callable[[], int]
    ) -> None:
        self._writer = writer
        self._thread = thread
        self._wall_ms = wall_ms
        self._queue: deque[_Queued] = deque()
        self._gauge, self._has_refused = OverloadGauge(), False
        self._arrived = asyncio.Event()
        self._requests = 0
        self._awaited = 0.0
        """The number of queued requests at which `_arrived` is set."""
        self._losses: Counter[LossName] = Counter()
        self._gather_from_s = self._busy_until_s = self._senders_s = 0.0
        self._senders: set[str] = set()
        """The addresses that have sent since `_senders_s`."""
        self._has_full_batch = False
        self.queued_bytes = 0
        self.backpressure = writer.priority.senders

    @contextmanager
    def room(self, signal: Signal) -> Iterator[Callable[[int], None]]:
        """Hold a place for one request; yield a function that reserves bytes for its body.

        Entering the block and calling the function both raise OverloadedError if the queue is full.
        """
        shares = _SHARES.get(signal, (0.75, 0.75))
        reserved_bytes = 0

        def reserve(size_bytes: int) -> None:
            nonlocal reserved_bytes
            if self._exceeds(shares, size_bytes):
                self.lose(_REFUSED, holds_counts=signal != "metrics")
                raise OverloadedError("the collector's queue is full: retry later")
            self.queued_bytes += size_bytes
            reserved_bytes += size_bytes

        self._requests += 1
        try:
            reserve(0)
            yield reserve
        finally:
            self._requests -= 1
            self.queued_bytes -= reserved_bytes

    def _exceeds(self, shares: tuple[float, float], more_bytes: int = 0) -> bool:
        return (
            self._requests > shares[0] * limits.TELEMETRY_REQUESTS_MAX
            or self.queued_bytes + more_bytes > shares[1] * limits.TELEMETRY_QUEUE_BYTES_MAX
        )

    async def store(self, delivery: TelemetryDelivery) -> Stored:
        """Store a request; call this inside its `room` block. Raises if it was not stored."""
        loop = asyncio.get_running_loop()
        future: asyncio.Future[Stored | SsGovernError] = loop.create_future()
        if delivery.signal == "metrics" and self._exceeds(_CROWDED):
            delivery = delivery._replace(is_samples_only=True)
        entry = _Queued(delivery, future, loop.time())
        self._queue.append(entry)
        self._note_delay(entry.arrived_s - self._queue[0].arrived_s)
        self._note_sender(delivery.sender, entry.arrived_s)
        if _is_full(delivery):
            self._has_full_batch, self._busy_until_s = True, entry.arrived_s + _BUSY_S
        if self._has_enough():
            self._arrived.set()
        try:
            outcome = await future
        except asyncio.CancelledError:
            # The cancellation releases the bytes that were reserved for this request, so the
            # request must not stay in the queue.
            with suppress(ValueError):
                self._queue.remove(entry)
            raise
        if isinstance(outcome, SsGovernError):
            if isinstance(outcome, UnavailableError):
                self._writer.gaps.add(self._wall_ms())
            raise outcome
        return outcome

    async def note_start(self) -> None:
        """Note that senders can now reach the collector, which ends its outage."""
        note, now_s = self._writer.counts.note_start, self._wall_ms() // 1000
        await asyncio.get_running_loop().run_in_executor(self._thread, note, now_s)

    def refuse(self) -> None:
        """Count a request for which there was no room."""
        self.lose(_REFUSED)

    def lose(self, name: LossName, count: int = 1, *, holds_counts: bool = True) -> None:
        """Count items that never reached the writer."""
        if count:
            self._losses[name] += count
            self._has_refused |= name.why == "overload"
            if holds_counts and name.why in ("overload", "unstored"):
                self._writer.gaps.add(self._wall_ms())

    def _note_sender(self, address: str, now_s: float) -> None:
        if now_s - self._senders_s >= _BUSY_S:
            self._senders, self._senders_s = set(), now_s
        self._senders.add(address)
        if len(self._senders) >= _MANY_SENDERS:
            self._senders, self._senders_s, self._busy_until_s = set(), now_s, now_s + _BUSY_S

    def _note_delay(self, delay_s: float) -> None:
        if delay_s >= limits.TELEMETRY_LATE_S:
            self._writer.gaps.add(self._wall_ms(), round(1000 * delay_s))

    def _gauge_load(self, now_s: float) -> None:
        # A few small requests wait only for a slow disk, which storing less would not cure.
        is_long = len(self._queue) >= _LONG_QUEUE or self.queued_bytes >= _SORTED_BYTES_MAX
        waited_s = now_s - self._queue[0].arrived_s if is_long and self._queue else 0.0
        self._gauge.on_round(now_s, waited_s, has_refused=self._has_refused)
        self._has_refused = False
        self._writer.shed(is_overloaded=self._gauge.is_lasting)

    async def run(self) -> None:
        """Hand requests to the writer until cancelled."""
        loop = asyncio.get_running_loop()
        maintain_at_s, began_s = 0.0, loop.time()
        while True:
            # While the whole process stands still, requests wait in its sockets and time out.
            self._note_delay(loop.time() - began_s)
            began_s = loop.time()
            self._gauge_load(began_s)
            if began_s >= maintain_at_s:
                losses, self._losses = self._losses, Counter()
                await self._in_thread(partial(self._maintain, losses))
                maintain_at_s = loop.time() + _MAINTAIN_S
            if self._queue:
                requests, records = await self._write_group()
                await asyncio.sleep(began_s + limits.TELEMETRY_COMMIT_MS / 1000.0 - loop.time())
                wait_ms = min(requests * _REQUEST_WAIT_MS, limits.TELEMETRY_GATHER_SMALL_MS)
                if records >= _LOADED_RECORDS:
                    wait_ms = max(wait_ms, limits.TELEMETRY_GATHER_MS)
                if loop.time() >= self._gather_from_s:
                    # Estimate how many requests fill a row group, assuming that the next requests
                    # are as large as the last ones.
                    wanted = limits.TELEMETRY_ROW_GROUP_ROWS * requests / max(records, 1)
                    await self._gather(min(wanted, _GROUP_REQUESTS_MAX), began_s + wait_ms / 1000.0)
            else:
                self._arrived.clear()
                with suppress(TimeoutError):
                    async with asyncio.timeout_at(maintain_at_s):
                        await self._arrived.wait()

    async def _gather(self, requests: float, due_s: float) -> None:
        """Wait until the queue holds `requests` requests, or enough bytes for a commit.

        Stop early at `due_s`, or if no request arrives for `_SILENCE_S`.
        """
        loop, self._awaited = asyncio.get_running_loop(), requests
        while not self._has_enough() and (left_s := due_s - loop.time()) > _TIMER_S:
            queued = len(self._queue)
            self._arrived.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(min(left_s, _SILENCE_S)):
                    await self._arrived.wait()
            if len(self._queue) == queued and left_s >= _SILENCE_S:
                # Either the load is low, or the senders wait for their answers before they send
                # more, so stop gathering for a while.
                self._gather_from_s = loop.time() + _GATHER_PAUSE_S
                break
        self._awaited = 0

    def _has_enough(self) -> bool:
        is_large = self.queued_bytes >= limits.TELEMETRY_BODY_BYTES_MAX
        return is_large or self._has_full_batch or len(self._queue) >= self._awaited

    async def _in_thread(self, job: Callable[[], T]) -> T:
        with self.backpressure.held() if self._exceeds(_NEARLY_FULL) else nullcontext():
            return await asyncio.get_running_loop().run_in_executor(self._thread, job)

    def _maintain(self, losses: Counter[LossName]) -> None:
        self._writer.lose(losses)
        self._writer.maintain(self._wall_ms() // 1000)

    def _stored_records(self) -> int:
        return self._writer.stored["spans"] + self._writer.stored["logs"]

    async def _write_group(self) -> tuple[int, int]:
        """Commit queued requests; return their number, and the number of their spans and logs."""
        await self.backpressure.released()
        taken = [self._queue.popleft() for _ in range(min(len(self._queue), _GROUP_REQUESTS_MAX))]
        records_before = self._stored_records()
        if self.queued_bytes < _SORTED_BYTES_MAX:
            # Small requests of one kind are decoded faster in a row, from the processor's caches.
            taken.sort(key=lambda queued: queued.delivery.signal, reverse=True)
        loop = asyncio.get_running_loop()
        write = partial(self._writer.write, may_defer=loop.time() < self._busy_until_s)
        outcomes = await self._in_thread(
            partial(write, [queued.delivery for queued in taken], self._wall_ms())
        )
        for (_, future, _), outcome in zip(taken, outcomes, strict=False):
            if not future.done():
                future.set_result(outcome)
        left = [queued for queued in taken[len(outcomes) :] if not queued.outcome.done()]
        self._queue.extendleft(sorted(left, key=lambda queued: queued.arrived_s, reverse=True))
        self._has_full_batch = any(_is_full(queued.delivery) for queued in self._queue)
        return len(outcomes), self._stored_records() - records_before
