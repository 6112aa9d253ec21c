"""Times the statements of SQLAlchemy and Django, through their events, if the program uses them.

A hook stays once it is added, and records nothing while the process does not report.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Mapping
from functools import lru_cache
from importlib import import_module
from typing import Any

from ssgovern.sdk.telemetry.statements import STATEMENTS, Database, database_at

_INSTRUMENTED_AS = {"MySQLdb": "mysqlclient", "aiosqlite": "sqlite3"}
"""The drivers whose instrumentation in OpenTelemetry has another name."""
_STARTED = "ssgovern.started_s"
_hooked: set[str] = set()


def hook_imported_libraries() -> None:
    """Hook the libraries that were imported since the last call. Only one thread may call this."""
    for name, hook in (
        ("sqlalchemy", _hook_sqlalchemy),
        ("django.db", _hook_django),
    ):
        library = None if name in _hooked else sys.modules.get(name)
        # Another thread may still be importing it.
        if library and not getattr(library.__spec__, "_initializing", False):
            _hooked.add(name)
            hook(library)
    STATEMENTS.traced_elsewhere = _traced_elsewhere()


def _traced_elsewhere() -> frozenset[str]:
    if "skywalking.agent" in sys.modules:
        return frozenset(("sqlalchemy", "django-orm", "redis"))
    module = sys.modules.get("opentelemetry.instrumentation.instrumentor")
    base = getattr(module, "BaseInstrumentor", None)
    kinds = () if base is None else base.__subclasses__()
    # `__new__` returns the one instance of each kind, whose state `__init__` might reset.
    return frozenset(
        kind.__module__.removeprefix("opentelemetry.instrumentation.").partition(".")[0]
        for kind in kinds
        if not kind.__abstractmethods__ and kind.__new__(kind).is_instrumented_by_opentelemetry
    )


@lru_cache(maxsize=256)
def _database(system: str, host: object, port: object, library: str, driver: str) -> Database:
    driver = driver.partition(".")[0]
    return database_at(system, host, port, library, _INSTRUMENTED_AS.get(driver, driver))


# --- SQLAlchemy, whose asynchronous engines run the same events ------------------------------


def _hook_sqlalchemy(sqlalchemy: Any) -> None:
    sqlalchemy.event.listen(sqlalchemy.engine.Engine, "after_cursor_execute", _after_execute)
    sqlalchemy.event.listen(sqlalchemy.engine.Engine, "handle_error", _on_error)
    sqlalchemy.event.listen(sqlalchemy.engine.Engine, "before_cursor_execute", _before_execute)


def _before_execute(connection: Any, *_: Any) -> None:
    connection.info[_STARTED] = time.monotonic()


def _after_execute(connection: Any, _cursor: Any, sql: str, *_: Any) -> None:
    _end(connection, sql, None)


def _on_error(failure: Any) -> None:
    connection = failure.connection
    # Reading `info` of an invalid connection would connect again.
    if failure.statement and connection and not (connection.closed or connection.invalidated):
        _end(
            connection,
            failure.statement,
            failure.sqlalchemy_exception or failure.original_exception,
        )


def _end(connection: Any, sql: str, error: BaseException | None) -> None:
    if (started_s := connection.info.pop(_STARTED, None)) is not None:
        url, dialect = connection.engine.url, connection.dialect
        driver = getattr(dialect.dbapi, "__name__", None) or getattr(dialect, "driver", "")
        database = _database(dialect.name, url.host, url.port, "sqlalchemy", driver)
        STATEMENTS.record_sql(database, sql, started_s, error)


# --- Django ----------------------------------------------------------------------------------


def _hook_django(db: Any) -> None:
    # Django imports this module only when it makes its first connection.
    import_module("django.db.backends.signals").connection_created.connect(_wrap_connection)
    if import_module("django.conf").settings.configured:
        for connection in db.connections.all(initialized_only=True):
            _wrap_connection(connection)


def _wrap_connection(connection: Any, **_: Any) -> None:
    if _execute not in connection.execute_wrappers:
        # Not last: the application's `with connection.execute_wrapper(...)` removes the last one.
        connection.execute_wrappers.insert(0, _execute)


def _execute(
    execute: Callable[..., Any], sql: object, values: Any, many: bool, context: Mapping[str, Any]
) -> Any:
    connection = context["connection"]
    settings, driver = connection.settings_dict, connection.Database.__name__
    system = "mssql" if connection.vendor == "microsoft" else connection.vendor
    database = _database(system, settings.get("HOST"), settings.get("PORT"), "django-orm", driver)
    # psycopg also accepts bytes and composed statements, whose `str` would show their values.
    text = sql if isinstance(sql, str) else ""
    started_s = time.monotonic()
    try:
        result = execute(sql, values, many, context)
    except BaseException as error:
        STATEMENTS.record_sql(database, text, started_s, error)
        raise
    STATEMENTS.record_sql(database, text, started_s)
    return result
