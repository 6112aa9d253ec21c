"""`doctor`'s check that the Nacos port lets Sentinel and Dubbo read their rules."""

from __future__ import annotations

from collections.abc import AsyncIterator

from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.cli.output import counted
from ssgovern.protocols.nacos.refusals import REMEDY
from ssgovern.server.health.findings import Finding

_NAMED_MAX = 10


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Name the refused readers of rules. This is only advice, because anybody can cause it."""
    refused = [e for facts in visit.facts.values() for e in facts.refused_clients if e.rules_item]
    if named := sorted({f"{e.name} at {e.address}, {e.rules_item}: {e.reason}" for e in refused}):
        problem = f"the Nacos port refuses {counted(len(named), 'reader')} of rules"
        yield Finding(
            "rule-reader-refused", "advice", problem, f"{REMEDY}.", "; ".join(named[:_NAMED_MAX])
        )
