"""The thread and the asynchronous client behind a blocking client, one pair for each process.

A forked child opens its own pair and resumes the live values there: soon after the fork, or at its
first use of the client, if that comes sooner. Invariants: a child never uses or frees its parent's
pair; a fork never waits for a node.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import logging
import os
import sys
import threading
from collections.abc import Callable
from functools import partial
from weakref import WeakKeyDictionary

from ssgovern.errors import ClosedError, SsGovernError
from ssgovern.runtime.threads import NativeThread, wait_for
from ssgovern.sdk.blocking.thread import CLOSE_TIMEOUT_S, LoopThread
from ssgovern.sdk.blocking.uwsgi import prepare_uwsgi_for_threads
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.item_follower import ItemFollower, ItemSource
from ssgovern.sdk.configuration.live import LiveValue

_logger = logging.getLogger("ssgovern.client")

_SETTLE_S = 0.5
"""How long an idle child stays unconnected. It may be about to exec, or to close descriptors."""
_CATCH_UP_S = 2.0
"""How long a child's first use waits for a node, before it goes on with the inherited values."""

_open: dict[ProcessConnection, None] = {}
_inherited: list[object] = []
"""Freeing these would unregister sockets from the selector that the parent still uses."""


class ProcessConnection:
    """An open client, which any thread of this process or of a forked one may use."""

    def __init__(self, make: Callable[[], Registry]) -> None:
        self._make = make
        self._live: WeakKeyDictionary[LiveValue, Callable[[Registry, str], ItemSource]]
        self._live = WeakKeyDictionary()
        self._process = os.getpid()
        """The last process that has finished connecting."""
        self._locks: dict[int, threading.Lock] = {}
        """By process id, because a lock that was held at a fork is never released in the child."""
        self._caught_up = threading.Event()
        self._is_closed = False
        self._thread: LoopThread
        self.client: Registry

    def open(self) -> None:
        """Start the thread, and open the client in it."""
        prepare_uwsgi_for_threads()
        self._start()
        _open[self] = None
        atexit.register(self.close)

    def close(self) -> None:
        """End this process's session and thread."""
        if self._thread.is_alive:
            self._thread.check_caller()
        with self._lock():
            self._is_closed = True
        _open.pop(self, None)
        atexit.unregister(self.close)
        if self._thread.is_inherited:
            _inherited.append(self)
        if not self._thread.is_alive:
            return
        try:
            # Another thread may be closing the client too, and may finish first.
            with contextlib.suppress(ClosedError):
                timeout_s = CLOSE_TIMEOUT_S + sum(self.client._finishing.values())
                self._thread.call(self.client.close(), timeout_s)
        finally:
            self._thread.end()

    def keep_live(self, value: LiveValue, source_of: Callable[[Registry, str], ItemSource]) -> None:
        """Resume a value in forked children. `source_of` gets the child's client and a group."""
        value._process = None
        self._live[value] = source_of

    def opened(self) -> tuple[LoopThread, Registry]:
        """Return this process's thread and client. Raises the errors of `connect` in a child."""
        if self._process != os.getpid() and not self._is_closed and not self._thread.is_current:
            with self._lock():
                if self._thread.is_inherited and not self._is_closed:
                    self._reopen()
            wait_for(self._caught_up, _CATCH_UP_S)
            self._process = os.getpid()
        return self._thread, self.client

    def _lock(self) -> threading.Lock:
        return self._locks.setdefault(os.getpid(), threading.Lock())

    def _start(self) -> None:
        # Set before opening, because callbacks may use the client during `open`.
        self._thread = thread = LoopThread()
        try:
            self.client = thread.call_sync(self._make)
            thread.call(self.client.open())
        except BaseException:
            thread.end()
            raise

    def _reopen(self) -> None:
        _inherited.append(parents := (self._thread, self.client))
        self._caught_up = threading.Event()
        try:
            self._start()
        except BaseException:
            self._thread, self.client = parents
            raise
        self._thread.call_sync(self._resume)
        for package in ("multiprocessing", "billiard"):
            # Their children, which include Celery's workers, end without `atexit`.
            if (util := sys.modules.get(f"{package}.util")) is not None:
                util.Finalize(None, self.close, exitpriority=0)

    def _resume(self) -> None:
        followers: list[ItemFollower] = []
        for value, source_of in list(self._live.items()):
            followers += value._resume(partial(source_of, self.client))

        async def catch_up() -> None:
            async with asyncio.TaskGroup() as tasks:
                for follower in followers:
                    tasks.create_task(follower.catch_up())
            self._caught_up.set()

        task = asyncio.create_task(catch_up(), name="ssgovern catch up")
        self.client.capability("config").cancel_on_close(task)


def _reopen_soon(connection: ProcessConnection) -> None:
    wait_for(threading.Event(), _SETTLE_S)
    try:
        connection.opened()
    except SsGovernError as error:
        _logger.error("this forked process cannot follow its configuration: %s", error)


def _after_fork() -> None:
    for connection in _open:
        if any(not value._is_closed for value in connection._live):
            NativeThread(partial(_reopen_soon, connection), "ssgovern fork")


os.register_at_fork(after_in_child=_after_fork)
