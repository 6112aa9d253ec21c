"""Sessions of aiohttp whose calls are governed: the host of a URL is the name of a service.

async with ssgovern.aiohttp.session() as http, http.get("http://orders/orders/17") as response:
    order = await response.json()
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ssgovern.capabilities.rules.hooks.exchange import AnyRegistry
from ssgovern.capabilities.rules.hooks.libraries import require

require("aiohttp", needed_by="ssgovern.aiohttp")

import aiohttp

from ssgovern.capabilities.rules.hooks.aiohttp_middleware import GoverningMiddleware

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
    middlewares = (*options.pop("middlewares", ()), middleware(registry, services=services))
    return aiohttp.ClientSession(middlewares=middlewares, **options)


def middleware(
    registry: AnyRegistry | None = None, *, services: Mapping[str, str] | None = None
) -> aiohttp.ClientMiddlewareType:
    """Return only the middleware, for your own session. Put it last in `middlewares`."""
    return GoverningMiddleware(registry, services)
