"""`doctor`'s check of the JDBC URLs that Seata's clients have announced to any node."""

from __future__ import annotations

from collections.abc import AsyncIterator

from ssgovern.capabilities.transactions.admin_client import TransactionOperator
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.protocols.seata.spellings import check_spellings
from ssgovern.server.health.findings import Finding


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Name the databases that have several URLs."""
    distinct = (node.settings.get("seata.distinct_databases", "") for node in visit.facts.values())
    patterns = ",".join(distinct)
    for registry in visit.served_by("seata"):
        listing = await TransactionOperator(registry).unfinished("", 1, only_stuck=True)
        for finding in check_spellings((resource.name for resource in listing.resources), patterns):
            yield finding
