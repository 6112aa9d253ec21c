"""`doctor`'s check for stuck transactions."""

from __future__ import annotations

from collections.abc import AsyncIterator

from ssgovern.capabilities.transactions.operating import TransactionOperator
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.cli.output import counted
from ssgovern.server.health.findings import Finding


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Count each namespace's stuck transactions."""
    for registry in visit.namespaces:
        found = await TransactionOperator(registry).unfinished("", 3, only_stuck=True)
        if found.stuck:
            yield Finding(
                "transactions-stuck",
                "warning",
                f"{counted(found.stuck, 'stuck transaction')} in {registry.namespace}",
                (
                    "list them with `ss-govern transactions list --stuck -n"
                    f" {registry.namespace}`, fix the cause, and then retry or settle each"
                    " one."
                ),
                "; ".join(f"{each.id}: {each.problem}" for each in found.transactions),
            )
