"""A `RecordStore` in VictoriaLogs, which several collectors can share.

Each span, log line and emitter is one entry, and the field `ssg` says which of these it is.
VictoriaLogs deletes old entries by its own retention settings.

A replaced VictoriaLogs looks like a new one. So each collector keeps the time of its first write in
a file, and repeats it in the emitters' entries for the other collectors.

Invariants: text reaches LogsQL only as a quoted literal. If one of VictoriaLogs' storage nodes is
down, a query fails instead of returning partial results, unless `accepts_gaps` is set.
"""

from __future__ import annotations

import json
import logging
import struct
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from json.encoder import encode_basestring
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlencode, urlsplit

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.answers import MissingCollector
from ssgovern.capabilities.telemetry.peers import WAITING
from ssgovern.capabilities.telemetry.queries import (
    LinesQuery,
    LogsQuery,
    LogSummaryQuery,
    RecordsQuery,
    TracesQuery,
)
from ssgovern.collector.ingest.batch import (
    SPAN_ID,
    TRACE_ID,
    Emitter,
    TelemetryBatch,
    hashed,
)
from ssgovern.collector.ingest.caches import RecentTable
from ssgovern.collector.ingest.fields import EMITTER, TIME_US
from ssgovern.collector.ingest.logs import SEVERITIES
from ssgovern.collector.store.database import QueryScope, regex_of
from ssgovern.collector.store.logsql_search import line_filters, span_pipes
from ssgovern.collector.store.matching import EXCEPTION_TYPE
from ssgovern.collector.store.records import (
    LogTally,
    NotableTrace,
    RecordHistory,
    RecordsMissingError,
    SpanChoice,
    StoredLog,
    StoredSpan,
    level_of,
    tally_of,
    trace_numbers,
)
from ssgovern.collector.store.remote import RemoteSystem
from ssgovern.errors import LimitExceededError, SsGovernError, StorageFailedError, UnavailableError
from ssgovern.model.hosts import is_loopback

log = logging.getLogger("ssgovern.telemetry")

T = TypeVar("T")
Entry = dict[str, str]
"""One entry as VictoriaLogs returns it: every value is text, and empty fields are left out."""

_INSERT = "/insert/jsonline?_stream_fields=ssg,namespace,service"
_WRITE_S = 5.0
_PAUSE_MS_MIN, _PAUSE_MS_MAX, _PAUSE_FACTOR = 1_000, 30_000, 5
"""After a failed write, writing pauses for `_PAUSE_FACTOR` times as long as that write took.

The same thread also writes the call counts. Without the pause, slow failures would delay them.
"""
_EMITTER_REPEAT_S = 600
_EMITTERS_MAX = 100_000
_FIRST_WRITE_FILE = "victorialogs.first-write"
_SEARCHABLE_AFTER_S = 10
"""The time allowed for an acknowledged entry to appear in searches."""
_LINE_BYTES_MAX = 250_000
"""The longest line that is written. By default, VictoriaLogs skips lines over 256 KiB."""
_READ_BYTES_MAX = 2 * limits.TELEMETRY_TRACE_SPANS_MAX * limits.TELEMETRY_RECORD_BYTES_MAX
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_LATEST_MS = 9 * 10**12
"""The latest time that a query may name, because VictoriaLogs keeps nanoseconds in 63 bits."""

_quoted: Callable[[str], str] = encode_basestring
"""Quotes text for LogsQL, the query language of VictoriaLogs, which uses Go's string syntax.

JSON's quoting is used: a JSON string is a valid Go string unless it contains escaped surrogates.
"""


def store_id(remote: RemoteSystem, own_host: str) -> str:
    """Return an id that is equal for two collectors only if they use the same store."""
    # Include the host if the URL is a loopback URL, because such a URL names a different store on
    # each machine.
    machine = own_host if is_loopback(urlsplit(remote.url).hostname or "") else ""
    tenant = [remote.headers.get(name, "0") for name in ("accountid", "projectid")]
    return f"{hashed(repr((remote.url, machine, tenant)).encode()):x}"


class VictoriaRecords:
    """Stores spans and logs in VictoriaLogs, either on a single server or in a cluster."""

    disk_bytes = 0
    history = RecordHistory()

    def __init__(
        self, remote: RemoteSystem, directory: Path, wall_ms: Callable[[], int], agent: str = ""
    ) -> None:
        """`agent` is the URL of a vlagent, which then receives the writes."""
        self._first_write_file = directory / _FIRST_WRITE_FILE
        self._first_write_s = _saved_time_s(self._first_write_file)
        self._remote = remote
        self._inserts = RemoteSystem(agent or remote.url)
        self._inserts.headers = remote.headers
        self._wall_ms = wall_ms
        self._written_s: RecentTable[int, int] = RecentTable(_EMITTERS_MAX)
        """When each emitter was last written."""
        self._paused_ms = range(0)
        self._failure = ""

    def maintain(self, now_s: int, kept_s: int, bytes_max: int) -> None:
        """Delete nothing: VictoriaLogs deletes by its own settings."""
        self._written_s.expire(now_s, _EMITTER_REPEAT_S)

    def release_memory(self, now_s: int) -> None:
        """Do nothing: the records are in another process."""

    def notable_traces(self, scope: QueryScope, around_us: int, slow_ms: int) -> list[NotableTrace]:
        """Return none: only collectors with files of their own keep each other's traces whole."""
        return []

    def close(self) -> None:
        self._remote.close()
        self._inserts.close()

    # --- writing ---------------------------------------------------------------------------

    def write(self, batches: Sequence[TelemetryBatch], now_s: int) -> None:
        if self._wall_ms() in self._paused_ms:
            raise StorageFailedError(self._failure)
        due = {
            id_: emitter
            for batch in batches
            for id_, emitter in batch.emitters.items()
            if abs(now_s - (self._written_s.get(id_) or 0)) >= _EMITTER_REPEAT_S
        }
        first_s = self._first_write_s or now_s
        lines = [_emitter_line(id_, emitter, now_s, first_s) for id_, emitter in due.items()]
        for batch in batches:
            heads = {id_: _head(id_, emitter) for id_, emitter in batch.emitters.items()}
            lines += _span_lines(batch, heads)
            lines += _log_lines(batch, heads)
        body, began_ms = "".join(lines).encode(), self._wall_ms()
        try:
            headers = {"content-type": "application/stream+json"}
            reply = self._inserts.post(_INSERT, body, headers, _WRITE_S, 1 << 20)
            if not 200 <= reply.status < 300:
                raise UnavailableError(reply.why)
        except SsGovernError as error:
            now_ms = self._wall_ms()
            pause_ms = min(max(_PAUSE_FACTOR * (now_ms - began_ms), _PAUSE_MS_MIN), _PAUSE_MS_MAX)
            self._paused_ms = range(now_ms, now_ms + pause_ms)
            self._failure = f"VictoriaLogs at {error.message}"
            raise StorageFailedError(self._failure) from None
        for id_ in due:
            self._written_s.put(id_, now_s)
        if not self._first_write_s:
            self._first_write_s = now_s
            try:
                self._first_write_file.write_text(f"{now_s}\n")
            except OSError as error:
                log.warning("cannot write %s: %s", self._first_write_file, error.strerror)

    # --- reading ---------------------------------------------------------------------------

    def lost_history(self, scope: QueryScope) -> MissingCollector | None:
        # Emitters' entries have the time of their arrival, whereas a record may arrive a day late.
        emitters = ['{ssg="emitter"}']
        earlier = [*emitters, f"_time:<={_time(scope.since_ms)}"]
        if self._select(scope, earlier, "fields _time | limit 1", dict):
            return None
        pipes = "stats min(_time) as oldest, min(first_write_s) as first_write_s"
        [(oldest_s, others_s)] = self._select(scope, emitters, pipes, _beginning_of) or [(0, 0)]
        first_s = min(filter(None, (self._first_write_s, others_s)), default=0)
        lost_until_s = oldest_s or self._wall_ms() // 1000 - _SEARCHABLE_AFTER_S
        if not 0 < first_s < min(lost_until_s, scope.until_ms / 1000):
            return None
        before = f" before {_EPOCH + timedelta(seconds=oldest_s):%Y-%m-%d %H:%M:%S} UTC"
        lost = f"records{before}" if oldest_s else "earlier records"
        reason = f"its {lost} have expired, or it was replaced"
        return MissingCollector(id="victorialogs", reason=reason)

    def search_spans(self, scope: QueryScope, query: TracesQuery, limit: int) -> list[StoredSpan]:
        filters = _filters("span", scope, query) + _equal(name=query.name, peer=query.peer)
        if query.route:
            # The route may come from the `breakdown` query, which puts the HTTP method in front of
            # it. So also match the route without its first word.
            routes = query.route, query.route.partition(" ")[2] or query.route
            filters.append(f"route:in({', '.join(map(_quoted, routes))})")
        if query.failed:
            filters.append("failed:=1")
        if query.min_ms:
            filters.append(f"duration_us:>={round(query.min_ms * 1000)}")
        if query.max_ms:
            filters.append(f"duration_us:<={round(query.max_ms * 1000)}")
        if query.is_about_latency:
            filters.append(f"-route:={_quoted(WAITING)}")
        order = "_time" if query.order == "newest" else "duration_us"
        search = span_pipes(query.text, _emitter_filters(scope))
        pipes = f"{search}delete otlp | sort by ({order} desc) limit {limit}"
        return self._select(scope, filters, pipes, _span_of)

    def trace(self, scope: QueryScope, trace_id: str, limit: int) -> list[StoredSpan]:
        filters = _filters("span", scope) + _equal(trace_id=trace_id.lower().zfill(32))
        spans = self._select(scope, filters, f"sort by (_time) limit {limit}", _span_of)
        if not spans:
            return spans
        times = scope._replace(
            since_ms=spans[0].row[TIME_US] // 1000, until_ms=spans[-1].row[TIME_US] // 1000
        )
        ids = {str(span.row[EMITTER]) for span in spans}
        filters = [_emitter_filters(times), f"emitter:in({', '.join(ids)})"]
        pipes = f"uniq by (emitter, otlp) limit {len(ids)}"
        resources = dict(self._select(scope, filters, pipes, _resource_of))
        return [
            StoredSpan(emitter._replace(resource=resources.get(row[EMITTER], b"")), row)
            for emitter, row in spans
        ]

    def choose_spans(self, scope: QueryScope, choice: SpanChoice, limit: int) -> list[StoredSpan]:
        filters = _filters("span", scope) + _equal(service=choice.service, peer=choice.peer)
        for name, values in (
            ("trace_id", [trace_id.lower().zfill(32) for trace_id in choice.trace_ids]),
            ("span_id", [SPAN_ID.pack(span_id).hex() for span_id in choice.span_ids]),
            ("kind", list(map(str, choice.kinds))),
        ):
            if values:
                filters.append(f"{name}:in({', '.join(map(_quoted, values))})")
        if routes := ", ".join(map(_quoted, choice.routes)):
            filters.append(f"(route:in({routes}) or name:in({routes}))")
        if choice.failed:
            filters.append("failed:=1")
        order = "_time" if choice.is_newest_first else "duration_us"
        pipes = f"{'' if choice.is_whole else 'delete otlp | '}sort by ({order} desc) limit {limit}"
        return self._select(scope, filters, pipes, _span_of)

    def search_logs(
        self, scope: QueryScope, query: LogsQuery, limit: int, *, oldest: bool = False
    ) -> list[StoredLog]:
        pipes = f"sort by (_time, id) {'' if oldest else 'desc '}limit {limit}"
        return self._select(scope, _line_filters(scope, query), pipes, _log_of)

    def tally_logs(self, scope: QueryScope, query: LogSummaryQuery, step_ms: int) -> list[LogTally]:
        pipes = (
            f"extract_regexp {_quoted(EXCEPTION_TYPE)} from attributes"
            ' | format if (kind:*) "<service>" as origin'
            f" | stats by (_time:{step_ms}ms, severity, kind, origin)"
            " count() as lines, min(_time) as earliest, max(_time) as latest"
            f" | limit {limits.TELEMETRY_ROWS_MAX + 1}"
        )
        tallies = self._select(scope, _line_filters(scope, query), pipes, _tally_of)
        if len(tallies) > (most := limits.TELEMETRY_ROWS_MAX):
            raise LimitExceededError("too many types of exceptions: narrow the search", limit=most)
        return tallies

    def span_names(self, scope: QueryScope, service: str, limit: int) -> list[str]:
        filters = _filters("span", scope) + _equal(service=service)
        column = "name" if service else "service"
        pipes = f"uniq by ({column}) limit {limit}"
        return self._select(scope, filters, pipes, lambda entry: entry.get(column, ""))

    def _select(
        self, scope: QueryScope, filters: Sequence[str], pipes: str, read: Callable[[Entry], T]
    ) -> list[T]:
        form = {
            "query": f"{' '.join(filters)} | {pipes}",
            "timeout": f"{limits.TELEMETRY_QUERY_MS}ms",
            "allow_partial_response": int(scope.accepts_gaps),
        }
        reply = self._remote.post(
            "/select/logsql/query",
            urlencode(form).encode(),
            {"content-type": "application/x-www-form-urlencoded"},
            limits.TELEMETRY_QUERY_MS / 1000.0 + 1.0,
            _READ_BYTES_MAX,
        )
        if reply.status == 502 and not scope.accepts_gaps:
            raise RecordsMissingError("victorialogs", "one of its storage nodes does not answer")
        if reply.status != 200:
            raise UnavailableError(f"VictoriaLogs at {reply.why}")
        try:
            return [read(json.loads(line)) for line in reply.body.split(b"\n") if line]
        except ValueError, KeyError, TypeError, AttributeError, RecursionError, struct.error:
            raise UnavailableError(
                f"the answer of {self._remote.url} is not understood: is it VictoriaLogs?"
            ) from None


def _saved_time_s(file: Path) -> int:
    """Return the time in a file, or 0 if the file is absent or a power cut has left it empty."""
    try:
        return int(file.read_text())
    except FileNotFoundError:
        return 0
    except (OSError, ValueError) as error:
        log.warning("cannot read %s: %s", file, error)
        return 0


# --- entries -------------------------------------------------------------------------------


def _head(id_: int, emitter: Emitter) -> str:
    """Return the JSON fields that are the same in all entries of one emitter, without braces."""
    named = zip(Emitter._fields, emitter[:-1], strict=False)
    return "".join(f'"{name}":{_quoted(value)},' for name, value in named) + f'"emitter":"{id_}"'


def _emitter_line(id_: int, emitter: Emitter, now_s: int, first_write_s: int) -> str:
    return (
        f'{{"ssg":"emitter",{_head(id_, emitter)},"_time":"{now_s}","_msg":"emitter",'
        f'"first_write_s":{first_write_s},"otlp":"{b64encode(emitter.resource).decode()}"}}\n'
    )


def _span_lines(batch: TelemetryBatch, heads: dict[int, str]) -> Iterator[str]:
    for row in batch.spans:
        start_us, hi, lo, id_, parent, emitter, name, kind, us, failed, peer, route, lane, otlp = (
            row
        )
        yield (
            f'{{"ssg":"span",{heads[emitter]},"_time":"{start_us}","_msg":"span",'
            f'"trace_id":"{TRACE_ID.pack(hi, lo).hex()}","span_id":"{SPAN_ID.pack(id_).hex()}",'
            f'"parent_id":"{SPAN_ID.pack(parent).hex()}","name":{_quoted(name)},"kind":{kind},'
            f'"duration_us":{us},"failed":{failed:d},"peer":{_quoted(peer)},'
            f'"route":{_quoted(route)},"lane":{_quoted(lane)},'
            f'"otlp":"{b64encode(otlp).decode()}"}}\n'
        )


def _log_lines(batch: TelemetryBatch, heads: dict[int, str]) -> Iterator[str]:
    for time_us, hi, lo, span, id_, emitter, severity, lane, body, attributes in batch.logs:
        # Write "-" for an empty message, because VictoriaLogs would replace it with a text of its
        # own.
        message = f'"_msg":{_quoted(body)}' if body else '"_msg":"-","blank":1'
        trace_id = TRACE_ID.pack(hi, lo).hex() if hi or lo else ""
        line = (
            f'{{"ssg":"log",{heads[emitter]},"_time":"{time_us}",{message},"id":"{id_}",'
            f'"trace_id":"{trace_id}","span_id":"{SPAN_ID.pack(span).hex() if span else ""}",'
            f'"severity":{severity},"level":"{level_of(severity)}","lane":{_quoted(lane)}'
        )
        whole = f'{line},"attributes":{_quoted(attributes)}}}\n'
        if len(whole) > _LINE_BYTES_MAX // 4 and len(whole.encode()) > _LINE_BYTES_MAX:
            batch.lose(batch.emitters[emitter], "logs", "cut")
            whole = f"{line}}}\n"
        yield whole


def _texts(entry: Entry, *names: str) -> Iterator[str]:
    return (entry.get(name, "") for name in names)


def _emitter_of(entry: Entry) -> Emitter:
    namespace, service, instance, version, machine = _texts(entry, *Emitter._fields[:-1])
    return Emitter(namespace, service, instance, version, machine, b"")


def _number(span_id: str) -> int:
    return int.from_bytes(bytes.fromhex(span_id), signed=True)


def _us(time: str) -> int:
    return (datetime.fromisoformat(time) - _EPOCH) // timedelta(microseconds=1)


def _tally_of(entry: Entry) -> LogTally:
    return tally_of(
        _us(entry["_time"]) // 1000, int(entry["severity"]), entry.get("kind", ""),
        entry.get("origin", ""), int(entry["lines"]), _us(entry["earliest"]), _us(entry["latest"]),
    )  # fmt: skip


def _place(entry: Entry) -> tuple[int, int, int, int]:
    """Return an entry's time, trace id and span id, which begin both span rows and log rows."""
    time_us = _us(entry["_time"])
    return time_us, *trace_numbers(entry.get("trace_id", "")), _number(entry.get("span_id", ""))


def _span_of(entry: Entry) -> StoredSpan:
    name, peer, route, lane, otlp = _texts(entry, "name", "peer", "route", "lane", "otlp")
    row = (
        *_place(entry), _number(entry["parent_id"]), int(entry["emitter"]), name,
        int(entry["kind"]), int(entry["duration_us"]), entry["failed"] == "1", peer, route, lane,
        b64decode(otlp),
    )  # fmt: skip
    return StoredSpan(_emitter_of(entry), row)


def _log_of(entry: Entry) -> StoredLog:
    row = (
        *_place(entry), int(entry["id"]), int(entry["emitter"]), int(entry["severity"]),
        entry.get("lane", ""), "" if "blank" in entry else entry["_msg"],
        entry.get("attributes", "{}"),
    )  # fmt: skip
    return StoredLog(_emitter_of(entry), row)


def _beginning_of(entry: Entry) -> tuple[int, int]:
    """Return the times of the oldest entry and of the first write, each 0 if it is unknown."""
    oldest, first_write_s = _texts(entry, "oldest", "first_write_s")
    return _us(oldest) // 10**6 if oldest else 0, int(first_write_s or 0)


def _resource_of(entry: Entry) -> tuple[int, bytes]:
    return int(entry["emitter"]), b64decode(entry.get("otlp", ""))


# --- LogsQL --------------------------------------------------------------------------------


def _time(time_ms: int) -> str:
    when = _EPOCH + timedelta(milliseconds=min(max(time_ms, 0), _LATEST_MS))
    return f"{when:%Y-%m-%dT%H:%M:%S.%f}000Z"


def _equal(**fields: str) -> list[str]:
    """Return an equality filter for each given field, skipping fields with an empty value."""
    return [f"{name}:={_quoted(value)}" for name, value in fields.items() if value]


def _filters(kind: str, scope: QueryScope, query: RecordsQuery[Any] | None = None) -> list[str]:
    filters = [
        f'{{ssg="{kind}",namespace={_quoted(scope.namespace)}}}',
        f"_time:[{_time(scope.since_ms)}, {_time(scope.until_ms)})",
    ]
    if scope.visible:
        filters.append(f"service:~{_quoted(f'^(?:{regex_of(scope.visible)})$')}")
    elif scope.visible is not None:
        filters.append("service:in()")
    if isinstance(query, TracesQuery) and query.includes_callers:
        name = _quoted(query.service)
        filters += [f"(service:={name} or (kind:in(3, 4) peer:={name}))", *_equal(lane=query.lane)]
    elif query is not None:
        filters += _equal(
            service=query.service, instance=query.instance, version=query.version, lane=query.lane
        )
    return filters


def _line_filters(scope: QueryScope, query: LinesQuery[Any]) -> list[str]:
    filters = _filters("log", scope, query)
    if query.trace_id:
        filters += _equal(trace_id=query.trace_id.lower().zfill(32))
    if query.level:
        filters.append(f"severity:>={SEVERITIES[query.level]}")
    return filters + line_filters(query.text, _emitter_filters(scope))


def _emitter_filters(scope: QueryScope) -> str:
    """Return the filters for the entries that describe the emitters of a range's records.

    Such an entry has the time of its arrival: shortly before the records, or long after them.
    """
    early_s = _EMITTER_REPEAT_S + limits.TELEMETRY_FUTURE_S + 1
    wider = scope._replace(
        since_ms=scope.since_ms - early_s * 1000,
        until_ms=scope.until_ms + (limits.TELEMETRY_PAST_S + 1) * 1000,
    )
    return " ".join(_filters("emitter", wider))
