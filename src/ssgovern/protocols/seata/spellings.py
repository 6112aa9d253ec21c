"""Finds JDBC URLs that may name one database, and do not share their row locks. Pure.

Only an operator knows whether two hosts are one. Invariant: a finding quotes only hosts and a
database's name, because a URL can hold passwords.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase

from ssgovern.capabilities.transactions.jdbc_urls import JdbcDatabase, database_of
from ssgovern.server.health.findings import Finding


def check_spellings(resources: Iterable[str], distinct_databases: str) -> Iterator[Finding]:
    """Name each database whose URLs differ in their hosts, or in the case of its name."""
    patterns = distinct_databases.replace(",", " ").split()
    namesakes: dict[tuple[str, str, str], list[JdbcDatabase]] = {}
    for database in dict.fromkeys(map(database_of, sorted(resources))):
        if isinstance(database, JdbcDatabase):
            key = database.kind, database.name.lower(), database.schema.lower()
            namesakes.setdefault(key, []).append(database)
    for databases in namesakes.values():
        name = databases[0].name
        if len(databases) > 1 and not any(fnmatchcase(name, pattern) for pattern in patterns):
            yield Finding(
                "seata-database-urls",
                "advice",
                "Seata's clients use one database name in JDBC URLs that share no row locks",
                "give all its clients the same URL. If these are different databases, add the name"
                " to seata.distinct_databases.",
                " and ".join(f"{database.name} at {database.hosts}" for database in databases),
            )
