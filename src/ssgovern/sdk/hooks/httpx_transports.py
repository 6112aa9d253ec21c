"""Chooses the httpx transport that carries an attempt, and points it at an instance.

Every attempt passes through a transport's public method, because instrumentation and test doubles
hook in there. Wherever possible the URL keeps the service's name, which they record and match.

httpx has no public way to choose a request's transport or address. This module, and no other, uses
private names for that: `Client._transport`, `Client._transport_for_url`, `HTTPTransport._pool`
and a pool's `_proxy_url`. It also sets `_keepalive_expiry` of a connection that speaks HTTP/2.
"""

from __future__ import annotations

import functools
from importlib import import_module
from operator import methodcaller
from types import ModuleType
from typing import Any

from ssgovern.sdk.calls.selection.balancing import Upstream
from ssgovern.sdk.hooks.pools import InstancePool, InstancePools
from ssgovern.sdk.hooks.proxies import warn_of_proxy
from ssgovern.sdk.rules.language.model import ConnectionPolicy

_CONNECTING = ("app", "http1", "http2", "limits", "mounts", "proxies", "proxy", "transport")
"""The options that configure connections. `app` and `proxies` exist only before httpx 0.28."""
_OWN_POOL = ("app", "limits", "transport")
"""With one of these options, the application's transport carries the calls to all instances."""


class HttpxTransports:
    """The transports of one client: those that its options define, and one for each instance."""

    def __init__(self, library: ModuleType, options: dict[str, Any], *, is_async: bool) -> None:
        """Remove the connection options from `options`, and build the transports from them."""
        self._library = library
        self._core = import_module(library.__name__.replace("httpx", "httpcore"))
        self._network = library.AsyncHTTPTransport if is_async else library.HTTPTransport
        self._direct = self._core.AsyncConnectionPool if is_async else self._core.ConnectionPool
        self._http2: Any = (
            self._core.AsyncHTTP2Connection if is_async else self._core.HTTP2Connection
        )
        self._in_process = library.MockTransport, library.ASGITransport, library.WSGITransport

        trust_env = options.get("trust_env", True)
        trust = {"verify": options.pop("verify", True), "cert": options.pop("cert", None)}
        self._tls = self.probe_tls = library.create_ssl_context(trust_env=trust_env, **trust)
        if options.get("http2"):
            # httpcore changes its context to offer HTTP/2, which probes do not support.
            self.probe_tls = library.create_ssl_context(trust_env=trust_env, **trust)
        connecting = {name: options.pop(name) for name in _CONNECTING if name in options}
        self._versions = {name: connecting[name] for name in connecting.keys() & {"http1", "http2"}}
        self.plain = (library.AsyncClient if is_async else library.Client)(
            verify=self._tls, trust_env=trust_env, **connecting
        )
        """The library's ordinary client, which holds the transports that the options define."""
        self._default = self.plain._transport
        self._is_default_given = any(connecting.get(name) is not None for name in _OWN_POOL)
        self.pools: InstancePools[Any] = InstancePools(
            self._make, methodcaller("aclose" if is_async else "close"), is_async=is_async
        )

    def ordinary(self, url: Any) -> Any:
        """Return the transport that the library would use for a URL."""
        return self.plain._transport_for_url(url)

    def given(self, url: Any, service: str) -> Any:
        """Return the application's transport for a service's URL; None to use one from `pools`.

        A transport that leads to a proxy is passed over.
        """
        transport = self.ordinary(url)
        if self._is_proxy(transport):
            if (proxy := getattr(transport._pool, "_proxy_url", None)) is not None:
                warn_of_proxy(service, proxy.host.decode())
        elif transport is not self._default:
            return transport
        is_usable = self._is_default_given and not self._is_proxy(self._default)
        return self._default if is_usable else None

    def aim(self, transport: Any, request: Any, upstream: Upstream) -> Any:
        """Return a transport that sends `request` to an instance. May change the request."""
        if isinstance(transport, self._in_process):
            return transport
        url = request.url
        name = request.extensions.setdefault("sni_hostname", url.raw_host.decode())
        if self._is_standard(transport):
            aimed = object.__new__(self._network)
            aimed._pool = _AimedPool(transport._pool, _aimed_url(self._core), upstream, name)
            return aimed
        # Only the URL can tell an unknown transport where to connect.
        request.url = url.copy_with(host=upstream.host, port=upstream.port)
        return transport

    def has_leaked(self, borrowed: InstancePool[Any]) -> bool:
        """Whether more of an instance's connections are busy than calls use them."""
        connections = borrowed.pool._pool.connections
        busy = sum(
            not (connection.is_idle() or connection.is_closed()) for connection in connections
        )
        return busy > len(borrowed.users)

    def keep_http2(self, borrowed: InstancePool[Any]) -> None:
        """Give the longer idle time to those connections that have negotiated HTTP/2."""
        for connection in borrowed.pool._pool.connections:
            if isinstance(inner := getattr(connection, "_connection", None), self._http2):
                inner._keepalive_expiry = borrowed.policy.idle_limit_s(is_lasting=True)

    def _is_standard(self, transport: Any) -> bool:
        """Whether this is the library's network transport, neither subclassed nor patched."""
        return type(transport) is self._network and len(vars(transport)) == 1

    def _is_proxy(self, transport: Any) -> bool:
        return type(transport) is self._network and type(transport._pool) is not self._direct

    def _make(self, _origin: str, _upstream: Upstream, policy: ConnectionPolicy) -> Any:
        idle_s = policy.idle_limit_s()
        limits = self._library.Limits(max_connections=policy.max, keepalive_expiry=idle_s)
        return self._network(verify=self._tls, limits=limits, **self._versions)


class _AimedPool:
    """Passes one request to a pool of httpcore, with an instance as the origin of its URL."""

    def __init__(self, pool: Any, url_class: Any, upstream: Upstream, tls_name: str) -> None:
        self._pool = pool
        self._url_class = url_class
        self._upstream = upstream
        self._tls_name = tls_name

    def handle_request(self, request: Any) -> Any:
        request.url = self._url_class(request.url, self._upstream, self._tls_name)
        return self._pool.handle_request(request)

    def handle_async_request(self, request: Any) -> Any:
        request.url = self._url_class(request.url, self._upstream, self._tls_name)
        return self._pool.handle_async_request(request)


@functools.cache
def _aimed_url(core: Any) -> Any:
    """Return the class of URLs that name a service but connect to an instance."""

    class InstanceOrigin(core.Origin):  # type: ignore[misc]
        tls_name = ""

        def __eq__(self, other: object) -> bool:
            # Services at one address must not share a connection: it is verified for one name.
            return getattr(other, "tls_name", "") == self.tls_name and super().__eq__(other)

    class AimedUrl(core.URL):  # type: ignore[misc]
        origin: Any = None

        def __init__(self, url: Any, upstream: Upstream, tls_name: str) -> None:
            self.scheme, self.host = url.scheme, url.host
            self.port, self.target = url.port, url.target
            self.origin = InstanceOrigin(url.scheme, upstream.host.encode(), upstream.port)
            self.origin.tls_name = tls_name

    return AimedUrl
