"""Governed sessions for the `requests` library: the host of a URL is the name of a service.

http = ssgovern.requests.session()
order = http.get("http://orders/orders/17").json()
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ssgovern.sdk.hooks.exchange import AnyRegistry
from ssgovern.sdk.hooks.libraries import require

require("requests", needed_by="ssgovern.requests")

import requests
from requests.adapters import HTTPAdapter

from ssgovern.sdk.hooks.requests_adapter import GovernedSession, GoverningAdapter

__all__ = ["adapter", "session"]


def session(
    registry: AnyRegistry | None = None, *, services: Mapping[str, str] | None = None
) -> requests.Session:
    """Return a `requests.Session`, which connects on first use.

    Without `registry`, the process's own connection is used. `services` maps a host to a service
    whose name does not fit into a URL, as in `{"orders": "SHOP@@Orders"}`. Adapters that you
    mount on it send the calls, and these stay governed.
    """
    return GovernedSession(registry, services)


def adapter(
    registry: AnyRegistry | None = None,
    *,
    services: Mapping[str, str] | None = None,
    **options: Any,
) -> HTTPAdapter:
    """Return only the adapter, for mounting on your own session. `options` are `HTTPAdapter`'s."""
    return GoverningAdapter(registry, services, HTTPAdapter(**options))
