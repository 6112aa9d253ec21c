"""The thread in which the asynchronous client runs for callers that have no event loop.

Any number of threads may call. Invariants: `end` stops the thread, whatever state the client is in;
if a call is interrupted, its coroutine is cancelled.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import os
import threading
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from ssgovern.errors import ClosedError
from ssgovern.runtime.threads import NativeExecutor, NativeThread, result_of

T = TypeVar("T")

CLOSE_TIMEOUT_S = 10.0
_SHUTDOWN_ITERATIONS_MAX = 1000
"""The most loop iterations that shutdown runs to let cancelled tasks finish."""


class LoopThread:
    """A thread that runs an event loop until `end`."""

    def __init__(self) -> None:
        # Create the executor for DNS lookups here, so that this class can shut it down directly.
        # asyncio's way of shutting down its executor starts a new thread, and Python may refuse to
        # start one at interpreter exit.
        self._names = NativeExecutor(thread_name_prefix="ssgovern names")
        self._process = os.getpid()
        self._lock = threading.Lock()
        self._ending = False
        made: concurrent.futures.Future[asyncio.AbstractEventLoop] = concurrent.futures.Future()
        self._thread = NativeThread(lambda: self._run(made), "ssgovern client")
        self._loop = result_of(made)

    @property
    def is_alive(self) -> bool:
        return not self.is_inherited and self._thread.is_alive

    @property
    def is_inherited(self) -> bool:
        """Whether the thread belongs to a process that this one was forked from."""
        return self._process != os.getpid()

    @property
    def is_current(self) -> bool:
        """Whether the caller runs in this thread. A forked child may reuse the thread's id."""
        return not self.is_inherited and self._thread.is_current

    def check_caller(self) -> None:
        """Raise if a call would hang: from the loop's own thread, or in a forked child."""
        if self.is_current:
            raise RuntimeError("a blocking call from within a callback would wait for itself")
        if self.is_inherited:
            raise ClosedError(
                "this object belongs to the process this one was forked from; create it again here"
            )

    def call(self, coroutine: Coroutine[Any, Any, T], timeout: float | None = None) -> T:
        """Run a coroutine on the loop and return its result.

        If `timeout` passes first, cancel the coroutine and raise TimeoutError.
        """
        try:
            # Check before locking: a forked child would deadlock if the lock was held at the fork.
            self.check_caller()
        except BaseException:
            coroutine.close()
            raise
        with self._lock:
            if self._ending:
                coroutine.close()
                raise ClosedError("the client was closed")
            future = asyncio.run_coroutine_threadsafe(coroutine, self._loop)
        try:
            return result_of(future, timeout)
        except concurrent.futures.CancelledError:
            raise ClosedError("the client was closed") from None
        finally:
            # Stops the coroutine if the wait was interrupted or timed out.
            future.cancel()

    def call_sync(self, function: Callable[[], T]) -> T:
        """Run a function on the loop, safe from concurrent changes, and return its result.

        After `end` the state no longer changes, so the function runs in the calling thread.
        """

        async def run() -> T:
            return function()

        if not self._ending:
            try:
                return self.call(run())
            except ClosedError:
                # ClosedError has two causes. If another thread has ended the loop, continue below.
                # Otherwise `function` itself raised the error.
                if not self._ending:
                    raise
        self._thread.join(CLOSE_TIMEOUT_S)
        return function()

    def end(self) -> None:
        """Cancel the remaining tasks, stop the loop and join the thread."""
        with self._lock:
            # Any call that got the lock before this point is already scheduled, so `_cancel_all`
            # will cancel it.
            if not self._ending:
                self._ending = True
                self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(CLOSE_TIMEOUT_S)

    def _run(self, made: concurrent.futures.Future[asyncio.AbstractEventLoop]) -> None:
        # Under gevent, a loop's sockets and selector belong to the thread that creates them.
        try:
            self._loop = asyncio.new_event_loop()
        except Exception as error:  # noqa: BLE001 - the constructor raises it
            made.set_exception(error)
            return
        self._loop.set_default_executor(self._names)
        made.set_result(self._loop)
        asyncio.set_event_loop(self._loop)
        try:
            self._loop.run_forever()
        finally:
            self._cancel_all()
            self._loop.run_until_complete(self._loop.shutdown_asyncgens())
            self._names.shutdown(wait=False)
            asyncio.set_event_loop(None)
            self._loop.close()

    def _cancel_all(self) -> None:
        cancelled: dict[asyncio.Task[Any], None] = {}
        for _ in range(_SHUTDOWN_ITERATIONS_MAX):
            left = [task for task in asyncio.all_tasks(self._loop) if not task.done()]
            if not left:
                return
            for task in sorted(left, key=asyncio.Task.get_name):
                if task not in cancelled:
                    cancelled[task] = None
                    task.cancel()
            self._loop.run_until_complete(asyncio.sleep(0))
