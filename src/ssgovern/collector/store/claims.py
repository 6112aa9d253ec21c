"""Decides which of a collector's processes stores an OTLP request (ADR 98).

The first process that receives a request claims it. Only that process knows whether it has stored
the request, so the others hand a repeat over to it. The file is SQLite, because only one process
can open a DuckDB file. Invariant: a request that is handed over is on disk when `claim` returns.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from ssgovern.capabilities.telemetry import limits
from ssgovern.collector.ingest.deliveries import TelemetryDelivery
from ssgovern.collector.store.counts import DIGEST_KEPT_S
from ssgovern.collector.store.journal import JournalEntry, decode_entries, encode_entry
from ssgovern.errors import StorageFailedError

_SCHEMA = """
pragma journal_mode = wal;
create table if not exists claims (digest blob unique, owner integer, time_s integer);
create index if not exists claims_by_time on claims (time_s);
create table if not exists handed (digest blob unique, owner integer, entry blob);
"""
_IS_OWN = "(owner - 1) % ? + 1 = ?"
"""This includes the claims of a surplus process whose data this one has taken over."""
_HANDED_BYTES_MAX = 4 * limits.TELEMETRY_BODY_BYTES_MAX


class RequestClaims:
    """One process's use of the shared file, from one thread. Methods raise StorageFailedError."""

    def __init__(self, directory: Path, number: int = 1, processes: int = 1) -> None:
        self._path = directory / "claims.sqlite"
        self._number, self._processes = number, processes
        self._connection: sqlite3.Connection | None = None

    @contextmanager
    def _transaction(self, synchronous: str = "normal") -> Iterator[sqlite3.Connection]:
        try:
            if self._connection is None:
                self._connection = sqlite3.connect(self._path, isolation_level="IMMEDIATE")
                self._connection.executescript(_SCHEMA)
            self._connection.execute(f"pragma synchronous = {synchronous}")
            with self._connection:
                yield self._connection
        except sqlite3.Error as error:
            self.close()
            raise StorageFailedError(f"{self._path}: {error}") from error

    def claim(self, requests: Mapping[bytes, TelemetryDelivery], now_ms: int) -> list[bytes]:
        """Claim requests by their digests. Return the digests of those that were handed over."""
        if self._processes == 1 or not requests:
            return []
        with self._transaction() as connection:
            rows = [(request, self._number, now_ms // 1000) for request in requests]
            added = connection.executemany("insert or ignore into claims values (?, ?, ?)", rows)
            if added.rowcount == len(rows):
                return []
        with self._transaction("full") as connection:
            sql = f"select owner from claims where digest = ? and not {_IS_OWN}"
            handed = [
                (digest, owner, b"".join(encode_entry(delivery, now_ms)))
                for digest, delivery in requests.items()
                for (owner,) in connection.execute(sql, (digest, self._processes, self._number))
            ]
            [(size_bytes,)] = connection.execute("select total(length(entry)) from handed")
            if handed and size_bytes > _HANDED_BYTES_MAX:
                raise StorageFailedError("too many repeated requests wait for another process")
            connection.executemany("insert or ignore into handed values (?, ?, ?)", handed)
        return [digest for digest, _, _ in handed]

    def handed_over(self, now_s: int) -> Iterator[list[JournalEntry]]:
        """Yield the requests that wait for this process, and expire its old claims.

        The caller must store each list before it asks for the next, which deletes the requests.
        """
        if self._processes == 1 and not self._path.exists():
            return
        own = self._processes, self._number
        with self._transaction() as connection:
            sql = f"delete from claims where time_s < ? and {_IS_OWN}"
            connection.execute(sql, (now_s - DIGEST_KEPT_S, *own))
            sql = f"select digest, entry from handed where {_IS_OWN}"
            rows = connection.execute(sql, own).fetchall()
        for digest, entry in rows:
            yield decode_entries(entry)[0]
            with self._transaction() as connection:
                connection.execute("delete from handed where digest = ?", (digest,))

    def close(self) -> None:
        """Close the file. The next use opens it again."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None
