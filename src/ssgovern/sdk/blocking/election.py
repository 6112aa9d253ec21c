"""The election for callers without an event loop."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Self

from ssgovern.sdk.blocking.thread import LoopThread
from ssgovern.sdk.blocking.wrappers import Attribute, Wrapper, closes, reads, waits
from ssgovern.sdk.election.election import Election as AsyncElection


class Election(Wrapper[AsyncElection]):
    """The blocking form of `ssgovern.Election`, used with `with`. A forked child needs its own."""

    __module__ = "ssgovern.blocking"

    def __init__(self, thread: LoopThread, make: Callable[[], AsyncElection]) -> None:
        super().__init__(thread, thread.call_sync(make))

    # Reading in the client's thread fails in a forked child, which has inherited the term.
    token: Attribute[int | None] = reads(AsyncElection, "token", on_loop=True)
    is_leader: Attribute[bool] = reads(AsyncElection, "is_leader", on_loop=True)
    open = waits(AsyncElection.open)

    @closes
    def close(self) -> None:
        """Leave the election. If a `lead` block still runs, the lease is left to expire."""
        self._thread.call(self._inner.close())

    @contextmanager
    def lead(self, *, timeout: float | None = None) -> Iterator[int]:
        """Wait until this process leads, and yield its fencing token; see `ssgovern.Election`."""
        token = self._thread.call(self._inner._enter_block(timeout))
        try:
            yield token
        finally:
            self._thread.call_sync(self._inner._leave_block)

    def __enter__(self) -> Self:
        self.open()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
