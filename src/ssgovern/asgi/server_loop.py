"""Finds the event loop of a server that listens without starting `lifespan`.

Such a server runs none of the application's code until a request arrives, and no request arrives
until the instance is registered. So a thread watches for the listening socket, and then sends the
main thread a signal, whose handler sees the running loop.

Invariant: a process that imports the application without a known server gets no thread or handler.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from types import FrameType

from ssgovern.runtime.threads import NativeThread, thread_id
from ssgovern.sdk.client.registrations.listening_sockets import listening_at
from ssgovern.sdk.hooks.served_service import LISTENS_WITHIN_S
from ssgovern.sdk.hooks.server_process import LOOK_S, NUDGE, ServerProcess

_POLL_S = 0.5
_SERVERS = frozenset({"daphne", "granian", "gunicorn", "uvicorn"})


class LoopSearch:
    """Calls `on_found` in the server's loop once the process listens at `listen`, until `end`.

    `warn` is called if that takes long, until it returns True.
    """

    def __init__(
        self, listen: int | str, on_found: Callable[[], None], warn: Callable[[], bool]
    ) -> None:
        self._listen = listen
        self._on_found = on_found
        self._warn = warn
        self._has_ended = threading.Event()
        self._main_thread = thread_id()
        self._earlier = signal.getsignal(NUDGE)
        """The handler before ours, such as that of another governed application."""
        server = ServerProcess()
        self._daphne = sys.modules.get("daphne.server") if "daphne" in server.packages else None
        if not server.packages & _SERVERS:
            return
        if self._daphne is None:
            try:
                signal.signal(NUDGE, self._on_nudge)
            except ValueError:
                # Outside the main thread, only the first request can reveal the loop.
                return
        if server.is_preloading:
            os.register_at_fork(after_in_child=self._start)
        else:
            self._start()

    def end(self) -> None:
        """Stop searching, and restore the signal's handler. Idempotent."""
        self._has_ended.set()
        if signal.getsignal(NUDGE) == self._on_nudge:
            with suppress(ValueError):
                signal.signal(NUDGE, self._earlier or signal.SIG_DFL)

    def _start(self) -> None:
        if not self._has_ended.is_set():
            NativeThread(self._run, "ssgovern asgi")

    def _run(self) -> None:
        has_warned = False
        for poll in range(round(LOOK_S / _POLL_S)):
            if self._has_ended.wait(_POLL_S):
                return
            if listening_at(self._listen) is None:
                if not has_warned and poll * _POLL_S >= LISTENS_WITHIN_S:
                    has_warned = self._warn()
            elif self._daphne is not None:
                # Django's `runserver` runs daphne outside the main thread.
                self._daphne.twisted_loop.call_soon_threadsafe(self._on_found)
            else:
                signal.pthread_kill(self._main_thread, NUDGE)

    def _on_nudge(self, number: int, frame: FrameType | None) -> None:
        if (loop := asyncio._get_running_loop()) is not None:
            # The server may still be importing in its loop, and start `lifespan` right afterwards.
            loop.call_soon_threadsafe(loop.call_later, _POLL_S, self._on_found)
        if callable(self._earlier):
            self._earlier(number, frame)
