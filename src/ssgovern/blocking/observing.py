"""What happens, without an event loop: waiting for each event."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from types import TracebackType
from typing import Self

from ssgovern.blocking.subscription import within
from ssgovern.blocking.thread import LoopThread
from ssgovern.client.operating.event_feed import EventFeed as AsyncEventFeed
from ssgovern.client.operating.observed import Event
from ssgovern.errors import ClosedError


class EventFeed:
    """See `ssgovern.EventFeed`."""

    def __init__(self, thread: LoopThread, make: Callable[[], AsyncEventFeed]) -> None:
        self._thread = thread
        self._inner = thread.look(make)

    def __repr__(self) -> str:
        return self._thread.look(self._inner.__repr__)

    def open(self) -> None:
        """Start to follow; `with` calls it."""
        self._thread.call(self._inner.open())

    def close(self) -> None:
        """Stop following; iteration ends."""
        # After the client there is nothing left to stop.
        with contextlib.suppress(ClosedError):
            self._thread.call(self._inner.close())

    def next_event(self, timeout: float | None = None) -> Event | None:
        """Wait for the next event; None: closed. Raises TimeoutError; nothing is lost then."""
        try:
            return self._thread.call(within(timeout, self._inner.next_event))
        except ClosedError:
            return None

    def __iter__(self) -> Iterator[Event]:
        while (event := self.next_event()) is not None:
            yield event

    def __enter__(self) -> Self:
        self.open()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()
