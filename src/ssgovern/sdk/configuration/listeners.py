"""Calls the listeners of a live value, after the update that changed it.

Invariants: each listener receives the changes in order, and an asynchronous one finishes a change
before it receives the next. A listener's exception goes to the event loop's exception handler,
without the values, which may be secret.
"""

from __future__ import annotations

import asyncio
import inspect
import logging
from collections import deque
from collections.abc import Callable
from contextvars import Context

_logger = logging.getLogger("ssgovern.config")

_CHANGES_WAITING_MAX = 1_000
"""The most changes that wait for one listener. Beyond it, the oldest is dropped."""


class Listeners:
    """The listeners of one subscription."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._listeners: list[_Listener] = []

    def add(self, function: Callable[..., object]) -> None:
        """Add a function or a coroutine function."""
        self._listeners.append(_Listener(function, self._name))

    def notify(self, *change: object) -> None:
        """Schedule a call of every listener with these arguments."""
        for listener in self._listeners:
            # A change belongs to no request, so the listener must not inherit a lane or a trace.
            asyncio.get_running_loop().call_soon(_Delivery(listener, change), context=Context())

    def restart(self) -> None:
        """Forget the calls that were running or waiting when this process was forked."""
        self._listeners = [_Listener(old.function, self._name) for old in self._listeners]

    def close(self) -> None:
        """Cancel the asynchronous listeners that still run, and drop their waiting changes."""
        for listener in self._listeners:
            listener.close()
        self._listeners.clear()


class _Delivery:
    """A callback whose repr, which asyncio logs if it is slow, does not show the change."""

    def __init__(self, listener: _Listener, change: tuple[object, ...]) -> None:
        self._listener, self._change = listener, change

    def __call__(self) -> None:
        self._listener.receive(self._change)


class _Listener:
    def __init__(self, function: Callable[..., object], name: str) -> None:
        self.function, self._name = function, name
        self._waiting: deque[tuple[object, ...]] = deque(maxlen=_CHANGES_WAITING_MAX)
        self._running: asyncio.Future[object] | None = None
        self._is_closed = False

    def receive(self, change: tuple[object, ...]) -> None:
        if len(self._waiting) == _CHANGES_WAITING_MAX:
            _logger.error("%s: a listener does not return, and misses a change", self._name)
        self._waiting.append(change)
        self._call_next()

    def close(self) -> None:
        self._is_closed = True
        running = self._running
        # A listener that closes its own subscription runs to its end.
        if running is not None and running is not asyncio.current_task(running.get_loop()):
            running.cancel()

    def _call_next(self) -> None:
        while self._waiting and self._running is None and not self._is_closed:
            try:
                result = self.function(*self._waiting.popleft())
            except Exception as error:  # noqa: BLE001 (the program's code may raise anything)
                self._report(error)
                continue
            # A task or future that a plain function returns belongs to the program.
            if inspect.isawaitable(result) and not asyncio.isfuture(result):
                self._running = asyncio.ensure_future(result)
                self._running.add_done_callback(self._on_done)

    def _on_done(self, running: asyncio.Future[object]) -> None:
        self._running = None
        if not running.cancelled() and (error := running.exception()) is not None:
            self._report(error)
        self._call_next()

    def _report(self, error: BaseException) -> None:
        context = {"message": f"a listener of {self._name} failed", "exception": error}
        asyncio.get_running_loop().call_exception_handler(context)
