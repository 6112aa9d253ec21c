"""Turns resources in Envoy's JSON form into protobuf, with the descriptors beside this file.

An extension whose descriptor is not shipped travels as JSON in a `TypedStruct`, and Envoy parses
it. The descriptors have a pool of their own, so they clash with no other package's.
"""

from __future__ import annotations

import gzip
import json
from collections.abc import Iterable, Mapping
from functools import cache
from importlib.resources import files
from typing import Any, NamedTuple

from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory

from ssgovern.gateway.xds.resources import Json, ResourceKind

TYPE_PREFIX = "type.googleapis.com/"
_HOST = "envoy.config.route.v3.VirtualHost"
_ROUTE, _ROUTE_LIST = "envoy.config.route.v3.Route", "envoy.config.route.v3.RouteList"


@cache
def _pool() -> descriptor_pool.DescriptorPool:
    shipped = files("ssgovern.gateway.xds").joinpath("descriptors.pb.gz").read_bytes()
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString(gzip.decompress(shipped)).file:
        pool.Add(file)
    return pool


@cache
def message_class(name: str) -> Any:
    """Return the class of a message of Envoy's API. Raises KeyError if it is not shipped."""
    return message_factory.GetMessageClass(_pool().FindMessageTypeByName(name))


def encode_message(name: str, fields: Json) -> bytes:
    """Encode one message. Raises `json_format.ParseError`, which names the field."""
    message = json_format.ParseDict(
        _wrapped(fields), message_class(name)(), descriptor_pool=_pool()
    )
    return bytes(message.SerializeToString(deterministic=True))


class _EncodedHost(NamedTuple):
    fields: Json
    value: bytes
    routes: Mapping[str, bytes]
    """Each encoded route, by its JSON."""


class TableEncoder:
    """Encodes the versions of one route table. Each costs little more than its new routes."""

    def __init__(self) -> None:
        self._hosts: dict[str, _EncodedHost] = {}

    def encode(self, table: Json) -> bytes:
        """Encode a table, which must not be changed afterwards. Raises as `encode_message`."""
        # An entry without hosts has its routes in every host.
        known = {
            text: route for host in self._hosts.values() for text, route in host.routes.items()
        }
        hosts = [self._encode_host(host, known) for host in table.get("virtual_hosts", ())]
        self._hosts = {host.fields["name"]: host for host in hosts}
        # Concatenated messages merge, and repeated fields are appended.
        rest = encode_message(ResourceKind.ROUTES, {**table, "virtual_hosts": []})
        return b"".join([rest, *(host.value for host in hosts)])

    def _encode_host(self, host: Json, known: dict[str, bytes]) -> _EncodedHost:
        before = self._hosts.get(host["name"])
        if before is not None and before.fields == host:
            return before
        table = message_class(ResourceKind.ROUTES)()
        message, routes = table.virtual_hosts.add(), {}

        def add_routes(listed: Any, wanted: Iterable[Json]) -> None:
            for route in wanted:
                if (text := json.dumps(route)) not in known:
                    known[text] = encode_message(_ROUTE, route)
                routes[text] = known[text]
                listed.routes.add().MergeFromString(routes[text])

        def set_action(on_match: Any, wanted: Json) -> None:
            listed = message_class(_ROUTE_LIST)()
            add_routes(listed, wanted["action"]["typed_config"]["routes"])
            on_match.action.name = wanted["action"]["name"]
            on_match.action.typed_config.Pack(listed, deterministic=True)

        # A host has either routes, or the matcher that `route_index` makes of them.
        rest = {**host, "routes": []}
        if matcher := host.get("matcher"):
            tree = matcher["matcher_tree"]
            rest["matcher"] = {"matcher_tree": {"input": tree["input"]}}
            set_action(message.matcher.on_no_match, matcher["on_no_match"])
            for prefix, on_match in tree["prefix_match_map"]["map"].items():
                set_action(message.matcher.matcher_tree.prefix_match_map.map[prefix], on_match)
        message.MergeFromString(encode_message(_HOST, rest))
        add_routes(message, host.get("routes", ()))
        return _EncodedHost(host, table.SerializeToString(deterministic=True), routes)


@cache
def _is_shipped(type_url: str) -> bool:
    try:
        message_class(type_url.removeprefix(TYPE_PREFIX))
    except KeyError:
        return False
    return True


def _wrapped(value: Any) -> Any:
    if isinstance(value, str | int | float):
        return value
    if isinstance(value, list | tuple):
        return [_wrapped(element) for element in value]
    if not isinstance(value, Mapping):
        return value
    if "@type" not in value or _is_shipped(value["@type"]):
        return {key: _wrapped(element) for key, element in value.items()}
    fields = {key: element for key, element in value.items() if key != "@type"}
    return {
        "@type": f"{TYPE_PREFIX}xds.type.v3.TypedStruct",
        "type_url": value["@type"],
        # A Struct accepts no tuples.
        "value": json.loads(json.dumps(fields)),
    }
