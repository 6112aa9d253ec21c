"""The console's public address, origin checks and trusted proxies.

Pure. Invariants: any client can send `X-Forwarded-For`, so it is trusted only from a configured
proxy, and only for the entries that such proxies added. `Forwarded` is never read, because a proxy
that does not support it passes the client's value through.
"""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from urllib.parse import urlsplit

from ssgovern.errors import InvalidArgumentError, PermissionDeniedError
from ssgovern.model.hosts import address_in, network_in
from ssgovern.model.origins import plain_origin


class ProxySettings:
    """The public address and the trusted proxies of one port."""

    def __init__(self, public_url: str = "", trusted_proxies: str = "") -> None:
        """Take the configured `http.public_url` and comma-separated proxy addresses or networks."""
        self._origin = public_url
        self._trusted: list[IPv4Network | IPv6Network] = [
            network_in(part) for part in trusted_proxies.split(",") if part
        ]

    @property
    def host(self) -> str:
        """The host of the public address, or an empty string if none is configured."""
        return urlsplit(self._origin).hostname or ""

    @property
    def is_secure(self) -> bool:
        """Whether browsers use HTTPS, even if a proxy forwards to this node in plain HTTP."""
        return self._origin.startswith("https:")

    def check_origin(self, headers: Mapping[str, str]) -> None:
        """Reject a cross-origin write.

        CORS alone is not enough. The preflight stops a cross-origin JSON request, but browsers skip
        the preflight for a POST that has no body.
        """
        origin = headers.get("origin")
        if origin is None or (self._origin and plain_origin(origin) == self._origin):
            return
        host = headers.get("host", "").lower()
        try:
            named = urlsplit(origin).netloc.lower()
        except ValueError:
            raise InvalidArgumentError(
                "malformed Origin: browsers send scheme, host and port; programs leave it out",
                field="origin",
            ) from None
        if host and named == host:
            return
        raise PermissionDeniedError(
            f"cross-origin writes are not allowed: this request is for {host[:100]!r} and comes "
            f"from a page of {origin[:100]!r}. If that is this console behind a proxy, set "
            "http.public_url to it",
            field="origin",
        )

    def client(self, peer: tuple[str, int], forwarded_for: str) -> tuple[str, int]:
        """Return the client's address: the last hop that is not a trusted proxy."""
        if not self.is_proxy(peer[0]):
            return peer
        for part in reversed(forwarded_for.split(",")):
            address = address_in(part.strip())
            if address is None:
                break
            peer = str(address), 0
            if not self._trusts(address):
                break
        return peer

    def is_proxy(self, address: str) -> bool:
        """Return whether an address is that of a trusted proxy."""
        return bool(self._trusted) and self._trusts(address_in(address))

    def _trusts(self, address: IPv4Address | IPv6Address | None) -> bool:
        return address is not None and any(address in network for network in self._trusted)


def is_of_browser(headers: Mapping[str, str]) -> bool:
    """Return whether a request comes from a browser rather than a program.

    A request with the header Origin or Sec-Fetch-Site comes from a browser. But a browser sends
    neither in a same-origin read over plain HTTP (except to localhost). So Accept-Language, which
    browsers always send, also marks a browser.

    The exception is Node.js, which sends Accept-Language together with Sec-Fetch-Mode. A web page
    cannot use this exception to pass as a program: it cannot set Sec-Fetch-Mode, and browsers send
    that header only together with Sec-Fetch-Site.
    """
    return (
        "origin" in headers
        or "sec-fetch-site" in headers
        or ("accept-language" in headers and "sec-fetch-mode" not in headers)
    )


def may_be_of_anybody(name: str) -> bool:
    """Return whether a host may be a public DNS name, whose owner can point it at any address.

    The result is False for an IP address. It is also False for a name without a dot, because such a
    name belongs to the local network.
    """
    return "." in name and address_in(name) is None
