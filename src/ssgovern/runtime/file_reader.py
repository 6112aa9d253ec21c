"""Reads an operator's files from an event loop, although their folder may be a mount that hangs.

Invariant: a folder that hangs or is slow costs the loop one short wait, and one thread.
"""

from __future__ import annotations

import errno
import time
from collections.abc import Callable
from concurrent.futures import Future, wait

from ssgovern.runtime.threads import NativeThread

_WAIT_S = 0.25


def in_thread[T](work: Callable[[], T], name: str) -> Future[T]:
    """Run a function in a daemon thread. A pool's thread would keep the process from exiting."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:  # noqa: BLE001 - raised where the result is read
            future.set_exception(error)

    NativeThread(run, name)
    return future


class FileReader[T]:
    """Repeats one read in a thread. The read must change nothing that the loop uses."""

    def __init__(self, read: Callable[[], T]) -> None:
        self._read = read
        self._pending: Future[T] | None = None
        self._was_slow = False

    def read(self) -> T:
        """Return the read's result, or raise its error.

        Raises TimeoutError, which is an OSError, if the read is late. A later call gets its result.
        """
        if self._pending is None:
            wait_s = 0.0 if self._was_slow else _WAIT_S
            self._pending = in_thread(self._timed, "file reader")
            wait([self._pending], wait_s)
        if not self._pending.done():
            raise TimeoutError(errno.ETIMEDOUT, "its folder does not respond")
        finished, self._pending = self._pending, None
        return finished.result()

    def _timed(self) -> T:
        began_s = time.monotonic()  # noqa: TID251 - the thread has no loop
        try:
            return self._read()
        finally:
            self._was_slow = time.monotonic() - began_s > _WAIT_S  # noqa: TID251
