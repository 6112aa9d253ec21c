"""Distributed transactions: one coordinator for sagas, TCC, XA, AT and two-phase messages."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.capabilities.transactions.commands
    import ssgovern.capabilities.transactions.console
    import ssgovern.capabilities.transactions.doctor
    import ssgovern.capabilities.transactions.http
    import ssgovern.capabilities.transactions.log
    import ssgovern.capabilities.transactions.metrics
    import ssgovern.capabilities.transactions.native
    import ssgovern.capabilities.transactions.service
    import ssgovern.capabilities.transactions.settings

    here = ssgovern.capabilities.transactions
else:
    here = LazyModule(__name__)


def _describe() -> Capability[here.service.TransactionService, here.settings.TransactionsSettings]:
    return Capability(
        "transactions",
        actions=(
            "transactions-begin",
            "transactions-serve",
            "transactions-read",
            "transactions-settle",
        ),
        reads="transactions-read",
        roles={
            "transactions-client": ("transactions-begin", "transactions-serve"),
            "transactions-operator": ("transactions-read", "transactions-settle"),
        },
        part=lambda: here.log.Transactions,
        service=lambda: here.service.TransactionService,
        settings=lambda: here.settings.TransactionsSettings,
        run=lambda: here.service.run,
        operations=lambda: here.native.OPERATIONS,
        http=lambda: here.http.OPERATIONS,
        console=lambda: here.console.CONSOLE,
        metrics=lambda: here.metrics.families,
        doctor=lambda: here.doctor.check,
        commands={
            "transactions": (
                lambda: here.commands.transactions,
                "List distributed transactions, and resolve stuck ones.",
            ),
        },
    )


CAPABILITY = _describe()
