"""Searches the instances of a node by a part of their id, or by their address.

Scans every encoded instance and decodes only those that contain the text: searches are rare, so an
index would cost more than it saves. Invariants: a page takes bounded time and returns a cursor;
results are ordered by service, with an exact id match first within a service.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from ipaddress import ip_address

from ssgovern import limits
from ssgovern.core.registry.entries import Service
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import Reach, ServiceKey, shard_of
from ssgovern.model.hosts import folded
from ssgovern.server.service.placement import ALL_SHARDS, check_holds, mask_from_wire
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.codec import key_from_wire, key_to_wire
from ssgovern.wire.pb import model_pb2, native_pb2


class SearchText:
    """A case-insensitive search text: part of an id or host, or `host:port`."""

    def __init__(self, text: str) -> None:
        self.typed = text.strip()
        self.text = self.typed.lower()
        host, port = _split(self.text)
        self._is_address = _is_address(host)
        self._host = folded(host) if self._is_address else host
        self._port = int(port) if port else 0
        self.bytes = b":" if self._is_address and ":" in self._host else self._host.encode()
        """The search text without its port, for a quick first test: an encoded instance can match
        only if it contains these bytes after lowercasing. The spellings of an IPv6 address share
        only the colon.
        """
        # Match an IP address only as a whole: 10.0.0.5 must not find 10.0.0.50 or 110.0.0.5.
        whole = rf"(?<![0-9.]){re.escape(self.text)}(?![0-9])" if self._is_address else ""
        self._part = re.compile(whole or re.escape(self.text))
        self._encoded_part = re.compile(self._part.pattern.encode())

    def matches(self, instance: model_pb2.Instance) -> bool:
        """Whether an instance's id or address matches the search text."""
        id_, host = instance.id.lower(), instance.host.lower()
        is_there = folded(host) == self._host if self._is_address else self._host in host
        if is_there and self._port in (0, instance.port):
            return True
        return self._part.search(id_) is not None

    def is_in(self, encoded: bytes) -> bool:
        """Whether an encoded instance matches by id or address, or has the text in any field."""
        encoded_lower = encoded.lower()
        if self._encoded_part.search(encoded_lower):
            return True
        return self.bytes in encoded_lower and self.matches(model_pb2.Instance.FromString(encoded))


def _split(text: str) -> tuple[str, str]:
    """Return host and port; the port is empty if there is none, or the text is not an address."""
    host, joint, port = text.rpartition(":")
    is_port = port.isascii() and port.isdigit() and len(port) <= 5
    if joint and is_port and host and (":" not in host or host[0] + host[-1] == "[]"):
        return host.strip("[]"), port
    return text.strip("[]"), ""


def _is_address(text: str) -> bool:
    try:
        ip_address(text)
    except ValueError:
        return False
    return True


def find(
    registry: RegistryService, request: native_pb2.FindInstancesRequest, reach: Reach | None
) -> native_pb2.FindInstancesResponse:
    """Return a page of the matching instances in the requested shards, limited to `reach`.

    Raises InvalidArgumentError and the errors of `check_holds`.
    """
    wanted = SearchText(request.text[: limits.NAME_CHARS_MAX])
    if not wanted.text:
        raise InvalidArgumentError("give a part of an id, or an address", field="text")
    shards = mask_from_wire(request.shards) or ALL_SHARDS
    check_holds(registry.placement, shards)
    most = min(request.page_size or limits.FIND_PAGE_MAX, limits.FIND_PAGE_MAX)
    namespace = request.namespace
    start = ServiceKey(namespace, "", "")
    if request.HasField("after"):
        after = key_from_wire(request.after)
        # Names never contain "\0", so appending it gives the smallest key after the cursor.
        start = after._replace(service=after.service + "\0")
    response = native_pb2.FindInstancesResponse()
    looked_at = 0
    for key in registry.directory.part(reach).after(start):
        if namespace and key.namespace != namespace:
            break
        shard = shard_of(*key)
        if not shards >> shard & 1:
            continue
        service = registry.state_at(shard).services[key]
        for instance in _in_service(service, wanted):
            if len(response.instances) == most:
                response.looked_at.CopyFrom(key_to_wire(key))
                return response
            response.instances.add(service=key_to_wire(key), instance=instance)
        looked_at += len(service.instances)
        if looked_at >= limits.FIND_SCAN_MAX:
            response.looked_at.CopyFrom(key_to_wire(key))
            break
    return response


def _in_service(service: Service, wanted: SearchText) -> Iterator[model_pb2.Instance]:
    named = service.instances.get(wanted.typed)
    if named is not None:
        yield model_pb2.Instance.FromString(named.encoded)
    part, entries = wanted.bytes, service.instances.values()
    # Most services contain no match. One search over all their instances' bytes finds that out ten
    # times faster than a search of each instance.
    if part not in b"".join([stored.encoded for stored in entries]).lower():
        return
    for entry in [stored for stored in entries if part in stored.encoded.lower()]:
        if entry is not named:
            instance = model_pb2.Instance.FromString(entry.encoded)
            if wanted.matches(instance):
                yield instance
