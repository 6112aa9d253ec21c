"""A resource as a program declares and uses it."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Any, TypeVar

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.client import arguments
from ssgovern.sdk.transactions import handlers, limits, validation
from ssgovern.sdk.transactions.participant import Participant
from ssgovern.sdk.transactions.step import OrderName, Step
from ssgovern.sdk.transactions.sync_adapter import directly
from ssgovern.sdk.transactions.values import Steps

H = TypeVar("H", bound=Callable[[Step], Any] | Callable[[Step, Any], Any])


class ResourceHandlers:
    """The decorators of a resource. A handler takes a `Step`, and a connection if the resource has
    a database. A plain `def` runs in a thread.
    """

    def __init__(
        self,
        participant: Participant,
        name: str,
        database: handlers.Connect | None = None,
        concurrency: int | None = None,
        timeout: float | None = None,
    ) -> None:
        validation.check_resource(arguments.text("name", name))
        self._participant, self.name, self._connect = participant, name, database
        if database is not None and not callable(database):
            raise InvalidArgumentError(
                "database is a function that returns a connection, such as `pool.acquire` or"
                " `engine.connect`",
                field="database",
            )
        count = None if concurrency is None else arguments.whole("concurrency", concurrency)
        if count is not None and not 0 < count <= limits.SLOTS_MAX:
            raise InvalidArgumentError(
                f"concurrency is 1 to {limits.SLOTS_MAX}", field="concurrency"
            )
        timeout_s = None if timeout is None else arguments.seconds("timeout", timeout)
        if timeout_s is not None and not 0 < timeout_s * 1000 <= limits.TIMEOUT_MS_MAX:
            raise InvalidArgumentError("a time-out is above 0 and at most 7 days", field="timeout")
        check = None if database is None else handlers.check_with(database)
        if check or count or timeout_s:
            self._on_loop(lambda: participant.configure(name, check, count, timeout_s))

    def __repr__(self) -> str:
        return f"<Resource {self.name}>"

    def do(self, handler: H) -> H:
        """Declare a step of a saga or message, or TCC's try. It raises Refused to say no.

        It may return a small JSON value: see `Step.result`.
        """
        self._declare("do", handler)
        return handler

    def undo(self, handler: H) -> H:
        """Declare what takes a `do` back. It is also sent if that `do` failed or never ran."""
        self._declare("undo", handler)
        return handler

    def confirm(self, handler: H) -> H:
        """Declare what makes TCC's try final. Sagas and messages never send it."""
        self._declare("confirm", handler)
        return handler

    def check(self, handler: H) -> H:
        """Declare what tells whether the block of a `message` has committed. It takes only a step,
        and a resource with a database needs none.
        """
        self._declare("check", handler)
        return handler

    def _declare(self, order: OrderName, handler: Callable[..., Any]) -> None:
        prepared = handlers.prepared(order, handler, self._connect)
        self._on_loop(lambda: self._participant.declare(self.name, order, prepared))

    def _on_loop(self, function: Callable[[], None]) -> None:
        function()


class Resource(ResourceHandlers):
    """Something that takes part in transactions. Made by `Registry.resource`."""

    __module__ = "ssgovern"

    async def join(self, payload: object = None) -> Any:
        """Add a TCC branch to the present transaction, run `do` here, and return its result.

        Each call adds a branch. Raises what `do` raises, or RevisionConflictError if the
        transaction is no longer open. After any error, the transaction cannot commit.
        """
        return await self._participant.join(self.name, payload, self._participant.run, directly)

    def message(
        self,
        id: str,  # noqa: A002
        steps: Steps,
        db: object,
        *,
        timeout: float = 10.0,
    ) -> AbstractAsyncContextManager[bool]:
        """Run a block in a database transaction; the steps are done if, and only if, it commits.

        It yields false, and is rolled back, if a block with this id has already committed. A block
        that has failed may be run again. If this process dies, the resource's `check` decides after
        `timeout` seconds. Raises Refused if the message is dropped before the block begins. `db` is
        as in `Step.barrier`.
        """
        return self._participant.message(self.name, id, steps, db, timeout, directly)
