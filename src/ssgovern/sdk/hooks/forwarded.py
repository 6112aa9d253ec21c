"""Finds the address of a request's client behind reverse proxies.

A client can write anything into `X-Forwarded-For`, and each proxy appends the address of its peer.
So the header is read from the right, and only as far as trusted proxies have written it.
"""

from __future__ import annotations

from collections.abc import Sequence
from ipaddress import ip_address

from ssgovern.errors import InvalidArgumentError
from ssgovern.model.hosts import network_in
from ssgovern.sdk.client import arguments

_HOPS_MAX = 16


class TrustedProxies:
    """The addresses and networks whose `X-Forwarded-For` is believed."""

    def __init__(self, proxies: Sequence[str]) -> None:
        """Raises InvalidArgumentError."""
        try:
            self._networks = [network_in(text) for text in arguments.texts("proxies", proxies)]
        except ValueError as error:
            raise InvalidArgumentError(
                f"proxies: {error}; write addresses or networks, such as 10.0.0.0/8",
                field="proxies",
            ) from None

    def client(self, peer: str, forwarded_for: str | None) -> str:
        """Return the nearest address that is not a proxy's. `peer` is empty on a Unix socket."""
        hops = forwarded_for.rsplit(",", _HOPS_MAX)[-_HOPS_MAX:] if forwarded_for else []
        while hops and self._trusts(peer):
            hop = _without_port(hops.pop().strip())
            if not hop:
                break
            peer = hop
        return peer

    def _trusts(self, peer: str) -> bool:
        try:
            address = ip_address(peer)
        except ValueError:
            return not peer
        address = getattr(address, "ipv4_mapped", None) or address
        return any(address in network for network in self._networks)


def _without_port(hop: str) -> str:
    # Some load balancers append the client's port, which differs for each connection.
    if hop.startswith("["):
        return hop[1:].partition("]")[0]
    return hop.partition(":")[0] if hop.count(":") == 1 else hop
