"""Parse and classify hosts and addresses. Pure; no DNS lookups.

Letter case and a trailing dot do not change a host's identity (RFC 4343, RFC 1034), but the dot
affects resolution. So hosts are compared after normalising them with `folded`, but dialled as
written.
"""

from __future__ import annotations

import ipaddress
import re
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from typing import NamedTuple

from ssgovern import limits

DEFAULT_PORT = 7420
MAPPED = IPv6Network("::ffff:0:0/96")
"""The addresses by which a socket for both families names its IPv4 peers (RFC 4291)."""

_PLAIN = re.compile(r"[A-Za-z1-9][A-Za-z0-9._-]*")
"""Matches common host names, so that they can skip the slower checks."""
_SCHEME = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://")
_PORT = re.compile(r"[0-9]{1,5}")


class Address(NamedTuple):
    """A host and port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def folded(self) -> Address:
        """The normalised form, for comparisons."""
        return Address(folded(self.host), self.port)


def folded(host: str) -> str:
    """Normalise a host for comparisons. All spellings of an IP address give the same text."""
    if host.count(":") > 1 and not host.startswith("[") and (address := address_in(host)):
        host = str(address)
    return host.lower().removesuffix(".")


def without_brackets(host: str) -> str:
    """Strip the brackets from an IPv6 address such as `[::1]`. Return other hosts unchanged."""
    if host.startswith("[") and host.endswith("]") and ":" in host:
        return host[1:-1]
    return host


def is_any(host: str) -> bool:
    """Whether a host is a wildcard address such as 0.0.0.0."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return False
    mapped = getattr(address, "ipv4_mapped", None)
    return address.is_unspecified or (mapped is not None and mapped.is_unspecified)


def is_loopback(host: str) -> bool:
    """Whether a host is a loopback address or `localhost`."""
    try:
        return ipaddress.ip_address(folded(host) if ":" in host else host).is_loopback
    except ValueError:
        return folded(host) == "localhost"


def address_in(text: str) -> IPv4Address | IPv6Address | None:
    """Parse an IP address, ignoring any port. Return None if it is invalid."""
    if text.startswith("["):
        text = text[1:].partition("]")[0]
    elif text.count(":") == 1:
        text = text.partition(":")[0]
    try:
        found = ipaddress.ip_address(text)
    except ValueError:
        return None
    return getattr(found, "ipv4_mapped", None) or found


def network_in(text: str, *, strict: bool = True) -> IPv4Network | IPv6Network:
    """Parse a network that results of `address_in` are compared with. Raises ValueError."""
    network = ipaddress.ip_network(text, strict=strict)
    if isinstance(network, IPv6Network) and network.subnet_of(MAPPED):
        return IPv4Network(
            (network.network_address.packed[-4:], network.prefixlen - MAPPED.prefixlen)
        )
    return network


def counted_as(origin: str) -> str:
    """Return the key under which per-address limits count a client.

    For IPv6 this is the /64, since one client usually controls all of it. Loopback and link-local
    addresses count individually, because many clients share their prefix.
    """
    if origin.count(":") < 2:
        return origin.partition(":")[0]
    address = address_in(origin)
    if not isinstance(address, IPv6Address):
        return origin if address is None else str(address)
    if address.is_loopback or address.is_link_local:
        return str(address)
    return str(ipaddress.IPv6Network((int(address) >> 64 << 64, 64)))


def port_in(host: str) -> str:
    """Return the port in `host:port`, or "" if there is none."""
    name, colon, port = host.rpartition(":")
    is_port = colon and _PORT.fullmatch(port) and (":" not in name or name.endswith("]"))
    return port if is_port else ""


def is_url(text: str) -> bool:
    """Whether the text looks like a URL rather than a host and port."""
    return "/" in text


def why_uncallable(host: str) -> str:
    """Explain why callers cannot connect to a host and how to fix it.

    Return an empty string if the host looks usable.
    """
    if _PLAIN.fullmatch(host):
        return ""
    if host == "*" or is_any(without_brackets(host)):
        return (
            f"host {host!r} means every address of a machine, and nobody can call that:"
            " name the address or host name at which callers reach the instance"
        )
    if is_url(host):
        return f"host {host[:80]!r} is a URL: give only the host, and the port by itself"
    if port := port_in(host):
        name = without_brackets(host.removesuffix(f":{port}"))
        return f"host {host!r} has a port in it: give {name!r} as host and {port} as port"
    return ""


def parse_address(text: str) -> Address:
    """Parse `host`, `host:port`, `[IPv6]:port` or a bare IPv6 address.

    Raises ValueError if the text is invalid. The error has a message only if the text is a URL or
    the host is too long.
    """
    text = text.strip()
    if found := _SCHEME.match(text):
        rest = text[found.end() :].partition("/")[0]
        raise ValueError(f"it is a URL: write {rest or 'host:port'}")
    if text.startswith("["):
        host, closed, rest = text[1:].partition("]")
        colon, port = rest[:1], rest[1:]
        well_formed = bool(closed) and colon in ("", ":") and ":" in host
    elif text.count(":") > 1:
        host, colon, port, well_formed = text, "", "", _is_ipv6(text)
    else:
        host, colon, port = text.partition(":")
        well_formed = True
    number = DEFAULT_PORT
    if colon:
        well_formed = well_formed and _PORT.fullmatch(port) is not None
        number = int(port) if well_formed else 0
    plain = host.isprintable() and not any(c in " /@,[]" for c in host)
    if not (well_formed and host and plain and 1 <= number <= 65535):
        raise ValueError
    if len(host) > limits.HOST_BYTES_MAX:
        raise ValueError(f"a host has at most {limits.HOST_BYTES_MAX} characters")
    return Address(host, number)


def _is_ipv6(text: str) -> bool:
    try:
        ipaddress.IPv6Address(text)
    except ValueError:
        return False
    return True
