"""Writes applications' own metrics to a DuckDB file of their own, which has its own limits.

New rows go into `points_10s`. The coarser levels keep the last row of each series in each step.
Rows hold totals or levels, so a row that is stored twice changes no answer. A delta would,
so the receipt of its request is written in the same transaction.

A series' `stream` depends on how its resource was encoded, and its `meaning` does not. Rows from
before meanings were stored, and those of older collectors, find their meaning through the stream.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.settings import TelemetrySettings
from ssgovern.collector.ingest.batch import TelemetryBatch
from ssgovern.collector.ingest.caches import RecentTable
from ssgovern.collector.ingest.metric_points import EXPORTS
from ssgovern.collector.store.columns import append_columns
from ssgovern.collector.store.counts import DIGEST_KEPT_S, FIRST_NUMBER, marks_of
from ssgovern.collector.store.database import Connection, Database, append
from ssgovern.collector.store.levels import DAY_S, HOUR_S, RESOLUTIONS, ROLLED
from ssgovern.collector.store.metric_places import MetricPlaces

_FILE = "metrics.duckdb"
_SCHEMA = """
create table if not exists series (
    id bigint, since_ms bigint, stream bigint, start_ms bigint, namespace varchar, service varchar,
    name varchar, kind varchar, unit varchar, description varchar, version varchar,
    instance varchar, attributes varchar);
create table if not exists meanings (id bigint, meaning bigint);
create table if not exists receipts (time_s bigint, sender blob, sequence bigint);
create table if not exists marks (name varchar primary key, value bigint);
"""
_LEVEL_SCHEMA = """
create table if not exists points_{level} (
    serial bigint, id bigint, time_ms bigint, delay_s integer, value double, total double,
    buckets blob);
"""
LAST_POINT = "max(time_ms) as at_ms, " + ", ".join(
    f"arg_max({column}, time_ms) as last_{column}"
    for column in ("delay_s", "value", "total", "buckets")
)
"""The SQL for the last row of a group."""
_KEPT_S = {"10s": 7 * HOUR_S, "5m": 3 * DAY_S}
_WAL_BYTES = 16 << 20
_EXPIRE_S = 60


class MetricStore:
    """Only the writer's thread calls its methods. They raise StorageFailedError.

    The file is created when the first metric arrives.
    """

    def __init__(self, directory: Path, settings: TelemetrySettings) -> None:
        self._path, self._settings = directory / _FILE, settings
        self.database = Database(
            str(self._path), limits.METRICS_MEMORY_BYTES, self._load, _WAL_BYTES
        )
        self.is_used = self._path.exists()
        self._places = MetricPlaces(0, 0)
        self._serial = 0
        self._digests: RecentTable[bytes, bool] = RecentTable(limits.TELEMETRY_RECEIPTS_MAX)
        self._done: dict[str, int] = {}
        """The period in which each task of the upkeep ran last."""

    def _load(self, connection: Connection) -> None:
        """Prepare the file. After a failed commit, this also begins all series anew."""
        levels = "".join(_LEVEL_SCHEMA.format(level=resolution.name) for resolution in RESOLUTIONS)
        connection.execute(f"begin; {_SCHEMA} {levels} commit")
        [(last_id, serial)] = connection.execute(
            "select (select max(id) from series), (select max(serial) from points_10s)"
        ).fetchall()
        marks = marks_of(connection)
        self._serial = max(
            serial or 0, FIRST_NUMBER, *(marks.get(f"rolled {level.name}", 0) for level in ROLLED)
        )
        self._places = MetricPlaces(self._settings.metrics_series, max(last_id or 0, FIRST_NUMBER))
        for (digest,) in connection.execute("select sender from receipts").fetchall():
            self._digests.put(digest, value=True)
        self.is_used = True

    def write(self, batches: Sequence[TelemetryBatch]) -> int:
        """Store the batches' points durably, and return their number.

        Points beyond the limits are added to the batches' losses.
        """
        with self.database.writing() as connection:
            places, count = self._places, 0
            unseen = [
                telemetry_batch
                for telemetry_batch in batches
                if telemetry_batch.metrics and not self._digests.get(telemetry_batch.digest)
            ]
            receipts = [
                (telemetry_batch.now_ms // 1000, telemetry_batch.digest, 0)
                for telemetry_batch in unseen
                if telemetry_batch.digest
            ]
            for batch in unseen:
                for point in batch.metrics:
                    is_kept = places.add(point, batch.now_ms, batch.losses)
                    count += is_kept and point.series.name != EXPORTS
            self._serial += 1
            connection.begin()
            append(connection, "series", places.new_series)
            append(connection, "meanings", places.new_meanings)
            new = [[self._serial] * len(places.new_points), *zip(*places.new_points, strict=True)]
            append_columns(connection, "points_10s", (int, int, int, int, float, float, bytes), new)
            if receipts:
                columns = [*zip(*receipts, strict=True)]
                append_columns(connection, "receipts", (int, bytes, int), columns)
            connection.commit()
            for _, digest, _ in receipts:
                self._digests.put(digest, value=True)
            places.new_series.clear()
            places.new_meanings.clear()
            places.new_points.clear()
        return count

    @property
    def disk_bytes(self) -> int:
        """The size of the database's files."""
        files = (self._path, self._path.with_name(f"{_FILE}.wal"))
        return sum(file.stat().st_size for file in files if file.exists())

    def maintain(self, now_s: int) -> None:
        """Fill the coarser levels, and delete the rows that are too old or exceed the budget."""
        if not self.is_used:
            return
        with self.database.writing() as connection:
            self._digests.expire(now_s, DIGEST_KEPT_S)
            for level in ROLLED:
                if self._is_due(level.name, now_s // level.step_s):
                    self._roll(connection, level.name, level.step_s)
            if self._is_due("prune", now_s // HOUR_S):
                connection.execute("delete from receipts where time_s < ?", [now_s - DIGEST_KEPT_S])
                kept_s = self._settings.counts_days * DAY_S
                for level in RESOLUTIONS:
                    before_s = now_s - min(kept_s, _KEPT_S.get(level.name, kept_s))
                    self._delete_before(connection, level.name, before_s)
                self._delete_unused_series(connection, now_s)
            if self._is_due("expire", now_s // _EXPIRE_S):
                self._places.expire(now_s * 1000)
                if self._is_over_budget(connection):
                    self._shrink(connection, now_s)

    def _is_due(self, task: str, period: int) -> bool:
        is_due, self._done[task] = self._done.get(task) != period, period
        return is_due

    def _roll(self, connection: Connection, level: str, step_s: int) -> None:
        mark = marks_of(connection).get(f"rolled {level}", 0)
        if mark == self._serial:
            return
        connection.begin()
        connection.execute(
            f"insert into points_{level} select 0, id, {LAST_POINT} from points_10s"
            f" where serial > ? group by id, time_ms // {step_s * 1000} order by id",
            [mark],
        )
        _set_mark(connection, f"rolled {level}", self._serial)
        connection.commit()

    def _delete_before(self, connection: Connection, level: str, time_s: int) -> None:
        for resolution in ROLLED:
            self._roll(connection, resolution.name, resolution.step_s)
        # Queries need the point before their range too, so they stay clear of the deleted time.
        kept_s = max(time_s + limits.METRICS_GAP_MS // 1000, 0)
        connection.begin()
        connection.execute(f"delete from points_{level} where time_ms < ?", [time_s * 1000])
        earlier_s = marks_of(connection).get(f"kept {level}", 0)
        _set_mark(connection, f"kept {level}", max(kept_s, earlier_s))
        connection.commit()

    def _delete_unused_series(self, connection: Connection, now_s: int) -> None:
        used = " union ".join(
            f"select distinct id from points_{resolution.name}" for resolution in RESOLUTIONS
        )
        sql = f"delete from series where since_ms < ? and id not in ({used})"
        connection.execute(sql, [(now_s - HOUR_S) * 1000])
        connection.execute("delete from meanings where id not in (select id from series)")

    def _is_over_budget(self, connection: Connection) -> bool:
        sql = "select sum(used_blocks * block_size) from pragma_database_size()"
        return bool(connection.execute(sql).fetchall()[0][0] > self._settings.metrics_disk_bytes)

    def _shrink(self, connection: Connection, now_s: int) -> None:
        """Delete the oldest quarter of the level with the most rows, but never the last hour."""
        levels, latest_s = [], now_s - HOUR_S
        for level in RESOLUTIONS:
            sql = f"select count(*), min(time_ms) from points_{level.name} where time_ms < ?"
            [(rows, oldest_ms)] = connection.execute(sql, [latest_s * 1000]).fetchall()
            levels.append((rows, (oldest_ms or 0) // 1000, level.name))
        rows, oldest_s, name = max(levels)
        if rows:
            self._delete_before(connection, name, min(oldest_s + (now_s - oldest_s) // 4, latest_s))
            self._delete_unused_series(connection, now_s)
            with self.database.without_readers():
                connection.checkpoint()


def _set_mark(connection: Connection, name: str, value: int) -> None:
    connection.execute("insert or replace into marks values (?, ?)", [name, value])
