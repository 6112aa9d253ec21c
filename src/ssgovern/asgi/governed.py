"""Wraps an ASGI application: registers it once its server listens, and drains it on shutdown.

The `lifespan` protocol reports only startup and completed shutdown; the module `listening` detects
when the server starts to listen, and `stopping` when it is told to stop. Requests go through
`asgi_middleware`.

Invariants: the wrapper opens no connection and intercepts no signal until the server has started
the application in its worker process; a registry outage does not block startup or shutdown.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Awaitable, Callable
from typing import Any, Unpack

from ssgovern.asgi.stopping import Stopping
from ssgovern.capabilities.rules.hooks.asgi_middleware import (
    Application,
    GuardedApplication,
    Message,
    Receive,
    Scope,
    Send,
)
from ssgovern.capabilities.rules.hooks.serving import Options, ServedService
from ssgovern.capabilities.telemetry.sdk.reporter import flush_reports_soon
from ssgovern.client.registering.listening import is_reached, listening_at, place_of
from ssgovern.client.registering.presence import DRAIN_S, GRACE_S, Presence
from ssgovern.client.registry import Registry, connect
from ssgovern.errors import SsGovernError
from ssgovern.model import Status
from ssgovern.runtime.tasks import cancelled

_logger = logging.getLogger("ssgovern.asgi")

_POLL_S = 0.02
_SLOW_POLL_S = 0.5
_WARN_AFTER_S = 10.0
"""Warn if the server is still not listening on the port after this long."""


def govern(
    app: Application,
    registry: Registry | None = None,
    *,
    service: str,
    port: int,
    listen: int | str | None = None,
    drain_timeout: float = DRAIN_S,
    grace: float = GRACE_S,
    **options: Unpack[Options],
) -> Governed:
    """Wrap the application so that it is an instance of `service` while its server listens.

    Works with uvicorn, hypercorn and gunicorn, with any number of workers. `port` is where callers
    connect. `listen` is the server's own port or Unix socket path, if that differs, as behind a
    proxy or in a container. After a stop signal, the server keeps serving until every subscriber
    knows that the instance is out of traffic (at most `drain_timeout` seconds), plus `grace`
    seconds for requests in flight. A second signal stops it immediately. Other arguments are as in
    `ssgovern.connect` and `Registry.register`.

    Requests obey the service's limits, and carry their lane, trace and deadline into the calls that
    they make. Without `registry`, clients such as `ssgovern.httpx.client()` use the connection
    options given here.

    If `lifespan` is disabled in the server, nothing is registered.
    """
    if not isinstance(registry, (Registry, type(None))):
        raise TypeError("an ASGI application needs a registry from ssgovern.connect")
    served = ServedService(registry, service, options)
    return Governed(app, registry, served, port, listen, drain_timeout, grace)


class Governed(GuardedApplication):
    """The wrapped application. Forwards unknown attributes, such as `state`, to the original."""

    def __init__(
        self,
        app: Application,
        registry: Registry | None,
        served: ServedService,
        port: int,
        listen: int | str | None,
        drain_s: float,
        grace_s: float,
    ) -> None:
        super().__init__(app, served)
        self._registry = registry
        self._port = port
        self._listen = listen
        self._drain_s = drain_s
        self._grace_s = grace_s
        try:
            served.identify(port)
        except SsGovernError:
            # Do not raise here. The lifespan's startup will hit the same error and report it.
            self._guarded = frozenset()

    def __repr__(self) -> str:
        return f"<Governed {self._served.name}:{self._port} {self._app!r}>"

    def __getattr__(self, name: str) -> Any:
        if name == "_app":
            # `_app` is not set yet while the object is being copied: avoid infinite recursion.
            raise AttributeError(name)
        return getattr(self._app, name)

    async def _pass_on(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "lifespan":
            await self._live(scope, receive, send)
        else:
            await self._app(scope, receive, send)

    async def _live(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def listens_at(host: str) -> bool:
            return is_reached(host, lifespan.address)

        try:
            presence = self._presence(listens_at)
        except SsGovernError as error:
            await receive()
            await send({"type": "lifespan.startup.failed", "message": f"ssgovern: {error}"})
            return
        lifespan = _Lifespan(presence, self._served, self._listen, self._drain_s, self._grace_s)
        was_open = self._registry is not None and self._registry.is_open
        received: list[str] = []
        answered: list[str] = []

        async def receive_event() -> Message:
            message = await receive()
            received.append(message["type"])
            if message["type"] == "lifespan.shutdown":
                await lifespan.end()
            return message

        async def answer(message: Message) -> None:
            answered.append(message["type"])
            if message["type"] == "lifespan.startup.complete":
                lifespan.begin()
            elif message["type"].startswith("lifespan.shutdown."):
                await self._disconnect(was_open=was_open)
            await send(message)

        try:
            try:
                await self._app(scope, receive_event, answer)
            except Exception as error:
                if answered:
                    raise
                # Per the ASGI specification, an exception before the first reply only means that
                # the application does not support lifespan.
                _logger.info("the application does not support lifespan: %r", error)
            if not answered:
                if not received:
                    await receive_event()
                await answer({"type": "lifespan.startup.complete"})
                await receive_event()
                await answer({"type": "lifespan.shutdown.complete"})
        finally:
            await lifespan.end()

    def _presence(self, listens_at: Callable[[str], Awaitable[bool]]) -> Presence:
        served = self._served
        return Presence(
            connect(**served.connecting) if self._registry is None else self._registry,
            served.name,
            self._port,
            _logger.log,
            listens_at,
            owns_registry=self._registry is None,
            **served.place,
        )

    async def _disconnect(self, *, was_open: bool) -> None:
        """Close the registry connection that governed calls use, unless the program opened it."""
        # Flush telemetry now: a server that re-raises its stop signal exits without running
        # `atexit` handlers.
        await flush_reports_soon()
        if self._registry is None:
            self._served.governor.close()
        elif not was_open and self._registry.is_open:
            await self._registry.close()


class _Lifespan:
    """One run of the application, from startup to shutdown."""

    def __init__(
        self,
        presence: Presence,
        served: ServedService,
        listen: int | str | None,
        drain_s: float,
        grace_s: float,
    ) -> None:
        self._presence = presence
        self._served = served
        self._listen = place_of(presence.port, listen)
        self._drain_s = drain_s
        self._grace_s = grace_s
        self.address = ""
        """The address at which the server listens, once it does."""
        self._stop_requested = asyncio.Event()
        self._stopping = Stopping(self._stop_requested.set)
        self._task: asyncio.Task[None] | None = None

    def begin(self) -> None:
        """Start the registration task; the server is about to listen."""
        self._stopping.hold()
        self._task = asyncio.create_task(self._run(), name="ssgovern asgi")

    async def end(self) -> None:
        """Stop the registration task after the server has stopped listening. Idempotent."""
        task, self._task = self._task, None
        if task is not None:
            await cancelled(task)
            # `_run` normally calls `release`. But a task that is cancelled before it starts runs
            # none of its code, so release here too.
            self._stopping.release()

    async def _run(self) -> None:
        try:
            self.address = await self._listening()
            if not self.address:
                return
            # Load the rules before registering, so that the first requests already obey them.
            await self._served.governor.load_guard(self._served.name, group=self._served.group)
            async with self._presence as presence:
                presence.want(Status.UP)
                await self._stop_requested.wait()
                await presence.drain(timeout=self._drain_s, grace=self._grace_s)
                if presence.registration is None:
                    # This worker is not registered, but another worker on the same port may be, so
                    # requests may still arrive here.
                    await asyncio.sleep(self._grace_s)
                self._stopping.release()
                # Keep the drained instance registered until `end` cancels this task.
                await asyncio.get_running_loop().create_future()
        except Exception:
            # A bug in the SDK must not crash the application.
            _logger.exception("the registration task of %r failed", self._presence)
        finally:
            self._stopping.release()

    async def _listening(self) -> str:
        """Wait until the server listens and return its address; empty if it is stopped first."""
        loop = asyncio.get_running_loop()
        warn_at_s = loop.time() + _WARN_AFTER_S
        pause_s = _POLL_S
        while not self._stop_requested.is_set():
            if (address := listening_at(self._listen)) is not None:
                return address
            if pause_s == _POLL_S and loop.time() >= warn_at_s:
                _logger.warning(
                    "%r is not registered: process %d does not listen at %s. Pass the server's "
                    "port to `govern` as `port`, or as `listen` if callers use a different one",
                    self._presence,
                    os.getpid(),
                    self._listen,
                )
                pause_s = _SLOW_POLL_S
            await asyncio.sleep(pause_s)
        return ""
