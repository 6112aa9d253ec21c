"""`doctor`'s checks that Nacos clients can read their rules, and still listen to their items."""

from __future__ import annotations

from collections.abc import AsyncIterator

from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.cli.output import counted
from ssgovern.protocols.nacos.refusals import REMEDY
from ssgovern.server.health.findings import Finding

_NAMED_MAX = 10


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Name the clients that get no changes. This is only advice, because anybody can cause it."""
    clients = [each for facts in visit.facts.values() for each in facts.refused_clients]
    stopped = [each for each in clients if each.has_stopped_listening]
    if named := sorted(f"{each.name} at {each.address}: {each.reason}" for each in stopped):
        problem = f"{counted(len(named), 'connected Nacos client')} may have stopped listening"
        remedy = "restart those that should follow their configuration."
        yield Finding(
            "client-not-listening", "advice", problem, remedy, "; ".join(named[:_NAMED_MAX])
        )
    refused = [each for each in clients if each.rules_item]
    if named := sorted({f"{e.name} at {e.address}, {e.rules_item}: {e.reason}" for e in refused}):
        problem = f"the Nacos port refuses {counted(len(named), 'reader')} of rules"
        yield Finding(
            "rule-reader-refused", "advice", problem, f"{REMEDY}.", "; ".join(named[:_NAMED_MAX])
        )
