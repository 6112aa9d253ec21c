"""The transaction methods of the blocking `Registry`. Their code is imported on first use."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING

from ssgovern.sdk.blocking.thread import LoopThread
from ssgovern.sdk.blocking.wrappers import waits
from ssgovern.sdk.client import registry as client
from ssgovern.sdk.transactions.calls import TransactionCalls, participant_of

if TYPE_CHECKING:
    from ssgovern.sdk.transactions.blocking_resource import BlockingResource
    from ssgovern.sdk.transactions.values import OnFailedCall


class BlockingTransactionCalls(ABC):
    """The transaction methods of the blocking `Registry`. See `ssgovern.Registry` for each."""

    @abstractmethod
    def _opened(self) -> tuple[LoopThread, client.Registry]:
        """Return the client's thread and the asynchronous client. Raises ClosedError."""

    saga = waits(TransactionCalls.saga)
    transaction_outcome = waits(TransactionCalls.transaction_outcome)

    def resource(
        self,
        name: str,
        *,
        database: Callable[[], object] | None = None,
        concurrency: int | None = None,
        timeout: float | None = None,
    ) -> BlockingResource:
        """Return a resource, whose decorators `do`, `undo` and `confirm` declare its handlers."""
        from ssgovern.sdk.transactions.blocking_resource import BlockingResource

        thread, inner = self._opened()
        return BlockingResource(thread, participant_of(inner), name, database, concurrency, timeout)

    def transaction(
        self, name: str = "", *, timeout: float = 60.0, on_failed_call: OnFailedCall | None = None
    ) -> AbstractContextManager[str]:
        """Run a `with` block in a transaction that branches join, and yield its xid."""
        from ssgovern.sdk.transactions.blocking_resource import through

        thread, inner = self._opened()
        return participant_of(inner).initiator.transaction(
            name, timeout, on_failed_call, through(thread)
        )

    def clean_barrier(self, db: object, *, days: float = 7.0) -> int:
        """Delete old barrier rows of ended transactions; return their number."""
        from ssgovern.sdk.transactions.blocking_resource import through
        from ssgovern.sdk.transactions.sync_adapter import run_now

        thread, inner = self._opened()
        participant = participant_of(inner)
        return run_now(
            participant.initiator.clean_barrier(
                db, days, participant.any_resource, through(thread), may_suspend=False
            )
        )
