"""Warns that a call to a service bypasses a proxy that the program chose."""

from __future__ import annotations

import functools
import logging
from urllib.parse import urlsplit
from urllib.request import getproxies

_logger = logging.getLogger("ssgovern.calls")


@functools.lru_cache(256)
def warn_of_proxy(service: str, proxy_host: str | None) -> None:
    """Log once for each service. The environment's proxy is for the internet, and gets no line."""
    if proxy_host not in {host_of(proxy_url) for proxy_url in getproxies().values()}:
        _logger.warning(
            "calls to the service %s go straight to its instances, not through the proxy at %s; "
            "to use the proxy, make these calls with an ungoverned client",
            service,
            proxy_host,
        )


def host_of(proxy: str) -> str | None:
    """Return the host of a proxy's URL, which may lack its scheme and hold a password."""
    try:
        return urlsplit(proxy if "://" in proxy else f"//{proxy}").hostname
    except ValueError:
        return None
