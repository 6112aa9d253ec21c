"""Wraps an ASGI application: it is registered from when its server listens until that has to stop.

By the protocol `lifespan` a server says that it starts and that it has stopped; `listening` and
`stopping` find out the rest. Calls pass through unchanged. Invariants: nothing uses the network or
handles a signal before the server has started the application in its own process; if the registry
is away, neither the start nor the end is delayed.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Awaitable, Callable, MutableMapping, Sequence
from typing import Any, TypeAlias, TypedDict, Unpack, cast

from ssgovern.asgi.listening import is_reached, listening_at
from ssgovern.asgi.stopping import Stopping
from ssgovern.client.connecting.credentials import TokenSource
from ssgovern.client.connecting.tls import TlsOption
from ssgovern.client.registering.presence import DRAIN_S, GRACE_S, Place, Presence
from ssgovern.client.registry import connect
from ssgovern.errors import SsGovernError
from ssgovern.model import Status
from ssgovern.runtime.tasks import cancelled

Scope: TypeAlias = MutableMapping[str, Any]
Message: TypeAlias = MutableMapping[str, Any]
Receive: TypeAlias = Callable[[], Awaitable[Message]]
Send: TypeAlias = Callable[[Message], Awaitable[None]]
Application: TypeAlias = Callable[[Scope, Receive, Send], Awaitable[None]]

_logger = logging.getLogger("ssgovern.asgi")

_LOOK_S = 0.02
_LOOK_LATER_S = 0.5
_PATIENCE_S = 10.0
"""A server that does not listen at the port after this time never will."""


class Connecting(TypedDict, total=False):
    """Arguments that `govern` passes on to `ssgovern.connect`."""

    addresses: str | Sequence[str]
    namespace: str
    client_name: str
    timeout: float
    tls: TlsOption
    token: TokenSource | None


class Options(Connecting, Place, total=False):
    """Arguments that `govern` passes on to `ssgovern.connect` and `Registry.register`."""


def govern(
    app: Application,
    *,
    service: str,
    port: int,
    listen: int | str | None = None,
    drain_timeout: float = DRAIN_S,
    grace: float = GRACE_S,
    **options: Unpack[Options],
) -> Governed:
    """Return the application, registered as an instance of `service` while its server takes calls.

    For uvicorn, hypercorn and gunicorn, with any number of workers. `port` is where callers
    connect; `listen` is the port or the Unix socket's path at which the server itself listens, if
    that is another, behind a proxy or in a container. When the server is asked to stop, it goes
    on until every subscriber knows, `drain_timeout` seconds at most, and `grace` seconds more for
    calls that are on their way; asked again, it stops at once. All else is as in `ssgovern.connect`
    and `Registry.register`.

    A server that is told not to speak `lifespan` does not start it: nothing is registered then.
    """
    if unknown := sorted(set(options) - Options.__optional_keys__):
        # Raised here, because later it would be a line in the log of a server that runs.
        raise TypeError(f"govern() got an unexpected keyword argument {unknown[0]!r}")
    return Governed(app, service, port, listen, drain_timeout, grace, options)


class Governed:
    """The wrapped application. Other attributes are the application's: `app.state`, `app.get`."""

    def __init__(
        self,
        app: Application,
        service: str,
        port: int,
        listen: int | str | None,
        drain_s: float,
        grace_s: float,
        options: Options,
    ) -> None:
        self._app = app
        self._service = service
        self._port = port
        self._listen = listen
        self._drain_s = drain_s
        self._grace_s = grace_s
        self._options = options

    def __repr__(self) -> str:
        return f"<Governed {self._service}:{self._port} {self._app!r}>"

    def __getattr__(self, name: str) -> Any:
        if name == "_app":
            # The attribute is missing while the object is copied.
            raise AttributeError(name)
        return getattr(self._app, name)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve a call, or the application's life."""
        if scope["type"] == "lifespan":
            await self._live(scope, receive, send)
        else:
            await self._app(scope, receive, send)

    async def _live(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def listens_at(host: str) -> bool:
            return is_reached(host, stay.address)

        try:
            presence = self._presence(listens_at)
        except SsGovernError as error:
            await receive()
            await send({"type": "lifespan.startup.failed", "message": f"ssgovern: {error}"})
            return
        stay = _Stay(presence, self._listen, self._drain_s, self._grace_s)
        heard: list[str] = []
        answered: list[str] = []

        async def hear() -> Message:
            message = await receive()
            heard.append(message["type"])
            if message["type"] == "lifespan.shutdown":
                await stay.end()
            return message

        async def answer(message: Message) -> None:
            answered.append(message["type"])
            if message["type"] == "lifespan.startup.complete":
                stay.begin()
            await send(message)

        try:
            try:
                await self._app(scope, hear, answer)
            except Exception as error:
                if answered:
                    raise
                # By the specification it does not speak lifespan, which is no failure.
                _logger.info("the application does not speak lifespan: %r", error)
            if not answered:
                if not heard:
                    await hear()
                await answer({"type": "lifespan.startup.complete"})
                await hear()
                await answer({"type": "lifespan.shutdown.complete"})
        finally:
            await stay.end()

    def _presence(self, listens_at: Callable[[str], Awaitable[bool]]) -> Presence:
        options = {"client_name": self._service, **self._options}
        names = sorted(Connecting.__optional_keys__ & options.keys())
        connecting = {name: options.pop(name) for name in names}
        return Presence(
            connect(**cast("Connecting", connecting)),
            self._service,
            self._port,
            _logger.log,
            listens_at,
            **cast("Place", options),
        )


class _Stay:
    """One life of the application under a server."""

    def __init__(
        self, presence: Presence, listen: int | str | None, drain_s: float, grace_s: float
    ) -> None:
        self._presence = presence
        if listen is None:
            self._listen: int | str = presence.port
        else:
            # From the environment a port is text.
            self._listen = int(listen) if str(listen).isdecimal() else listen
        self._drain_s = drain_s
        self._grace_s = grace_s
        self.address = ""
        """The address at which the server listens, once it does."""
        self._asked_to_stop = asyncio.Event()
        self._stopping = Stopping(self._asked_to_stop.set)
        self._task: asyncio.Task[None] | None = None

    def begin(self) -> None:
        """Begin: the server is about to listen."""
        self._stopping.hold()
        self._task = asyncio.create_task(self._run(), name="ssgovern asgi")

    async def end(self) -> None:
        """End: the server does not listen any more. May be called again."""
        task, self._task = self._task, None
        if task is not None:
            await cancelled(task)
            # A task that was cancelled before its first step has not done this itself.
            self._stopping.let_go()

    async def _run(self) -> None:
        try:
            self.address = await self._listening()
            if not self.address:
                return
            async with self._presence as presence:
                presence.want(Status.UP)
                await self._asked_to_stop.wait()
                await presence.drain(timeout=self._drain_s, grace=self._grace_s)
                if presence.registration is None:
                    # Another worker behind the port may be registered: its callers come here, too.
                    await asyncio.sleep(self._grace_s)
                self._stopping.let_go()
                # It is out of traffic, and stays registered until the server has finished.
                await asyncio.get_running_loop().create_future()
        except Exception:
            # A fault of our own must not take the application with it.
            _logger.exception("%r is not looked after any more", self._presence)
        finally:
            self._stopping.let_go()

    async def _listening(self) -> str:
        """Return the address at which the server listens; empty: it has to stop before it does."""
        loop = asyncio.get_running_loop()
        speak_s = loop.time() + _PATIENCE_S
        pause_s = _LOOK_S
        while not self._asked_to_stop.is_set():
            if (address := listening_at(self._listen)) is not None:
                return address
            if pause_s == _LOOK_S and loop.time() >= speak_s:
                _logger.warning(
                    "%r is not registered: process %d does not listen at %s. Give `govern` the"
                    " server's port; if callers use another one, the server's as `listen`",
                    self._presence,
                    os.getpid(),
                    self._listen,
                )
                pause_s = _LOOK_LATER_S
            await asyncio.sleep(pause_s)
        return ""
