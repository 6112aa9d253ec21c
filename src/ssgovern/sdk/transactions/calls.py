"""The transaction methods of `Registry`. Their code is imported on first use."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING

from ssgovern.sdk.client.base import RegistryBase
from ssgovern.sdk.client.capability import CapabilityClient, kept_with

if TYPE_CHECKING:
    from ssgovern.sdk.transactions.participant import Participant
    from ssgovern.sdk.transactions.resources import Resource
    from ssgovern.sdk.transactions.values import (
        OnFailedCall,
        Steps,
        TransactionOutcome,
    )


def participant_of(registry: RegistryBase) -> Participant:
    """Return the resources and transactions of a client."""

    def make() -> Participant:
        from ssgovern.sdk.transactions.participant import Participant

        client = CapabilityClient("transactions", registry)
        participant = Participant(client)
        client.call_on_open(participant.maybe_serve)
        return participant

    return kept_with(registry, f"transactions {registry.namespace}", make)


class TransactionCalls(RegistryBase):
    """The transaction methods of `Registry`."""

    def resource(
        self,
        name: str,
        *,
        database: Callable[[], object] | None = None,
        concurrency: int | None = None,
        timeout: float | None = None,
    ) -> Resource:
        """Return a resource, whose decorators `do`, `undo` and `confirm` declare its handlers.

        The client serves it while it is open. The nodes send each instruction for the resource to
        any one of the processes that declare its name.

        `database` returns a connection, as `pool.acquire` and `engine.connect` do. Handlers then
        take `(step, db)`, run inside `Step.barrier`, and are called only if they have work to do.

        At most `concurrency` calls of `do` run at once in this process, and as many of the other
        handlers: by default 16, or 64 if all handlers are `async def`. After `timeout` seconds a
        handler is cancelled, or left to its thread, and its instruction is repeated. Without a
        timeout, the handler goes on, and another process may get the instruction after 15 s.
        """
        from ssgovern.sdk.transactions.resources import Resource

        return Resource(participant_of(self), name, database, concurrency, timeout)

    async def saga(
        self,
        id: str,  # noqa: A002
        steps: Steps,
        *,
        timeout: float = 60.0,
        wait: float | None = None,
        name: str = "",
    ) -> TransactionOutcome:
        """Run steps, each a resource and a payload, one by one; undo them if one is refused.

        The saga goes on without this process, and is undone if it has not committed after `timeout`
        seconds. The call returns at its end, or after `wait` seconds, by default soon after the
        time-out. A known id with the same steps starts nothing new, so repeat the call after
        UnavailableError or DeadlineExceededError. With other steps it raises RevisionConflictError.
        """
        return await participant_of(self).initiator.saga(id, steps, timeout, wait, name)

    def transaction(
        self, name: str = "", *, timeout: float = 60.0, on_failed_call: OnFailedCall | None = None
    ) -> AbstractAsyncContextManager[str]:
        """Run a block in a transaction that branches join, and yield its xid.

        Governed calls carry the xid. The end of the block commits, or raises Refused if the
        transaction has been undone or a try has failed; an exception undoes it. Inside another
        transaction, the block is a part of that one: its end commits nothing, and an exception
        undoes the whole.

        A governed call that fails undoes the transaction too, even if the block goes on. With
        `on_failed_call="commit"`, the block's calls are optional. A nested block inherits that
        choice, unless it passes "undo".
        """
        from ssgovern.sdk.transactions.sync_adapter import directly

        return participant_of(self).initiator.transaction(name, timeout, on_failed_call, directly)

    async def transaction_outcome(
        self,
        id: str,  # noqa: A002
        *,
        wait: float = 0.0,
    ) -> TransactionOutcome:
        """Return how a saga, message or transaction stands; wait up to `wait` s for its end."""
        return await participant_of(self).initiator.outcome(id, wait)

    async def clean_barrier(self, db: object, *, days: float = 7.0) -> int:
        """Delete this namespace's barrier rows that are older than `days`; return their number.

        Rows of unfinished transactions stay. `db` is as in `Step.barrier`.
        """
        from ssgovern.sdk.transactions.sync_adapter import directly

        participant = participant_of(self)
        return await participant.initiator.clean_barrier(
            db, days, participant.any_resource, directly, may_suspend=True
        )
