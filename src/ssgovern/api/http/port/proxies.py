"""The way from a browser to the port: the public address of the console, and proxies in between.

Pure: this module knows header values and addresses. Invariants: `X-Forwarded-For` is believed only
if a proxy sends it that the configuration names, and only the part that such proxies wrote, because
any client can send this header. `Forwarded` is never read, because a proxy that does not know it
passes on what its client wrote.
"""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_network
from urllib.parse import urlsplit

from ssgovern.errors import InvalidArgumentError, PermissionDeniedError
from ssgovern.model.hosts import address_in
from ssgovern.model.origins import plain_origin


class Outside:
    """The public address and the trusted proxies of one port."""

    def __init__(self, public_url: str = "", trusted_proxies: str = "") -> None:
        """As configured: `http.public_url`, and addresses or networks joined by commas."""
        self._origin = public_url
        self._trusted: list[IPv4Network | IPv6Network] = [
            ip_network(each) for each in trusted_proxies.split(",") if each
        ]

    @property
    def host(self) -> str:
        """The host of the public address; empty: none is configured."""
        return urlsplit(self._origin).hostname or ""

    @property
    def is_secure(self) -> bool:
        """Whether browsers reach the console by https, whatever the last proxy speaks."""
        return self._origin.startswith("https:")

    def check_origin(self, headers: Mapping[str, str]) -> None:
        """Refuse a change that a page of another origin requests.

        Before a browser sends JSON to another origin it asks, and is refused; a request without a
        body it sends without asking.
        """
        origin = headers.get("origin")
        if origin is None or (self._origin and plain_origin(origin) == self._origin):
            return
        host = headers.get("host", "").lower()
        try:
            named = urlsplit(origin).netloc.lower()
        except ValueError:
            raise InvalidArgumentError(
                "Origin is no origin: browsers send scheme, host and port; programs leave it out",
                field="origin",
            ) from None
        if host and named == host:
            return
        raise PermissionDeniedError(
            "pages of other origins change nothing here: this request is for "
            f"{host[:100]!r} and comes from a page of {origin[:100]!r}. If that is this console "
            "behind a proxy, set http.public_url to it",
            field="origin",
        )

    def client(self, peer: tuple[str, int], forwarded_for: str) -> tuple[str, int]:
        """Return the client's address: the last one on the way that is not a trusted proxy's."""
        if not self.is_proxy(peer[0]):
            return peer
        for each in reversed(forwarded_for.split(",")):
            address = address_in(each.strip())
            if address is None:
                break
            peer = str(address), 0
            if not self._trusts(address):
                break
        return peer

    def is_proxy(self, address: str) -> bool:
        """Tell whether an address is that of a trusted proxy."""
        return bool(self._trusted) and self._trusts(address_in(address))

    def _trusts(self, address: IPv4Address | IPv6Address | None) -> bool:
        return address is not None and any(address in network for network in self._trusted)


def is_of_browser(headers: Mapping[str, str]) -> bool:
    """Tell whether a browser sent a request, and no program.

    Without TLS browsers send Sec-Fetch-* to this machine only, and no Origin with what a page reads
    from its own address: but always Accept-Language. So does Node.js, with Sec-Fetch-Mode, which
    browsers never send without Sec-Fetch-Site, and pages cannot add.
    """
    return (
        "origin" in headers
        or "sec-fetch-site" in headers
        or ("accept-language" in headers and "sec-fetch-mode" not in headers)
    )


def may_be_of_anybody(name: str) -> bool:
    """Tell whether a host may be a public DNS name, which its owner can point to any address.

    An address is no name, and a name without a dot belongs to the local network.
    """
    return "." in name and address_in(name) is None
