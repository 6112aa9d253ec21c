"""A fair queue for CPU-heavy calls that `Runtime.run_in_worker` runs off the event loop.

Calls run one at a time, round-robin across clients, so a busy client mostly delays itself. At most
`limits.WORKER_QUEUE_MAX` calls are pending.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import TypeVar, TypeVarTuple

from ssgovern import limits
from ssgovern.runtime import Runtime
from ssgovern.transport.shares import Shares

T = TypeVar("T")
Ts = TypeVarTuple("Ts")


class WorkerQueue:
    """Queues one event loop's calls to the worker process, and runs them one at a time."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._shares: Shares[str] = Shares(limits.WORKER_QUEUE_MAX)
        self._waiting: dict[str, deque[Callable[[], None]]] = {}
        """The waiting calls of each client. The clients take turns, in the order of this dict."""
        self._is_busy = False

    def __repr__(self) -> str:
        return f"<WorkerQueue busy={self._is_busy} {self._shares!r}>"

    def __len__(self) -> int:
        """The number of queued and running calls."""
        return len(self._shares)

    def do(self, client: str, function: Callable[[*Ts], T], *args: *Ts) -> asyncio.Future[T]:
        """Queue a call and return a future for its result.

        Raises OverloadedError if the client's share of the queue is full.
        """
        self._shares.check(client, "texts are queued for checking")
        self._shares.acquire(client)
        answer: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        begin = partial(self._begin, client, answer, function, *args)
        self._waiting.setdefault(client, deque()).append(begin)
        if not self._is_busy:
            self._next()
        return answer

    def _next(self) -> None:
        self._is_busy = bool(self._waiting)
        if self._is_busy:
            client = next(iter(self._waiting))
            waiting = self._waiting.pop(client)
            begin = waiting.popleft()
            if waiting:
                self._waiting[client] = waiting
            begin()

    def _begin(
        self, client: str, answer: asyncio.Future[T], function: Callable[[*Ts], T], *args: *Ts
    ) -> None:
        def on_done(done: asyncio.Future[T]) -> None:
            self._shares.release(client)
            if not answer.cancelled():
                error = done.exception()
                if error is None:
                    answer.set_result(done.result())
                else:
                    answer.set_exception(error)
            self._next()

        self._runtime.run_in_worker(function, *args).add_done_callback(on_done)
