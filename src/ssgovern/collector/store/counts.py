"""Writes histograms of calls, signs, samples, losses and receipts to one DuckDB file.

New rows go into the tables `*_10s`, with the serial number of their commit. They are later summed
into the coarser levels. Each level records the last serial number that it includes (its *mark*), so
a row that arrives late is neither missed nor counted twice.

The table `calls_sums` is filled in the same way. It keeps the steps of 10 s, but only the number of
calls for each callee, version, view and outcome, under the id of any one of their names.
`calls_minutes` has the same by the minute.

A *receipt* records that a request has been stored, so that a repeat of it can be recognized.
Invariant: a request's receipt is written in the same transaction as its counts.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.answers import CallView
from ssgovern.collector.ingest.addresses import AddressPlace
from ssgovern.collector.ingest.batch import (
    FAILED_CLASSES,
    INTERVAL_S,
    CallHistogram,
    CallName,
    Emitter,
    LossName,
    SampleName,
    SignKey,
    TelemetryBatch,
    add_histogram,
)
from ssgovern.collector.ingest.caches import RecentTable
from ssgovern.collector.ingest.fields import EMITTER, TIME_US
from ssgovern.collector.ingest.span_table import Column
from ssgovern.collector.store.columns import append_columns
from ssgovern.collector.store.database import Connection, Database, Row, append
from ssgovern.collector.store.levels import (
    ATTEMPTS_KEPT_S,
    DAY_S,
    HOUR_S,
    RAW,
    RESOLUTIONS,
    ROLLED,
)
from ssgovern.collector.store.name_ids import InstancePlaces, NameNumbers, own_service

FILE = "counts.duckdb"
FIRST_CALL = "first call"
"""The name under which the table `marks` stores the time of the earliest call."""
ORIGIN = "origin "
"""A mark with this prefix has the id of another directory whose counts are in this file."""
_ALIVE, _DOWN = "alive", "down "
"""The marks of a recent time at which the collector ran, and of the end of each outage."""
_ALIVE_EVERY_S, _OUTAGES_MAX = 60, 100
NAME_USED_S = 2 * DAY_S + HOUR_S
"""How long a numeric id can stay in use, counted from its `since_s` in the tables of names.

Rows refer to names by these ids. An id is given to new rows for a day, and such a row may arrive a
day late.
"""

_SCHEMA = """
create table if not exists call_names (
    id bigint, since_s bigint, namespace varchar, caller varchar, callee varchar, route varchar,
    method varchar, status_class integer, lane varchar, version varchar, view integer);
create table if not exists attempt_names (
    id bigint, since_s bigint, namespace varchar, callee varchar, instance varchar,
    version varchar, failed boolean, view integer);
create table if not exists sample_names (
    id bigint, since_s bigint, namespace varchar, machine varchar, service varchar,
    instance varchar, name varchar, labels varchar);
create table if not exists rule_names (
    id bigint, since_s bigint, namespace varchar, service varchar, counted_by varchar,
    "at" varchar, source varchar, rule varchar, resource varchar, resource_type varchar);
create table if not exists calls_sums (
    serial bigint, time_s bigint, id bigint, cell integer, n bigint);
create table if not exists calls_minutes (
    serial bigint, time_s bigint, id bigint, cell integer, n bigint);
create table if not exists signs (
    time_s bigint, namespace varchar, service varchar, instance varchar, version varchar,
    sign varchar, view integer, n bigint);
create table if not exists losses (
    time_s bigint, namespace varchar, service varchar, what varchar, why varchar, n bigint);
create table if not exists receipts (time_s bigint, sender blob, sequence bigint);
create table if not exists marks (name varchar primary key, value bigint);
"""
_LEVEL_SCHEMA = """
create table if not exists calls_{level} (
    serial bigint, time_s bigint, id bigint, cell integer, n bigint);
create table if not exists attempts_{level} (
    serial bigint, time_s bigint, id bigint, cell integer, n bigint);
create table if not exists samples_{level} (
    serial bigint, time_s bigint, id bigint, n bigint, total double, most double);
create table if not exists rules_{level} (
    serial bigint, time_s bigint, id bigint, passed bigint, refused bigint, failed bigint,
    completed bigint, completed_ms bigint);
"""
_ROLL = {
    "calls": "id, cell, sum(n)",
    "attempts": "id, cell, sum(n)",
    "samples": "id, sum(n), sum(total), max(most)",
    "rules": "id, sum(passed), sum(refused), sum(failed), sum(completed), sum(completed_ms)",
}
_NAMES = ("call_names", "attempt_names", "sample_names", "rule_names")
_SAMPLE = (int, int, int, int, float, float)
_ROLL_DELAY_S = 30
"""How long to wait after a time step ends before summing it into a coarser resolution.

Most reports arrive within this delay, so most sums need to be computed only once.
"""
_SUMS = {"sums": INTERVAL_S, "minutes": 60}
_SUM_EVERY_S, _SUMS_KEPT_S = 60, 3 * DAY_S
DIGEST_KEPT_S = 600
_SIGNS_KEPT_S = HOUR_S
"""Longer than the baseline of a rollout and than any window of an alarm."""
_REPORTER_KEPT_S = 7 * DAY_S
_APPENDED_ROWS_MAX = 200
"""More rows are written faster as columns."""
_WAL_BYTES = 16 << 20
FIRST_NUMBER = 1 << 32
"""The value at which serial numbers and ids start.

They start this high because DuckDB appends a `bigint` four times as fast if the value does not fit
into 32 bits.
"""

_Total = tuple[int, float]
"""The last sample of a running total, as (time in milliseconds, value)."""


class CallColumns(NamedTuple):
    """New rows of `calls_10s` or `attempts_10s`."""

    serial: list[int]
    time_s: list[int]
    id: list[int]
    cell: list[int]
    n: list[int]


def marks_of(connection: Connection) -> dict[str, int]:
    """Return the table `marks`, which holds the store's bookkeeping values by name.

    Each resolution LEVEL has two such values. `rolled LEVEL` is the serial number of the last
    commit whose rows have been summed into that resolution. `kept LEVEL` is the time before which
    the resolution's rows have been deleted; `kept attempts LEVEL` is the same for its attempts.
    """
    return dict(connection.execute("select name, value from marks").fetchall())


def _signs_of(batches: Sequence[TelemetryBatch]) -> dict[SignKey, int]:
    """Add up the signs, and count the log lines, which show that errors would arrive too."""
    signs: dict[SignKey, int] = defaultdict(int)
    emitters: dict[int, Emitter] = {}
    for batch in batches:
        emitters |= batch.emitters
        for key, count in batch.signs.items():
            signs[key] += count
    lines = Counter(
        (row[TIME_US] // (INTERVAL_S * 10**6), row[EMITTER])
        for telemetry_batch in batches
        for row in telemetry_batch.logs
    )
    lines.update(
        (at // (INTERVAL_S * 10**6), id_)
        for telemetry_batch in batches
        for at, id_ in telemetry_batch.counted_lines
    )
    for (interval, emitter_id), count in lines.items():
        sender = emitters[emitter_id]
        instance = sender.namespace, sender.service, sender.served_as, sender.version
        signs[interval * INTERVAL_S, *instance, "logs", 0] += count
    return signs


class CountStore:
    """Writes call counts and samples to the database file. Only the writer thread uses it.

    Methods raise StorageFailedError if the database fails. The store recovers at the next call.
    """

    def __init__(
        self, directory: Path, memory_bytes: int, series_max: int = limits.TELEMETRY_SERIES_DEFAULT
    ) -> None:
        self._series_max = series_max
        self.directory, self._path = directory, directory / FILE
        self.database = Database(str(self._path), memory_bytes, self._load, _WAL_BYTES)
        self._serial = 0
        self._marks: dict[str, int] = {}
        self._names = NameNumbers(0, 0, series_max)
        self._places = InstancePlaces()
        self._reporters: RecentTable[bytes, int]
        self._digests: RecentTable[bytes, int]
        self._totals: RecentTable[SampleName, _Total] = RecentTable(series_max)
        self._rolled_s: dict[str, int] = {}
        self._pruned_s = self._ran_s = 0
        self.outages: tuple[tuple[int, int], ...] | None = None
        """The start and end, in seconds, of the latest times without this collector. It is None
        until `note_start`, and is replaced whole, for other threads.
        """

    def note_start(self, now_s: int) -> None:
        """Note that senders can reach the collector again. The next `maintain` stores that."""
        down = {k.removeprefix(_DOWN): v for k, v in self._marks.items() if k.startswith(_DOWN)}
        outages = [(since_s, int(until)) for until, since_s in down.items()]
        if 0 < self._ran_s <= now_s:
            outages.append((self._ran_s, now_s + 1))
        self.outages = tuple(sorted(outages)[-_OUTAGES_MAX:])

    def open(self) -> None:
        """Open or create the file now, rather than at its first use."""
        with self.database.writing():
            pass

    def origins(self) -> list[str]:
        """Return the ids of the other directories whose counts were restored or moved here."""
        self.open()
        return [mark.removeprefix(ORIGIN) for mark in self._marks if mark.startswith(ORIGIN)]

    def _load(self, connection: Connection) -> None:
        """Create any missing tables, and load the in-memory state from the database file.

        This also runs after a failed commit, because that commit may or may not have taken effect.
        """
        levels = "".join(_LEVEL_SCHEMA.format(level=resolution.name) for resolution in RESOLUTIONS)
        connection.execute(f"begin; {_SCHEMA} {levels} commit")

        def highest(column: str, *tables: str) -> int:
            sql = " union all ".join(f"select max({column}) from {table}" for table in tables)
            return max(value or 0 for (value,) in connection.execute(sql).fetchall())

        self._marks = marks_of(connection)
        self._ran_s = max(self._marks.get(_ALIVE, 0), highest("time_s", "receipts"))
        rolled = (self._marks.get(f"rolled {level.name}", 0) for level in ROLLED)
        written = highest("serial", *(f"{table}_10s" for table in _ROLL))
        self._serial = max(written, *rolled, FIRST_NUMBER)
        if "rolled sums" not in self._marks:
            # The calls that an earlier release has stored are read from the other tables.
            last_s = highest("time_s", *(f"calls_{resolution.name}" for resolution in RESOLUTIONS))
            self._set_mark(connection, "kept sums", last_s and last_s + INTERVAL_S)
            self._set_mark(connection, "rolled minutes", self._serial)
            self._set_mark(connection, "rolled sums", self._serial)
        self._serial = max(self._serial, self._marks["rolled sums"])
        self._names = NameNumbers(max(highest("id", *_NAMES), FIRST_NUMBER), 0, self._series_max)
        self._reporters = RecentTable(2 * limits.TELEMETRY_RECEIPTS_MAX)
        self._digests = RecentTable(limits.TELEMETRY_RECEIPTS_MAX)
        for sender, sequence in connection.execute(
            "select sender, max(sequence) from receipts group by all order by max(time_s)"
        ).fetchall():
            self._receipts_like(sequence).put(sender, sequence)

    def _receipts_like(self, sequence: int) -> RecentTable[bytes, int]:
        return self._reporters if sequence else self._digests

    def has_stored(self, receipt: tuple[bytes, int]) -> bool:
        """Whether a request has already been stored.

        `receipt` identifies the request by its sender and its sequence number. Call `open` first,
        which reads the receipts again after a failure.
        """
        sender, sequence = receipt
        last = self._receipts_like(sequence).get(sender)
        return last is not None and sequence <= last

    # --- writing ---------------------------------------------------------------------------

    def write(
        self,
        batches: Sequence[TelemetryBatch],
        losses: Mapping[LossName, int],
        renames: Mapping[AddressPlace, str],
        now_s: int,
    ) -> None:
        """Store the batches' counts, and the additional `losses`, in one durable transaction.

        `losses` counts telemetry that was dropped. `renames` is for callees that were known only by
        their address: it gives the service that has since been identified at each address.
        """
        # Collect the new running totals here, and remember them only after the commit. Otherwise,
        # after a failed commit, a retry would skip its samples as already seen.
        totals: dict[SampleName, _Total] = {}
        with self.database.writing() as connection:
            if abs(now_s - self._names.since_s) >= DAY_S:
                self._names = NameNumbers(self._names.last, now_s, self._series_max)
            self._serial += 1
            calls = self._columns(self._numbered_calls(batches))
            attempts = self._columns(self._numbered_attempts(batches, now_s))
            samples = [
                row
                for batch in batches
                if batch.samples
                for row in self._sample_rows(batch, totals)
            ]
            rules = [row for batch in batches if batch.rules for row in self._rule_rows(batch)]
            lost, signs = Counter(losses), _signs_of(batches)
            for loss, count in chain.from_iterable(batch.losses.items() for batch in batches):
                lost[loss] += count
            receipts = [batch.receipt for batch in batches if batch.receipt]
            columns = [[now_s] * len(receipts), *zip(*receipts, strict=True)]
            connection.begin()
            for table, names in self._names.tables.items():
                append(connection, table, names.new)
            self._append(connection, "calls_10s", (int,) * len(calls), calls)
            self._append(connection, "attempts_10s", (int,) * len(attempts), attempts)
            self._append(connection, "samples_10s", _SAMPLE, [*zip(*samples, strict=True)])
            self.database.append("rules_10s", rules)
            self.database.append("signs", [(*key, count) for key, count in signs.items()])
            self.database.append("losses", [(now_s, *name, n) for name, n in lost.items()])
            self._append(connection, "receipts", (int, bytes, int), columns)
            self._rename(connection, renames)
            self._rename_instances(
                connection, [entry for b in batches for entry in b.renamed.items()]
            )
            first_s = min(calls.time_s, default=math.inf)
            if first_s < self._marks.get(FIRST_CALL, math.inf):
                self._set_mark(connection, FIRST_CALL, int(first_s))
            connection.commit()
        for names in self._names.tables.values():
            names.new.clear()
        for name, total in totals.items():
            self._totals.put(name, total)
        for sender, sequence in sorted(receipts):
            self._receipts_like(sequence).put(sender, sequence)

    def _append(
        self, connection: Connection, table: str, types: tuple[type, ...], columns: Sequence[Column]
    ) -> None:
        if columns and len(columns[0]) > _APPENDED_ROWS_MAX:
            append_columns(connection, table, types, columns)
        else:
            self.database.append(table, [*zip(*columns, strict=True)])

    def _numbered_calls(
        self, batches: Sequence[TelemetryBatch]
    ) -> Iterator[tuple[int, CallHistogram]]:
        for batch in batches:
            for name, histogram in chain(batch.calls.items(), batch.retried.items()):
                if id_ := self._names.of_call(name):
                    yield id_, histogram
                else:
                    loss = LossName(name[0], own_service(CallName(*name)), "calls", "cardinality")
                    batch.losses[loss] += sum(histogram.values())

    def _numbered_attempts(
        self, batches: Sequence[TelemetryBatch], now_s: int
    ) -> Iterator[tuple[int, CallHistogram]]:
        for batch in batches:
            # Failures come first, because they may earn their instance a place.
            for name in sorted(batch.attempts, key=lambda attempt: attempt[4] is False):
                if id_ := self._names.of_attempts(name, has_place=self._places.admits(name, now_s)):
                    yield id_, batch.attempts[name]
                else:
                    loss = LossName(*name[:2], "calls", "cardinality")
                    batch.losses[loss] += sum(batch.attempts[name].values())

    def _columns(self, numbered: Iterable[tuple[int, CallHistogram]]) -> CallColumns:
        merged: dict[int, CallHistogram] = {}
        copied: set[int] = set()
        for id_, histogram in numbered:
            if (earlier := merged.setdefault(id_, histogram)) is not histogram:
                if id_ not in copied:
                    # Copy before adding, because the batch's own histogram is still needed for
                    # the running totals.
                    earlier = merged[id_] = earlier.copy()
                    copied.add(id_)
                add_histogram(earlier, histogram)
        ids: list[int] = []
        counts: list[int] = []
        for id_, histogram in merged.items():
            ids += [id_] * len(histogram)
            counts += histogram.values()
        slots = list(chain.from_iterable(chain.from_iterable(merged.values())))
        return CallColumns([self._serial] * len(ids), slots[::2], ids, slots[1::2], counts)

    def _sample_rows(self, batch: TelemetryBatch, totals: dict[SampleName, _Total]) -> list[Row]:
        rows = []
        for name, time_ms, value, is_total in batch.samples:
            id_ = self._names.of_sample(name)
            if not id_:
                batch.losses[LossName(name.namespace, name.service, "samples", "cardinality")] += 1
                continue
            if is_total:
                last = totals.get(name) or self._totals.get(name)
                if last is not None and time_ms <= last[0]:
                    continue
                totals[name] = time_ms, value
                # Compute no rate without an earlier sample, or if the total has dropped, which
                # means that a restart has reset it.
                if last is None or value < last[1]:
                    continue
                value = (value - last[1]) * 1000.0 / (time_ms - last[0])
            rows.append((self._serial, time_ms // 1000, id_, 1, value, value))
        return rows

    def _rule_rows(self, batch: TelemetryBatch) -> Iterator[Row]:
        for name, time_s, counted in batch.rules:
            if id_ := self._names.of_rule(name):
                yield self._serial, time_s, id_, *counted
            else:
                loss = LossName(name.namespace, name.counted_by, "samples", "cardinality")
                batch.losses[loss] += 1

    def _rename(self, connection: Connection, renames: Mapping[AddressPlace, str]) -> None:
        if renames:
            places = map(list, zip(*renames, strict=True))
            connection.execute(
                "update call_names n set callee = r.service from (select unnest(?) as namespace,"
                " unnest(?) as address, unnest(?) as caller, unnest(?) as service) r"
                " where n.namespace = r.namespace and n.callee = r.address and n.view = ?"
                " and r.caller in ('', n.caller)",
                [*places, list(renames.values()), int(CallView.CALLER_SPANS)],
            )

    def _rename_instances(
        self, connection: Connection, renames: Sequence[tuple[tuple[str, str, str], str]]
    ) -> None:
        """Move the samples that processes sent before their registered ids were known."""
        if renames:
            connection.execute(
                "update sample_names n set instance = r.new from (select unnest(?) as namespace,"
                " unnest(?) as service, unnest(?) as old, unnest(?) as new) r"
                " where n.namespace = r.namespace and n.service = r.service and n.instance = r.old",
                [*map(list, zip(*((*key, new) for key, new in renames), strict=True))],
            )

    # --- upkeep ----------------------------------------------------------------------------

    @property
    def disk_bytes(self) -> int:
        """The size of the database's files.

        Deleting rows rarely shrinks the files, but new rows reuse the freed space.
        """
        files = (self._path, self._path.with_name(f"{FILE}.wal"))
        return sum(file.stat().st_size for file in files if file.exists())

    def maintain(self, now_s: int, kept_s: int, bytes_max: int) -> None:
        """Aggregate counts into the coarser resolutions that are due, and delete old rows.

        Rows are deleted when they are older than `kept_s`, or to stay within `bytes_max`.
        """
        self._places.expire(now_s)
        for names in self._names.tables.values():
            names.expire(now_s)
        self._totals.expire(now_s, limits.TELEMETRY_SENDER_IDLE_S)
        with self.database.writing() as connection:
            self._digests.expire(now_s, DIGEST_KEPT_S)
            self._reporters.expire(now_s, _REPORTER_KEPT_S)
            if self.outages is not None and self._rolled_s.get(_ALIVE) != now_s // _ALIVE_EVERY_S:
                self._note_alive(connection, self.outages, now_s)
                self._rolled_s[_ALIVE] = now_s // _ALIVE_EVERY_S
            if self._rolled_s.get("sums") != now_s // _SUM_EVERY_S:
                self._sum(connection)
                self._rolled_s["sums"] = now_s // _SUM_EVERY_S
            for level in ROLLED:
                due_s = (now_s - _ROLL_DELAY_S) // level.step_s
                if self._rolled_s.get(level.name) != due_s:
                    self._roll(connection, level.name, level.step_s)
                    self._rolled_s[level.name] = due_s
            if abs(now_s - self._pruned_s) >= DIGEST_KEPT_S:
                self._prune(connection, now_s, kept_s)
                self._pruned_s = now_s
            if self.disk_bytes > bytes_max and self._used_bytes(connection) > bytes_max:
                self._shrink(connection, now_s)

    def _note_alive(
        self, connection: Connection, outages: Sequence[tuple[int, int]], now_s: int
    ) -> None:
        marks = {f"{_DOWN}{until_s}": since_s for since_s, until_s in outages}
        connection.begin()
        for name in [mark for mark in self._marks if mark.startswith(_DOWN) and mark not in marks]:
            connection.execute("delete from marks where name = ?", [name])
            del self._marks[name]
        for name, value in (marks.items() | {(_ALIVE, now_s)}) - self._marks.items():
            self._set_mark(connection, name, value)
        connection.commit()

    def _roll(self, connection: Connection, level: str, step_s: int) -> None:
        mark = self._marks.get(f"rolled {level}", 0)
        if mark == self._serial:
            return
        connection.begin()
        for table, columns in _ROLL.items():
            connection.execute(
                f"insert into {table}_{level} select 0, time_s // {step_s} * {step_s}, {columns}"
                f" from {table}_10s where serial > ? group by all order by all",
                [mark],
            )
        self._set_mark(connection, f"rolled {level}", self._serial)
        connection.commit()

    def _sum(self, connection: Connection) -> None:
        if (mark := self._marks["rolled sums"]) == self._serial:
            return
        connection.begin()
        for table, step_s in _SUMS.items():
            connection.execute(
                f"insert into calls_{table} select 0, time_s // {step_s} * {step_s} as step,"
                " min(id), 0, sum(n) from calls_10s join call_names using (id)"
                " where serial > ? group by step,"
                f" namespace, callee, version, view, status_class in {FAILED_CLASSES} order by all",
                [mark],
            )
            self._set_mark(connection, f"rolled {table}", self._serial)
        connection.commit()

    def _set_mark(self, connection: Connection, name: str, value: int) -> None:
        connection.execute("insert or replace into marks values (?, ?)", [name, value])
        self._marks[name] = value

    def _prune(self, connection: Connection, now_s: int, kept_s: int) -> None:
        for level in RESOLUTIONS:
            self._delete_before(connection, level.name, now_s - min(kept_s, level.kept_s))
        connection.begin()
        for name, attempts_s in ATTEMPTS_KEPT_S.items():
            before_s = (now_s - attempts_s) // HOUR_S * HOUR_S
            connection.execute(f"delete from attempts_{name} where time_s < ?", [before_s])
            self._set_mark(connection, f"kept attempts {name}", before_s)
        before_s = max(now_s - _SUMS_KEPT_S, self._marks["kept 1h"], self._marks["kept sums"])
        connection.execute("delete from calls_minutes where time_s < ?", [before_s])
        connection.execute("delete from calls_sums where time_s < ?", [self._marks["kept 10s"]])
        self._set_mark(connection, "kept sums", before_s)
        unused_s = now_s - max(ATTEMPTS_KEPT_S.values()) - NAME_USED_S
        connection.execute("delete from attempt_names where since_s < ?", [unused_s])
        connection.execute("delete from signs where time_s < ?", [now_s - _SIGNS_KEPT_S])
        oldest_s = self._marks[f"kept {RESOLUTIONS[-1].name}"]
        connection.execute("delete from losses where time_s < ?", [now_s - min(kept_s, 14 * DAY_S)])
        for table in _NAMES:
            connection.execute(f"delete from {table} where since_s < ?", [oldest_s - NAME_USED_S])
        connection.execute(
            "create or replace table receipts as"
            " select max(time_s) as time_s, sender, max(sequence) as sequence from receipts"
            " where time_s >= if(sequence = 0, ?, ?) group by sender",
            [now_s - DIGEST_KEPT_S, now_s - _REPORTER_KEPT_S],
        )
        connection.commit()

    def _delete_before(self, connection: Connection, level: str, time_s: int) -> None:
        time_s = time_s // HOUR_S * HOUR_S
        if level == RAW.name:
            self._sum(connection)
            for resolution in ROLLED:
                self._roll(connection, resolution.name, resolution.step_s)
        connection.begin()
        for table in _ROLL:
            connection.execute(f"delete from {table}_{level} where time_s < ?", [time_s])
        self._set_mark(
            connection, f"kept {level}", max(time_s, self._marks.get(f"kept {level}", 0))
        )
        connection.commit()

    def _used_bytes(self, connection: Connection) -> int:
        sql = "select sum(used_blocks * block_size) from pragma_database_size()"
        return int(connection.execute(sql).fetchall()[0][0])

    def _shrink(self, connection: Connection, now_s: int) -> None:
        """Free space in the resolution that has the most rows, by deleting its oldest quarter.

        Rows from the last hour are never deleted.
        """
        levels = []
        for level in RESOLUTIONS:
            tables = " union all ".join(
                f"select time_s from {table}_{level.name}" for table in _ROLL
            )
            sql = f"select count(*), min(time_s) from ({tables}) where time_s < ?"
            [(rows, oldest_s)] = connection.execute(sql, [now_s - 2 * HOUR_S]).fetchall()
            levels.append((rows, oldest_s or 0, level.name))
        rows, oldest_s, name = max(levels)
        if rows:
            self._delete_before(connection, name, oldest_s + max(HOUR_S, (now_s - oldest_s) // 4))
            with self.database.without_readers():
                connection.checkpoint()
