"""Sessions of aiohttp whose calls are governed: the host of a URL is the name of a service.

async with ssgovern.aiohttp.session() as http, http.get("http://orders/orders/17") as response:
    order = await response.json()
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ssgovern.sdk.hooks.exchange import AnyRegistry
from ssgovern.sdk.hooks.libraries import require

require("aiohttp", needed_by="ssgovern.aiohttp")

import aiohttp

from ssgovern.sdk.hooks.aiohttp_connector import ExpiringConnector
from ssgovern.sdk.hooks.aiohttp_middleware import GoverningMiddleware, keep_governed

__all__ = ["middleware", "session"]


def session(
    registry: AnyRegistry | None = None,
    *,
    services: Mapping[str, str] | None = None,
    **options: Any,
) -> aiohttp.ClientSession:
    """Return an `aiohttp.ClientSession`. As always in aiohttp, a loop must be running.

    Without `registry`, the process's own connection is used. `services` maps a host to a service
    whose name does not fit into a URL, as in `{"orders": "SHOP@@Orders"}`. Other arguments are
    aiohttp's.
    """
    governing = middleware(registry, services=services)
    middlewares = (*(options.pop("middlewares", None) or ()), governing)
    if options.get("connector") is None:
        shared = options.keys() & {"loop", "ssl_shutdown_timeout"}
        options["connector"] = ExpiringConnector(**{name: options[name] for name in shared})
    made = aiohttp.ClientSession(middlewares=middlewares, **options)
    keep_governed(made, governing)
    return made


def middleware(
    registry: AnyRegistry | None = None, *, services: Mapping[str, str] | None = None
) -> aiohttp.ClientMiddlewareType:
    """Return only the middleware, for your own session.

    Put it last in the session's `middlewares`, and in those of any request that has its own. Give
    the session's connector `keepalive_timeout=1`, or a server may close a connection under a POST.
    """
    return GoverningMiddleware(registry, services)
