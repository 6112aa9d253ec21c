"""Converts between instances and the nodes of Dubbo (a URL as the name) and Curator (JSON). Pure.

An instance's foreign document holds its session and the original URL or JSON. Invariants: the
original is shown only while it agrees with the instance, so a change by an operator reaches
clients; a malformed document causes no error, because any client can write one.
"""

from __future__ import annotations

import hashlib
import json
from contextlib import suppress
from typing import Any
from urllib.parse import quote, quote_plus, unquote_plus, urlsplit

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError, LimitExceededError
from ssgovern.model.hosts import without_brackets
from ssgovern.model.instance import instance_id, version_in
from ssgovern.protocols.zookeeper.paths import (
    CONSUMERS,
    NESTED,
    InstancePath,
    category_of,
    is_name,
)
from ssgovern.protocols.zookeeper.wire import LONG, Znode
from ssgovern.server.api.foreign.dubbo_weight import weight_for_dubbo
from ssgovern.server.api.foreign.http import parse_json
from ssgovern.wire.pb import model_pb2

_PROTOCOL = "zookeeper"
_WEIGHT = 100
"""The default weight, of Dubbo and of ours."""
_NO_PORT = 1
_OTHER_OWNER = 1
_DUBBO_CLASS = "org.apache.dubbo.registry.zookeeper.ZookeeperInstance"
_SPRING_CLASS = "org.springframework.cloud.zookeeper.discovery.ZookeeperInstance"
_URI_PARTS = [
    {"value": part, "variable": part.isalpha()}
    for part in ("scheme", "://", "address", ":", "port")
]

# --- from clients -------------------------------------------------------------------------


def read_node(place: InstancePath, data: bytes, owner: int) -> tuple[str, model_pb2.Instance]:
    """Return the service and the instance that a node stands for. Raises InvalidArgumentError."""
    if place.category:
        original = unquote_plus(place.name).encode()
        service, instance = _read_url(place.category, place.subject, original)
    else:
        original = data
        service, instance = place.subject, _read_json(place.name, data)
    instance.version = version_in(instance.metadata)
    instance.foreign.document = LONG.pack(owner) + original
    return service, instance


def _read_url(category: str, interface: str, url: bytes) -> tuple[str, model_pb2.Instance]:
    try:
        base, _, query = url.decode().partition("?")
        parts = urlsplit(base)
        host, port = parts.hostname, parts.port
        pairs = dict(part.partition("=")[::2] for part in query.split("&") if part)
        weight = min(max(int(pairs.get("weight", _WEIGHT)), 0), limits.WEIGHT_MAX)
    except ValueError:
        host = None
    if not host or not (port or category == CONSUMERS):
        raise InvalidArgumentError("the name is not a Dubbo URL with an address", field="path")
    pairs |= {"protocol": base.partition(":")[0], "path": parts.path[1:], "category": category}
    instance = model_pb2.Instance(host=host, port=port or _NO_PORT, metadata=pairs)
    if category == CONSUMERS:
        instance.id = f"{host}-{hashlib.sha256(url).hexdigest()[:12]}"
    else:
        # One port can serve several protocols, each with a URL of its own.
        suffix = "" if parts.scheme == "dubbo" else f"-{parts.scheme}"
        instance.id, instance.weight = instance_id(host, instance.port) + suffix, weight
    service = ":".join((category, interface, pairs.get("version", ""), pairs.get("group", "")))
    # A consumer may ask for every version or group, but a service's name cannot hold a star.
    return service.replace("*", "any").replace("$", NESTED), instance


def _read_json(name: str, data: bytes) -> model_pb2.Instance:
    sent = _object(parse_json(data))
    host, port = sent.get("address"), sent.get("port") or sent.get("sslPort")
    if not isinstance(host, str) or type(port) is not int or not 0 < port <= 65535:
        raise InvalidArgumentError(
            "the data is not Curator's JSON with an address and a port", field="data"
        )
    pairs = {
        key: value if isinstance(value, str) else json.dumps(value)
        for key, value in _object(_object(sent.get("payload")).get("metadata")).items()
        if value is not None
    }
    try:
        instance = model_pb2.Instance(
            id=name, host=without_brackets(host), port=port, weight=_WEIGHT, metadata=pairs
        )
    except ValueError:
        raise InvalidArgumentError("the data is not valid Unicode", field="data") from None
    if sent.get("enabled") is False or pairs.get("instance_status", "UP") != "UP":
        instance.status = model_pb2.STATUS_STOPPING
    return instance


def _object(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


# --- to clients ---------------------------------------------------------------------------


def write_node(service: str, instance: model_pb2.Instance) -> tuple[str, Znode] | None:
    """Return an instance's name and node; None if it takes no calls and so is not listed."""
    if instance.status != model_pb2.STATUS_UP or instance.unhealthy or instance.out_of_service:
        return None
    owner, original = _OTHER_OWNER, b""
    document = instance.foreign.document
    if instance.foreign.protocol == _PROTOCOL and len(document) > LONG.size:
        (owner,), original = LONG.unpack_from(document), document[LONG.size :]
    if category_of(service):
        # This is the encoding of Java's URLEncoder.
        name = quote_plus(_write_url(service, instance, original), "*").replace("~", "%7E")
        data = instance.host.encode()
    elif instance.weight:
        name = instance.id if is_name(instance.id) else quote(instance.id, "").replace(".", "%2E")
        data = _write_json(service, name, instance, original)
    else:
        return None
    version = instance.revision & 0x7FFF_FFFF
    return name, Znode(data, version, instance.revision, instance.registered_at_ms, owner)


def _agree(first: model_pb2.Instance, second: model_pb2.Instance) -> bool:
    return (first.host, first.port, first.metadata) == (second.host, second.port, second.metadata)


def _write_url(service: str, instance: model_pb2.Instance, original: bytes) -> str:
    category, interface, version, group = (*service.replace(NESTED, "$").split(":", 3), "", "")[:4]
    pairs, registered_weight = dict(instance.metadata), float(_WEIGHT)
    with suppress(InvalidArgumentError):
        _, registered = _read_url(category, interface, original)
        registered_weight = registered.weight
        if _agree(registered, instance) and registered_weight == instance.weight:
            return original.decode()
    if instance.weight != registered_weight and category != CONSUMERS:
        pairs["weight"] = str(max(round(instance.weight), 1) if instance.weight else 0)
    named = {"interface": interface, "version": version, "group": group}
    pairs = {key: value for key, value in named.items() if value} | pairs
    protocol, path = pairs.pop("protocol", "dubbo"), pairs.pop("path", interface)
    # Dubbo's URLs have no escapes, so a pair with an ampersand would be read as two.
    query = "&".join(pair for pair in map("=".join, sorted(pairs.items())) if "&" not in pair)
    return f"{protocol}://{instance_id(instance.host, instance.port)}/{path}?{query}"


def _write_json(service: str, name: str, instance: model_pb2.Instance, original: bytes) -> bytes:
    weight = weight_for_dubbo(instance)
    pairs = dict(sorted(instance.metadata.items())) | weight
    sent: dict[str, Any] = {}
    with suppress(InvalidArgumentError, LimitExceededError):
        registered = _read_json(name, original)
        if _agree(registered, instance) and not weight:
            return original
        if (registered.host, registered.port) == (instance.host, instance.port):
            sent = _object(parse_json(original))
    if not sent:
        own = {"version": instance.version, "zone": instance.zone}
        pairs = {key: value for key, value in own.items() if value} | pairs
        is_dubbo = any(key.startswith("dubbo.") for key in pairs)
        payload = {"@class": _DUBBO_CLASS if is_dubbo else _SPRING_CLASS}
        sent = {
            "name": service,
            "id": name,
            "address": instance.host,
            "port": instance.port,
            "sslPort": instance.port if pairs.get("secure") == "true" else None,
            "payload": payload | {"id": name, "name": service},
            "registrationTimeUTC": instance.registered_at_ms,
            "serviceType": "DYNAMIC",
            "uriSpec": {"parts": _URI_PARTS},
        }
    if isinstance(sent.get("payload"), dict):
        sent["payload"]["metadata"] = pairs
    return json.dumps(sent, separators=(",", ":")).encode()
