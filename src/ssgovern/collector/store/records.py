"""The interface of span and log storage, and the conversion of its rows into answers."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any, Literal, NamedTuple, Protocol

from opentelemetry.proto.resource.v1.resource_pb2 import Resource
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from ssgovern.capabilities.telemetry.answers import (
    LogLine,
    MissingCollector,
    SpanEvent,
    SpanLink,
    SpanSummary,
    TraceSpan,
)
from ssgovern.capabilities.telemetry.queries import LogsQuery, LogSummaryQuery, TracesQuery
from ssgovern.collector.ingest.attributes import texts_of
from ssgovern.collector.ingest.batch import (
    SPAN_ID,
    TRACE_ID,
    Emitter,
    LogRow,
    TelemetryBatch,
)
from ssgovern.collector.ingest.fields import EMITTER, SPAN_ENCODED, TIME_US
from ssgovern.collector.ingest.logs import SEVERITIES, LevelName
from ssgovern.collector.ingest.span_table import SpanRow
from ssgovern.collector.store.database import QueryScope
from ssgovern.sdk.telemetry.log_text import without_colours

_KINDS: dict[int, Literal["server", "client", "producer", "consumer"]] = {
    2: "server",
    3: "client",
    4: "producer",
    5: "consumer",
}


class StoredSpan(NamedTuple):
    """A span as it was read from the store, with the process that emitted it.

    In search results, the row's last field, which holds the whole encoded span, is empty.
    """

    emitter: Emitter
    row: SpanRow


class StoredLog(NamedTuple):
    """A log line that was read."""

    emitter: Emitter
    row: LogRow


class LogTally(NamedTuple):
    """The number of lines with one step of time, one level and one type of exception."""

    time_ms: int
    level: LevelName
    exception: str
    service: str
    """Empty if `exception` is."""
    lines: int
    first_us: int
    last_us: int


class SpanChoice(NamedTuple):
    """Conditions on spans. An empty field selects all."""

    trace_ids: Sequence[str] = ()
    span_ids: Sequence[int] = ()
    service: str = ""
    peer: str = ""
    kinds: Sequence[int] = ()
    routes: Sequence[str] = ()
    """The span's route or its name is one of these."""
    failed: bool = False
    is_newest_first: bool = False
    """Otherwise the longest come first."""
    is_whole: bool = True
    """Whether to read the encoded span."""


NotableTrace = tuple[int, int, int]
"""A trace that thinning keeps: its id in 64 bits, the rank of the evidence, and its owner."""


class RecordHistory(NamedTuple):
    """How far back a store's records go. `CollectorState` describes the fields."""

    oldest_record_ms: int = 0
    fitting_hours: float | None = None
    is_thinning: bool = False
    thinned_until_ms: int = 0
    cut_until_ms: int = 0


class RecordsMissingError(Exception):
    """Part of a distributed store is down. Retry with `accepts_gaps` to read the rest."""

    def __init__(self, store: str, reason: str) -> None:
        super().__init__(reason)
        self.gap = MissingCollector(id=store, reason=reason)


class RecordStore(Protocol):
    """A store of spans and logs. One thread writes and maintains it; any thread may read it.

    A batch may be written twice after a crash, so readers remove repeats. All methods block, and
    raise SsGovernError. Reads may also raise RecordsMissingError.
    """

    def write(self, batches: Sequence[TelemetryBatch], now_s: int) -> None:
        """Store the spans and logs of the batches.

        On return, the storage engine has acknowledged the write. How durable that makes it depends
        on the engine.
        """

    def maintain(self, now_s: int, kept_s: int, bytes_max: int) -> None:
        """Delete records that are older than `kept_s`, or that do not fit into `bytes_max`.

        This method is called before the others, and then every few seconds.
        """

    def release_memory(self, now_s: int) -> None:
        """Free the memory of caches, if that is due."""

    def search_spans(self, scope: QueryScope, query: TracesQuery, limit: int) -> list[StoredSpan]:
        """Return the first spans that match, in the query's order.

        See `TracesQuery.includes_callers` for whose spans these are.
        """

    def trace(self, scope: QueryScope, trace_id: str, limit: int) -> list[StoredSpan]:
        """Return the earliest spans of a trace."""

    def choose_spans(self, scope: QueryScope, choice: SpanChoice, limit: int) -> list[StoredSpan]:
        """Return the first spans that match. Their emitters may lack `resource`."""

    def search_logs(
        self, scope: QueryScope, query: LogsQuery, limit: int, *, oldest: bool = False
    ) -> list[StoredLog]:
        """Return the newest lines that match, or the oldest. Ids order the lines of one time."""

    def tally_logs(self, scope: QueryScope, query: LogSummaryQuery, step_ms: int) -> list[LogTally]:
        """Count the lines that match. Several tallies may have the same step, level and type."""

    def span_names(self, scope: QueryScope, service: str, limit: int) -> list[str]:
        """Return the names of a service's spans.

        If `service` is empty, return the names of the services that have spans instead.
        """

    def lost_history(self, scope: QueryScope) -> MissingCollector | None:
        """Name a remote store that no longer has records which it received in a range."""

    def notable_traces(self, scope: QueryScope, around_us: int, slow_ms: int) -> list[NotableTrace]:
        """Return the traces that other collectors must not thin, those nearest to a time first."""

    @property
    def disk_bytes(self) -> int:
        """The disk space that the store uses in the collector's directory."""

    @property
    def history(self) -> RecordHistory:
        """How far back the records go, as far as that is known."""

    def close(self) -> None:
        """Release files and connections."""


def trace_numbers(trace_id: str) -> tuple[int, int]:
    """Convert a trace id of 16 or 32 hex digits into the two integers in which it is stored."""
    return TRACE_ID.unpack(bytes.fromhex(trace_id.zfill(32)))


def _span_id(number: int) -> str:
    return SPAN_ID.pack(number).hex() if number else ""


def _span_fields(span: StoredSpan) -> dict[str, Any]:
    start_us, hi, lo, id_, parent, _, name, kind, us, failed, peer, route, lane, _ = span.row
    return {
        "trace_id": TRACE_ID.pack(hi, lo).hex(),
        "span_id": SPAN_ID.pack(id_).hex(),
        "parent_id": _span_id(parent),
        "service": span.emitter.service,
        "instance": span.emitter.instance,
        "version": span.emitter.version,
        "machine": span.emitter.machine,
        "name": name,
        "kind": _KINDS.get(kind, "internal"),
        "start_us": start_us,
        "duration_us": us,
        "failed": failed,
        "peer": peer,
        "route": route,
        "lane": lane,
    }


def summary_of(span: StoredSpan) -> SpanSummary:
    """Return a span without its attributes."""
    return SpanSummary(**_span_fields(span))


def whole_span(span: StoredSpan) -> TraceSpan:
    """Return a span with its attributes and events."""
    whole = Span.FromString(span.row[SPAN_ENCODED])
    # If the span's start time was corrected when it was stored, shift its events by the same
    # amount.
    shift_us = span.row[TIME_US] - whole.start_time_unix_nano // 1000
    events = [
        SpanEvent(
            time_us=event.time_unix_nano // 1000 + shift_us,
            name=event.name,
            attributes=texts_of(event.attributes),
        )
        for event in whole.events
    ]
    return TraceSpan(
        **_span_fields(span),
        message=whole.status.message,
        attributes=texts_of(whole.attributes),
        events=events,
        links=[
            SpanLink(trace_id=link.trace_id.hex(), span_id=link.span_id.hex())
            for link in whole.links
            if (len(link.trace_id), len(link.span_id)) == (16, 8) and any(link.trace_id)
        ],
        resource=_span_id(span.row[EMITTER]),
    )


def resources_of(spans: Sequence[StoredSpan]) -> dict[str, dict[str, str]]:
    """Return the resource attributes of the processes that emitted the spans.

    The result is keyed by the value that each span has in `TraceSpan.resource`.
    """
    encoded = {_span_id(span.row[EMITTER]): span.emitter.resource for span in spans}
    return {
        key: texts_of(Resource.FromString(resource).attributes) for key, resource in encoded.items()
    }


def level_of(severity: int) -> LevelName:
    """Return the name of an OpenTelemetry severity."""
    return [name for name, least in SEVERITIES.items() if severity >= least][-1]


def tally_of(
    time_ms: int, severity: int, escaped_type: str, service: str, *numbers: int
) -> LogTally:
    """Return a tally from a store's row, whose type of exception is still escaped as in JSON."""
    exception = json.loads(f'"{escaped_type}"') if escaped_type else ""
    return LogTally(time_ms, level_of(severity), exception, service, *numbers)


def line_of(log: StoredLog) -> LogLine:
    """Return a log line."""
    time_us, hi, lo, span, id_, _, severity, lane, body, attributes = log.row
    return LogLine(
        id=_span_id(id_),
        time_us=time_us,
        service=log.emitter.service,
        instance=log.emitter.instance,
        level=level_of(severity),
        body=without_colours(body),
        trace_id=TRACE_ID.pack(hi, lo).hex() if hi or lo else "",
        span_id=_span_id(span),
        lane=lane,
        attributes={name: without_colours(value) for name, value in json.loads(attributes).items()},
    )
