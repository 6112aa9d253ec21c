"""Wraps an ASGI application: registers it once its server listens, and drains it on shutdown.

The `lifespan` protocol reports only startup and completed shutdown; `listening_sockets` detects
when the server starts to listen, and `graceful_shutdown` when it is told to stop. `server_loop`
stands in where a server has no `lifespan`. Requests go through `asgi_middleware`.

Invariants: the wrapper opens no connection and intercepts no signal until the server has started
the application in its worker process; a registry outage does not block startup or shutdown.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Unpack, cast

from ssgovern.asgi.graceful_shutdown import Stopping
from ssgovern.asgi.server_loop import LoopSearch
from ssgovern.errors import SsGovernError
from ssgovern.model import Status
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.client.registrations.auto_registration import DRAIN_S, AutoRegistration
from ssgovern.sdk.client.registrations.listening_sockets import (
    ListeningSocket,
    is_reached,
    listening_at,
    place_of,
)
from ssgovern.sdk.client.registry import Registry, connect
from ssgovern.sdk.hooks.app_proxy import AppProxy
from ssgovern.sdk.hooks.asgi_middleware import (
    Application,
    Message,
    Receive,
    Scope,
    Send,
    serve,
)
from ssgovern.sdk.hooks.served_service import LISTENS_WITHIN_S, Options, ServedService
from ssgovern.sdk.hooks.server_process import ServerProcess
from ssgovern.sdk.telemetry.reporter import flush_reports_soon

_logger = logging.getLogger("ssgovern.asgi")

_REQUESTS = frozenset({"http", "websocket"})
_POLL_S = 0.02
_SLOW_POLL_S = 0.5

_running: set[_Lifespan] = set()
"""The runs of this process's applications that have begun and not ended."""


def govern[A: Callable[..., Awaitable[None]]](
    app: A,
    registry: Registry | None = None,
    *,
    service: str,
    port: int | None = None,
    listen: int | str | None = None,
    drain_timeout: float = DRAIN_S,
    grace: float | None = None,
    **options: Unpack[Options],
) -> A:
    """Wrap the application so that it is an instance of `service` while its server listens.

    `port` is where callers connect; leave it out if `ss-govern run` registers the server. `listen`
    is the server's own port or Unix socket path, if that differs, as behind a proxy or in a
    container. After a stop signal, the server keeps serving until every subscriber knows that the
    instance is out of traffic (at most `drain_timeout` seconds), plus `grace` seconds. By default,
    that is 1 s for requests in flight, or up to 70 s while callers use another registry's port.
    A second signal stops it immediately. `proxies` lists the reverse proxies whose
    `X-Forwarded-For` names the client. Other arguments are as in `ssgovern.connect` and
    `Registry.register`.

    Requests obey the service's limits, and carry their lane, trace and deadline into the calls that
    they make. Without `registry`, clients such as `ssgovern.httpx.client()` use the connection
    options given here.

    The result stands for `app`: attributes, assignments and `isinstance` reach the original.
    """
    if not isinstance(registry, (Registry, type(None))):
        raise TypeError("an ASGI application needs a registry from ssgovern.connect")
    served = ServedService(registry, service, options)
    served.warn_of_django_hosts(_logger)
    if port is None or served.is_offline:
        served.identify(port)
        return cast("A", Governed(app, partial(_serve_unregistered, served, app)))
    instance = _Instance(app, registry, served, port, place_of(port, listen), drain_timeout, grace)
    return cast("A", Governed(app, instance.serve))


class Governed(AppProxy):
    """A governed ASGI application."""

    __slots__ = ()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle a request, or the lifespan protocol."""
        await self._ssgovern_serve(scope, receive, send)


async def _serve_unregistered(
    served: ServedService, app: Application, scope: Scope, receive: Receive, send: Send
) -> None:
    async def answer(message: Message) -> None:
        if message["type"].startswith("lifespan.shutdown."):
            await flush_reports_soon()
        await send(message)

    if scope["type"] in _REQUESTS:
        await serve(served, app, scope, receive, send)
    else:
        if asyncio._get_running_loop() is not None:
            served.governor.prepare_guard(served.name, group=served.group)
        await app(scope, receive, answer)


class _Instance:
    """Registers an application for each run of its server, with or without `lifespan`."""

    def __init__(
        self,
        app: Application,
        registry: Registry | None,
        served: ServedService,
        port: int,
        listen: int | str,
        drain_s: float,
        grace_s: float | None,
    ) -> None:
        self._app = app
        self._registry = registry
        self._served = served
        self._port = port
        self._listen = listen
        self._drain_s = drain_s
        self._grace_s = grace_s
        self._guarded = _REQUESTS
        self._has_lifespan = False
        self._has_served = threading.Event()
        self._without_lifespan: _Lifespan | None = None
        try:
            served.identify(port)
        except SsGovernError:
            # Do not raise here. The server's start will hit the same error and report it.
            self._guarded = frozenset()
        warn = partial(served.warn_of_other_port, _logger, listen)
        self._search = LoopSearch(listen, self._maybe_begin_without_lifespan, warn)

    def serve(self, scope: Scope, receive: Receive, send: Send) -> Awaitable[None]:
        if scope["type"] == "lifespan":
            self._has_lifespan = True
            self._search.end()
            if asyncio._get_running_loop() is not None:
                return self._live(scope, receive, send)
            _logger.error(
                "%s is not registered: the server must use asyncio or uvloop, not trio",
                self._served.name,
            )
        if not self._has_served.is_set():
            self._has_served.set()
            self._maybe_begin_without_lifespan()
        if scope["type"] in self._guarded:
            return serve(self._served, self._app, scope, receive, send)
        return self._app(scope, receive, send)

    def _maybe_begin_without_lifespan(self) -> None:
        if self._has_lifespan or self._without_lifespan is not None:
            return
        if asyncio._get_running_loop() is None or listening_at(self._listen) is None:
            return
        self._search.end()
        if any(lifespan.registers(self._served, self._listen) for lifespan in _running):
            # The program has built its application again, as for a request to itself.
            return
        try:
            self._without_lifespan = self._new_lifespan()
        except SsGovernError as error:
            _logger.error("%s is not registered: %s", self._served.name, error)
        else:
            self._without_lifespan.begin(will_end=False)

    async def _live(self, scope: Scope, receive: Receive, send: Send) -> None:
        if self._without_lifespan is not None:
            await self._without_lifespan.end()
        try:
            lifespan = self._new_lifespan()
        except SsGovernError as error:
            await receive()
            await send({"type": "lifespan.startup.failed", "message": f"ssgovern: {error}"})
            return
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
                lifespan.begin(will_end=True)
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

    def _new_lifespan(self) -> _Lifespan:
        async def listens_at(host: str) -> bool:
            return is_reached(host, lifespan.address)

        served = self._served
        auto_registration = AutoRegistration(
            connect(**served.connecting) if self._registry is None else self._registry,
            served.name,
            self._port,
            _logger.log,
            listens_at,
            owns_registry=self._registry is None,
            on_rejected=ServerProcess().fail_start,
            **served.place,
        )
        lifespan = _Lifespan(
            auto_registration, served, self._listen, self._drain_s, self._grace_s, self._has_served
        )
        return lifespan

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
        auto_registration: AutoRegistration,
        served: ServedService,
        listen: int | str,
        drain_s: float,
        grace_s: float | None,
        has_served: threading.Event,
    ) -> None:
        self._has_served = has_served
        self._auto_registration = auto_registration
        self._served = served
        self._listen = listen
        self._server = ServerProcess()
        self._drain_s = drain_s
        self._grace_s = grace_s
        self.address = ""
        """The address at which the server listens, once it does."""
        self._stop_requested = asyncio.Event()
        self._stopping = Stopping(self._stop_requested.set)
        self._task: asyncio.Task[None] | None = None

    def begin(self, *, will_end: bool) -> None:
        """Start the registration task. `will_end` is whether the server's shutdown calls `end`."""
        self._task = asyncio.create_task(self._run(will_end=will_end), name="ssgovern asgi")
        _running.add(self)
        self._task.add_done_callback(lambda _: _running.discard(self))

    def registers(self, served: ServedService, listen: int | str) -> bool:
        """Whether this run registers that service for the server at `listen`."""
        own = self._served
        return (own.name, own.group, own.connecting, self._listen) == (
            served.name,
            served.group,
            served.connecting,
            listen,
        )

    async def end(self) -> None:
        """Stop the registration task after the server has stopped listening. Idempotent."""
        task, self._task = self._task, None
        if task is not None:
            await cancelled(task)

    async def _run(self, *, will_end: bool) -> None:
        try:
            port = await self._listening()
            self.address = port.address
            # No earlier: granian restarts its loop after `lifespan`, which would undo this.
            self._stopping.hold()
            async with self._auto_registration:
                if await self._stay_registered(port) and will_end:
                    self._stopping.release()
                    # Keep the drained instance registered until `end` cancels this task.
                    await asyncio.get_running_loop().create_future()
            await flush_reports_soon()
        except Exception:
            # A bug in the SDK must not crash the application.
            _logger.exception("the registration task of %r failed", self._auto_registration)
        finally:
            self._stopping.release()

    async def _stay_registered(self, port: ListeningSocket) -> bool:
        """Register until the server is asked to stop; return whether the instance was drained."""
        auto_registration, served = self._auto_registration, self._served
        try:
            # Load the rules before registering, so that the first requests already obey them.
            await served.governor.load_guard(served.name, group=served.group)
            auto_registration.want(Status.UP)
            await self._stop_requested.wait()
        except asyncio.CancelledError:
            await self._server.on_exit(
                auto_registration, port, has_served=self._has_served.is_set()
            )
            raise
        return await self._server.on_stop_request(
            auto_registration, port, self._drain_s, self._grace_s
        )

    async def _listening(self) -> ListeningSocket:
        """Wait until the server listens and return its socket."""
        loop = asyncio.get_running_loop()
        slow_at_s = loop.time() + LISTENS_WITHIN_S
        has_warned = False
        while (port := listening_at(self._listen)) is None:
            is_late = loop.time() >= slow_at_s
            if is_late and not has_warned:
                has_warned = self._served.warn_of_other_port(_logger, self._listen)
            await asyncio.sleep(_SLOW_POLL_S if is_late else _POLL_S)
        return port
