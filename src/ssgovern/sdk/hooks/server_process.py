"""The server in whose process the application runs, and how a worker leaves it.

A worker that is about to be replaced must not drain: its master keeps the port open, so the
instance still serves every call. No server tells its workers the difference, so this module looks
at the master through Linux's `/proc`. Invariant: if in doubt, a stop signal drains.
"""

from __future__ import annotations

import asyncio
import logging
import math
import os
import signal
import sys
import time
from contextlib import suppress
from pathlib import Path
from types import FrameType
from typing import Any

from ssgovern.errors import SsGovernError
from ssgovern.sdk.client.registrations.auto_registration import AutoRegistration
from ssgovern.sdk.client.registrations.listening_sockets import ListeningSocket
from ssgovern.sdk.client.registrations.stop_pause import GRACE_S

_logger = logging.getLogger("ssgovern.client")

_BOOT_FAILED = 3
"""The exit code of a worker at which gunicorn and uvicorn stop, instead of starting another."""
LOOK_S = 60.0
"""How long a thread looks for the server's listening socket. The first request looks again."""
NUDGE = signal.SIGURG
"""The signal that makes the main thread run our code, which a server may otherwise never do after
loading the application. Only that thread may set signal handlers. SIGURG is ignored by default.
"""
_MASTER_CLOSES_S = 1.0
"""The time that gunicorn's master gets to close its port. systemd signals master and workers at
once, so a worker may receive its signal first.
"""
_POLL_S = 0.02
_UWSGI_MERCY_S = 60.0
"""The default of uWSGI's `worker-reload-mercy`."""


class ServerProcess:
    """Identifies the server by the callers of the constructor, so create it on the server's stack:
    while the application is imported, after a fork, or in the server's event loop.
    """

    def __init__(self) -> None:
        self._created_s = time.time()
        self._arbiter: Any = None
        """The copy of gunicorn's master object in this process."""
        self._worker: Any = None
        """gunicorn's object for this worker."""
        modules = set()
        frame: FrameType | None = sys._getframe()
        while frame is not None:
            modules.add(name := str(frame.f_globals.get("__name__")))
            if name == "gunicorn.arbiter":
                self._arbiter = frame.f_locals.get("self")
                self._worker = self._worker or frame.f_locals.get("worker")
            frame = frame.f_back
        self.packages = {name.partition(".")[0] for name in modules} | {"uwsgi"} & set(sys.modules)
        """The packages that run the application."""

    @property
    def is_gunicorn(self) -> bool:
        """Whether this is gunicorn's master or one of its workers."""
        return self._arbiter is not None

    @property
    def is_preloading(self) -> bool:
        """Whether this is gunicorn's master, which loads the application but does not serve it."""
        return self.is_gunicorn and getattr(self._arbiter, "pid", os.getpid()) == os.getpid()

    @property
    def may_fork(self) -> bool:
        """Whether this may be a master that forks its workers, and so must open no connection."""
        return self.is_preloading or "uwsgi" in self.packages

    async def on_stop_request(
        self,
        auto_registration: AutoRegistration,
        port: ListeningSocket,
        drain_s: float,
        grace_s: float | None,
    ) -> bool:
        """Hand the instance over to the next worker, or else drain it; return whether it drained.

        After a handover, end the registration at once: a later drain of the server would not reach
        it.
        """
        if self._may_be_reloading(port):
            # Hand over before the wait, so that the next worker finds the lease and ends it.
            await auto_registration.hand_over()
            if not self.is_gunicorn or await _stays_open(port):
                return False
        await auto_registration.cancel_handover()
        await auto_registration.drain(timeout=drain_s, grace=grace_s, killed_s=self._killed_s())
        if auto_registration.registration is None:
            # Another worker on the same port may be registered, so requests may still arrive.
            await asyncio.sleep(GRACE_S if grace_s is None else grace_s)
        else:
            # Another worker may have reached its last request just as the server was stopped.
            await auto_registration.cancel_handover()
        return True

    async def on_exit(
        self, auto_registration: AutoRegistration, port: ListeningSocket, *, has_served: bool
    ) -> None:
        """Hand the instance over if the worker exits unasked, as after its last allowed request.

        A worker that has served no request failed to boot, or was stopped while it started. If a
        reload stopped it, other workers follow.
        """
        was_stopped = not getattr(self._worker, "alive", True)
        if was_stopped and not has_served and self._may_be_reloading(port):
            await auto_registration.hand_over()
            if await _stays_open(port):
                return
        is_kept = _is_open_in_parent(port)
        if self.is_gunicorn:
            is_replaced = self._arbiter.cfg.max_requests > 0 if is_kept is None else is_kept
        elif (config := worker_arguments().get("config")) is not None:
            limits = (getattr(config, name, 0) for name in ("limit_max_requests", "max_requests"))
            is_replaced = bool(is_kept) and any(limits)
        else:
            return
        if is_replaced and has_served:
            await auto_registration.hand_over()
        else:
            await auto_registration.cancel_handover()

    def fail_start(self, error: SsGovernError) -> None:
        """End the server, whose token was rejected, unless this worker replaces an earlier one."""
        if self.is_gunicorn:
            is_replacement = getattr(self._worker, "age", 0) > self._arbiter.num_workers
        elif (config := worker_arguments().get("config")) is not None:
            # `multiprocessing` numbers its processes, as in `SpawnProcess-3`.
            number = sys.modules["multiprocessing"].current_process().name.rpartition("-")[2]
            is_replacement = number.isdecimal() and int(number) > getattr(config, "workers", 1)
        else:
            is_replacement = False
        if not is_replacement:
            _logger.critical("the server stops, because it cannot register: %s", error)
            # A server ignores an exception here, and answers a stop signal with exit code 0.
            os._exit(_BOOT_FAILED)

    def _killed_s(self) -> float:
        """Return the time after which the server kills a worker that it has told to stop."""
        if self.is_gunicorn:
            return float(self._arbiter.cfg.graceful_timeout)
        return _UWSGI_MERCY_S if "uwsgi" in self.packages else math.inf

    def _may_be_reloading(self, port: ListeningSocket) -> bool:
        is_kept = _is_open_in_parent(port)
        if self.is_gunicorn:
            # To stop, gunicorn closes its port first. To reload, it forks all new workers first.
            return _younger_siblings() >= self._arbiter.num_workers if is_kept is None else is_kept
        if not is_kept:
            return False
        arguments = worker_arguments()
        if "shutdown_event" in arguments:
            # To reload, hypercorn joins its workers. To stop, it polls their pipes.
            return _of_parent("wchan") == "do_wait"
        return getattr(arguments.get("config"), "should_reload", False) and self._has_code_changed()

    def _has_code_changed(self) -> bool:
        for module in list(sys.modules.values()):
            # Read the dictionary, because lazy modules import on attribute access.
            with suppress(OSError, KeyError, TypeError):
                if Path(vars(module)["__file__"]).stat().st_mtime > self._created_s:
                    return True
        return False


def worker_arguments() -> dict[str, Any]:
    """Return the arguments with which uvicorn or hypercorn spawned this worker; else nothing."""
    # A spawned worker has imported the module, and other processes should not pay for the import.
    processes = sys.modules.get("multiprocessing.process")
    return getattr(processes and processes.current_process(), "_kwargs", {})


async def _stays_open(port: ListeningSocket) -> bool:
    for _ in range(round(_MASTER_CLOSES_S / _POLL_S)):
        if (is_kept := _is_open_in_parent(port)) is not True:
            return is_kept is None
        await asyncio.sleep(_POLL_S)
    return True


def _is_open_in_parent(port: ListeningSocket) -> bool | None:
    """Return whether the parent has the socket open; None if it is another user's process."""
    try:
        descriptors = list(Path(f"/proc/{os.getppid()}/fd").iterdir())
        for descriptor in descriptors:
            with suppress(FileNotFoundError):
                if descriptor.readlink().name == f"socket:[{port.inode}]":
                    return True
    except OSError:
        return None
    return False


def _younger_siblings() -> int:
    children, own = _of_parent(f"task/{os.getppid()}/children").split(), str(os.getpid())
    return len(children) - children.index(own) - 1 if own in children else 0


def _of_parent(name: str) -> str:
    try:
        return Path(f"/proc/{os.getppid()}/{name}").read_text("ascii")
    except OSError:
        return ""
