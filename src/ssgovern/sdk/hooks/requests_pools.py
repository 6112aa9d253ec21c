"""Makes an `HTTPAdapter` connect to an instance, without changing the request's URL.

The application's own adapter sends every attempt, so its retries, TLS settings and overridden
methods apply, and test doubles see the service's name. Only its `poolmanager` is wrapped.
"""

from __future__ import annotations

import copy
from contextvars import ContextVar
from functools import partial
from time import monotonic
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

import urllib3
from requests.adapters import DEFAULT_POOLSIZE, HTTPAdapter

from ssgovern.sdk.calls.selection.balancing import Upstream
from ssgovern.sdk.rules.language.model import ConnectionPolicy


class PoolTarget(NamedTuple):
    """Requests for `host` go to `upstream`, through the pools of `manager`."""

    host: str
    upstream: Upstream
    manager: urllib3.PoolManager


AIM: ContextVar[PoolTarget | None] = ContextVar("ssgovern aim", default=None)
"""Set while an adapter sends an attempt."""


class _AimingManager:
    """Stands in for an adapter's pool manager, and behaves like it unless `AIM` is set."""

    def __init__(self, own: urllib3.PoolManager) -> None:
        self.own = own

    def __getattr__(self, name: str) -> Any:
        return getattr(self.own, name)

    def connection_from_url(self, url: str, pool_kwargs: dict[str, Any] | None = None) -> Any:
        # This is how requests before 2.32 asks.
        parts = urllib3.util.parse_url(url)
        return self.connection_from_host(parts.host, parts.port, parts.scheme, pool_kwargs)

    def connection_from_host(
        self,
        host: str | None,
        port: int | None = None,
        scheme: str | None = "http",
        pool_kwargs: dict[str, Any] | None = None,
    ) -> Any:
        aim = AIM.get()
        if aim is None or host != aim.host:
            return self.own.connection_from_host(host, port, scheme, pool_kwargs)
        if scheme == "https" and not aim.manager.connection_pool_kw.get("server_hostname"):
            pool_kwargs = {"server_hostname": host, **(pool_kwargs or {})}
        upstream = aim.upstream
        return aim.manager.connection_from_host(upstream.host, upstream.port, scheme, pool_kwargs)


class _ExpiringQueue:
    """Stands in for a pool's queue of idle connections, since urllib3 keeps them for ever."""

    def __init__(self, own: Any, idle_s: float) -> None:
        self._own = own
        self._idle_s = idle_s
        self._expiries_s: WeakKeyDictionary[Any, float] = WeakKeyDictionary()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._own, name)

    def put(self, connection: Any, *listed: Any, **named: Any) -> None:
        if connection is not None:
            self._expiries_s[connection] = monotonic() + self._idle_s
        self._own.put(connection, *listed, **named)

    def get(self, *listed: Any, **named: Any) -> Any:
        connection = self._own.get(*listed, **named)
        if connection is not None and self._expiries_s.get(connection, 0.0) <= monotonic():
            # A closed connection connects again when it sends a request.
            connection.close()
        return connection


def _expiring_pool(pool_class: Any, idle_s: float, *listed: Any, **named: Any) -> Any:
    made = pool_class(*listed, **named)
    made.pool = _ExpiringQueue(made.pool, idle_s)
    return made


def make_aimable(adapter: HTTPAdapter) -> urllib3.PoolManager:
    """Make an adapter obey `AIM`, and return the pool manager that it had."""
    manager: Any = adapter.poolmanager
    if not isinstance(manager, _AimingManager):
        adapter.poolmanager = manager = _AimingManager(manager)
    own: urllib3.PoolManager = manager.own
    return own


def instance_manager(
    adapter: HTTPAdapter, _origin: str, _upstream: Upstream, policy: ConnectionPolicy
) -> urllib3.PoolManager:
    """Return an empty pool manager with the settings of an adapter's own."""
    made = copy.copy(make_aimable(adapter))
    made.pools = urllib3.PoolManager().pools
    makers: dict[str, Any] = {
        scheme: partial(_expiring_pool, pool_class, policy.idle_limit_s())
        for scheme, pool_class in made.pool_classes_by_scheme.items()
    }
    made.pool_classes_by_scheme = makers
    settings = made.connection_pool_kw
    if settings.get("maxsize") == DEFAULT_POOLSIZE and not settings.get("block"):
        made.connection_pool_kw = {**settings, "maxsize": policy.max}
    return made


def close_manager(manager: urllib3.PoolManager) -> None:
    """Close the idle connections. `clear` alone leaves them open until their pool is collected."""
    for key in manager.pools.keys():  # noqa: SIM118 - it cannot be iterated
        manager.pools[key].close()
    manager.clear()
