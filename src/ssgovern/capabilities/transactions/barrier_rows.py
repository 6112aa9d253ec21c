"""Finds the transactions that a participant's barrier has recorded and the cluster does not know.

It only reads. The database's driver is imported on demand, because ss-govern depends on none.
Invariant: no error repeats the database's URL, which may hold a password.
"""

from __future__ import annotations

import asyncio
import importlib
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

from ssgovern.errors import ConfigError, NotFoundError
from ssgovern.sdk.transactions.databases import columns_of

if TYPE_CHECKING:
    from ssgovern.capabilities.transactions.admin_client import TransactionOperator

_ASKED_AT_ONCE = 64
_CONNECT_S = 10
_DRIVERS = {"postgresql": "psycopg", "postgres": "psycopg", "sqlite": "sqlite3"}
_DRIVERS |= {"mysql": "pymysql", "mariadb": "pymysql"}
_ROWS = (
    "select tx, branch, state, at from ssg_barrier where tx in (select tx from ssg_barrier"
    " where tx > ? and tx < ? and (at >= ? or at = 0)) order by tx, branch"
)


class RecordedStep(NamedTuple):
    """One row of the barrier. `at_ms` is 0 if its block may be half done."""

    id: str
    branch: int
    state: str
    at_ms: int


def read_steps(
    url: str, namespace: str, since_s: float, until_s: float | None
) -> dict[str, list[RecordedStep]]:
    """Return the steps of the transactions of a period, by id. Blocks, and raises ConfigError."""
    scheme, colon, _ = url.partition(":")
    name = _DRIVERS.get(scheme.partition("+")[0])
    if name is None or not colon:
        raise ConfigError("the database must begin with postgresql://, mysql:// or sqlite:")
    try:
        driver = importlib.import_module(name)
    except ImportError:
        package = "psycopg[binary]" if name == "psycopg" else name
        raise ConfigError(f"this database needs a driver: pip install '{package}'") from None
    statement = _ROWS if name == "sqlite3" else _ROWS.replace("?", "%s")
    try:
        with closing(_connect(driver, url)) as connection:
            cursor = connection.cursor()
            cursor.execute(statement, (f"{namespace} ", f"{namespace}!", int(since_s)))
            rows = [columns_of(row) for row in cursor.fetchall()]
    except driver.Error as error:
        reason = str(error).partition("\n")[0]
        raise ConfigError(f"cannot read the table ssg_barrier: {reason}") from None
    steps: dict[str, list[RecordedStep]] = {}
    for key, branch, state, at_s in rows:
        step = RecordedStep(key.removeprefix(f"{namespace} "), branch, state, at_s * 1000)
        steps.setdefault(step.id, []).append(step)
    return {
        id_: some
        for id_, some in steps.items()
        if until_s is None or any(recorded_step.at_ms <= until_s * 1000 for recorded_step in some)
    }


def _connect(driver: Any, url: str) -> Any:
    if driver.__name__ == "sqlite3":
        path = Path(url.partition(":")[2].removeprefix("///")).absolute()
        return driver.connect(f"{path.as_uri()}?mode=ro", uri=True)
    try:
        parts = urlsplit(url)
        given = {"host": parts.hostname, "port": parts.port, "connect_timeout": _CONNECT_S}
        given |= {"user": unquote(parts.username or ""), "password": unquote(parts.password or "")}
        given["dbname" if driver.__name__ == "psycopg" else "database"] = unquote(parts.path[1:])
        options = {key: value for key, value in given.items() if value}
        return driver.connect(**options | dict(parse_qsl(parts.query)))
    except ValueError, TypeError:
        raise ConfigError(
            "the database's URL is malformed or has an unknown option; percent-encode special"
            " characters in its password"
        ) from None


async def unknown_to(
    operator: TransactionOperator, steps: Mapping[str, list[RecordedStep]]
) -> list[RecordedStep]:
    """Return the steps of the transactions that the cluster does not know."""
    pending, unknown = iter(steps), set[str]()

    async def ask() -> None:
        for id_ in pending:
            try:
                await operator.show(id_)
            except NotFoundError:
                unknown.add(id_)

    try:
        async with asyncio.TaskGroup() as tasks:
            for _ in range(_ASKED_AT_ONCE):
                tasks.create_task(ask())
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    return [step for id_, some in steps.items() if id_ in unknown for step in some]
