"""What the handler of an order receives."""

from __future__ import annotations

import json
from typing import Any, Literal, TypeAlias

from ssgovern.capabilities.transactions.ids import key_of
from ssgovern.capabilities.transactions.sdk.barrier import guarded
from ssgovern.capabilities.transactions.sdk.databases import database_of
from ssgovern.capabilities.transactions.sdk.either import EitherWith
from ssgovern.client.capability import CapabilityClient

OrderName: TypeAlias = Literal["do", "confirm", "undo", "check"]


class Step:
    """One order for one branch of a transaction. It may arrive again, and a `do` may be late."""

    __slots__ = ("_client", "number", "order", "payload", "resource", "transaction")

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
        """
        key, now_s = (
            key_of(self._client.namespace, self.transaction),
            self._client.runtime.wall_ms(),
        )
        return EitherWith(
            lambda may_suspend: guarded(
                database_of(db, may_suspend=may_suspend),
                self.order,
                key,
                self.number,
                now_s // 1000,
            )
        )
