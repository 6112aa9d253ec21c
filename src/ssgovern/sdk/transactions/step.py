"""What the handler of an instruction receives."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, Literal

from ssgovern.errors import InvalidArgumentError
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.sdk.client.capability import CapabilityClient
from ssgovern.sdk.transactions.barrier import BarrierAttempt, guarded
from ssgovern.sdk.transactions.barrier_table import BarrierTables
from ssgovern.sdk.transactions.databases import database_of, is_passing
from ssgovern.sdk.transactions.ids import key_of
from ssgovern.sdk.transactions.sync_adapter import EitherWith
from ssgovern.sdk.transactions.values import encode_result, results_from
from ssgovern.wire.pb import transactions_pb2 as pb

OrderName = Literal["do", "confirm", "undo", "check"]
_NO_DETAILS = pb.Order()


class Step:
    """One instruction for one branch of a transaction. It may be repeated, or arrive late."""

    __module__ = "ssgovern"

    __slots__ = (
        "_client",
        "_details",
        "_is_in_block",
        "_tables",
        "blocks_asked",
        "blocks_entered",
        "failure",
        "has_block",
        "number",
        "order",
        "passage",
        "payload",
        "resource",
        "transaction",
    )

    def __init__(
        self,
        client: CapabilityClient,
        transaction: str,
        number: int,
        resource: str,
        order: OrderName,
        payload: bytes = b"",
        *,
        details: pb.Order = _NO_DETAILS,
        tables: BarrierTables | None = None,
    ) -> None:
        self._client, self._details, self._tables = client, details, tables or BarrierTables()
        self.has_block = self._is_in_block = False
        self.blocks_asked = self.blocks_entered = 0
        self.failure: Exception | None = None
        """An error of the last block that fails the instruction, even if it is caught."""
        self.transaction = transaction
        """The id of the saga or message, or the xid."""
        self.number = number
        self.resource = resource
        self.order = order
        """The instruction: `do`, `confirm`, `undo` or `check`."""
        self.payload = payload
        self.passage = BarrierAttempt(
            order,
            resource,
            key_of(client.namespace, transaction),
            number,
            began_ms=details.began_ms if details.mode == pb.STEP else 0,
            checksum=details.checksum,
            may_undo_any_run=details.overruled,
            is_done=details.is_done,
            result=details.result,
        )

    def __repr__(self) -> str:
        return f"<Step {self.order} {self.resource} of {self.key}>"

    @property
    def json(self) -> Any:
        """The payload, parsed."""
        return json.loads(self.payload)

    @property
    def key(self) -> str:
        """An idempotency key for an outside service: the same in all instructions of a branch."""
        namespace = self._client.namespace
        is_scoped = self._details.scoped_keys and namespace != DEFAULT_NAMESPACE
        return f"{self.transaction}/{self.number}" + f"@{namespace}" * is_scoped

    @property
    def results(self) -> dict[str, Any]:
        """What the steps of this saga or message have returned so far, by resource."""
        return results_from(self._details.results)

    @property
    def result(self) -> Any:
        """What this branch's `do` has returned; None if it has failed or returned nothing.

        A `do` that calls `barrier` sets it inside that block, instead of returning it.
        """
        return json.loads(self.passage.result) if self.passage.result else None

    @result.setter
    def result(self, value: object) -> None:
        if self.order != "do" or (self.has_block and not self._is_in_block):
            raise InvalidArgumentError(
                "only a `do` sets `step.result`, and does so inside its barrier block if it has"
                " one, so that a repeat gives the same",
                field="result",
            )
        if self.passage.is_due or not self.has_block:
            self.passage.result = encode_result(value)

    def barrier(self, db: object) -> EitherWith[bool]:
        """Run a `with` or `async with` block in a database transaction that takes effect once.

        It yields false, and is rolled back, if it has nothing to do: the instruction is a repeat,
        or an `undo` or `confirm` whose `do` never committed. A `do` after its `undo` raises
        Refused. For `check`, it yields whether the message's block has committed.

        `db` is a connection that is in no transaction: of a DB-API driver, asyncpg, SQLAlchemy
        (also a session) or Django. The block commits at its end, and an exception rolls it back.
        A handler has one block; only one that failed may be run again.
        """
        self.blocks_asked += 1
        return EitherWith(lambda may_suspend: self._block(db, may_suspend=may_suspend))

    @asynccontextmanager
    async def _block(self, db: object, *, may_suspend: bool) -> AsyncIterator[bool]:
        self.blocks_entered += 1
        database = database_of(db, may_suspend=may_suspend)
        if self.has_block:
            raise InvalidArgumentError(
                "a handler has one barrier block, because a second would be skipped as a repeat:"
                " put all statements into one, and give another database a step of its own"
            )
        now_s = self._client.runtime.wall_ms() // 1000
        self.has_block = self._is_in_block = True
        before, own_error, self.failure = self.passage.result, None, None
        try:
            async with guarded(database, self._tables, self.passage, now_s) as is_due:
                try:
                    with database.other_databases_watched():
                        yield is_due
                except Exception as error:
                    # A handler may catch its own error on purpose, such as that of a unique key.
                    own_error = None if is_due and is_passing(error) else error
                    raise
        except BaseException as error:
            self.has_block, self.passage.result = False, before
            if isinstance(error, Exception) and error is not own_error:
                self.failure = error
            raise
        finally:
            self._is_in_block = False
        if self.passage.finding == pb.NOT_DONE:
            self.passage.finding = pb.NO_FINDING
