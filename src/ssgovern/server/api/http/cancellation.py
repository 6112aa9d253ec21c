"""Cancels long-running responses when the client disconnects or loses permission.

Invariant: the cancellation is immediate, whatever the handler is waiting for.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager

from starlette.types import Receive, Scope

from ssgovern.errors import SsGovernError
from ssgovern.server.api.http.request import LEFT_EXTENSION


class ListenerLeft(Exception):  # noqa: N818 - it aborts a response, and is not an error
    """The client disconnected before the response was complete."""


class _Listener:
    """The block of one long-running response. A node has thousands, so it needs no task."""

    __slots__ = ("_check", "_failure", "_listening", "_on_left", "_task")

    def __init__(
        self, listening: dict[_Listener, None], check: Callable[[], None], scope: Scope
    ) -> None:
        self._listening = listening
        self._check = check
        self._on_left = scope.get("extensions", {}).get(LEFT_EXTENSION)
        self._failure: Exception | None = None
        self._task: asyncio.Task[object] | None = None

    async def __aenter__(self) -> None:
        if self._on_left is not None and self._on_left(self._leave):
            raise ListenerLeft
        self._task = asyncio.current_task()
        self._listening[self] = None

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        task, self._task = self._task, None
        failure, self._failure = self._failure, None
        del self._listening[self]
        if self._on_left is not None:
            self._on_left(None)
        # As in `asyncio.timeout`, a cancellation from elsewhere goes on.
        is_ours = failure is not None and task is not None and not task.uncancel()
        if failure is not None and is_ours and kind is asyncio.CancelledError:
            try:
                raise failure from None
            finally:
                del failure

    def recheck(self) -> None:
        """Cancel the response if the client has lost permission."""
        try:
            self._check()
        except SsGovernError as error:
            self._end_soon(error)

    def _leave(self) -> None:
        self._end_soon(ListenerLeft())

    def _end_soon(self, failure: Exception) -> None:
        # The request's own task may be the one that runs, for example to change the permissions.
        asyncio.get_running_loop().call_soon(self._end, failure)

    def _end(self, failure: Exception) -> None:
        if self._task is not None and self._failure is None:
            self._failure = failure
            self._task.cancel()


class Listeners:
    """All long-running responses of a port."""

    def __init__(self) -> None:
        self._listening: dict[_Listener, None] = {}

    def __len__(self) -> int:
        return len(self._listening)

    def recheck(self) -> None:
        """Cancel the responses whose clients have lost permission."""
        for listener in list(self._listening):
            listener.recheck()

    def listening(
        self, check: Callable[[], None], scope: Scope
    ) -> AbstractAsyncContextManager[None]:
        """Run a block while its client is connected and `check` passes.

        Raises the error from `check`, or ListenerLeft.
        """
        return _Listener(self._listening, check, scope)


async def left(receive: Receive) -> None:
    """Wait until the client disconnects."""
    while (await receive())["type"] != "http.disconnect":
        pass
