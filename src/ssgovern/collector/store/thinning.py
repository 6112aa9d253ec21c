"""Keeps spans and logs within their budget by deleting the least valuable ones first.

A *notable* trace has a failed span, a slow span or an error line. Thinning a file moves the rows of
notable traces, the warning and error lines, and a sample of the rest into a thinned file. Each row
gets an *owner* there: a hash of the service at fault, which is odd for a failure, or 0 for the
sample. If the thinned files grow too large, the largest owners lose their oldest rows.

The work is done in short moves, between the writer's commits. A move is one transaction, so a
restart goes on after the last one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import accumulate
from typing import NamedTuple

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.peers import WAITING
from ssgovern.collector.ingest.logs import SEVERITIES
from ssgovern.collector.store.columns import append_columns
from ssgovern.collector.store.database import Connection, QueryScope, fetch
from ssgovern.collector.store.record_files import TABLES, RecordFile, RecordFiles, measure
from ssgovern.collector.store.records import NotableTrace

_THINNED_SHARE = 0.75
"""The rest of the budget is for the whole records of the recent past."""
_FAILURES_SHARE = 0.9
"""Failures are deleted only if they are more than this share of the thinned rows."""
_VICTIMS_SHARE = 0.25
"""The largest owners with this share in total lose rows together, because that copies a file."""
_NEAR_FILES_MAX = 12
"""Bounds the search for notable traces, where a small budget makes for many short files."""
_MOVE_ROWS_MIN, _MOVE_ROWS_MAX, _MOVE_BYTES = 1_024, 65_536, 4 << 20
_TRACE = "if((trace_hi | trace_lo) != 0, xor(trace_hi, trace_lo), null)"
_IS_ERROR = f"severity >= {SEVERITIES['error']}"
_TIME_BITS = 56


class Move(NamedTuple):
    """The next rows to thin."""

    source: RecordFile
    table: str
    rows: range
    first_us: int
    median_us: int
    last_us: int
    is_urgent: bool
    """Whether the budget is already exceeded."""

    @property
    def condition(self) -> str:
        return f"rowid >= {self.rows.start} and rowid < {self.rows.stop}"


def _services(file: RecordFile) -> str:
    number = "(md5_number_lower(namespace || '/' || service) >> 2)::bigint"
    return f"(select distinct id as emitter, 2 * {number} as service from {file.alias}.emitters)"


def _notable(file: RecordFile, table: str, condition: str, slow_ms: int) -> str:
    """Return the query for the `NotableTrace` of each row that makes its trace notable.

    A failed span outranks an error line, and that a slow span. Among equals the latest to begin
    wins, because it is the deepest in its trace.
    """
    is_slow = f"duration_us >= {slow_ms * 1000} and route != '{WAITING}'"
    grade, is_notable = {
        "spans": ("if(failed, 2, 0)", f"failed or {is_slow}"),
        "logs": ("1", _IS_ERROR),
    }[table]
    return (
        f"select trace, (grade::bigint << {_TIME_BITS}) + time_us as rank,"
        " service + least(grade, 1) as owner"
        f" from (select {_TRACE} as trace, {grade} as grade, time_us, emitter"
        f" from {file.alias}.{table} where {condition} and ({is_notable}))"
        f" join {_services(file)} using (emitter) where trace is not null"
    )


def notable_traces(
    files: RecordFiles, scope: QueryScope, around_us: int, slow_ms: int
) -> list[NotableTrace]:
    """Return the notable traces of a range, of all namespaces, those nearest to a time first."""
    since_us, until_us = scope.since_ms * 1000, scope.until_ms * 1000

    def remoteness(file: RecordFile) -> tuple[int, int]:
        outside_us = max(file.first_us - around_us, around_us - file.last_us, 0)
        return outside_us, abs(file.begun_s * 10**6 - around_us)

    near = [
        file for file in files.attached if since_us <= file.last_us and file.first_us < until_us
    ]
    # The span of a long job began long before its last children.
    ends = {"spans": "time_us + duration_us", "logs": "time_us"}
    parts = [
        _notable(file, table, f"{ends[table]} >= {since_us} and time_us < {until_us}", slow_ms)
        for file in sorted(near, key=remoteness)[:_NEAR_FILES_MAX]
        if not file.is_emptied
        for table in TABLES
    ]
    if not parts:
        return []
    distance = f"abs(rank % {1 << _TIME_BITS} - {around_us})"
    most = limits.TELEMETRY_NOTABLE_MAX
    # The inner limit bounds the memory during an outage, in which all traces are notable.
    nearest = f"select * from ({' union all '.join(parts)}) order by {distance} limit {4 * most}"
    with files.database.reading() as reader:
        return fetch(
            reader,
            f"select trace, max(rank), arg_max(owner, rank) from ({nearest})"
            f" group by trace order by min({distance}) limit {most}",
        )


def largest_owners(rows: Counter[int]) -> set[int]:
    """Return the owners that must lose their oldest rows, given the rows of each."""
    failures = Counter({owner: count for owner, count in rows.items() if owner % 2})
    chosen = failures if failures.total() > _FAILURES_SHARE * rows.total() else rows - failures
    ranked = chosen.most_common()
    before = accumulate((count for _, count in ranked), initial=0)
    enough = _VICTIMS_SHARE * chosen.total()
    return {owner for (owner, _), total in zip(ranked, before, strict=False) if total < enough}


class RecordThinning:
    """Plans and makes the moves. Its methods block, run in the writer's thread, and raise
    StorageFailedError.
    """

    def __init__(self, files: RecordFiles, slow_ms: int) -> None:
        self._files, self.slow_ms = files, slow_ms
        self._victims: set[int] | None = None
        """The owners that the thinned file which is being copied loses."""
        self._owners: dict[RecordFile, Counter[int]] = {}

    def next_move(self) -> Move | None:
        """Return the next move, or None while the budget suffices."""
        files = self._files
        with files.database.writing() as connection:
            sizes = {file: file.size_bytes for file in files.attached if not file.is_emptied}
            source = next((file for file in sizes if file.moved), None)
            # Begin early, because a file is deleted only after its valuable rows were copied.
            if source is None and sum(sizes.values()) > files.bytes_max - 2 * files.file_bytes_max:
                source, self._victims = self._next_source(connection, sizes)
            if source is None:
                return None
            if source.generation and self._victims is None:
                self._victims = largest_owners(sum(self._count(connection).values(), Counter()))
            table = next(
                table_name
                for table_name in TABLES
                if source.moved[table_name] < source.rows[table_name]
            )
            count = _MOVE_BYTES * source.rows.total() // sizes[source]
            start, count = source.moved[table], min(max(count, _MOVE_ROWS_MIN), _MOVE_ROWS_MAX)
            rows = range(start, min(start + count, source.rows[table]))
            [times] = connection.execute(
                "select min(time_us), quantile_disc(time_us, 0.5), max(time_us)"
                f" from {source.alias}.{table} where rowid >= {start} and rowid < {rows.stop}"
            ).fetchall()
        first_us, median_us, last_us = times
        is_urgent = sum(sizes.values()) > files.bytes_max
        return Move(source, table, rows, first_us, median_us, last_us, is_urgent)

    def _next_source(
        self, connection: Connection, sizes: dict[RecordFile, int]
    ) -> tuple[RecordFile | None, set[int] | None]:
        thinned_bytes = sum(size for file, size in sizes.items() if file.generation)
        if thinned_bytes > _THINNED_SHARE * self._files.bytes_max:
            owners = self._count(connection)
            if victims := largest_owners(sum(owners.values(), Counter())):
                return next(owner for owner in owners if victims & owners[owner].keys()), victims
        finished = list(sizes)[:-1]
        return next(
            (file for file in finished if not file.generation and file.rows.total()), None
        ), None

    def _count(self, connection: Connection) -> dict[RecordFile, Counter[int]]:
        """Return the rows of each owner in each thinned file, oldest first."""
        known, self._owners = self._owners, {}
        for file in (
            record_file
            for record_file in self._files.attached
            if record_file.generation and not record_file.is_emptied
        ):
            if (owners := known.get(file)) is None:
                rows = " union all ".join(
                    f"select owner from {file.alias}.{table}" for table in TABLES
                )
                sql = f"select owner, count(*) from ({rows}) group by owner"
                owners = Counter(dict(connection.execute(sql).fetchall()))
            self._owners[file] = owners
        return self._owners

    def make(self, move: Move, notable: Sequence[NotableTrace]) -> None:
        """Make a move. `notable` has the notable traces around its time, from all collectors."""
        source, table = move.source, move.table
        with self._files.database.writing() as connection:
            if source not in self._files.attached:
                # The file has expired, or the database was opened again.
                return
            target = self._target_for(connection, source)
            moved = Counter({**source.moved, table: move.rows.stop})
            thinned_us = max(target.thinned_us, source.thinned_us or move.last_us)
            is_cut = any(owner % 2 for owner in self._victims or ())
            cut_us = max(target.cut_us, source.cut_us, move.last_us if is_cut else 0)
            kept = self._kept(move) if source.generation else self._valuable(move)
            connection.execute(
                "create or replace temp table notable (trace bigint, rank bigint, owner bigint)"
            )
            append_columns(connection, "notable", (int,) * 3, list(zip(*notable, strict=True)))
            target.traces, target.needs_filter = None, False
            self._owners.pop(target, None)
            connection.execute(
                f"begin; insert into {target.alias}.{table} {kept};"
                f" insert into {target.alias}.emitters select * from {source.alias}.emitters"
                f" where id in (select emitter from {target.alias}.{table})"
                f" and id not in (select id from {target.alias}.emitters);"
                f" delete from {target.alias}.progress; insert into {target.alias}.progress values"
                f" ('{source.alias}', {moved['spans']}, {moved['logs']}, {thinned_us}, {cut_us});"
                " commit; drop table notable"
            )
            measure(connection, target)
            source.moved, target.thinned_us, target.cut_us = moved, thinned_us, cut_us
            if source.is_emptied:
                connection.execute(f"checkpoint {target.alias}")
                target.needs_filter = True
                # `progress` names only one source, so none may outlast the start of the next.
                source.unlink()

    def give_up(self, move: Move) -> None:
        """Delete a file that cannot be thinned."""
        with self._files.database.writing() as connection:
            self._files.delete(connection, move.source)

    def _target_for(self, connection: Connection, source: RecordFile) -> RecordFile:
        """Return the thinned file before the source if it has room, or else a new one."""
        files = self._files
        earlier = [
            record_file
            for record_file in files.attached
            if record_file.order < source.order and not record_file.is_emptied
        ]
        for file in (record_file for record_file in earlier[-1:] if record_file.generation):
            is_near = source.begun_s < file.begun_s + files.period_s
            has_room = is_near and file.size_bytes < files.file_bytes_max
            if has_room or source.moved or file.begun_s == source.begun_s:
                return file
        return files.add(connection, source.begun_s, source.generation + 1)

    def _kept(self, move: Move) -> str:
        victims = ", ".join(map(str, self._victims or {-1}))
        rows = f"{move.source.alias}.{move.table}"
        return f"select * from {rows} where {move.condition} and owner not in ({victims})"

    def _valuable(self, move: Move) -> str:
        source, table = move.source, move.table
        # The rows' own evidence counts even if the collectors' answers were cut or are missing.
        own = _notable(source, table, move.condition, self.slow_ms)
        is_warning, own_owner, line_id = "false", "0", "0"
        if table == "logs":
            is_warning, line_id = f"severity >= {SEVERITIES['warning']}", "id"
            own_owner = f"if({is_warning}, service + ({_IS_ERROR})::bigint, 0)"
        sampled = f"coalesce({_TRACE}, {line_id}) & {(1 << 63) - 1}"
        return (
            f"select records.*, coalesce(owner, {own_owner})"
            f" from (select * from {source.alias}.{table} where {move.condition}) as records"
            " left join (select trace, arg_max(owner, rank) as owner"
            f" from (select * from notable union all {own}) group by trace) on trace = {_TRACE}"
            f" join {_services(source)} using (emitter) where owner is not null or {is_warning}"
            f" or ({sampled}) % {limits.TELEMETRY_SAMPLE_EVERY} = 0"
        )
