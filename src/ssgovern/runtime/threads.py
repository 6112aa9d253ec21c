"""Threads of the operating system, also in a program that gevent has patched.

gevent turns `threading.Thread` into a greenlet, but asyncio records its running loop per system
thread. A loop in a greenlet would therefore seem to run in every request: Django would reject its
queries, and no second loop could start. gevent is never imported here.
"""

from __future__ import annotations

import _thread
import concurrent.futures
import sys
import threading
from collections.abc import Callable
from typing import Any, ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")

_YEARS_S = 1e9
_WAKES_OTHER_THREADS = (26, 9)
"""In an older gevent, a wait that another system thread ends may hang or raise. So it is polled."""
_FIRST_POLL_S = 0.001
_LONGEST_POLL_S = 0.05


def is_patched() -> bool:
    """Return whether gevent has replaced threads by greenlets."""
    # The module may be half imported in another thread.
    check = getattr(sys.modules.get("gevent.monkey"), "is_module_patched", None)
    return check is not None and bool(check("threading"))


def _original(name: str) -> Any:
    find = getattr(sys.modules.get("gevent.monkey"), "get_original", None)
    return getattr(_thread, name) if find is None else find("_thread", name)


def thread_id() -> int:
    """Return the id of the calling system thread, as `signal.pthread_kill` needs it."""
    return int(_original("get_ident")())


def wait_for(event: threading.Event, timeout_s: float | None = None) -> bool:
    """Wait for an event that another system thread may set; return whether it is set."""
    if not is_patched():
        return event.wait(timeout_s)
    # Without a pending timer, gevent takes the wait for a deadlock and raises LoopExit.
    left_s = _YEARS_S if timeout_s is None else timeout_s
    gevent = sys.modules["gevent"]
    if gevent.version_info[:2] >= _WAKES_OTHER_THREADS:
        return event.wait(left_s)
    poll_s = _FIRST_POLL_S
    while left_s > 0.0 and not event.is_set():
        gevent.sleep(min(left_s, poll_s))
        left_s, poll_s = left_s - poll_s, min(2.0 * poll_s, _LONGEST_POLL_S)
    return event.is_set()


def result_of[T](future: concurrent.futures.Future[T], timeout_s: float | None = None) -> T:
    """Wait for the result of a future that another system thread completes."""
    if not is_patched():
        return future.result(timeout_s)
    done = threading.Event()
    future.add_done_callback(lambda _: done.set())
    wait_for(done, timeout_s)
    return future.result(0.0)


def _maybe_create_hub() -> None:
    """Create gevent's loop for the calling thread, if gevent has patched the program.

    Two threads that create the first hubs at once deadlock in an import. And an older gevent does
    not wake the waiters for a lock whose holder has no hub.
    """
    if is_patched():
        sys.modules["gevent"].get_hub()


class NativeThread:
    """A daemon thread that starts when it is created."""

    def __init__(self, run: Callable[[], object], name: str) -> None:
        self._id: int | None = None
        self._running = _original("allocate_lock")()
        self._running.acquire()
        self._thread: threading.Thread | None = None
        if "gevent" in sys.modules:
            _maybe_create_hub()
            # Also before the patch: a `threading.Thread` that outlives the patch fails at its end.
            _original("start_new_thread")(self._run, (run,))
        else:
            self._thread = threading.Thread(target=self._run, args=(run,), name=name, daemon=True)
            self._thread.start()

    @property
    def is_alive(self) -> bool:
        """Whether the thread runs. Undefined in a forked child."""
        return bool(self._running.locked())

    @property
    def is_current(self) -> bool:
        """Whether the caller runs in this thread."""
        return self._id == thread_id()

    def join(self, timeout_s: float | None = None) -> None:
        """Wait for the thread to end. Under gevent, other greenlets wait too."""
        if self._thread is not None:
            self._thread.join(timeout_s)
        elif self._running.acquire(timeout=-1 if timeout_s is None else timeout_s):
            self._running.release()

    def _run(self, run: Callable[[], object]) -> None:
        self._id = thread_id()
        try:
            _maybe_create_hub()
            run()
        finally:
            self._id = None
            self._running.release()


class NativeExecutor(concurrent.futures.ThreadPoolExecutor):
    """The executor of a loop in a `NativeThread`, which uses it to look up names."""

    def submit(
        self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> concurrent.futures.Future[T]:
        """Run a function in the pool or, under gevent, in a thread of its own."""
        if not is_patched():
            return super().submit(fn, *args, **kwargs)
        # The pool's workers would be greenlets of the loop's thread, which the main thread cannot
        # join at exit.
        future: concurrent.futures.Future[T] = concurrent.futures.Future()

        def run() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(fn(*args, **kwargs))
                except Exception as error:  # noqa: BLE001 - raised where the future is awaited
                    future.set_exception(error)

        NativeThread(run, "ssgovern names")
        return future
