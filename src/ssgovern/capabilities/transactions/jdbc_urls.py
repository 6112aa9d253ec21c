"""Reduces a JDBC URL to the database that it names, so that its spellings share row locks. Pure.

Invariant: no result contains a password. `database_of` decides the effect of log entries, so a
change to its results needs a new `Entry.version`.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import NamedTuple

_HOST, _NAME = r"[\w.:,\[\]\\-]", r"(?P<name>[\w$.-]+)"
_URLS = [
    re.compile(pattern, re.IGNORECASE | re.ASCII)
    for pattern in (
        # Seata appends the user, which is Oracle's schema.
        (
            rf"jdbc:(?P<kind>oracle):.*@(?://)?(?P<hosts>{_HOST}+?)[:/](?!\d+\b){_NAME}"
            r"(?:/(?P<schema>[\w$#]+))?"
        ),
        rf"jdbc:(?P<kind>sqlserver)://(?P<hosts>{_HOST}+);(?:.*;)?database(?:name)?={_NAME}(?:;.*)?",
        (
            rf"jdbc:(?P<kind>\w+)(?::\w+)*://(?:[^?]*@)?(?P<hosts>{_HOST}+)/{_NAME}"
            r"(?:\?(?:.*currentSchema=(?P<schema>\w+))?.*)?"
        ),
    )
]
_SQL_SERVER_PLACE = re.compile(r";(?:(instancename)|port(?:number)?)=(\w+)")
_USUAL_PORTS = {"mysql": ":3306", "postgresql": ":5432", "oracle": ":1521", "sqlserver": ":1433"}


class JdbcDatabase(NamedTuple):
    """What all spellings of one JDBC URL have in common. Hosts are not resolved."""

    kind: str
    hosts: str
    name: str
    schema: str


@lru_cache(maxsize=8_192)
def database_of(resource: str) -> JdbcDatabase | str:
    """Return the database of a resource, or the resource itself if it is no URL of a known form."""
    url = next(filter(None, (pattern.fullmatch(resource) for pattern in _URLS)), None)
    if url is None:
        return resource
    kind, hosts = url["kind"].lower().replace("mariadb", "mysql"), url["hosts"].lower()
    name, schema = url["name"], url.groupdict().get("schema") or "public"
    if kind == "oracle":
        name, schema = name.lower(), schema.lower()
    elif kind == "sqlserver":
        for is_instance, place in _SQL_SERVER_PLACE.findall(resource.lower()):
            hosts += f"\\{place}" if is_instance else f":{place}"
    servers = {host.removesuffix(_USUAL_PORTS.get(kind, "")) for host in hosts.split(",")}
    return JdbcDatabase(kind, ",".join(sorted(servers)), name, schema)
