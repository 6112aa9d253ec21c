"""Gives a governor an open client and its event loop, from any thread.

The link uses the application's client, asynchronous or blocking. If it is given none, it opens a
client on a separate thread. Nothing is opened before the first use, and a forked child opens a new
client.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import threading
from collections.abc import Callable, Coroutine, Mapping
from contextvars import Context
from typing import Any

from ssgovern.errors import ClosedError
from ssgovern.sdk.blocking import registry as blocking
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.subscriptions.cache_directory import default_cache_dir
from ssgovern.transport.signal import Signal

_logger = logging.getLogger("ssgovern.calls")


class RegistryLink:
    """A governor's connection to the registry: one client, and the tasks that run on its loop."""

    def __init__(
        self, given: Registry | blocking.Registry | None, options: Mapping[str, Any]
    ) -> None:
        """Use the client `given`. If it is None, `options` go to `ssgovern.blocking.connect`."""
        self._given = given
        self._options = options
        self._lock = threading.Lock()
        self._owned: blocking.Registry | None = None
        self._opened: tuple[Registry, asyncio.AbstractEventLoop] | None = None
        self._opening: asyncio.Task[None] | None = None
        self._is_inherited = self._is_left = False
        self.unanswered: tuple[Signal, float] | None = None
        """The last lookup of a service that timed out, if any, as a pair.

        The first element is an event that is set if the answer still arrives. The second is the
        time at which the lookup gave up.
        """

    def note_fork(self) -> None:
        """Record that this process has just been forked."""
        self._is_inherited = isinstance(self._given, Registry) and _loop_of(self._given) is not None

    def open(self) -> Registry:
        """Return the client, and start to open it if necessary. Does not wait for a node."""
        with self._lock:
            if self._opened is None:
                given = self._given
                self._opened = (
                    self._attach(given)
                    if isinstance(given, Registry)
                    else self._attach_blocking(given)
                )
        registry, loop = self._opened
        if _is_closed(registry) or loop.is_closed():
            raise ClosedError("the client was closed, so it cannot look up services")
        return registry

    def close(self) -> None:
        """Close the client if the link made it."""
        self._is_left = True
        if self._owned is not None:
            self._owned.close()

    @property
    def is_closed(self) -> bool:
        """Whether this link, its client or the client's loop was closed after being opened."""
        if self._opened is None:
            return False
        return self._is_left or _is_closed(self._opened[0]) or self._opened[1].is_closed()

    @property
    def is_own_thread(self) -> bool:
        """Whether the calling thread runs the client's loop."""
        return self._opened is not None and self._opened[1] is asyncio._get_running_loop()

    def soon(self, function: Callable[..., object], *arguments: object) -> None:
        """Schedule a function on the client's loop; do nothing if the loop is gone."""
        if self._opened is not None:
            with contextlib.suppress(RuntimeError):
                # Use empty context variables. Otherwise the background tasks that `function` starts
                # would inherit the trace of whichever request happened to come first.
                self._opened[1].call_soon_threadsafe(function, *arguments, context=Context())

    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]], name: str) -> asyncio.Task[None]:
        """Start a task that waits for the client to open, and runs until the client is closed.

        Call this on the client's loop.
        """
        assert self._opened is not None, "tasks are spawned on the client's loop"
        registry = self._opened[0]

        async def run() -> None:
            if self._opening is not None:
                await asyncio.shield(self._opening)
            if not _is_closed(registry):
                with contextlib.suppress(ClosedError):
                    await work()

        def on_ended(task: asyncio.Task[None]) -> None:
            if not task.cancelled() and (failure := task.exception()) is not None:
                _logger.critical("%s stopped", name, exc_info=failure)

        task = asyncio.create_task(run(), name=f"ssgovern {name}")
        registry.capability("rules").cancel_on_close(task)
        task.add_done_callback(on_ended)
        return task

    def _attach(self, registry: Registry) -> tuple[Registry, asyncio.AbstractEventLoop]:
        if self._is_inherited:
            raise ClosedError(
                "the client belongs to the process this one was forked from; connect again here"
            )
        if (loop := _loop_of(registry)) is not None:
            return registry, loop
        loop = asyncio._get_running_loop()
        if loop is None:
            raise ClosedError(
                "this client needs an event loop: open it with `async with` first, or pass one "
                "from `ssgovern.blocking.connect`, or pass none"
            )
        self._opening = loop.create_task(registry.open(), name="ssgovern open")
        return registry, loop

    def _attach_blocking(
        self, client: blocking.Registry | None
    ) -> tuple[Registry, asyncio.AbstractEventLoop]:
        if client is None:
            options = dict(self._options)
            if "cache_dir" not in options:
                options["cache_dir"] = default_cache_dir(options)
            client = self._owned = blocking.connect(**options)
        return blocking.asynchronous(client)


def _loop_of(registry: Registry) -> asyncio.AbstractEventLoop | None:
    return registry.capability("rules").loop


def _is_closed(registry: Registry) -> bool:
    return registry.capability("rules").is_closed
