"""Counts a process's calls to databases by statement, and chooses those that become spans.

The hooks call `record_sql` and `record_command` in the application's threads. Invariants: nothing
that is reported has a value or an error's message. Every call is counted once, under a bounded
number of names. Each statement that is in use has a recent span, its *example*, which carries its
text to the collector.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from ssgovern.model import instance_id
from ssgovern.sdk.calls.context import CURRENT, CallContext, TraceParent, opentelemetry_parent
from ssgovern.sdk.calls.records.counts import CALLER_SIDE, OTHER, SLOW_DEFAULT_S, CallCounts
from ssgovern.sdk.calls.records.spans import RELATED
from ssgovern.sdk.calls.records.statements import RequestStatements
from ssgovern.sdk.telemetry import limits
from ssgovern.sdk.telemetry.inbox import BoundedInbox
from ssgovern.sdk.telemetry.messages import EXAMPLE, StatementSpan
from ssgovern.sdk.telemetry.sql_text import Statement, statement_of

_GOOD, _EXPECTED, _FAILED = 2, 4, 5
_EXPECTED_ERRORS = frozenset(("IntegrityError", "NoScriptError", "WatchError"))
"""Applications provoke these in their normal work, so they say nothing about the database."""
_OUTLIER_FACTOR, _OUTLIER_S_MIN = 2.0, 0.005
"""A call becomes its statement's new example if it is this much slower than the last one."""
_PORTS = {"postgresql": 5432, "mysql": 3306, "mariadb": 3306, "mssql": 1433, "oracle": 1521}
_SYSTEMS = frozenset((*_PORTS, "sqlite", "duckdb", "clickhouse", "db2", "redis"))
_is_host = re.compile(r"[\w.:-]{1,100}", re.ASCII).fullmatch


class Database(NamedTuple):
    """A database, and the library that calls it."""

    system: str
    address: str
    """Empty for a file, a Unix socket or an unknown place."""
    libraries: frozenset[str]
    """The names of OpenTelemetry's instrumentations that would record the same calls."""


def database_at(system: str, host: object, port: object, *libraries: str) -> Database:
    """Name a database as OpenTelemetry does, so that all its callers name it alike."""
    system = system if system in _SYSTEMS else "other_sql"
    number = int(str(port)) if str(port).isdecimal() else _PORTS.get(system, 0)
    address = host if isinstance(host, str) and _is_host(host) else ""
    address = instance_id(address, number) if address and number else address
    return Database(system, address, frozenset(libraries))


@dataclass(slots=True)
class _Example:
    """When a statement needs its next example."""

    due_s: float = 0.0
    outlier_s: float = 0.0


class StatementRecorder:
    """Records the statements that one governor reports."""

    def __init__(self, counts: CallCounts) -> None:
        self.service = ""
        self.examples = BoundedInbox[StatementSpan](limits.REPORT_STATEMENT_SPANS_MAX)
        self.spans = BoundedInbox[StatementSpan](limits.REPORT_STATEMENT_SPANS_MAX)
        self._counts = counts
        self._known: dict[tuple[str, str], _Example] = {}
        """By database and route."""
        self._overflow = _Example()

    def record(
        self,
        context: CallContext,
        database: Database,
        statement: Statement,
        started_s: float,
        error: BaseException | None,
    ) -> None:
        """Count a call that has just ended."""
        now_s = time.monotonic()
        duration_s, status_class = now_s - started_s, _class_of(error)
        service = context.identity.name if context.identity else self.service
        peer, route = f"{database.system}@{database.address or service}", statement.route
        with self._counts.lock:
            if (example := self._known.get((peer, route))) is None:
                if len(self._known) < limits.STATEMENTS_MAX:
                    example = self._known[peer, route] = _Example()
                else:
                    example, route = self._overflow, OTHER
            key = service, peer, route, "", status_class, context.lane, "", CALLER_SIDE
            self._counts.add(key, duration_s)

        if now_s >= example.due_s or duration_s >= example.outlier_s:
            kept = EXAMPLE
        else:
            kept = "error" if status_class == _FAILED else ""
            kept = kept or ("slow" if duration_s > SLOW_DEFAULT_S else "")
        request = _statements_of(context)
        request.count += 1
        if kept and request.notable_spans < limits.REQUEST_NOTABLE_STATEMENTS_MAX:
            request.notable_spans += 1
        elif context.identity and request.ordinary_spans < limits.REQUEST_STATEMENTS_MAX:
            request.ordinary_spans += 1
            kept = ""
        else:
            return
        if kept == EXAMPLE:
            example.due_s = now_s + limits.STATEMENT_EXAMPLE_S
            example.outlier_s = max(_OUTLIER_FACTOR * duration_s, _OUTLIER_S_MIN)

        foreign = opentelemetry_parent()
        parent = foreign or (context.span() if context.identity else None)
        error_type = "" if error is None else type(error).__name__
        call = service, peer, route, statement.text, context.lane, error_type
        send = partial(self._send, parent, call, status_class == _FAILED, started_s, duration_s)
        if kept or (parent and parent.is_sampled):
            send(kept or "sampled")
        elif foreign is None:
            request.held.append(send)

    def forget_unused(self, now_s: float) -> None:
        """Free the places of the statements that have not run for a long time."""
        since_s = now_s - limits.STATEMENT_IDLE_S
        with self._counts.lock:
            self._known = {key: kept for key, kept in self._known.items() if kept.due_s > since_s}

    def _send(
        self,
        parent: TraceParent | None,
        call: tuple[str, str, str, str, str, str],
        failed: bool,
        started_s: float,
        duration_s: float,
        kept: str = RELATED,
    ) -> None:
        trace_id = parent.trace_id if parent else os.urandom(16).hex()
        ids = trace_id, os.urandom(8).hex(), parent.span_id if parent else ""
        wall_s = time.time() - (time.monotonic() - started_s)
        span = StatementSpan(*ids, *call, failed, wall_s, duration_s, kept)
        (self.examples if kept == EXAMPLE else self.spans).put(span)


class StatementTap:
    """Passes the calls of this process to the recorder of their service."""

    def __init__(self) -> None:
        self.recorders: Mapping[str, StatementRecorder] = {}
        """By service; that of "" gets all other calls. The mapping is replaced, never mutated."""
        self.traced_elsewhere: frozenset[str] = frozenset()
        """The libraries whose calls OpenTelemetry records."""
        self._statements: dict[tuple[str, str], Statement] = {}
        self._cached_chars = 0

    def record_sql(
        self, database: Database, sql: str, started_s: float, error: BaseException | None = None
    ) -> None:
        """Record a statement that has just ended. `started_s` is monotonic time."""
        context = CURRENT.get()
        if recorder := self._recorder(context, database):
            statement = self._statements.get((sql, database.system)) or self._add(sql, database)
            recorder.record(context, database, statement, started_s, error)

    def record_command(
        self, database: Database, name: str, started_s: float, error: BaseException | None = None
    ) -> None:
        """Like `record_sql`, for a command of which only the name is recorded."""
        context = CURRENT.get()
        if recorder := self._recorder(context, database):
            recorder.record(context, database, Statement(name, name), started_s, error)

    def _recorder(self, context: CallContext, database: Database) -> StatementRecorder | None:
        if not self.traced_elsewhere.isdisjoint(database.libraries):
            return None
        recorders = self.recorders
        return recorders.get(context.identity.name if context.identity else "") or recorders.get("")

    def _add(self, sql: str, database: Database) -> Statement:
        statement = statement_of(sql, database.system)
        if len(sql) <= limits.STATEMENT_READ_CHARS_MAX:
            self._cached_chars += len(sql) + 200
            if self._cached_chars > limits.STATEMENT_CACHE_CHARS_MAX:
                self._statements, self._cached_chars = {}, 0
            self._statements[sql, database.system] = statement
        return statement


STATEMENTS = StatementTap()


def _statements_of(context: CallContext) -> RequestStatements:
    if context.identity is None:
        return RequestStatements()
    if not context.statements:
        context.statements.append(RequestStatements())
    return context.statements[0]


def _class_of(error: BaseException | None) -> int:
    if error is None:
        return _GOOD
    is_cancelled = not isinstance(error, Exception)
    names = (kind.__name__ for kind in type(error).__mro__)
    return _EXPECTED if is_cancelled or not _EXPECTED_ERRORS.isdisjoint(names) else _FAILED
