"""The default `RecordStore`: writes and searches the DuckDB files of `record_files`."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import chain, pairwise
from pathlib import Path
from typing import Any, get_args

from ssgovern.capabilities.telemetry.peers import WAITING
from ssgovern.capabilities.telemetry.queries import (
    LogsQuery,
    LogSummaryQuery,
    RecordsQuery,
    TracesQuery,
)
from ssgovern.collector.ingest.batch import Emitter, LogRow, TelemetryBatch
from ssgovern.collector.ingest.fields import LOG_ID, SPAN_DURATION_US, TIME_US
from ssgovern.collector.ingest.span_table import SpanRow, span_columns
from ssgovern.collector.store.columns import append_columns
from ssgovern.collector.store.database import (
    Conditions,
    QueryScope,
    Row,
    append,
    fetch,
)
from ssgovern.collector.store.duck_search import (
    EMITTERS,
    add_span_search,
    line_conditions,
)
from ssgovern.collector.store.matching import EXCEPTION_TYPE
from ssgovern.collector.store.record_files import RecordFile, RecordFiles
from ssgovern.collector.store.records import (
    LogTally,
    NotableTrace,
    RecordHistory,
    SpanChoice,
    StoredLog,
    StoredSpan,
    tally_of,
    trace_numbers,
)
from ssgovern.collector.store.thinning import notable_traces

_EMITTER = 5
"""The column of the emitter's id, in spans and in logs."""
_STRETCH_ROWS = (32_768, 262_144)
_EMITTERS_MAX = 100_000
_WITHOUT_ENCODED = "replace (''::blob as encoded)"


def _newest_first(rows: int) -> list[str]:
    """Return conditions that split a table into stretches, the last rows first.

    If the last rows fill a page, their times let DuckDB skip the rest without reading its text.
    """
    starts = [rows - stretch for stretch in _STRETCH_ROWS if rows > 2 * stretch]
    return [f"rowid >= {start} and rowid < {end}" for end, start in pairwise([1 << 62, *starts, 0])]


def _own_emitters(scope: QueryScope, query: RecordsQuery[Any] | None) -> Conditions:
    own = Conditions()
    own.within(scope, "service")
    if query is not None:
        own.equal(service=query.service, instance=query.instance, version=query.version)
    return own


class DuckRecords:
    """Spans and logs in a directory."""

    def __init__(self, directory: Path, memory_bytes: int, *, is_thinned: bool = False) -> None:
        self.files = RecordFiles(directory, memory_bytes, is_thinned=is_thinned)
        self.database = self.files.database

    @property
    def disk_bytes(self) -> int:
        return self.files.disk_bytes

    @property
    def history(self) -> RecordHistory:
        return self.files.history

    def close(self) -> None:
        self.database.close()

    # --- writing ---------------------------------------------------------------------------

    def write(self, batches: Sequence[TelemetryBatch], now_s: int) -> None:
        spans = span_columns(batch.spans for batch in batches)
        logs = list(zip(*chain.from_iterable(batch.logs for batch in batches), strict=True))
        if not spans and not logs:
            return
        with self.database.writing() as connection:
            if self.files.is_full or len(self.files.emitters) > _EMITTERS_MAX:
                self.files.begin_newest(connection, now_s)
            emitters = {
                id_: (id_, *emitter)
                for batch in batches
                for id_, emitter in batch.emitters.items()
                if id_ not in self.files.emitters
            }
            file = self.files.attached[-1]
            for times in spans[:1] + logs[:1]:
                file.first_us = min(file.first_us, min(times))
                file.last_us = max(file.last_us, max(times))
            connection.begin()
            append(connection, "emitters", list(emitters.values()))
            append_columns(connection, "spans", get_args(SpanRow), spans)
            append_columns(connection, "logs", get_args(LogRow), logs)
            connection.commit()
            file.rows.update(spans=len(spans and spans[0]), logs=len(logs and logs[0]))
            self.files.emitters.update(emitters)

    def maintain(self, now_s: int, kept_s: int, bytes_max: int) -> None:
        self.files.maintain(now_s, kept_s, bytes_max)

    def release_memory(self, now_s: int) -> None:
        # A file's rows leave memory when it is finished. Each earlier checkpoint would leave a
        # small row group in it, with partly empty blocks.
        self.database.release_memory(now_s, checkpoints=False)

    # --- reading ---------------------------------------------------------------------------

    def _to_read(self, table: str, scope: QueryScope) -> list[tuple[RecordFile, str]]:
        """Return the files of a range, newest first, each with the condition for its own rows.

        Call this before the transaction begins, which sees no later file and no later move.
        """
        since_us, until_us = scope.since_ms * 1000, scope.until_ms * 1000
        return [
            (file, f"rowid >= {moved}" if moved else "true")
            for file in reversed(self.files.attached)
            if (moved := file.moved[table]) < file.rows[table]
            and since_us <= file.last_us
            and file.first_us < until_us
        ]

    def lost_history(self, scope: QueryScope) -> None:
        """Return nothing: `history` describes these files."""

    def notable_traces(self, scope: QueryScope, around_us: int, slow_ms: int) -> list[NotableTrace]:
        return notable_traces(self.files, scope, around_us, slow_ms)

    def search_spans(self, scope: QueryScope, query: TracesQuery, limit: int) -> list[StoredSpan]:
        where = Conditions()
        where.equal(name=query.name, peer=query.peer, lane=query.lane)
        if query.route:
            # The route may come from the `breakdown` query, which puts the HTTP method in front of
            # it. So also match the route without its first word.
            where.add("route in (?, ?)", query.route, query.route.partition(" ")[2] or query.route)
        if query.failed:
            where.add("failed")
        if query.min_ms:
            where.add("duration_us >= ?", round(query.min_ms * 1000))
        if query.max_ms:
            where.add("duration_us <= ?", round(query.max_ms * 1000))
        if query.includes_callers:
            own = f"emitter in (select id from {EMITTERS} where service = ?)"
            where.add(f"kind in (3, 4) and peer = ? or {own}", query.service, query.service)
            query = query.model_copy(update={"service": ""})
        add_span_search(where, query.text)
        if query.is_about_latency:
            where.add("route != ?", WAITING)
        is_newest = query.order == "newest"
        found = self._read(
            "spans",
            scope,
            query,
            where,
            ("time_us desc", lambda row: -row[TIME_US])
            if is_newest
            else ("duration_us desc", lambda row: -row[SPAN_DURATION_US]),
            limit,
            replaced=_WITHOUT_ENCODED,
        )
        return [StoredSpan(*row) for row in found]

    def trace(self, scope: QueryScope, trace_id: str, limit: int) -> list[StoredSpan]:
        order = "time_us", lambda row: row[TIME_US]
        found = self._read("spans", scope, None, Conditions(), order, limit, trace_id)
        return [StoredSpan(*row) for row in found]

    def choose_spans(self, scope: QueryScope, choice: SpanChoice, limit: int) -> list[StoredSpan]:
        where = Conditions()
        where.equal(peer=choice.peer)
        traces = list(map(trace_numbers, choice.trace_ids))
        for column, numbers in (
            ("trace_hi", {high for high, _ in traces}),
            ("trace_lo", {low for _, low in traces}),
            ("span", choice.span_ids),
            ("kind", choice.kinds),
        ):
            if numbers:
                where.add(f"{column} in ({', '.join(map(str, numbers))})")
        if choice.routes:
            where.add("list_contains(?, route) or list_contains(?, name)", *[choice.routes] * 2)
        if choice.failed:
            where.add("failed")
        found = self._read(
            "spans",
            scope,
            RecordsQuery(service=choice.service),
            where,
            ("time_us desc", lambda row: -row[TIME_US])
            if choice.is_newest_first
            else ("duration_us desc", lambda row: -row[SPAN_DURATION_US]),
            limit,
            choice.trace_ids[0] if len(traces) == 1 else "",
            "" if choice.is_whole else _WITHOUT_ENCODED,
        )
        return [StoredSpan(*row) for row in found]

    def search_logs(
        self, scope: QueryScope, query: LogsQuery, limit: int, *, oldest: bool = False
    ) -> list[StoredLog]:
        sign, way = (1, "asc") if oldest else (-1, "desc")
        order = f"time_us {way}, id {way}", lambda row: (sign * row[TIME_US], sign * row[LOG_ID])
        where = line_conditions(query)
        found = self._read("logs", scope, query, where, order, limit, query.trace_id)
        return [StoredLog(*row) for row in found]

    def tally_logs(self, scope: QueryScope, query: LogSummaryQuery, step_ms: int) -> list[LogTally]:
        since_us, until_us = scope.since_ms * 1000, scope.until_ms * 1000
        where, own = line_conditions(query), _own_emitters(scope, query)
        where.add("time_us >= ? and time_us < ?", since_us, until_us)
        if query.trace_id:
            where.add("trace_hi = ? and trace_lo = ?", *trace_numbers(query.trace_id))
        sql = (
            f"with counts as (select time_us // {step_ms * 1000} * {step_ms} as step, severity,"
            " case when contains(attributes, 'exception.type') then"
            " regexp_extract(attributes, ?, 1) else '' end as kind, emitter, count(*) as lines,"
            " min(time_us) as first, max(time_us) as last"
            f" from @logs where %own and {where}"
            f" and emitter in (select id from {EMITTERS} where {own}) group by all)"
            " select step, severity, kind, if(kind = '', '', service), sum(lines), min(first),"
            f" max(last) from counts join (select distinct id, service from {EMITTERS})"
            " on emitter = id group by all"
        )
        files, rows = self._to_read("logs", scope), list[Row]()
        with self.database.reading() as reader:
            for file, is_own in files:
                own_sql = sql.replace("@", f"{file.alias}.").replace("%own", is_own)
                rows += fetch(reader, own_sql, [EXCEPTION_TYPE, *where.values, *own.values])
        return [tally_of(*row) for row in rows]

    def span_names(self, scope: QueryScope, service: str, limit: int) -> list[str]:
        since_us, until_us = scope.since_ms * 1000, scope.until_ms * 1000
        own = Conditions()
        own.within(scope, "service")
        own.equal(service=service)
        files, names = self._to_read("spans", scope), set[str]()
        with self.database.reading() as reader:
            for file, _ in files:
                if len(names) < limit:
                    sql = (
                        f"select distinct {'name' if service else 'service'}"
                        f" from {file.alias}.spans join {file.alias}.emitters on emitter = id"
                        f" where time_us >= ? and time_us < ? and {own} limit {limit}"
                    )
                    rows = fetch(reader, sql, [since_us, until_us, *own.values])
                    names.update(name for (name,) in rows)
        return list(names)[:limit]

    def _read(
        self,
        table: str,
        scope: QueryScope,
        query: RecordsQuery[Any] | None,
        where: Conditions,
        order: tuple[str, Callable[[Row], Any]],
        limit: int,
        trace_id: str = "",
        replaced: str = "",
    ) -> Iterator[tuple[Emitter, Row]]:
        """Yield the first `limit` rows across all files, each with its emitter.

        `order` gives the sort order twice: as SQL for use within a file, and as a Python key for
        merging the rows of several files.
        """
        since_us, until_us = scope.since_ms * 1000, scope.until_ms * 1000
        if trace := trace_numbers(trace_id) if trace_id else None:
            where.add("trace_hi = ? and trace_lo = ?", *trace)
        where.add("time_us >= ? and time_us < ?", since_us, until_us)
        own = _own_emitters(scope, query)
        # When reading one trace, `materialized` makes DuckDB select the rows by trace id first. A
        # trace has few rows, so the other conditions are cheaper to apply afterwards.
        hint = "materialized" if query is None else "not materialized"
        rows: list[Row] = []
        emitters: dict[int, Emitter] = {}
        is_newest = order[0].startswith("time_us desc")
        is_scan = is_newest and not trace and bool(getattr(query, "text", ""))
        parts = [
            (file, is_own, stretch)
            for file, is_own in self._to_read(table, scope)
            for stretch in (_newest_first(file.rows[table]) if is_scan else ["true"])
        ]
        with self.database.reading() as reader:
            for file, is_own, stretch in parts:
                if file.last_us < since_us:
                    continue
                shown = f"* {'exclude (owner)' if file.generation else ''} {replaced}"
                scans = [f"select {shown} from {file.alias}.{table} where {is_own} and {where}"]
                if is_scan:
                    scans = [f"{scans[0]} and {stretch} and time_us >= {since_us}"]
                elif trace and (traces := file.traces):
                    # The filter gives the ranges of rows that may hold the trace. Scan each
                    # separately, because DuckDB skips the other row groups only if a scan has a
                    # single range of `rowid`.
                    scans = [
                        f"{scans[0]} and rowid >= {span.start} and rowid < {span.stop}"
                        for span in traces.ranges_of(*trace)
                    ]
                    if not scans:
                        continue
                sql = (
                    f"with hits as {hint} ({' union all '.join(scans)})"
                    " select * from hits where emitter in"
                    f" (select id from {file.alias}.emitters where {own})"
                    f" order by {order[0]} limit {limit}"
                )
                sql = sql.replace(EMITTERS, f"{file.alias}.emitters")
                found = fetch(reader, sql, [*where.values * len(scans), *own.values])
                if unknown := {row[_EMITTER] for row in found} - emitters.keys():
                    ids = ", ".join(map(str, unknown))
                    sql = f"select * from {file.alias}.emitters where id in ({ids})"
                    emitters |= {id_: Emitter(*rest) for id_, *rest in fetch(reader, sql)}
                rows = sorted(rows + found, key=order[1])[:limit]
                if len(rows) == limit and is_newest:
                    since_us = rows[-1][0]
        return ((emitters[row[_EMITTER]], row) for row in rows)
