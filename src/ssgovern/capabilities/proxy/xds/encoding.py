"""Turns resources in Envoy's JSON form into protobuf, with the descriptors beside this file.

An extension whose descriptor is not shipped travels as JSON in a `TypedStruct`, and Envoy parses
it. The descriptors have a pool of their own, so they clash with no other package's.
"""

from __future__ import annotations

import gzip
import json
from collections.abc import Mapping
from functools import cache, lru_cache
from importlib.resources import files
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory

from ssgovern.capabilities.proxy.xds.resources import Json, ResourceKind

TYPE_PREFIX = "type.googleapis.com/"
_ROUTES_CACHED = 65_536


@cache
def _pool() -> descriptor_pool.DescriptorPool:
    shipped = files("ssgovern.capabilities.proxy.xds").joinpath("descriptors.pb.gz").read_bytes()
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


def encode_resource(kind: ResourceKind, resource: Json) -> bytes:
    """Encode a resource. A route table costs little more than its new routes."""
    if kind is not ResourceKind.ROUTES:
        return encode_message(kind, resource)
    # Concatenated messages merge, and repeated fields are appended.
    table = message_class(kind).FromString(encode_message(kind, {**resource, "virtual_hosts": []}))
    for host in resource.get("virtual_hosts", ()):
        pieces = [{**host, "routes": []}, *({"routes": [each]} for each in host.get("routes", ()))]
        encoded = b"".join(_piece_of_host(json.dumps(each)) for each in pieces)
        table.virtual_hosts.add().MergeFromString(encoded)
    return bytes(table.SerializeToString(deterministic=True))


@lru_cache(maxsize=_ROUTES_CACHED)
def _piece_of_host(text: str) -> bytes:
    return encode_message("envoy.config.route.v3.VirtualHost", json.loads(text))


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
        return [_wrapped(each) for each in value]
    if not isinstance(value, Mapping):
        return value
    if "@type" not in value or _is_shipped(value["@type"]):
        return {key: _wrapped(each) for key, each in value.items()}
    fields = {key: each for key, each in value.items() if key != "@type"}
    return {
        "@type": f"{TYPE_PREFIX}xds.type.v3.TypedStruct",
        "type_url": value["@type"],
        # A Struct accepts no tuples.
        "value": json.loads(json.dumps(fields)),
    }
