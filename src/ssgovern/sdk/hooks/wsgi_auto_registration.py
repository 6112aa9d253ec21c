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
import sys
import threading
import time
from collections.abc import Callable
from functools import partial
from types import FrameType
from typing import Any

from ssgovern.model import Status
from ssgovern.runtime.threads import NativeExecutor, NativeThread, thread_id, wait_for
from ssgovern.sdk.client.registrations.auto_registration import AutoRegistration
from ssgovern.sdk.client.registrations.listening_sockets import (
    ListeningSocket,
    is_reached,
    listening_at,
)
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.hooks.served_service import LISTENS_WITHIN_S, ServedService
from ssgovern.sdk.hooks.server_process import LOOK_S, NUDGE, ServerProcess

_logger = logging.getLogger("ssgovern.wsgi")

_POLL_S = 0.2
_WORKER_POLL_S = 0.02
"""A worker of gunicorn is known not to be the master, and cannot drain until it has polled."""
_ECHO_S = 1.0
"""Stop signals that arrive within this time of each other count as one signal, because systemd and
the server's master process may both send SIGTERM.
"""
_EXIT_S = 3.0
_UNDRAINABLE = ("uwsgi", "hypercorn")
"""Servers that stop a WSGI worker without a signal that Python code can delay."""


class WsgiAutoRegistration:
    """The registration of one process. It starts afresh in each worker that a master forks."""

    def __init__(
        self,
        served: ServedService,
        connect: Callable[[], Registry],
        port: int,
        listen: int | str,
        drain_s: float,
        grace_s: float | None,
        flush_reports: Callable[[], None],
    ) -> None:
        self._served = served
        self._connect = connect
        self._port = port
        self._listen = listen
        self._drain_s = drain_s
        self._grace_s = grace_s
        self._flush_reports = flush_reports
        self._is_master = False
        self._reset()
        # Build the object that registers the instance, and discard it. This validates the
        # arguments, so that an error is raised here instead of later in the background thread.
        self._auto_registration("")
        undrainable = [name for name in _UNDRAINABLE if name in self._server.packages]
        self._can_drain = not undrainable
        for name in undrainable:
            _logger.warning(
                "%s cannot drain under %s, so each stop loses calls. Leave `port` out of `govern`, "
                "and start the server with: ss-govern run %s --port %s -- %s ...",
                *(served.name, name, served.name, port, name),
            )
        os.register_at_fork(before=self._before_fork, after_in_child=self._after_fork)
        atexit.register(self.close)
        children = sys.modules.get("multiprocessing.util")
        if children is not None and sys.modules["multiprocessing"].parent_process() is not None:
            # Children of `multiprocessing`, such as granian's workers, may end without `atexit`.
            children.Finalize(None, self.close, exitpriority=0)
        if self._server.is_preloading:
            return
        if self._server.is_gunicorn:
            # The worker has set its handlers before it loads the application.
            self._maybe_hold_signal()
        self._start()

    def on_request(self) -> None:
        """Start the registering thread if it is not running, and intercept the stop signal. A
        request has arrived, so the server has finished setting up this process.
        """
        self.is_settled = True
        if self._thread is None or not self._thread.is_alive:
            self._start()
        if self._server.is_gunicorn:
            self._maybe_hold_signal()

    def close(self) -> None:
        """Deregister or hand over, and wait briefly for the thread."""
        self._has_ended.set()
        self._wake()
        if self._thread is not None:
            self._thread.join(_EXIT_S)

    def _reset(self) -> None:
        self.is_settled = False
        self._server = ServerProcess()
        self._thread: NativeThread | None = None
        self._main_thread: int | None = None
        """Known once a handler has been set, which succeeds only in the main thread."""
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
        if self._can_drain and self._handler is None and signal.getsignal(NUDGE) is signal.SIG_DFL:
            self._maybe_handle(NUDGE, self._on_nudge)
        self._thread = NativeThread(partial(self._run, listening_at(self._listen)), "ssgovern wsgi")

    def _before_fork(self) -> None:
        if self._server.is_gunicorn:
            self._is_master = self._server.is_preloading
        elif not self._is_serving and not self.is_settled:
            self._is_master = listening_at(self._listen) is not None
            if self._is_master:
                self.close()

    def _after_fork(self) -> None:
        is_worker, self._is_master = self._is_master, False
        if signal.getsignal(signal.SIGTERM) == self._on_signal:
            signal.signal(signal.SIGTERM, self._handler)
        if signal.getsignal(NUDGE) == self._on_nudge:
            signal.signal(NUDGE, signal.SIG_DFL)
        self._reset()
        if is_worker:
            self._inherited = signal.getsignal(signal.SIGTERM)
            self._start()

    def _maybe_handle(self, number: int, handler: Callable[[int, FrameType | None], None]) -> bool:
        """Set a signal's handler; return False outside the main thread, where that fails."""
        try:
            signal.signal(number, handler)
        except ValueError:
            return False
        self._main_thread = thread_id()
        return True

    def _on_nudge(self, _number: int, _frame: FrameType | None) -> None:
        signal.signal(NUDGE, signal.SIG_DFL)
        self._maybe_hold_signal()

    def _maybe_hold_signal(self) -> None:
        handler = signal.getsignal(signal.SIGTERM)
        # A server that embeds Python has no `orig_argv`, and Python cannot see its handlers.
        is_default = handler is signal.SIG_DFL and bool(sys.orig_argv)
        if self._handler is not None or not (callable(handler) or is_default):
            return
        self._handler = handler
        if not self._maybe_handle(signal.SIGTERM, self._on_signal):
            self._handler = None
        elif self._server.is_gunicorn:
            # Setting a handler has undone gunicorn's choice not to interrupt system calls.
            signal.siginterrupt(signal.SIGTERM, False)  # noqa: FBT003

    def _on_signal(self, number: int, frame: FrameType | None) -> None:
        now_s = time.monotonic()
        if self._signalled_s is None:
            self._signalled_s = now_s
        if not self._is_drained and self._is_serving and now_s <= self._signalled_s + _ECHO_S:
            self._wake()
            return
        self._is_drained = self._is_drained or not self._is_serving
        if callable(self._handler):
            self._handler(number, frame)
        else:
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)

    def _run(self, port: ListeningSocket | None) -> None:
        started_s, has_warned, is_gunicorn = time.monotonic(), False, self._server.is_gunicorn
        while not wait_for(self._has_ended, _WORKER_POLL_S if port and is_gunicorn else _POLL_S):
            # Register only if two polls in a row find the listening socket. The server's master
            # process must not register, but `_before_fork` can tell that this process is the master
            # only when it forks. A master forks just after it starts listening, so the second poll
            # leaves time for that.
            before, port = port, port if port and is_gunicorn else listening_at(self._listen)
            if before is not None and port is not None and self._is_worker_set_up():
                self._serve(port)
                return
            waited_s = time.monotonic() - started_s
            if port is None and waited_s > LISTENS_WITHIN_S and not has_warned:
                has_warned = self._served.warn_of_other_port(_logger, self._listen)
            if port is None and waited_s > LOOK_S:
                return
        if port is not None and is_gunicorn:
            # This worker ends early, but must still renew or end its predecessor's handover.
            self._serve(port)

    def _is_worker_set_up(self) -> bool:
        """Whether a worker of gunicorn has set its handlers, and so has let gevent patch it."""
        handler = signal.getsignal(signal.SIGTERM)
        return not self._server.is_gunicorn or (callable(handler) and handler != self._inherited)

    def _serve(self, port: ListeningSocket) -> None:
        served = self._served
        self._is_serving = True
        try:
            if signal.getsignal(NUDGE) == self._on_nudge:
                self._signal_main_thread(NUDGE)
            if not self._has_ended.is_set():
                served.governor.load_guard_blocking(served.name, group=served.group)
            with asyncio.Runner() as runner:
                runner.get_loop().set_default_executor(NativeExecutor())
                runner.run(self._stay_registered(port))
            if self._handler is signal.SIG_DFL:
                # The signal will end the process without `atexit`.
                self._flush_reports()
        except Exception:
            # A bug in the SDK must not crash the application.
            _logger.exception("the registration of %s failed", served.name)
        finally:
            self._wake = lambda: None
            self._pass_signal_on()

    async def _stay_registered(self, port: ListeningSocket) -> None:
        woken, loop = asyncio.Event(), asyncio.get_running_loop()
        self._wake = lambda: loop.is_closed() or loop.call_soon_threadsafe(woken.set)
        async with self._auto_registration(port.address) as auto_registration:
            auto_registration.want(Status.UP)
            if self._signalled_s is None and not self._has_ended.is_set():
                await woken.wait()
            if self._signalled_s is None:
                await self._server.on_exit(auto_registration, port, has_served=self.is_settled)
                return
            drained = await self._server.on_stop_request(
                auto_registration, port, self._drain_s, self._grace_s
            )
            if drained and callable(self._handler):
                self._pass_signal_on()
                # Keep the drained instance registered until the process exits.
                while not self._has_ended.is_set():
                    await woken.wait()
                    woken.clear()

    def _pass_signal_on(self) -> None:
        was_drained, self._is_drained = self._is_drained, True
        if self._signalled_s is not None and not was_drained:
            self._signal_main_thread(signal.SIGTERM)

    def _signal_main_thread(self, number: int) -> None:
        assert self._main_thread is not None, "a handler has been set for the signal"
        signal.pthread_kill(self._main_thread, number)

    def _auto_registration(self, address: str) -> AutoRegistration:
        async def listens_at(host: str) -> bool:
            return is_reached(host, address)

        served = self._served
        return AutoRegistration(
            self._connect(),
            served.name,
            self._port,
            _logger.log,
            listens_at,
            on_rejected=self._server.fail_start,
            **served.place,
        )
