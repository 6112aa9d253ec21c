"""Builds governed clients of httpx and httpx2: the library's own client on our transport."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from functools import partial
from operator import methodcaller
from types import ModuleType
from typing import Any, Self

from ssgovern.capabilities.rules.hooks.attempts import AsyncAttempts, BlockingAttempts
from ssgovern.capabilities.rules.hooks.exchange import AnyRegistry
from ssgovern.capabilities.rules.hooks.httpcore_sockets import AsyncioBackend, InstanceBackend
from ssgovern.capabilities.rules.hooks.httpcore_stack import ConnectionStack
from ssgovern.capabilities.rules.hooks.httpx_exchange import (
    AsyncHttpxExchange,
    BlockingHttpxExchange,
    HttpxSetup,
    family_of,
)
from ssgovern.capabilities.rules.hooks.pools import InstancePools
from ssgovern.capabilities.rules.language.model import ConnectionPolicy
from ssgovern.capabilities.rules.sdk.balancing import Upstream

SERVICES = "ssgovern.services"
"""The key of the httpx request extension that maps hosts to service names. `Api` sets it."""

_OF_OTHER_HOSTS = ("http1", "http2", "limits", "mounts", "proxy", "transport")
"""The httpx options that configure connections.

They are passed to the plain client, which handles the hosts that are not services.
"""


def async_client(
    library: ModuleType,
    registry: AnyRegistry | None,
    services: Mapping[str, str] | None,
    options: dict[str, Any],
) -> Any:
    """Return the library's `AsyncClient`, governed."""
    core = family_of(library).core
    backend = AsyncioBackend(core)
    setup = _setup(library, library.AsyncClient, core.AsyncConnectionPool, backend, options)
    transport = _AsyncHttpxTransport(AsyncAttempts(registry, services), setup)
    return library.AsyncClient(transport=transport, **options)


def blocking_client(
    library: ModuleType,
    registry: AnyRegistry | None,
    services: Mapping[str, str] | None,
    options: dict[str, Any],
) -> Any:
    """Return the library's `Client`, governed."""
    core = family_of(library).core
    backend = core.SyncBackend()
    setup = _setup(library, library.Client, core.ConnectionPool, backend, options)
    transport = _BlockingHttpxTransport(BlockingAttempts(registry, services), setup)
    return library.Client(transport=transport, **options)


def library_of(client: object) -> ModuleType:
    """Return httpx or httpx2, whichever the client belongs to. Raises TypeError."""
    for name in ("httpx", "httpx2"):
        library = sys.modules.get(name)
        if library is not None and isinstance(client, (library.AsyncClient, library.Client)):
            return library
    raise TypeError(f"a client of httpx or httpx2 is needed, not {client!r}")


def _setup(
    library: ModuleType,
    client_class: Any,
    pool_class: Any,
    backend: Any,
    options: dict[str, Any],
) -> HttpxSetup:
    """Remove the connection options from `options`, and build the shared state from them."""
    core = family_of(library).core
    is_blocking = pool_class is core.ConnectionPool
    trust_env = options.get("trust_env", True)
    trust = {"verify": options.pop("verify", True), "cert": options.pop("cert", None)}
    tls = probe_tls = library.create_ssl_context(trust_env=trust_env, **trust)
    if options.get("http2"):
        # Probes need a separate TLS context. httpcore changes its context to offer HTTP/2, and
        # probes do not support HTTP/2.
        probe_tls = library.create_ssl_context(trust_env=trust_env, **trust)
    connecting = {name: options.pop(name) for name in _OF_OTHER_HOSTS if name in options}
    plain = client_class(verify=tls, trust_env=trust_env, **connecting)

    def make_pool(origin: str, upstream: Upstream, policy: ConnectionPolicy) -> Any:
        settings = {
            "ssl_context": tls,
            "keepalive_expiry": policy.idle_s,
            "http1": connecting.get("http1", True),
            "http2": connecting.get("http2", False),
            "network_backend": InstanceBackend(backend, upstream.host, upstream.port),
        }
        is_http = origin.startswith(("http:", "https:"))
        if is_blocking and is_http and not settings["http2"]:
            return ConnectionStack(core, partial(core.HTTPConnection, **settings), policy.max)
        return pool_class(max_connections=policy.max, **settings)

    pools = InstancePools(
        make_pool, methodcaller("close" if is_blocking else "aclose"), is_async=not is_blocking
    )
    unset = None if "timeout" in options else plain.timeout.as_dict()
    return HttpxSetup(family_of(library), plain, pools, unset, probe_tls)


def _name(request: Any) -> str:
    """Return the service name to look up.

    The name includes the URL's port if there is one, so a URL with a port never names a service.
    """
    url = request.url
    host: str = url.host if url.port is None else f"{url.host}:{url.port}"
    services = request.extensions.get(SERVICES)
    return host if services is None else services.get(host, host)


class _AsyncHttpxTransport:
    def __init__(self, attempts: AsyncAttempts, setup: HttpxSetup) -> None:
        self._attempts = attempts
        self._setup = setup

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    def handle_async_request(self, request: Any) -> Any:
        name = _name(request)
        return self._attempts.run(name, AsyncHttpxExchange(self._setup, request, name))

    async def aclose(self) -> None:
        await self._attempts.close()
        for pool in self._setup.pools.take_all():
            await pool.aclose()
        await self._setup.plain.aclose()


class _BlockingHttpxTransport:
    def __init__(self, attempts: BlockingAttempts, setup: HttpxSetup) -> None:
        self._attempts = attempts
        self._setup = setup

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def handle_request(self, request: Any) -> Any:
        name = _name(request)
        return self._attempts.run(name, BlockingHttpxExchange(self._setup, request, name))

    def close(self) -> None:
        for pool in self._setup.pools.take_all():
            pool.close()
        self._setup.plain.close()
