"""The blocking form of `ssgovern.Resource`. Blocks and tries run in the caller's thread."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager
from typing import Any

from ssgovern.sdk.blocking.thread import LoopThread
from ssgovern.sdk.transactions.handlers import Connect
from ssgovern.sdk.transactions.participant import Participant
from ssgovern.sdk.transactions.resources import ResourceHandlers
from ssgovern.sdk.transactions.step import Step
from ssgovern.sdk.transactions.sync_adapter import OnLoop, resolved, run_now
from ssgovern.sdk.transactions.values import Steps


def through(thread: LoopThread) -> OnLoop:
    """Return the `OnLoop` of a caller in another thread. It blocks instead of suspending."""

    async def call(coroutine: Coroutine[Any, Any, Any]) -> Any:
        return thread.call(coroutine)

    return call


class BlockingResource(ResourceHandlers):
    """Something that takes part in transactions. See `ssgovern.Resource`."""

    def __init__(
        self,
        thread: LoopThread,
        participant: Participant,
        name: str,
        database: Connect | None = None,
        concurrency: int | None = None,
        timeout: float | None = None,
    ) -> None:
        self._thread = thread
        super().__init__(participant, name, database, concurrency, timeout)

    def _on_loop(self, function: Callable[[], None]) -> None:
        self._thread.call_sync(function)

    def join(self, payload: object = None) -> Any:
        """Add a TCC branch to the present transaction, run `do` here, and return its result."""
        return run_now(self._participant.join(self.name, payload, self._try, through(self._thread)))

    async def _try(self, step: Step) -> Any:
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
