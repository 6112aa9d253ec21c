"""Sends one HTTP request to a URL that an operator has configured. The SDK does not use this.

It uses httpx's transport without its client, which would log the URL and read `.netrc`. Redirects
are not followed, because one could lead from HTTPS to HTTP.
"""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from contextlib import closing
from typing import NamedTuple
from urllib.request import getproxies, proxy_bypass

import httpx

from ssgovern.model.hosts import is_loopback


class HttpReply(NamedTuple):
    """A response, with the start of its body."""

    status: int
    headers: Mapping[str, str]
    body: bytes


def send_request(
    url: str,
    headers: Mapping[str, str],
    body: bytes | None = None,
    *,
    tls: ssl.SSLContext,
    timeout_s: float,
    bytes_max: int,
) -> HttpReply:
    """Send a POST, or without a body a GET, through the environment's proxy if there is one.

    Raises httpx.TransportError, or ValueError if the URL or a header is not usable.
    """
    try:
        request = httpx.Request(
            "GET" if body is None else "POST",
            url,
            headers=headers,
            content=body,
            extensions={"timeout": httpx.Timeout(timeout_s).as_dict()},
        )
        transport = httpx.HTTPTransport(verify=tls, proxy=_proxy_for(request.url))
        with transport, closing(transport.handle_request(request)) as response:
            content = b""
            for chunk in response.iter_raw():
                if len(content := content + chunk) >= bytes_max:
                    break
    except (httpx.InvalidURL, httpx.UnsupportedProtocol, httpx.LocalProtocolError) as error:
        raise ValueError(str(error)) from None
    return HttpReply(response.status_code, response.headers, content[:bytes_max])


def _proxy_for(url: httpx.URL) -> httpx.Proxy | None:
    proxy = getproxies().get(url.scheme)
    if not proxy or is_loopback(url.host) or proxy_bypass(url.netloc.decode()):
        return None
    return httpx.Proxy(proxy if "://" in proxy else f"http://{proxy}")
