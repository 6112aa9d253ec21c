"""The default `RecordStore`: a sequence of DuckDB files, of which only the newest is written.

Retention deletes whole files, so it frees space at once and works on a full disk. A file holds the
records that arrived in one period. The records' timestamps may lie outside that period, so their
range is tracked for each file.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain, pairwise
from pathlib import Path
from typing import Any, get_args

import duckdb

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.peers import WAITING
from ssgovern.capabilities.telemetry.queries import (
    LogsQuery,
    LogSummaryQuery,
    RecordsQuery,
    TracesQuery,
)
from ssgovern.collector.ingest.batch import Emitter, LogRow, TelemetryBatch
from ssgovern.collector.ingest.span_table import SpanRow, span_columns
from ssgovern.collector.store.columns import append_columns
from ssgovern.collector.store.database import (
    Conditions,
    Connection,
    Database,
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
from ssgovern.collector.store.levels import HOUR_S
from ssgovern.collector.store.matching import EXCEPTION_TYPE
from ssgovern.collector.store.records import (
    LogTally,
    SpanChoice,
    StoredLog,
    StoredSpan,
    tally_of,
    trace_numbers,
)
from ssgovern.collector.store.trace_filter import TraceFilter
from ssgovern.errors import SsGovernError

log = logging.getLogger("ssgovern.telemetry")

_SCHEMA = """
create table if not exists emitters (
    id bigint, namespace varchar, service varchar, instance varchar, version varchar,
    machine varchar, resource blob);
create table if not exists spans (
    time_us bigint, trace_hi bigint, trace_lo bigint, span bigint, parent bigint, emitter bigint,
    name varchar, kind integer, duration_us bigint, failed boolean, peer varchar, route varchar,
    lane varchar, encoded blob using compression zstd);
create table if not exists logs (
    time_us bigint, trace_hi bigint, trace_lo bigint, span bigint, id bigint, emitter bigint,
    severity integer, lane varchar, body varchar using compression zstd,
    attributes varchar using compression zstd);
"""
_EMITTER = 5
"""The column of the emitter's id, in spans and in logs."""
_FILES = 48
"""How many files the store aims for. Each covers this fraction of the allowed time or size.

Files should be small, because a search may scan the whole newest file.
"""
_STRETCH_ROWS = (32_768, 262_144)
_EMITTERS_MAX = 100_000
_WAL_BYTES = 32 << 20


@dataclass(slots=True)
class RecordFile:
    """One file of records, named after the second in which it was created."""

    path: Path
    first_us: int = 1 << 62
    last_us: int = 0
    rows: Counter[str] = field(default_factory=Counter)
    """The number of rows in the tables `spans` and `logs`."""
    traces: TraceFilter | None = None
    """The filter that locates traces in this file; without it, searches scan the whole file.

    It is set by the first maintenance run after writing to the file has ended.
    """
    needs_filter: bool = True

    @property
    def begun_s(self) -> int:
        return int(self.path.stem)

    @property
    def alias(self) -> str:
        return f"records_{self.begun_s}"

    @property
    def files(self) -> list[Path]:
        return list(self.path.parent.glob(f"{self.path.name}*"))

    @property
    def filter_path(self) -> Path:
        return self.path.with_name(f"{self.path.name}.traces")

    @property
    def size_bytes(self) -> int:
        paths = self.path, self.path.with_name(f"{self.path.name}.wal"), self.filter_path
        return sum(each.stat().st_size for each in paths if each.exists())


def _newest_first(rows: int) -> list[str]:
    """Return conditions that split a table into stretches, the last rows first.

    If the last rows fill a page, their times let DuckDB skip the rest without reading its text.
    """
    starts = [rows - each for each in _STRETCH_ROWS if rows > 2 * each]
    return [f"rowid >= {start} and rowid < {end}" for end, start in pairwise([1 << 62, *starts, 0])]


def _own_emitters(scope: QueryScope, query: RecordsQuery[Any] | None) -> Conditions:
    own = Conditions()
    own.within(scope, "service")
    if query is not None:
        own.equal(service=query.service, instance=query.instance, version=query.version)
    return own


class DuckRecords:
    """Spans and logs in a directory."""

    def __init__(self, directory: Path, memory_bytes: int) -> None:
        self._directory = directory
        self.database = Database(":memory:", memory_bytes, self._attach_all, _WAL_BYTES)
        self._files: tuple[RecordFile, ...] = ()
        """The files, oldest first.

        The tuple is always replaced as a whole, because readers use it without a lock.
        """
        self._emitters: set[int] = set()
        """The ids of the emitters in the newest file."""
        self._is_full = True
        self.disk_bytes = 0
        self.fitting_hours: float | None = None

    @property
    def oldest_ms(self) -> int:
        return min((each.first_us // 1000 for each in self._files if each.last_us), default=0)

    def close(self) -> None:
        self.database.close()

    def _on_disk(self) -> list[RecordFile]:
        paths = (each for each in self._directory.glob("*.duckdb") if each.stem.isdecimal())
        return sorted(map(RecordFile, paths), key=lambda each: each.begun_s)

    def _attach_all(self, connection: Connection) -> None:
        self._directory.mkdir(exist_ok=True)
        # No row is ever deleted, so a vacuum would only merge partly filled row groups. That would
        # rewrite much of a file at a checkpoint, and stop the writer for seconds.
        connection.execute("set max_vacuum_tasks = 0")
        attached = []
        for file in self._on_disk():
            try:
                self._attach(connection, file)
            except duckdb.FatalException:
                raise
            except duckdb.Error as error:
                # Skip a damaged file, so that the others stay readable. Retention deletes it
                # eventually.
                log.error("%s is left out: %s", file.path, str(error).partition("\n")[0])
            else:
                attached.append(file)
        self._files, self._emitters, self._is_full = tuple(attached), set(), not attached
        if attached:
            connection.execute(f"use {attached[-1].alias}")
            ids = connection.execute("select id from emitters").fetchall()
            self._emitters = {id_ for (id_,) in ids}

    def _attach(self, connection: Connection, file: RecordFile) -> None:
        quoted = str(file.path).replace("'", "''")
        rows = limits.TELEMETRY_ROW_GROUP_ROWS
        connection.execute(f"attach '{quoted}' as {file.alias} (row_group_size {rows})")
        connection.execute(f"use {file.alias}; {_SCHEMA}")
        for table in ("spans", "logs"):
            sql = f"select min(time_us), max(time_us), count(*) from {table}"
            [(first_us, last_us, count)] = connection.execute(sql).fetchall()
            file.rows[table] = count
            if last_us is not None:
                file.first_us = min(file.first_us, first_us)
                file.last_us = max(file.last_us, last_us)

    # --- writing ---------------------------------------------------------------------------

    def write(self, batches: Sequence[TelemetryBatch], now_s: int) -> None:
        spans = span_columns(each.spans for each in batches)
        logs = list(zip(*chain.from_iterable(each.logs for each in batches), strict=True))
        if not spans and not logs:
            return
        with self.database.writing() as connection:
            if self._is_full or len(self._emitters) > _EMITTERS_MAX:
                self._begin_file(connection, now_s)
            emitters = {
                id_: (id_, *emitter)
                for batch in batches
                for id_, emitter in batch.emitters.items()
                if id_ not in self._emitters
            }
            file = self._files[-1]
            for times in spans[:1] + logs[:1]:
                file.first_us = min(file.first_us, min(times))
                file.last_us = max(file.last_us, max(times))
            connection.begin()
            append(connection, "emitters", list(emitters.values()))
            append_columns(connection, "spans", get_args(SpanRow), spans)
            append_columns(connection, "logs", get_args(LogRow), logs)
            connection.commit()
            for batch in batches:
                file.rows.update(spans=len(batch.spans), logs=len(batch.logs))
            self._emitters.update(emitters)

    def _begin_file(self, connection: Connection, now_s: int) -> None:
        if self._files:
            connection.execute(f"checkpoint {self._files[-1].alias}")
        begun_s = max([now_s, *(each.begun_s + 1 for each in self._on_disk())])
        file = RecordFile(self._directory / f"{begun_s}.duckdb")
        try:
            self._attach(connection, file)
        except duckdb.Error:
            for path in file.files:
                path.unlink()
            raise
        self._files, self._emitters, self._is_full = (*self._files, file), set(), False

    def maintain(self, now_s: int, kept_s: int, bytes_max: int) -> None:
        period_s = max(min(HOUR_S, kept_s // 4), kept_s // _FILES)
        with self.database.writing() as connection:
            files = self._on_disk()
            sizes = [each.size_bytes for each in files]
            if finished_bytes := sum(sizes[:-1]):
                # The newest file is left out, because its log is not compressed yet.
                fitting_s = (files[-1].begun_s - files[0].begun_s) * bytes_max / finished_bytes
                is_short = fitting_s < kept_s - period_s
                self.fitting_hours = round(fitting_s / HOUR_S, 2) if is_short else None
            while files and (
                sum(sizes) > bytes_max or files[0].begun_s + period_s < now_s - kept_s
            ):
                self._delete(connection, files.pop(0))
                del sizes[0]
            self.disk_bytes = sum(sizes)
            self._is_full = (
                not self._files
                or self._is_full
                or now_s >= self._files[-1].begun_s + period_s
                or self._files[-1].size_bytes > max(bytes_max // _FILES, 1 << 20)
            )
        for file in self._files[:-1]:
            if file.needs_filter:
                file.needs_filter = False
                self._add_filter(file)

    def _add_filter(self, file: RecordFile) -> None:
        """Load or build the filter that locates traces in a finished file.

        If that fails, searches still work, but are slower.
        """
        file.traces = TraceFilter.load(file.filter_path, file.rows.total())
        if file.traces is None:
            try:
                with self.database.reading() as reader:
                    file.traces = TraceFilter.build(reader, file.alias, file.rows.total())
                file.traces.save(file.filter_path)
            except (SsGovernError, OSError) as error:
                log.warning("cannot write %s: %s", file.filter_path, error)

    def _delete(self, connection: Connection, file: RecordFile) -> None:
        self._files = tuple(each for each in self._files if each.path != file.path)
        newest = self._files[-1].alias if self._files else "memory"
        connection.execute(f"use {newest}; detach database if exists {file.alias}")
        for path in file.files:
            path.unlink(missing_ok=True)

    # --- reading ---------------------------------------------------------------------------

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
            ("time_us desc", lambda row: -row[0])
            if is_newest
            else ("duration_us desc", lambda row: -row[8]),
            limit,
            columns="* replace (''::blob as encoded)",
        )
        return [StoredSpan(*each) for each in found]

    def trace(self, scope: QueryScope, trace_id: str, limit: int) -> list[StoredSpan]:
        order = "time_us", lambda row: row[0]
        found = self._read("spans", scope, None, Conditions(), order, limit, trace_id)
        return [StoredSpan(*each) for each in found]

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
            ("time_us desc", lambda row: -row[0])
            if choice.is_newest_first
            else ("duration_us desc", lambda row: -row[8]),
            limit,
            choice.trace_ids[0] if len(traces) == 1 else "",
            "*" if choice.is_whole else "* replace (''::blob as encoded)",
        )
        return [StoredSpan(*each) for each in found]

    def search_logs(
        self, scope: QueryScope, query: LogsQuery, limit: int, *, oldest: bool = False
    ) -> list[StoredLog]:
        sign, way = (1, "asc") if oldest else (-1, "desc")
        order = f"time_us {way}, id {way}", lambda row: (sign * row[0], sign * row[4])
        where = line_conditions(query)
        found = self._read("logs", scope, query, where, order, limit, query.trace_id)
        return [StoredLog(*each) for each in found]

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
            f" from @logs where {where} and emitter in (select id from {EMITTERS} where {own})"
            " group by all)"
            " select step, severity, kind, if(kind = '', '', service), sum(lines), min(first),"
            f" max(last) from counts join (select distinct id, service from {EMITTERS})"
            " on emitter = id group by all"
        )
        files, rows = self._files, list[Row]()
        with self.database.reading() as reader:
            for file in files:
                if file.rows["logs"] and since_us <= file.last_us and file.first_us < until_us:
                    own_sql = sql.replace("@", f"{file.alias}.")
                    rows += fetch(reader, own_sql, [EXCEPTION_TYPE, *where.values, *own.values])
        return [tally_of(*each) for each in rows]

    def span_names(self, scope: QueryScope, service: str, limit: int) -> list[str]:
        since_us, until_us = scope.since_ms * 1000, scope.until_ms * 1000
        own = Conditions()
        own.within(scope, "service")
        own.equal(service=service)
        names: set[str] = set()
        with self.database.reading() as reader:
            for file in reversed(self._files):
                if len(names) < limit and since_us <= file.last_us and file.first_us < until_us:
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
        columns: str = "*",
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
        # Take the list of files before the transaction begins, because a transaction cannot see
        # files that are attached later.
        is_newest = order[0].startswith("time_us desc")
        is_scan = is_newest and not trace and bool(getattr(query, "text", ""))
        parts = [
            (file, stretch)
            for file in reversed(self._files)
            for stretch in (_newest_first(file.rows[table]) if is_scan else ["true"])
        ]
        with self.database.reading() as reader:
            for file, stretch in parts:
                if not file.rows[table] or file.last_us < since_us or file.first_us >= until_us:
                    continue
                scans = [f"select {columns} from {file.alias}.{table} where {where}"]
                if is_scan:
                    scans = [f"{scans[0]} and {stretch} and time_us >= {since_us}"]
                elif trace and file.traces:
                    # The filter gives the ranges of rows that may hold the trace. Scan each
                    # separately, because DuckDB skips the other row groups only if a scan has a
                    # single range of `rowid`.
                    scans = [
                        f"{scans[0]} and rowid >= {each.start} and rowid < {each.stop}"
                        for each in file.traces.ranges_of(*trace)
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
                    emitters |= {row[0]: Emitter(*row[1:]) for row in fetch(reader, sql)}
                rows = sorted(rows + found, key=order[1])[:limit]
                if len(rows) == limit and is_newest:
                    since_us = rows[-1][0]
        return ((emitters[row[_EMITTER]], row) for row in rows)
