"""Delays the signal that stops a server until the program has been drained.

uvicorn, hypercorn and gunicorn's workers close their sockets before they notify the application. So
this module intercepts their stop signal or, for hypercorn's workers, their stop event. The server's
handlers are restored before the signal is raised again.

Invariants: nothing is intercepted after `release`; other signals are never affected.
"""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import threading
from collections.abc import Callable
from types import FrameType
from typing import Any

from ssgovern.sdk.hooks.server_process import worker_arguments

_ENDING = (signal.SIGTERM, signal.SIGINT)
ECHO_S = 1.0
"""Stop signals that arrive within this time count as a single signal.

A worker may be signalled twice for one stop: by the terminal or systemd, and by its supervisor.
"""


_holding: list[Stopping] = []
"""One for each governed application that intercepts signals. Each passes them to the one before."""


class Stopping:
    """Intercepts the first stop signal and calls `on_stop`.

    A second signal, more than `echo_s` later, is passed to the server immediately.
    """

    def __init__(self, on_stop: Callable[[], None], echo_s: float = ECHO_S) -> None:
        self._on_stop = on_stop
        self._echo_s = echo_s
        self._loop = asyncio.get_running_loop()
        self._requested_s: float | None = None
        self._signal: int | None = None
        self._handlers: dict[int, Any] = {}
        self._ours: tuple[socket.socket, socket.socket] | None = None
        self._loops_fd = -1
        self._event = worker_arguments().get("shutdown_event")
        """The event by which hypercorn's parent process stops this worker, if it has one."""

    def __repr__(self) -> str:
        held = "nothing" if self._requested_s is None else self._signal or "an event"
        return f"<Stopping holds {held}>"

    def hold(self) -> None:
        """Start intercepting. The server must have installed its handlers already."""
        if self._event is not None:
            # hypercorn's worker polls `is_set` ten times a second to learn when to stop.
            self._event.is_set = self._is_event_due
        if threading.current_thread() is not threading.main_thread():
            # A server outside the main thread gets no signals, so there is nothing to intercept. It
            # is stopped by the code that started it.
            return
        for number in _ENDING:
            handler = signal.getsignal(number)
            if callable(handler):
                self._handlers[number] = handler
        if not self._handlers:
            return
        # The loop receives signals as bytes on its wakeup socket. Substitute our own socket, so
        # that the stop signals can be filtered out.
        self._ours = reader, writer = socket.socketpair()
        reader.settimeout(0.0)
        writer.settimeout(0.0)
        self._loop.add_reader(reader, self._on_bytes)
        self._loops_fd = signal.set_wakeup_fd(writer.fileno(), warn_on_full_buffer=False)
        for held in self._handlers:
            signal.signal(held, self._on_signal)
        _holding.append(self)

    def release(self) -> None:
        """Restore the server's handlers and pass on the signal that was held."""
        if self._event is not None:
            del self._event.is_set
            self._event = None
        if self._ours is None:
            return
        for later in _holding[_holding.index(self) + 1 :][:1]:
            later._handlers, later._loops_fd = self._handlers, self._loops_fd
        _holding.remove(self)
        for number, handler in self._handlers.items():
            if signal.getsignal(number) == self._on_signal:
                signal.signal(number, handler)
        reader, writer = self._ours
        self._ours = None
        present_fd = signal.set_wakeup_fd(writer.fileno(), warn_on_full_buffer=False)
        # If the loop has installed a new wakeup descriptor in the meantime, its old one is closed.
        loops_fd = self._loops_fd if present_fd == writer.fileno() else present_fd
        signal.set_wakeup_fd(loops_fd, warn_on_full_buffer=False)
        self._loop.remove_reader(reader)
        reader.close()
        writer.close()
        if self._signal is not None:
            signal.raise_signal(self._signal)

    def _on_bytes(self) -> None:
        """Forward the signals that are not intercepted to the loop's own wakeup socket."""
        assert self._ours is not None, "the reader is removed when the sockets close"
        numbers = self._ours[0].recv(4096)
        others = bytes(number for number in numbers if number not in self._handlers)
        if others and self._loops_fd != -1:
            os.write(self._loops_fd, others)

    def _on_signal(self, number: int, _frame: FrameType | None) -> None:
        self._loop.call_soon_threadsafe(self._on_stop_request, number)

    def _on_stop_request(self, number: int | None) -> None:
        now_s = self._loop.time()
        if self._requested_s is None:
            self._requested_s, self._signal = now_s, number
            self._on_stop()
        elif now_s > self._requested_s + self._echo_s and number is not None:
            self._signal = number
            self.release()

    def _is_event_due(self) -> bool:
        assert self._event is not None, "called only while the event is intercepted"
        if type(self._event).is_set(self._event) and self._requested_s is None:
            self._on_stop_request(None)
        return False
