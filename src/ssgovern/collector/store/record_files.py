"""The DuckDB files that hold spans and logs, and their retention.

Retention deletes whole files, so it frees space at once and works on a full disk. A file holds the
records that arrived in one period. The records' timestamps may lie outside that period, so their
range is tracked for each file.

New records go to the newest file. `thinning` moves the valuable rows of an older file into a
*thinned* file, which sorts just before it. Invariant: readers see a moved row in only one of them.
"""

from __future__ import annotations

import logging
import re
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

import duckdb

from ssgovern.capabilities.telemetry import limits
from ssgovern.collector.store.database import Connection, Database
from ssgovern.collector.store.levels import HOUR_S
from ssgovern.collector.store.records import RecordHistory
from ssgovern.collector.store.trace_filter import TraceFilter
from ssgovern.errors import SsGovernError

log = logging.getLogger("ssgovern.telemetry")

TABLES = ("spans", "logs")
_SCHEMA = """
create table if not exists emitters (
    id bigint, namespace varchar, service varchar, instance varchar, version varchar,
    machine varchar, resource blob);
create table if not exists spans (
    time_us bigint, trace_hi bigint, trace_lo bigint, span bigint, parent bigint, emitter bigint,
    name varchar, kind integer, duration_us bigint, failed boolean, peer varchar, route varchar,
    lane varchar, encoded blob using compression zstd{owner});
create table if not exists logs (
    time_us bigint, trace_hi bigint, trace_lo bigint, span bigint, id bigint, emitter bigint,
    severity integer, lane varchar, body varchar using compression zstd,
    attributes varchar using compression zstd{owner});
"""
_PROGRESS = """
create table if not exists progress (
    source varchar, spans bigint, logs bigint, thinned_us bigint, cut_us bigint);
"""
"""A thinned file's one row on the last move into it, which is written in the same transaction."""
_NAME = re.compile(r"([0-9]+)(?:\.thinned([0-9]+))?\.duckdb")
_FILES = 48
"""How many files the store aims for. Each covers this fraction of the allowed time or size.

Files should be small, because a search may scan the whole newest file.
"""
_WAL_BYTES = 32 << 20
_THINNED_BLOCK_BYTES = 32 << 10
"""With DuckDB's usual blocks, a file of a few rows takes more than 1 MB."""


@dataclass(slots=True, eq=False)
class RecordFile:
    """One file of records, named after the second in which the first of them arrived."""

    directory: Path
    begun_s: int
    generation: int = 0
    """How often its rows have been thinned."""
    first_us: int = 1 << 62
    last_us: int = 0
    rows: Counter[str] = field(default_factory=Counter)
    """The number of rows in each of `TABLES`."""
    moved: Counter[str] = field(default_factory=Counter)
    """How many of the first rows have been thinned into another file, and are no longer read."""
    thinned_us: int = 0
    """The latest time at which its period lacks ordinary records."""
    cut_us: int = 0
    """The latest time at which its period also lacks failures."""
    traces: TraceFilter | None = None
    """The filter that locates traces in this file; without it, searches scan the whole file.

    It is set by the first maintenance run after writing to the file has ended.
    """
    needs_filter: bool = True
    emptied_s: int = 0

    @property
    def order(self) -> tuple[int, int]:
        return self.begun_s, -self.generation

    @property
    def path(self) -> Path:
        thinned = f".thinned{self.generation}" if self.generation else ""
        return self.directory / f"{self.begun_s}{thinned}.duckdb"

    @property
    def alias(self) -> str:
        return f"records_{self.begun_s}" + (f"_{self.generation}" if self.generation else "")

    @property
    def is_emptied(self) -> bool:
        """Whether all its rows have been thinned. It is then unlinked, and soon detached."""
        return bool(self.moved) and self.moved >= self.rows

    @property
    def filter_path(self) -> Path:
        return self.path.with_name(f"{self.path.name}.traces")

    @property
    def size_bytes(self) -> int:
        paths = self.path, self.path.with_name(f"{self.path.name}.wal"), self.filter_path
        return sum(path.stat().st_size for path in paths if path.exists())

    def unlink(self) -> None:
        for path in self.directory.glob(f"{self.path.name}*"):
            path.unlink(missing_ok=True)


class RecordFiles:
    """The files of a directory. With `is_thinned`, `maintain` leaves the budget to `thinning`.

    Readers use only `database`, `attached` and `history`. The rest is for the writer's thread.
    """

    def __init__(self, directory: Path, memory_bytes: int, *, is_thinned: bool) -> None:
        self._directory, self._is_thinned = directory, is_thinned
        self.database = Database(":memory:", memory_bytes, self._attach_all, _WAL_BYTES)
        self.attached: tuple[RecordFile, ...] = ()
        """The files, oldest first. It is replaced as a whole, because readers use no lock."""
        self.emitters: set[int] = set()
        """The ids of the emitters in the newest file."""
        self.is_full = True
        self.disk_bytes = self.bytes_max = self.period_s = 0
        self._fitting_hours: float | None = None

    @property
    def file_bytes_max(self) -> int:
        return max(self.bytes_max // _FILES, 1 << 20)

    @property
    def history(self) -> RecordHistory:
        files = self.attached
        return RecordHistory(
            oldest_record_ms=min(
                (file.first_us // 1000 for file in files if file.last_us), default=0
            ),
            fitting_hours=self._fitting_hours,
            is_thinning=self._is_thinned,
            thinned_until_ms=max((-(-file.thinned_us // 1000) for file in files), default=0),
            cut_until_ms=max((-(-file.cut_us // 1000) for file in files), default=0),
        )

    def _on_disk(self) -> list[RecordFile]:
        """Return the attached files and the damaged ones."""
        known = {file.order: file for file in self.attached}
        names = filter(None, (_NAME.fullmatch(path.name) for path in self._directory.iterdir()))
        orders = sorted((int(match[1]), -int(match[2] or 0)) for match in names)
        return [
            known.get(order) or RecordFile(self._directory, order[0], -order[1]) for order in orders
        ]

    def _attach_all(self, connection: Connection) -> None:
        self._directory.mkdir(exist_ok=True)
        # No record is deleted within a file, so a vacuum would only merge partly filled row groups.
        # That would rewrite much of a file at a checkpoint, and stop the writer for seconds.
        connection.execute("set max_vacuum_tasks = 0")
        attached, moved = [], dict[str, Counter[str]]()
        for found in self._on_disk():
            file = RecordFile(self._directory, found.begun_s, found.generation)
            try:
                moved |= _attach(connection, file)
            except duckdb.FatalException:
                raise
            except duckdb.Error as error:
                # Skip a damaged file, so that the others stay readable. Retention deletes it
                # eventually.
                log.error("%s is left out: %s", file.path, str(error).partition("\n")[0])
            else:
                file.moved = moved.get(file.alias, file.moved)
                attached.append(file)
                if file.is_emptied:
                    file.unlink()
        self._use(connection, attached)
        self.emitters, self.is_full = set(), not self._is_newest_writable()
        if not self.is_full:
            self.emitters = {id_ for (id_,) in connection.sql("select id from emitters").fetchall()}

    def _is_newest_writable(self) -> bool:
        return any(not (file.generation or file.moved) for file in self.attached[-1:])

    def _use(self, connection: Connection, files: list[RecordFile]) -> None:
        self.attached = tuple(sorted(files, key=lambda file: file.order))
        connection.execute(f"use {self.attached[-1].alias if files else 'memory'}")

    def add(self, connection: Connection, begun_s: int, generation: int) -> RecordFile:
        """Create a file."""
        file = RecordFile(self._directory, begun_s, generation)
        try:
            _attach(connection, file)
        except duckdb.Error:
            file.unlink()
            raise
        self._use(connection, [*self.attached, file])
        return file

    def begin_newest(self, connection: Connection, now_s: int) -> None:
        """Finish the newest file, and create the next."""
        if self.attached:
            connection.execute(f"checkpoint {self.attached[-1].alias}")
        self.add(connection, max([now_s, *(file.begun_s + 1 for file in self._on_disk())]), 0)
        self.emitters, self.is_full = set(), False

    def delete(self, connection: Connection, file: RecordFile) -> None:
        self._use(connection, [other for other in self.attached if other.order != file.order])
        connection.execute(f"detach database if exists {file.alias}")
        file.unlink()

    def maintain(self, now_s: int, kept_s: int, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.period_s = max(min(HOUR_S, kept_s // 4), kept_s // _FILES)
        with self.database.writing() as connection:
            sizes = {record_file: record_file.size_bytes for record_file in self._on_disk()}
            self._estimate_fit(sizes, kept_s)
            for file in (record_file for record_file in self.attached if record_file.is_emptied):
                # A query that began before the last move may still come to this file.
                file.emptied_s = file.emptied_s or now_s
                is_late = now_s > file.emptied_s + limits.TELEMETRY_QUERY_MS // 1000
                if is_late or not self.database.has_readers:
                    self.delete(connection, file)
            for file in list(sizes):
                # A thinned file has the rows of all files that began within its period.
                ended_s = file.begun_s + self.period_s * (2 if file.generation else 1)
                is_over = not self._is_thinned and sum(sizes.values()) > bytes_max
                if is_over or ended_s < now_s - kept_s:
                    self.delete(connection, file)
                    del sizes[file]
            self.disk_bytes = sum(sizes.values())
            self.is_full = (
                self.is_full
                or not self._is_newest_writable()
                or now_s >= self.attached[-1].begun_s + self.period_s
                or self.attached[-1].size_bytes > self.file_bytes_max
            )
        for file in self.attached[:-1]:
            if file.needs_filter and not file.is_emptied:
                file.needs_filter = False
                self._add_filter(file)

    def _estimate_fit(self, sizes: dict[RecordFile, int], kept_s: int) -> None:
        whole = [file for file in sizes if not file.generation]
        room_bytes = self.bytes_max - sum(sizes[file] for file in sizes if file.generation)
        # The newest file is left out, because its log is not compressed yet.
        if finished_bytes := sum(sizes[file] for file in whole[:-1]):
            fitting_s = (whole[-1].begun_s - whole[0].begun_s) * max(room_bytes, 0) / finished_bytes
            is_short = fitting_s < kept_s - self.period_s
            self._fitting_hours = round(fitting_s / HOUR_S, 2) if is_short else None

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


def _attach(connection: Connection, file: RecordFile) -> dict[str, Counter[str]]:
    """Open a file and read its extent; return the rows that were last moved into it, by alias."""
    quoted = str(file.path).replace("'", "''")
    options = f"row_group_size {limits.TELEMETRY_ROW_GROUP_ROWS}"
    if file.generation:
        options += f", block_size {_THINNED_BLOCK_BYTES}"
    connection.execute(f"attach '{quoted}' as {file.alias} ({options})")
    schema = _SCHEMA.format(owner=", owner bigint" if file.generation else "")
    connection.execute(f"use {file.alias}; {schema}")
    measure(connection, file)
    moved = {}
    if file.generation:
        for row in connection.execute(f"{_PROGRESS} select * from progress").fetchall():
            source, spans, logs, file.thinned_us, file.cut_us = row
            moved[source] = Counter(spans=spans, logs=logs)
    return moved


def measure(connection: Connection, file: RecordFile) -> None:
    """Read a file's numbers of rows and its range of time."""
    for table in TABLES:
        sql = f"select min(time_us), max(time_us), count(*) from {file.alias}.{table}"
        [(first_us, last_us, file.rows[table])] = connection.execute(sql).fetchall()
        if last_us is not None:
            file.first_us = min(file.first_us, first_us)
            file.last_us = max(file.last_us, last_us)
