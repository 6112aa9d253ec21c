"""Registers a WSGI application while its server listens, and drains it on a stop signal.

WSGI has no lifespan, so a thread watches for the listening socket. If a process forks after it
starts listening but before it registers, it is taken to be the server's master process, and its
workers register instead. Invariants: a master opens no connection; a registry outage blocks neither
startup nor shutdown.
"""

from __future__ import annotations

import asyncio
import atexit
import logging
import os
import signal
import threading
import time
from collections.abc import Callable
from types import FrameType
from typing import Any

from ssgovern.capabilities.rules.hooks.serving import ServedService
from ssgovern.client.registering.listening import is_reached, listening_at
from ssgovern.client.registering.presence import Presence
from ssgovern.client.registry import Registry
from ssgovern.model import Status

_logger = logging.getLogger("ssgovern.wsgi")

_POLL_S = 0.2
_LOOK_S = 60.0
"""How long the thread keeps looking for the socket on which the server listens. If it has given up,
the first request makes it look again.
"""
_ECHO_S = 1.0
"""Stop signals that arrive within this time of each other count as one signal, because systemd and
the server's master process may both send SIGTERM.
"""
_EXIT_S = 3.0
_NUDGE = signal.SIGURG
"""The signal that we send to a worker's main thread, to make that thread run our code.

Only the main thread may set the SIGTERM handler. If the application was loaded before the fork, a
worker's main thread might never run our code without this signal. The signal is sent once the
worker has set its own handlers. SIGURG is a safe choice, because it is ignored by default.
"""


class WsgiPresence:
    """The registration of one process. It starts afresh in each worker that a master forks."""

    def __init__(
        self,
        served: ServedService,
        connect: Callable[[], Registry],
        port: int,
        listen: int | str,
        drain_s: float,
        grace_s: float,
    ) -> None:
        self._served = served
        self._connect = connect
        self._port = port
        self._listen = listen
        self._drain_s = drain_s
        self._grace_s = grace_s
        self._is_master = False
        self._reset()
        # Build the object that registers the instance, and discard it. This validates the
        # arguments, so that an error is raised here instead of later in the background thread.
        self._presence("")
        os.register_at_fork(before=self._before_fork, after_in_child=self._after_fork)
        atexit.register(self.close)
        self._start()
        if listening_at(listen) is not None:
            # The socket is already listening, so this process may be a worker that loads the
            # application after the fork. Such a worker has already set its own stop signal handler,
            # so we can intercept the signal now.
            self._maybe_hold_signal()

    def on_request(self) -> None:
        """Start the registering thread if it is not running, and intercept the stop signal. A
        request has arrived, so the server has finished setting up this process.
        """
        self.is_settled = True
        if self._thread is None or not self._thread.is_alive():
            self._start()
        self._maybe_hold_signal()

    def close(self) -> None:
        """Deregister, and wait briefly for the thread."""
        self._has_ended.set()
        self._wake()
        if self._thread is not None:
            self._thread.join(_EXIT_S)

    def _reset(self) -> None:
        self.is_settled = False
        self._thread: threading.Thread | None = None
        self._has_ended = threading.Event()
        self._is_serving = False
        self._wake: Callable[[], object] = lambda: None
        self._handler: Any = None
        self._inherited: Any = None
        """The SIGTERM handler that this worker inherited from the master process. While it is still
        installed, the worker has not set its own handler yet.
        """
        self._signalled_s: float | None = None
        self._is_drained = False

    def _start(self) -> None:
        self._has_ended.clear()
        self._thread = threading.Thread(target=self._run, name="ssgovern wsgi", daemon=True)
        self._thread.start()

    def _before_fork(self) -> None:
        if not self._is_serving and not self._has_ended.is_set():
            self._is_master = listening_at(self._listen) is not None
            if self._is_master:
                self.close()

    def _after_fork(self) -> None:
        is_worker, self._is_master = self._is_master, False
        if self._handler is not None and signal.getsignal(signal.SIGTERM) == self._on_signal:
            signal.signal(signal.SIGTERM, self._handler)
        self._reset()
        if is_worker:
            self._inherited = signal.getsignal(signal.SIGTERM)
            if signal.getsignal(_NUDGE) is signal.SIG_DFL:
                signal.signal(_NUDGE, self._on_nudge)
            self._start()

    def _on_nudge(self, _number: int, _frame: FrameType | None) -> None:
        signal.signal(_NUDGE, signal.SIG_DFL)
        self._maybe_hold_signal()

    def _maybe_hold_signal(self) -> None:
        handler = signal.getsignal(signal.SIGTERM)
        is_main = threading.current_thread() is threading.main_thread()
        if is_main and callable(handler) and self._handler is None and handler != self._inherited:
            self._handler = handler
            signal.signal(signal.SIGTERM, self._on_signal)

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        now_s = time.monotonic()
        if self._signalled_s is None:
            self._signalled_s = now_s
        if self._is_drained or not self._is_serving or now_s > self._signalled_s + _ECHO_S:
            self._handler(number, frame)
        else:
            self._wake()

    def _run(self) -> None:
        address: str | None = None
        until_s = time.monotonic() + _LOOK_S
        while time.monotonic() < until_s:
            # Register only if two polls in a row find the listening socket. The server's master
            # process must not register, but `_before_fork` can tell that this process is the master
            # only when it forks. A master forks just after it starts listening, so the second poll
            # leaves time for that.
            before, address = address, listening_at(self._listen)
            if before is not None and address is not None:
                self._is_serving = True
                self._serve(address)
                return
            if self._has_ended.wait(_POLL_S):
                return
        _logger.warning(
            "%s is not registered: process %d does not listen at %s. Pass the server's port to "
            "`govern` as `port`, or as `listen` if callers use a different one",
            self._served.name,
            os.getpid(),
            self._listen,
        )

    def _serve(self, address: str) -> None:
        served = self._served
        try:
            served.governor.load_guard_blocking(served.name, group=served.group)
            if signal.getsignal(_NUDGE) == self._on_nudge:
                _signal_main_thread(_NUDGE)
            asyncio.run(self._stay_registered(address))
        except Exception:
            # A bug in the SDK must not crash the application.
            _logger.exception("the registration of %s failed", served.name)
        finally:
            self._wake = lambda: None
            self._pass_signal_on()

    async def _stay_registered(self, address: str) -> None:
        woken, loop = asyncio.Event(), asyncio.get_running_loop()
        self._wake = lambda: loop.is_closed() or loop.call_soon_threadsafe(woken.set)
        async with self._presence(address) as presence:
            presence.want(Status.UP)
            while not self._has_ended.is_set():
                if self._signalled_s is not None and not self._is_drained:
                    await presence.drain(timeout=self._drain_s, grace=self._grace_s)
                    if presence.registration is None:
                        # This worker is not registered, but another worker on the same port may be.
                        # Requests may then still arrive, so wait for the grace period.
                        await asyncio.sleep(self._grace_s)
                    self._pass_signal_on()
                await woken.wait()
                woken.clear()

    def _pass_signal_on(self) -> None:
        was_drained, self._is_drained = self._is_drained, True
        if self._signalled_s is not None and not was_drained:
            _signal_main_thread(signal.SIGTERM)

    def _presence(self, address: str) -> Presence:
        async def listens_at(host: str) -> bool:
            return is_reached(host, address)

        served = self._served
        return Presence(
            self._connect(), served.name, self._port, _logger.log, listens_at, **served.place
        )


def _signal_main_thread(number: int) -> None:
    main = threading.main_thread().ident
    assert main is not None, "the main thread has been started"
    signal.pthread_kill(main, number)
