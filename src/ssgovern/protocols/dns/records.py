"""Builds the DNS records of a service in wire form, once each time the service changes. Pure."""

from __future__ import annotations

import struct
from bisect import bisect_right
from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address
from itertools import accumulate

from ssgovern.core.registry.entries import is_available
from ssgovern.errors import InvalidArgumentError
from ssgovern.model.hosts import address_in
from ssgovern.protocols.dns import messages
from ssgovern.protocols.dns.messages import THE_QUESTION, record, wire_name
from ssgovern.protocols.dns.names import CONSUL, name_of
from ssgovern.server.api.foreign.http import parse_json
from ssgovern.wire.pb import model_pb2

_SRV = struct.Struct(">HHH")
_SOA_TIMES = struct.Struct(">5I")
_WEIGHT_MAX = 65_535
_WEIGHT_WITHOUT_PORT = 100.0


class RecordSet:
    """The records of one type. Each response starts with a record chosen randomly by weight."""

    __slots__ = ("_additional", "_answers", "_sums")

    def __init__(self, weights: dict[tuple[bytes, bytes], float]) -> None:
        """`weights` maps each pair of packed DNS records to its weight.

        A pair is a record for the answer section, and one for the additional section. The second
        record may be empty.
        """
        self._answers = [answer for answer, _ in weights]
        self._additional = [additional for _, additional in weights]
        self._sums = list(accumulate(weights.values()))

    def rotated(self, draw: float) -> tuple[list[bytes], Iterable[bytes]]:
        """Return the answers and additional records, starting at a random record chosen by weight.

        `draw` is a random number in [0, 1).

        Most clients use the first address. This rotation therefore makes weights work for A and
        AAAA records too.
        """
        answers, additional = self._answers, self._additional
        first = bisect_right(self._sums, draw * self._sums[-1]) if answers else 0
        # Instances on one host have the same address record, so drop the duplicates.
        distinct = dict.fromkeys(additional[first:] + additional[:first])
        distinct.pop(b"", None)
        return answers[first:] + answers[:first], distinct


def selectors_of(instance: model_pb2.Instance, domain: str) -> list[str]:
    """Return the DNS labels with which a query can select this instance.

    In the Consul domain, these are the instance's tags. In other domains, its zone is the label.
    """
    found = instance.metadata.get("tags", "").split(",") if domain == CONSUL else [instance.zone]
    return [address.lower() for address in found if address]


def _as_registered(instance: model_pb2.Instance) -> model_pb2.Instance:
    """Return a Consul service without a port with port 0 and a weight; others unchanged.

    Such a service is stored with weight 0, so that no caller dials its placeholder port.
    """
    if instance.weight or instance.foreign.protocol != "consul":
        return instance
    try:
        document = parse_json(instance.foreign.document)
    except InvalidArgumentError:
        return instance
    if (
        not isinstance(document, dict)
        or not document.get("lacks_port")
        or "odd_address" in document
    ):
        return instance
    restored = model_pb2.Instance()
    restored.CopyFrom(instance)
    restored.port, restored.weight = 0, _WEIGHT_WITHOUT_PORT
    return restored


def records_of(
    instances: Iterable[model_pb2.Instance], type_: int, domain: str, ttl_s: int
) -> RecordSet:
    """Return the records of the available instances that answer a query of one type."""
    weights: dict[tuple[bytes, bytes], float] = {}
    aliases: dict[tuple[bytes, bytes], float] = {}
    has_address = False
    for instance in filter(is_available, map(_as_registered, instances)):
        address = address_in(instance.host)
        has_address = has_address or address is not None
        target = wire_name(instance.host if address is None else name_of(address, domain))
        if target is None:
            continue
        if type_ == messages.SRV:
            weight = min(max(round(instance.weight), 1), _WEIGHT_MAX)
            content = _SRV.pack(1, weight, instance.port) + target
            additional = b"" if address is None else address_record(target, address, ttl_s)
            into, pair = weights, (record(THE_QUESTION, type_, ttl_s, content), additional)
        elif address is None:
            into, pair = aliases, (record(THE_QUESTION, messages.CNAME, ttl_s, target), b"")
        elif type_ in (type_of(address), messages.ANY):
            into, pair = weights, (address_record(THE_QUESTION, address, ttl_s), b"")
        else:
            continue
        into[pair] = into.get(pair, 0.0) + instance.weight
    # DNS allows a name to have either address records or a single CNAME, never both.
    return RecordSet(weights) if has_address or not aliases else _OneAlias(aliases)


class _OneAlias(RecordSet):
    __slots__ = ()

    def rotated(self, draw: float) -> tuple[list[bytes], Iterable[bytes]]:
        return super().rotated(draw)[0][:1], ()


def type_of(address: IPv4Address | IPv6Address) -> int:
    """Return the record type for an address."""
    return messages.A if address.version == 4 else messages.AAAA


def address_record(name: bytes, address: IPv4Address | IPv6Address, ttl_s: int) -> bytes:
    """Pack an A or AAAA record."""
    return record(name, type_of(address), ttl_s, address.packed)


def start_of_authority(domain: str, ttl_s: int) -> bytes:
    """Pack a domain's SOA record, which limits how long resolvers cache a negative answer."""
    name = bytes([len(domain)]) + domain.encode() + b"\0"
    content = b"\x02ns" + name + b"\x0ahostmaster" + name
    return record(name, messages.SOA, ttl_s, content + _SOA_TIMES.pack(1, 3600, 600, 86400, ttl_s))
