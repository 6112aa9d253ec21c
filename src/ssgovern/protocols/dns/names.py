"""The meaning of the names under `ssg.` and `consul.`. Pure."""

from __future__ import annotations

from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import NamedTuple

from ssgovern.model import DEFAULT_GROUP

OURS, CONSUL = "ssg", "consul"
_ADDRESSES = "addr"


class ServiceName(NamedTuple):
    """A name for the instances of a service. All parts are in lower case."""

    domain: str
    namespace: str
    """Empty for the port's configured namespace."""
    group: str
    service: str
    """The service name, possibly preceded by a zone or tag, as in `east.orders`.

    The resolver treats leading labels as a zone or tag only if no service has the whole name.
    """
    is_also_parent: bool = False
    """Whether longer names may exist below this one. If so, the answer must never be NXDOMAIN,
    which would deny that they exist.
    """


class OtherName(NamedTuple):
    """A name under `ssg.` or `consul.` that is not the name of a service."""

    domain: str
    exists: bool
    """True if the name exists, even if only as the parent of other names.

    A parent must not get NXDOMAIN ("no such name"), because resolvers may query a name label by
    label and give up at the first NXDOMAIN.
    """
    address: IPv4Address | IPv6Address | None = None


def meaning_of(labels: list[str], datacenter: str) -> ServiceName | OtherName | None:
    """Interpret a name; return None if it is in neither domain. All text is in lower case."""
    if not labels or labels[-1] not in (OURS, CONSUL):
        return None
    *rest, domain = labels
    if rest[1:2] == [_ADDRESSES] and len(rest) <= (2 if domain == OURS else 3):
        address = _address_in(rest[0])
        if address is not None:
            return OtherName(domain, exists=True, address=address)
    return _ours(rest) if domain == OURS else _of_consul(rest, datacenter)


def _ours(labels: list[str]) -> ServiceName | OtherName:
    if len(labels) > 2 and labels[0].startswith("_") and labels[1] in ("_tcp", "_udp"):
        labels = labels[2:]
    if len(labels) == 1:
        return ServiceName(OURS, "", DEFAULT_GROUP, labels[0], is_also_parent=True)
    if len(labels) < 3:
        return OtherName(OURS, exists=True)
    *service, group, namespace = labels
    return ServiceName(OURS, namespace, group, ".".join(service))


def _of_consul(labels: list[str], datacenter: str) -> ServiceName | OtherName:
    # Only our datacenter's name is dropped, so a name in another datacenter does not exist.
    own = datacenter.split(".")
    if labels[-len(own) :] == own:
        labels = labels[: -len(own)]
    if len(labels) == 2 and all(label.startswith("_") for label in labels):
        labels = [*labels, "service"]
    if len(labels) < 2 or labels[-1] != "service":
        return OtherName(CONSUL, exists=labels in ([], ["service"], [_ADDRESSES]))
    service = labels[:-1]
    if len(service) == 2 and all(label.startswith("_") for label in service):
        name, tag = (label[1:] for label in service)
        service = [name] if tag == "tcp" else [tag, name]
    return ServiceName(CONSUL, "", DEFAULT_GROUP, ".".join(service))


def name_of(address: IPv4Address | IPv6Address, domain: str) -> str:
    """Return the name by which an SRV record refers to an address."""
    return f"{address.packed.hex()}.{_ADDRESSES}.{domain}"


def _address_in(label: str) -> IPv4Address | IPv6Address | None:
    try:
        return ip_address(bytes.fromhex(label))
    except ValueError:
        return None
