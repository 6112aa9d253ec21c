"""Cancels long-running responses when the client disconnects or loses permission.

Invariant: the cancellation is immediate, whatever the handler is waiting for.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from starlette.types import Receive

from ssgovern.errors import SsGovernError


class ListenerLeft(Exception):  # noqa: N818 - it aborts a response, and is not an error
    """The client disconnected before the response was complete."""


class _Listener:
    """One long-running response. `check` raises once the client has lost permission."""

    def __init__(self, check: Callable[[], None], until: asyncio.Timeout) -> None:
        self._check = check
        self._until = until
        self.is_over = False
        """Whether the `listening` block has ended or is being cancelled."""
        self.refusal: Exception | None = None

    def recheck(self) -> None:
        """Cancel the response if the client has lost permission."""
        try:
            self._check()
        except SsGovernError as error:
            # This code runs in the task that changed the permissions, so do not raise here. Store
            # the error, and let the request's own task raise it.
            self.refusal = self.refusal or error
            self.end()

    def end(self) -> None:
        """Cancel the response."""
        if not self.is_over:
            self.is_over = True
            self._until.reschedule(asyncio.get_running_loop().time())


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

    @asynccontextmanager
    async def listening(self, check: Callable[[], None], receive: Receive) -> AsyncIterator[None]:
        """Run a block while its client is connected and `check` passes.

        Raises the error from `check`, or ListenerLeft. The request body must already have been
        read.
        """
        leaving = asyncio.get_running_loop().create_task(left(receive))
        until = asyncio.timeout(None)
        listener = _Listener(check, until)
        try:
            async with until:
                leaving.add_done_callback(lambda _: listener.end())
                self._listening[listener] = None
                try:
                    yield
                finally:
                    del self._listening[listener]
                    listener.is_over = True
        except TimeoutError:
            if not until.expired():
                raise
            raise listener.refusal or ListenerLeft from None
        finally:
            leaving.cancel()


async def left(receive: Receive) -> None:
    """Wait until the client disconnects."""
    while (await receive())["type"] != "http.disconnect":
        pass
