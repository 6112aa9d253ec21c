"""A DuckDB instance with one writer and several readers.

The database can be reopened, because DuckDB refuses all work after some failures, such as a
checkpoint on a full disk.

Invariants: text from senders and callers reaches DuckDB only as query parameters; DuckDB loads no
extension and spills nothing to disk; every read ends within `TELEMETRY_QUERY_MS`.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

import duckdb

from ssgovern.capabilities.telemetry import limits
from ssgovern.errors import (
    DeadlineExceededError,
    LimitExceededError,
    StorageFailedError,
    UnavailableError,
)
from ssgovern.runtime.container import cores_max

Connection = duckdb.DuckDBPyConnection
Row = tuple[Any, ...]

_NARROW = "ask for a shorter range or fewer services"
_INTERRUPT_S = 0.05


class Database:
    """A collector's DuckDB database.

    `prepare` is called each time the database has been opened. Only one thread may call `writing`,
    `release_memory` and `close`.
    """

    def __init__(
        self, path: str, memory_bytes: int, prepare: Callable[[Connection], None], wal_bytes: int
    ) -> None:
        self.path = path
        self._prepare = prepare
        self._config: dict[str, Any] = {
            "memory_limit": f"{memory_bytes}B",
            "threads": min(2, _cores(), cores_max() or 2),
            "temp_directory": "",
            "autoinstall_known_extensions": False,
            "autoload_known_extensions": False,
            "checkpoint_threshold": f"{wal_bytes}B",
            "storage_compatibility_version": "v1.4.0",
        }
        self._connection: Connection | None = None
        self._appenders: dict[str, Any] = {}
        self._readers: list[Connection] = []
        self._is_paused = False
        self._released_s: int | None = None
        self._changed = threading.Condition()

    @contextmanager
    def writing(self) -> Iterator[Connection]:
        """Yield the writer's connection, opening the database if necessary.

        Raises StorageFailedError. The database is then closed, and a commit may have taken effect.
        """
        try:
            yield self._connection or self._open()
        except (duckdb.Error, OSError) as error:
            self.close()
            raise StorageFailedError(_first_line(error)) from error

    def _open(self) -> Connection:
        connection = duckdb.connect(self.path, config=self._config)
        try:
            self._prepare(connection)
        except BaseException:
            connection.close()
            raise
        with self._changed:
            self._connection = connection
        return connection

    def append(self, table: str, rows: Sequence[Row]) -> None:
        """Like the function `append`, inside `writing`, for a table that most commits add to.

        Its appender stays open, because opening one costs a third of a small commit.
        """
        assert self._connection is not None, "`writing` has opened it"
        if rows:
            if table not in self._appenders:
                self._appenders[table] = self._connection.appender(table)
            self._appenders[table].append_rows(rows)
            self._appenders[table].flush()

    def close(self) -> None:
        """End all reads and close the files."""
        # An appender would write the rows of a failed transaction when it ends.
        while self._appenders:
            self._appenders.popitem()[1].clear()
        with self._changed:
            connection, self._connection = self._connection, None
            while self._readers:
                for reader in self._readers:
                    reader.interrupt()
                self._changed.wait(_INTERRUPT_S)
        if connection is not None:
            connection.close()

    def release_memory(self, now_s: int, *, checkpoints: bool = True) -> None:
        """Free what DuckDB holds, every `TELEMETRY_RELEASE_S` and as soon as no read is running.

        DuckDB keeps new rows until its log is full, and cached blocks until it reaches its memory
        limit. Outside that limit, each of its eight eviction queues keeps about 32,000 entries of
        buffers that are long gone. A quiet collector would take weeks to fill all of these.

        Without `checkpoints`, new rows stay. Raises StorageFailedError.
        """
        if self._released_s is None:
            self._released_s = now_s
        if abs(now_s - self._released_s) < limits.TELEMETRY_RELEASE_S:
            return
        # The lock keeps new reads out, which would fail under the lowered limit.
        with self._changed:
            if self._connection is None or self._readers:
                return
            self._released_s = now_s
            with self.writing() as connection:
                if checkpoints:
                    connection.checkpoint()
                # DuckDB has no command for this. It empties its queues in search of blocks to
                # evict, and then rejects the limit if any block must stay.
                with suppress(duckdb.OutOfMemoryException):
                    connection.execute("set memory_limit = '0B'")
                connection.execute(f"set memory_limit = '{self._config['memory_limit']}'")

    @property
    def has_readers(self) -> bool:
        """Whether a read is running."""
        return bool(self._readers)

    @contextmanager
    def without_readers(self) -> Iterator[None]:
        """Wait for running reads, and delay new ones until the block ends. Writer thread only.

        DuckDB refuses a checkpoint while a read still sees rows that have since been deleted.
        """
        with self._changed:
            self._is_paused = True
            self._changed.wait_for(lambda: not self._readers)
        try:
            yield
        finally:
            with self._changed:
                self._is_paused = False
                self._changed.notify_all()

    @contextmanager
    def reading(self) -> Iterator[Connection]:
        """Yield a connection whose queries all see the same snapshot of the database.

        Raises DeadlineExceededError, LimitExceededError, or UnavailableError after a failure.
        """
        is_late, is_done = threading.Event(), threading.Event()

        def watch(reader: Connection) -> None:
            # Interrupt repeatedly, because DuckDB ignores an interrupt that arrives between two
            # statements.
            wait_s = limits.TELEMETRY_QUERY_MS / 1000.0
            while not is_done.wait(wait_s):
                is_late.set()
                reader.interrupt()
                wait_s = _INTERRUPT_S

        try:
            with self._reader() as reader:
                watcher = threading.Thread(target=watch, args=(reader,), name="query deadline")
                watcher.start()
                try:
                    reader.begin()
                    yield reader
                finally:
                    is_done.set()
                    watcher.join()
        except duckdb.OutOfMemoryException:
            raise LimitExceededError(f"the query needs too much memory: {_NARROW}") from None
        except duckdb.Error as error:
            if is_late.is_set():
                raise DeadlineExceededError(f"the query takes too long: {_NARROW}") from None
            raise UnavailableError(f"the store cannot be read: {_first_line(error)}") from error

    def copy_to(self, path: str, mark: str) -> None:
        """Write a snapshot with one more mark to a new file. Raises UnavailableError."""
        quoted = path.replace("'", "''")
        try:
            with self._reader() as reader:
                reader.execute(f"attach '{quoted}' as saved")
                reader.execute(f"begin; copy from database {Path(self.path).stem} to saved")
                reader.execute("insert or ignore into saved.marks values (?, 0)", [mark])
                reader.execute("commit; checkpoint saved")
        except duckdb.Error as error:
            raise UnavailableError(f"the store cannot be copied: {_first_line(error)}") from error
        finally:
            with self._reader() as reader:
                reader.execute("detach database if exists saved")

    @contextmanager
    def _reader(self) -> Iterator[Connection]:
        with self._changed:
            self._changed.wait_for(lambda: not self._is_paused)
            if self._connection is None:
                raise UnavailableError("the store is being opened again after a failure: try again")
            reader = self._connection.cursor()
            self._readers.append(reader)
        try:
            yield reader
        finally:
            with self._changed:
                self._readers.remove(reader)
                reader.close()
                self._changed.notify_all()


def _cores() -> int:
    if hasattr(os, "sched_getaffinity"):
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


def _first_line(error: Exception) -> str:
    return str(error).partition("\n")[0][:300]


def append(connection: Connection, table: str, rows: Sequence[Row]) -> None:
    """Append rows to a table within the current transaction."""
    if rows:
        with connection.appender(table) as appender:
            appender.append_rows(rows)


def fetch(reader: Connection, sql: str, parameters: Sequence[object] = ()) -> list[Row]:
    """Return the rows of a query. Raises LimitExceededError if there are too many."""
    most = limits.TELEMETRY_ROWS_MAX
    rows = reader.execute(sql, parameters).fetchmany(most + 1)
    if len(rows) > most:
        raise LimitExceededError(f"the query has more than {most} rows: {_NARROW}", limit=most)
    return rows


class QueryScope(NamedTuple):
    """The namespace, range and services that a query may read."""

    namespace: str
    since_ms: int
    until_ms: int
    visible: Sequence[str] | None = None
    """Patterns of the services that the caller may see; None means all."""
    accepts_gaps: bool = False
    """Whether a distributed store may leave out the rows of nodes that are down."""


class Conditions:
    """Builds a WHERE clause and its parameters."""

    def __init__(self) -> None:
        self._clauses: list[str] = []
        self.values: list[object] = []

    def __str__(self) -> str:
        return " and ".join(self._clauses) or "true"

    def add(self, clause: str, *values: object) -> None:
        """Require a clause, which has one `?` for each value."""
        self._clauses.append(f"({clause})")
        self.values += values

    def equal(self, **columns: str) -> None:
        """Add the condition `column = value` for each argument whose value is not empty."""
        for column, value in columns.items():
            if value:
                self.add(f"{column} = ?", value)

    def among(self, values: Sequence[str], *columns: str) -> None:
        """Require that one of the columns has one of the values, unless there are no values."""
        if values:
            clauses = (f"{column} in (select unnest(?::varchar[]))" for column in columns)
            self.add(" or ".join(clauses), *[list(values)] * len(columns))

    def within(self, scope: QueryScope, *services: str, shared: str = "false") -> None:
        """Restrict the query to the rows that `scope` may see.

        A row must be in the scope's namespace, and one of the columns named in `services` must hold
        a visible service. Rows that meet the SQL condition `shared` are visible to every user who
        may see at least one service.
        """
        self.add("namespace = ?", scope.namespace)
        if scope.visible is None:
            return
        if not scope.visible:
            self.add("false")
            return
        regex = regex_of(scope.visible)
        clauses = (f"regexp_full_match({column}, ?)" for column in services)
        self.add(" or ".join((shared, *clauses)), *[regex] * len(services))


def re2_literal(text: str) -> str:
    """Return the regular expression, for DuckDB and for Go, that matches only this text."""
    return "".join(
        character if character.isalnum() else f"\\x{{{ord(character):x}}}" for character in text
    )


def regex_of(patterns: Sequence[str], literal: Callable[[str], str] = re2_literal) -> str:
    """Return a regular expression for patterns in which `*` is any text."""
    return "(?s)" + "|".join(".*".join(map(literal, pattern.split("*"))) for pattern in patterns)
