"""The blocking form of `ssgovern.Resource`. Blocks and tries run in the caller's thread."""

from __future__ import annotations

import inspect
from collections.abc import Coroutine
from contextlib import AbstractContextManager
from typing import Any

from ssgovern.blocking.thread import LoopThread
from ssgovern.capabilities.transactions.sdk.either import OnLoop, resolved
from ssgovern.capabilities.transactions.sdk.resources import (
    Participant,
    ResourceHandlers,
    StepHandler,
)
from ssgovern.capabilities.transactions.sdk.step import OrderName
from ssgovern.capabilities.transactions.sdk.values import Steps


def through(thread: LoopThread) -> OnLoop:
    """Return the `OnLoop` of a caller in another thread. It blocks instead of suspending."""

    async def call(coroutine: Coroutine[Any, Any, Any]) -> Any:
        return thread.call(coroutine)

    return call


class BlockingResource(ResourceHandlers):
    """Something that takes part in transactions. See `ssgovern.Resource`."""

    def __init__(self, thread: LoopThread, participant: Participant, name: str) -> None:
        super().__init__(participant, name)
        self._thread = thread

    def _declare(self, order: OrderName, handler: StepHandler) -> None:
        self._thread.call_sync(lambda: self._participant.declare(self.name, order, handler))

    def join(self, payload: object = None) -> Any:
        """Add a TCC branch to the present transaction, run `do` here, and return its result."""
        step = self._thread.call(self._participant.join(self.name, payload))
        result = self._participant.handler(self.name, "do")(step)
        return self._thread.call(resolved(result)) if inspect.isawaitable(result) else result

    def message(
        self,
        id: str,  # noqa: A002
        steps: Steps,
        db: object,
        *,
        timeout: float = 10.0,
    ) -> AbstractContextManager[bool]:
        """Run a block in a database transaction; the steps are done if, and only if, it commits."""
        return self._participant.message(self.name, id, steps, db, timeout, through(self._thread))
