"""What the handler of an order receives."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, Literal, TypeAlias

from ssgovern.capabilities.transactions.ids import key_of
from ssgovern.capabilities.transactions.sdk.barrier import guarded
from ssgovern.capabilities.transactions.sdk.databases import database_of
from ssgovern.capabilities.transactions.sdk.either import EitherWith
from ssgovern.client.capability import CapabilityClient
from ssgovern.errors import InvalidArgumentError

OrderName: TypeAlias = Literal["do", "confirm", "undo", "check"]


class Step:
    """One order for one branch of a transaction. It may arrive again, and a `do` may be late."""

    __slots__ = ("_client", "_has_block", "number", "order", "payload", "resource", "transaction")

    def __init__(
        self,
        client: CapabilityClient,
        transaction: str,
        number: int,
        resource: str,
        order: OrderName,
        payload: bytes = b"",
    ) -> None:
        self._client = client
        self._has_block = False
        self.transaction = transaction
        """The id of the saga or message, or the xid."""
        self.number = number
        self.resource = resource
        self.order = order
        self.payload = payload

    def __repr__(self) -> str:
        return f"<Step {self.order} {self.resource} of {self.key}>"

    @property
    def json(self) -> Any:
        """The payload, parsed."""
        return json.loads(self.payload)

    @property
    def key(self) -> str:
        """The same in all orders of this branch: an idempotency key for an outside service."""
        return f"{self.transaction}/{self.number}"

    def barrier(self, db: object) -> EitherWith[bool]:
        """Run a `with` or `async with` block in a database transaction that takes effect once.

        It yields false if the block must do nothing: the order is a repeat, or an `undo` or
        `confirm` whose `do` never committed. A `do` after its `undo` raises Refused. For `check`,
        it yields whether the message's block has committed.

        `db` is a connection that is in no transaction: of a DB-API driver, asyncpg, SQLAlchemy
        (also a session) or Django. The block commits at its end, and an exception rolls it back.
        An order has one block; only one that failed may be run again.
        """
        return EitherWith(lambda may_suspend: self._block(db, may_suspend=may_suspend))

    @asynccontextmanager
    async def _block(self, db: object, *, may_suspend: bool) -> AsyncIterator[bool]:
        database = database_of(db, may_suspend=may_suspend)
        if self._has_block:
            raise InvalidArgumentError(
                "an order has one barrier block, because a second would be skipped as a repeat:"
                " put all statements into one, and give another database a step of its own"
            )
        key = key_of(self._client.namespace, self.transaction)
        now_s = self._client.runtime.wall_ms() // 1000
        self._has_block = True
        try:
            async with guarded(database, self.order, key, self.number, now_s) as is_due:
                yield is_due
        except BaseException:
            self._has_block = False
            raise
