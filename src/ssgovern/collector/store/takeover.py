"""Moves the data of a process that is no longer wanted into the directory of another.

Invariant: if a takeover is interrupted and done again, nothing is lost or counted twice.
"""

from __future__ import annotations

import shutil
from contextlib import closing
from itertools import count
from pathlib import Path

import duckdb

from ssgovern.capabilities.telemetry.settings import TelemetrySettings
from ssgovern.collector.store.counts import FIRST_CALL, ORIGIN, CountStore, marks_of
from ssgovern.collector.store.database import Connection, Database
from ssgovern.collector.store.directory import CollectorDirectory
from ssgovern.collector.store.journal import RequestJournal
from ssgovern.collector.store.levels import DAY_S
from ssgovern.collector.store.metrics import MetricStore
from ssgovern.errors import ConfigError, StorageFailedError


def take_over(old: CollectorDirectory, new: Path, settings: TelemetrySettings, now_s: int) -> None:
    """Move everything from `old` to `new`, which no process may be using. Raises ConfigError."""
    counts = [CountStore(path, settings.memory_bytes // 2) for path in (old.path, new)]
    metrics = [MetricStore(path, settings) for path in (old.path, new)]
    try:
        new.mkdir(0o750, exist_ok=True)
        # A store's first upkeep rolls up all its rows, so the new store need not roll them again.
        counts[0].maintain(now_s, settings.counts_days * DAY_S, 1 << 62)
        metrics[0].maintain(now_s)
        for source, target in (counts, metrics) if metrics[0].is_used else (counts,):
            source.database.close()
            with closing(target.database), target.database.writing() as connection:
                if ORIGIN + old.id not in marks_of(connection):
                    _add_rows(connection, source.database, ORIGIN + old.id)
            Path(source.database.path).unlink()
        (journal := RequestJournal(new)).read()
        journal.append(RequestJournal(old.path).read())
        _move_records(old.path / "records", new / "records")
        shutil.rmtree(old.path)
    except (StorageFailedError, duckdb.Error, OSError) as error:
        remedy = "Free some disk space, raise telemetry.processes, or move that folder away"
        raise ConfigError(f"cannot move {old.path} into {new}: {error}. {remedy}") from error


def _add_rows(connection: Connection, source: Database, origin: str) -> None:
    quoted = source.path.replace("'", "''")
    connection.execute(f"attach '{quoted}' as old (read_only); begin")
    # Reports' receipts stay behind, because a reporter repeats a report only to the same collector.
    connection.execute("insert into receipts from old.receipts where sequence = 0")
    tables = connection.execute(
        "select table_name, list(column_name) from duckdb_columns() where database_name = 'old'"
        " and table_name not in ('marks', 'receipts') group by all"
    ).fetchall()
    ids = " union all ".join(
        f"select max(id) as id from {table}" for table, has in tables if "id" in has
    )
    [(last_id,)] = connection.execute(f"select coalesce(max(id), 0) from ({ids})").fetchall()
    changed = {"id": f"id + {last_id} as id", "serial": "0 as serial"}
    for table, columns in tables:
        values = ", ".join(changed.get(column, f'"{column}"') for column in columns)
        connection.execute(f"insert into {table} by name select {values} from old.{table}")
    connection.execute(
        f"insert or replace into marks select name, if(name = '{FIRST_CALL}', min(value),"
        " max(value)) from (from marks union all from old.marks union all select ?, 0)"
        " where name not like 'rolled %' group by name",
        [origin],
    )
    connection.commit()


def _move_records(old: Path, new: Path) -> None:
    new.mkdir(exist_ok=True)
    # A thinned file names the file that it was last filled from, and names are about to change.
    for file in (*old.glob("*.thinned*.duckdb"), *new.glob("*.thinned*.duckdb")):
        with duckdb.connect(file) as connection:
            connection.execute("update progress set source = ''")
    for file in sorted(old.glob("[0-9]*.duckdb")):
        # Closing the file empties its log, so that one rename moves all of its rows.
        duckdb.connect(file).close()
        begun, _, ending = file.name.partition(".")
        free_s = next(number for number in count(int(begun)) if not any(new.glob(f"{number}.*")))
        file.rename(new / f"{free_s}.{ending}")
