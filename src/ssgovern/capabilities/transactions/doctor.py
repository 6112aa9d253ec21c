"""`doctor`'s checks for stuck transactions, and for the room that ids have."""

from __future__ import annotations

from collections.abc import AsyncIterator

from ssgovern.capabilities.transactions.admin_client import TransactionOperator
from ssgovern.capabilities.transactions.settings import MORE_IDS
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.cli.output import counted
from ssgovern.sdk.transactions.limits import IDS_USED_WARNING
from ssgovern.server.health.findings import Finding


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Count each namespace's stuck transactions, and warn before ids fill their limit."""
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
                "; ".join(
                    f"{transaction.id}: {transaction.problem}" for transaction in found.transactions
                ),
            )
    # All namespaces share transactions.ids_max.
    for registry in visit.namespaces[:1]:
        if (used := await TransactionOperator(registry).ids_used()) >= IDS_USED_WARNING:
            yield Finding(
                "transactions-ids",
                "warning",
                "new sagas and messages are rejected once their ids fill transactions.ids_max",
                f"{MORE_IDS}.",
                f"{used:.0%} full",
            )
