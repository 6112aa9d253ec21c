"""Writes incoming telemetry requests to the collector's stores, several requests at a time.

Their spans, logs and applications' metrics are stored first, then their counts and receipts. A
receipt identifies a request, so that the request is recognised if it is sent again. The commit of
busy senders' requests is *deferred*: they are answered once they are in the journal.

Invariants: a request succeeds only once it or its counts are durable; a repeated request changes
nothing. Spans, logs and metrics that cannot be stored are counted as lost and do not fail the
request, so that its counts are still stored. All methods block and run in one thread.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.gaps import CountGaps
from ssgovern.capabilities.telemetry.metric_answers import ANY_METRIC
from ssgovern.capabilities.telemetry.settings import TelemetrySettings
from ssgovern.collector.forwarding import ForwardedRequest, OtlpForwarder
from ssgovern.collector.ingest.addresses import AddressBook
from ssgovern.collector.ingest.batch import LossName, TelemetryBatch
from ssgovern.collector.ingest.caches import clear_sender_caches
from ssgovern.collector.ingest.deliveries import (
    TelemetryDelivery,
    plain_body,
    read_delivery,
)
from ssgovern.collector.ingest.logs import ArrivalOrder
from ssgovern.collector.ingest.sampling import drop_ordinary
from ssgovern.collector.priority import QueryPriority
from ssgovern.collector.store.claims import RequestClaims
from ssgovern.collector.store.counts import CountStore
from ssgovern.collector.store.journal import JournalEntry, RequestJournal
from ssgovern.collector.store.levels import DAY_S, HOUR_S
from ssgovern.collector.store.metrics import MetricStore
from ssgovern.collector.store.records import RecordStore
from ssgovern.collector.totals import RunningTotals
from ssgovern.errors import DiskFullError, PermissionDeniedError, SsGovernError, UnavailableError

log = logging.getLogger("ssgovern.telemetry")

_GROUP_ROWS_MAX = 50_000
_DEFERRED_S = 2
"""The first upkeep after this time commits the deferred requests."""
_REMEDIES = {
    "cardinality": "calls or samples have too many series: send fewer, or raise telemetry.series",
    "collector-limit": "metrics have too many series: raise telemetry.metrics_series",
}
"""The losses that a limit of the whole collector causes."""
_ORDINARY, _OVERLOAD = "ordinary spans and logs", "only counted, under overload: add a collector"


class Stored(NamedTuple):
    """The outcome of a request that was stored, now or earlier, and so needs no retry."""

    is_repeat: bool
    dropped: Mapping[str, int]
    """The number of items that were not kept, by reason."""


_REPEAT = Stored(is_repeat=True, dropped={})


class _Decoded(NamedTuple):
    delivery: TelemetryDelivery
    """The request with its plain body."""
    batch: TelemetryBatch
    onward: list[ForwardedRequest]


class TelemetryWriter:
    """The only writer of a collector's stores."""

    def __init__(
        self,
        counts: CountStore,
        records: RecordStore,
        settings: TelemetrySettings,
        free_bytes: Callable[[], int],
        forwarder: OtlpForwarder | None = None,
        claims: RequestClaims | None = None,
    ) -> None:
        self.counts, self.records = counts, records
        self.metrics = MetricStore(counts.directory, settings)
        self.totals = RunningTotals()
        self._forwarder = forwarder
        self._settings = settings
        self._free_bytes = free_bytes
        self.book = AddressBook()
        self.priority = QueryPriority()
        self._arrivals = ArrivalOrder()
        self._claims = claims or RequestClaims(counts.directory)
        self._journal = RequestJournal(counts.directory)
        self._deferred: list[_Decoded] | None = None
        """The requests in the journal; None if they must be read from it."""
        self._unwritten: Counter[LossName] = Counter()
        """Losses that have not been stored yet: requests that were refused, and items that could
        not be forwarded.
        """
        self._problems = {"counts": "", "spans and logs": "", "metrics": "", _ORDINARY: ""}
        self.stored = dict.fromkeys(("calls", "spans", "logs", "samples", "metrics"), 0)
        self.gaps = CountGaps()
        """When requests were refused or late. Only the event loop adds to it."""
        self.overloads = CountGaps()
        """When ordinary records were only counted. Only the writer's thread adds to it."""
        self.disk_bytes = 0
        self._maintained_s = self._cleared_s = 0
        self._dropped_s: dict[str, int] = {}
        """When each of `_REMEDIES` last applied. It is replaced whole, for other threads."""

    @property
    def is_dropping_series(self) -> bool:
        """Whether a limit has lately dropped series, which pages and alarms then lack."""
        return bool(self._dropped_s)

    @property
    def problem(self) -> str:
        """The current problem with storing or forwarding; empty if there is none."""
        problems = {**self._problems, "forwarding": self._forwarder and self._forwarder.problem}
        problems["limits"] = "; ".join(_REMEDIES[cause] for cause in self._dropped_s)
        return "; ".join(f"{what}: {why}" for what, why in problems.items() if why)

    def shed(self, *, is_overloaded: bool) -> None:
        """Begin or end counting ordinary records without storing them. Not during a write."""
        self._note(_ORDINARY, _OVERLOAD if is_overloaded else "")
        self.priority.is_overloaded = is_overloaded

    def note_refused(self, why: str, count: int = 1) -> None:
        """Count requests that were refused."""
        if count:
            self.lose({LossName("", "", "requests", why): count})

    def lose(self, losses: Mapping[LossName, int]) -> None:
        """Count losses that belong to no stored request."""
        self._unwritten.update(losses)
        self.totals.lose(losses)

    def write(
        self, deliveries: Sequence[TelemetryDelivery], now_ms: int, *, may_defer: bool = False
    ) -> list[Stored | SsGovernError]:
        """Store requests from the front of `deliveries`, as many as fit into one commit.

        Return the outcome of each request that was taken.
        """
        decoded: list[_Decoded | SsGovernError] = []
        size_bytes = rows = 0
        for delivery in deliveries:
            if size_bytes >= limits.TELEMETRY_BODY_BYTES_MAX or rows >= _GROUP_ROWS_MAX:
                break
            self.priority.let_pass()
            try:
                body = plain_body(delivery)
                size_bytes += len(body)
                decoded.append(request := self._decoded(delivery, body, now_ms))
                rows += request.batch.items
            except SsGovernError as error:
                is_denied = isinstance(error, PermissionDeniedError)
                self.note_refused("denied" if is_denied else "invalid")
                decoded.append(error.with_traceback(None))
        valid = [outcome for outcome in decoded if isinstance(outcome, _Decoded)]
        try:
            deferred = self._recovered()
            new = self._claimed(self._without_repeats(valid, deferred), now_ms)
            if may_defer and self._has_room([*deferred, *new], size_bytes):
                self._journal.append((message.delivery, now_ms) for message in new)
                deferred += new
            else:
                self._commit([*deferred, *new], now_ms // 1000)
        except SsGovernError as error:
            self._note("counts", error.message)
            self.note_refused("unstored", len(valid))
            refusal = UnavailableError(f"the collector cannot store data now: {error.message}")
            return [
                outcome if isinstance(outcome, SsGovernError) else refusal for outcome in decoded
            ]
        outcomes = {
            id(message): Stored(is_repeat=False, dropped=message.batch.dropped) for message in new
        }
        return [
            outcome if isinstance(outcome, SsGovernError) else outcomes.get(id(outcome), _REPEAT)
            for outcome in decoded
        ]

    def _decoded(self, delivery: TelemetryDelivery, body: bytes, now_ms: int) -> _Decoded:
        # The forwarder may need a row for every line, because it passes on all that is accepted.
        skips = bool(self._problems[_ORDINARY]) and self._forwarder is None
        body, batch = read_delivery(delivery, body, self.book, now_ms, skips=skips)
        onward = self._forwarder.requests_of(delivery, body, batch) if self._forwarder else []
        return _Decoded(delivery._replace(body=body), batch, onward)

    def _recovered(self) -> list[_Decoded]:
        """Return the deferred requests. After a start or a failed commit, decode them again."""
        if self._deferred is None:
            self._deferred = self._without_repeats(self._decoded_again(self._journal.read()), ())
        return self._deferred

    def _decoded_again(self, entries: Sequence[JournalEntry]) -> list[_Decoded]:
        read = []
        for delivery, at_ms in entries:
            try:
                read.append(self._decoded(delivery, delivery.body, at_ms))
            except SsGovernError:
                # Another release has accepted it. It must not block all later requests.
                self.note_refused("invalid")
        return read

    def _claimed(self, requests: Sequence[_Decoded], now_ms: int) -> list[_Decoded]:
        """Return the requests that no other process of this collector has received before."""
        digests = {
            digest: decoded.delivery for decoded in requests if (digest := decoded.batch.digest)
        }
        handed = self._claims.claim(digests, now_ms)
        return [decoded for decoded in requests if decoded.batch.digest not in handed]

    def _without_repeats(
        self, requests: Sequence[_Decoded], earlier: Sequence[_Decoded]
    ) -> list[_Decoded]:
        new, receipts = list[_Decoded](), {decoded.batch.receipt for decoded in earlier}
        self.counts.open()
        for decoded in requests:
            receipt = decoded.batch.receipt
            if receipt is None or not (receipt in receipts or self.counts.has_stored(receipt)):
                receipts.add(receipt)
                new.append(decoded)
        return new

    def _has_room(self, requests: Sequence[_Decoded], more_bytes: int) -> bool:
        """Whether a commit can wait. A response must name the losses that a problem causes."""
        return (
            sum(len(decoded.batch.spans) for decoded in requests) < limits.TELEMETRY_ROW_GROUP_ROWS
            and sum(decoded.batch.items for decoded in requests) < _GROUP_ROWS_MAX
            and self._journal.size_bytes + more_bytes < limits.TELEMETRY_BODY_BYTES_MAX
            and not any(self._problems.values())
            and self._free_bytes() >= self._settings.free_bytes
        )

    def _commit_deferred(self, now_s: int, age_s: int) -> None:
        try:
            deferred = self._recovered()
            if not deferred or abs(now_s - deferred[0].batch.now_ms // 1000) >= age_s:
                self._commit(deferred, now_s)
            for entries in self._claims.handed_over(now_s):
                deferred = self._recovered()
                if new := self._without_repeats(self._decoded_again(entries), deferred):
                    self._commit([*deferred, *new], now_s)
        except SsGovernError as error:
            self._note("counts", error.message)

    def _commit(self, requests: Sequence[_Decoded], now_s: int) -> None:
        """Store requests, among which are all deferred ones."""
        if requests:
            # Storing changes the batches, so after a failure only the journal is right.
            self._deferred = None
            self._store([decoded.batch for decoded in requests], now_s)
            if self._forwarder is not None:
                self._forwarder.offer([onward for decoded in requests for onward in decoded.onward])
        self._journal.clear()
        self._deferred = []

    def _store(self, new: Sequence[TelemetryBatch], now_s: int) -> None:
        # Counts are small and are the most important data, so they are still stored until the free
        # disk space falls to half of the configured minimum.
        self._check_space(self._settings.free_bytes // 2)
        self._write_records(new, now_s)
        self._write_metrics(new)
        self.priority.let_pass()
        self._write_counts(new, now_s)
        self.priority.let_pass()
        self.totals.add(new, now_s)
        reasons = {name.why for batch in new for name in batch.losses} & _REMEDIES.keys()
        if not self._settings.metrics_series:
            reasons.discard("collector-limit")
        self._dropped_s = self._dropped_s | dict.fromkeys(sorted(reasons), now_s)
        self.stored["calls"] += sum(
            sum(call.values()) for batch in new for call in batch.calls.values()
        )
        self.stored["spans"] += sum(len(batch.spans) for batch in new)
        self.stored["logs"] += sum(len(batch.logs) for batch in new)
        self.stored["samples"] += sum(len(batch.samples) for batch in new)

    def _write_counts(self, batches: Sequence[TelemetryBatch], now_s: int) -> None:
        self.counts.write(batches, self._unwritten, self.book.learned, now_s)
        self._unwritten.clear()
        self.book.learned.clear()
        self._note("counts", "")

    def _write_records(self, batches: Sequence[TelemetryBatch], now_s: int) -> None:
        for batch in batches:
            if batch.simultaneous:
                self._arrivals.apply(batch)
            if self._problems[_ORDINARY]:
                drop_ordinary(batch, 1000 * self._settings.slow_ms)
        if self._problems[_ORDINARY]:
            self.overloads.add(1000 * (now_s + 1))
        if not any(batch.spans or batch.logs for batch in batches):
            return
        try:
            self._check_space(self._settings.free_bytes)
            self.records.write(batches, now_s)
        except SsGovernError as error:
            self._note("spans and logs", error.message)
            for batch in batches:
                batch.drop_records("storage")
        else:
            self._note("spans and logs", "")

    def _write_metrics(self, batches: Sequence[TelemetryBatch]) -> None:
        if not any(batch.metrics for batch in batches):
            return
        try:
            self._check_space(self._settings.free_bytes)
            self.stored["metrics"] += self.metrics.write(batches)
        except SsGovernError as error:
            self._note("metrics", error.message)
            for batch in batches:
                for name in (point.series for point in batch.metrics if point.series.name):
                    batch.losses[LossName(*name[:2], ANY_METRIC, "storage")] += 1
        else:
            self._note("metrics", "")

    def _check_space(self, reserve_bytes: int) -> None:
        if self._free_bytes() < reserve_bytes:
            raise DiskFullError(
                f"less than {reserve_bytes >> 20} MiB of the disk are free: free some, or lower "
                "telemetry.disk_bytes or telemetry.free_bytes"
            )

    def _note(self, what: str, problem: str) -> None:
        if problem and not self._problems[what]:
            log.error("%s are not stored: %s", what, problem)
        elif self._problems[what] and not problem:
            log.info("%s are stored again", what)
        self._problems[what] = problem

    def maintain(self, now_s: int) -> None:
        """Reopen closed stores, apply retention, roll up, and store the number of refusals."""
        settings = self._settings
        self._maintained_s = now_s
        # This comes before the pruning of receipts, which a journal may need after a long outage.
        self._commit_deferred(now_s, _DEFERRED_S)
        since_s = now_s - limits.TELEMETRY_DROPPING_S
        self._dropped_s = {why: at_s for why, at_s in self._dropped_s.items() if at_s > since_s}
        self._forget_idle(now_s)
        if self._forwarder is not None:
            self.lose(self._forwarder.take_losses())
        counts_bytes = self.counts.disk_bytes
        records_bytes_max = settings.disk_bytes - min(counts_bytes, settings.disk_bytes // 2)
        try:
            self.records.maintain(now_s, settings.records_hours * HOUR_S, records_bytes_max)
        except SsGovernError as error:
            self._note("spans and logs", error.message)
        try:
            self.counts.maintain(now_s, settings.counts_days * DAY_S, settings.disk_bytes // 3)
            if self._unwritten:
                self._check_space(settings.free_bytes // 2)
                self._write_counts((), now_s)
        except SsGovernError as error:
            self._note("counts", error.message)
        try:
            self.metrics.maintain(now_s)
        except SsGovernError as error:
            self._note("metrics", error.message)
        # A checkpoint that finds the disk full would close its store.
        if self._free_bytes() >= settings.free_bytes:
            self._release_memory(now_s)
        self.disk_bytes = counts_bytes + self.records.disk_bytes + self.metrics.disk_bytes

    def _forget_idle(self, now_s: int) -> None:
        self.totals.expire(now_s)
        self.book.expire(now_s)
        self._arrivals.expire(now_s)
        if abs(now_s - self._cleared_s) >= limits.TELEMETRY_RELEASE_S:
            clear_sender_caches()
            self._cleared_s = now_s

    def _release_memory(self, now_s: int) -> None:
        for what, release in (
            ("counts", self.counts.database.release_memory),
            ("spans and logs", self.records.release_memory),
            ("metrics", self.metrics.database.release_memory),
        ):
            try:
                release(now_s)
            except SsGovernError as error:
                self._note(what, error.message)

    def close(self) -> None:
        """Stop forwarding, record how many items were not forwarded, and close the stores."""
        if self._deferred:
            self._commit_deferred(self._deferred[-1].batch.now_ms // 1000, 0)
        if self._forwarder is not None:
            self._forwarder.close()
            if self._maintained_s:
                self.maintain(self._maintained_s)
        self._claims.close()
        self.counts.database.close()
        self.metrics.database.close()
        self.records.close()
