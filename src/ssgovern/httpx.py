"""Governed clients for the `httpx` library: the host of a URL is the name of a service.

http = ssgovern.httpx.client()
order = (await http.get("http://orders/orders/17")).json()
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, cast

from ssgovern.sdk.hooks import httpx_clients
from ssgovern.sdk.hooks.exchange import AnyRegistry
from ssgovern.sdk.hooks.libraries import require

if TYPE_CHECKING:
    import httpx

__all__ = ["blocking_client", "client"]

_library = require("httpx", needed_by="ssgovern.httpx")


def client(
    registry: AnyRegistry | None = None,
    *,
    services: Mapping[str, str] | None = None,
    **options: Any,
) -> httpx.AsyncClient:
    """Return an `httpx.AsyncClient`. It needs no running loop, and connects on first use.

    Without `registry`, the process's own connection is used. `services` maps a host to a service
    whose name does not fit into a URL, as in `{"orders": "SHOP@@Orders"}`. Other arguments are
    httpx's. Calls to services never use a proxy.
    """
    made = httpx_clients.async_client(_library, registry, services, options)
    return cast("httpx.AsyncClient", made)


def blocking_client(
    registry: AnyRegistry | None = None,
    *,
    services: Mapping[str, str] | None = None,
    **options: Any,
) -> httpx.Client:
    """Return an `httpx.Client`, which threads may share. The arguments are as in `client`."""
    made = httpx_clients.blocking_client(_library, registry, services, options)
    return cast("httpx.Client", made)
