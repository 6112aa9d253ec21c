"""Finds JDBC URLs that may name one database. Pure.

The log locks rows by the URL as it is written, and only an operator knows whether two hosts are
one. Invariant: a finding quotes only hosts and a database's name, because a URL can hold passwords.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase

from ssgovern.server.health.findings import Finding

_HOSTS, _NAME = r"(?P<hosts>[\w.:,\[\]\\-]+)", r"(?P<name>[\w$.-]+)"
_URLS = [
    re.compile(each, re.IGNORECASE)
    for each in (
        rf"jdbc:(?P<kind>oracle):.*@(?://)?{_HOSTS}[:/]{_NAME}(?:/(?P<schema>\w+))?",
        rf"jdbc:(?P<kind>sqlserver)://{_HOSTS};(?:.*;)?database(?:name)?={_NAME}(?:;.*)?",
        (
            rf"jdbc:(?P<kind>\w+)(?::\w+)*://(?:[^?]*@)?{_HOSTS}/{_NAME}"
            r"(?:\?(?:.*currentSchema=(?P<schema>\w+))?.*)?"
        ),
    )
]
_USUAL_PORTS = {"mysql": ":3306", "postgresql": ":5432", "oracle": ":1521", "sqlserver": ":1433"}


def check_spellings(resources: Iterable[str], distinct_databases: str) -> Iterator[Finding]:
    """Name each database with several URLs. It is only advice if their hosts differ."""
    databases: dict[tuple[str, str, str], list[str]] = {}
    for resource in sorted(resources):
        if url := next(filter(None, (each.fullmatch(resource) for each in _URLS)), None):
            kind = url["kind"].lower().replace("mariadb", "mysql")
            schema = url.groupdict().get("schema") or "public"
            databases.setdefault((kind, url["name"], schema), []).append(url["hosts"])
    patterns = distinct_databases.replace(",", " ").split()
    for (kind, name, _), hosts in databases.items():
        servers = {each.lower().removesuffix(_USUAL_PORTS.get(kind, "")) for each in hosts}
        is_certain = len(servers) < len(hosts)
        remedy = "give all its clients the same URL."
        if not is_certain:
            if len(hosts) == 1 or any(fnmatchcase(name, each) for each in patterns):
                continue
            remedy += " If these are different databases, add the name to seata.distinct_databases."
        yield Finding(
            "seata-database-urls",
            "warning" if is_certain else "advice",
            "Seata's clients use one database name in several JDBC URLs, which share no row locks",
            remedy,
            f"{name} at {' and '.join(hosts)}",
        )
