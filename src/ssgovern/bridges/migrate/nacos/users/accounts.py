"""Reads Nacos's users, roles and permissions, from the running server or from a MySQL dump.

Invariants: the result is whole, or an error is raised; no error quotes a hash.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from ssgovern.bridges.migrate.nacos.api_versions import NacosRoute
from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.sides.shapes import number_in, object_in, objects_in, text_in
from ssgovern.bridges.migrate.sides.side import OldRegistryError
from ssgovern.capabilities.configuration.content.sql import rows_in
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.limits import CONFIG_DUMP_BYTES_MAX
from ssgovern.text import marked_encoding

_COLUMNS = {
    "users": ("username", "password"),
    "roles": ("username", "role"),
    "permissions": ("role", "resource", "action"),
}
_ROWS_MAX = 50_000
_FIRST_AND_LAST_LINES = (
    (r"^-- (MySQL|MariaDB) dump ", r"^-- Dump completed"),
    (r"^/\*!\d+ SET @OLD_SQL_NOTES=", r"^/\*!\d+ SET SQL_NOTES=@OLD_SQL_NOTES"),
    (r"^\s*Navicat [\s\S]*^SET FOREIGN_KEY_CHECKS = 0", r"^SET FOREIGN_KEY_CHECKS = 1"),
)
_DUMP_AGAIN = "run `mysqldump DATABASE users roles permissions` again"


class NacosPermission(NamedTuple):
    """A row of Nacos's table `permissions`."""

    role: str
    resource: str
    action: str


@dataclass(frozen=True, slots=True)
class NacosAccounts:
    """The rows of Nacos's three tables."""

    users: Mapping[str, str] = field(repr=False)
    """The password hash of each user."""
    roles: Sequence[tuple[str, str]] = ()
    """Pairs of a user and one of its roles."""
    permissions: Sequence[NacosPermission] = ()
    token: str = field(default="", repr=False)
    """The token of our own login at the server; empty if there was none."""


async def read_server(client: OldNacosClient) -> NacosAccounts:
    """Read the tables as an administrator of Nacos. Raises OldRegistryError."""
    await client.connect(any_version=True)
    tables = {}
    for table, columns in _COLUMNS.items():
        # One page, because Nacos does not order these rows, and so pages could overlap.
        query = {"search": "accurate", "pageNo": "1", "pageSize": str(_ROWS_MAX)}
        page = object_in(await client.get(NacosRoute[table.upper()], query), table)
        rows = objects_in(page.get("pageItems"), table)
        if len(rows) < (total := number_in(page.get("totalCount"), 0)):
            raise OldRegistryError(
                f"Nacos listed only {len(rows)} of its {total:g} {table}: import them from a dump"
            )
        tables[table] = [tuple(text_in(row.get(column)) for column in columns) for row in rows]
    return _accounts(tables, client.session.token)


def read_dump(path: Path) -> NacosAccounts:
    """Read the tables from a MySQL script, which is never run. Raises InvalidArgumentError."""
    try:
        with path.open("rb") as file:
            raw = file.read(CONFIG_DUMP_BYTES_MAX + 1)
        return _accounts(_tables_in(raw))
    except OSError as error:
        problem = str(error.strerror)
    except InvalidArgumentError as error:
        problem = error.message
    raise InvalidArgumentError(f"{path}: {problem}. Nothing was changed", field="dump")


def _tables_in(raw: bytes) -> dict[str, list[tuple[str, ...]]]:
    if len(raw) > CONFIG_DUMP_BYTES_MAX:
        raise InvalidArgumentError(f"it exceeds {CONFIG_DUMP_BYTES_MAX >> 20} MiB: {_DUMP_AGAIN}")
    if raw.startswith((b"\x1f\x8b", b"PK")):
        raise InvalidArgumentError("the file is compressed: unpack it")
    mark, encoding = marked_encoding(raw)
    # Other tables may hold any bytes. A damaged name is refused later, by itself.
    script = raw[len(mark) :].decode(encoding or "utf-8", errors="replace")
    if _is_cut_off(script):
        raise InvalidArgumentError(f"the file is cut off, or is no dump of MySQL: {_DUMP_AGAIN}")
    tables: dict[str, list[tuple[str, ...]]] = {table: [] for table in _COLUMNS}
    for row in rows_in(script, {**_COLUMNS, "users": (*_COLUMNS["users"], "enabled")}):
        if missing := [column for column in _COLUMNS[row.table] if column not in row.values]:
            raise InvalidArgumentError(
                f"line {row.line}: {row.table} lacks the column {missing[0]}, so it is not Nacos's"
                f" table: {_DUMP_AGAIN}"
            )
        tables[row.table].append(tuple(map(row.text, _COLUMNS[row.table])))
    if empty := [table for table in ("users", "roles") if not tables[table]]:
        raise InvalidArgumentError(f"it has no rows of the table {empty[0]}: {_DUMP_AGAIN}")
    if len({row[0] for row in tables["users"]}) < len(set(tables["users"])):
        raise InvalidArgumentError("a user is there twice, with two passwords: dump one database")
    return tables


def _is_cut_off(script: str) -> bool:
    """Whether a dump lacks its end. The parser cannot see a cut after a row or a statement."""
    start, end = script[:4096], script[-4096:]
    for first, last in _FIRST_AND_LAST_LINES:
        if re.search(first, start, re.MULTILINE) and not re.search(last, end, re.MULTILINE):
            return True
    code = re.sub(r"(?ms)(^|(?<=;))\s*(--|#)[^\n]*|/\*.*?\*/", "", end)
    return not code.rstrip().endswith(";")


def _accounts(tables: Mapping[str, Sequence[tuple[str, ...]]], token: str = "") -> NacosAccounts:
    return NacosAccounts(
        {row[0]: row[1] for row in tables["users"]},
        [(user, role) for user, role in tables["roles"]],
        [NacosPermission(*row) for row in tables["permissions"]],
        token,
    )
