"""Converts between Nacos's instances and ours. Pure.

Invariants: no JSON null is written, because Nacos's Python client rejects it. The Nacos-only fields
of an instance (its foreign document) never cause an error if they are malformed, because any client
can write them.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError
from ssgovern.model.hosts import without_brackets
from ssgovern.model.instance import instance_id, version_in
from ssgovern.protocols.nacos.fields import Fields
from ssgovern.protocols.nacos.names import SpelledKey
from ssgovern.server.api.foreign.dubbo_weight import weight_for_dubbo
from ssgovern.server.api.foreign.http import json_bytes, parse_json
from ssgovern.server.api.foreign.instance_writer import Lifetime
from ssgovern.wire.pb import model_pb2

PROTOCOL = "nacos"
DEFAULT_CLUSTER = "DEFAULT"

_WEIGHT_FACTOR = 100.0
"""Converts a Nacos weight to ours: the default weight is 1 in Nacos and 100 here."""
_NACOS_WEIGHT_MAX = 10_000.0
_NO_PORT = 1
"""The port that is stored for an instance that registers with port 0.

Dubbo's consumers register that way, but our model does not allow port 0.
"""


class NacosExtras(NamedTuple):
    """The parts of a Nacos registration that our instances have no field for."""

    holder: str = ""
    """The gRPC connection that registered the instance."""
    weight: float = 0.0
    """The original Nacos weight, stored only if our weight cannot represent it."""
    is_portless: bool = False
    has_brackets: bool = False
    """Whether the IPv6 address was registered in brackets."""


def extras_of(instance: model_pb2.Instance) -> NacosExtras:
    """Return an instance's extras; the defaults if it has none or they are malformed."""
    foreign = instance.foreign
    if foreign.protocol != PROTOCOL or not foreign.document:
        return NacosExtras()
    try:
        values = parse_json(foreign.document)
        fields = Fields(values if isinstance(values, dict) else {})
        return NacosExtras(
            fields.text("holder"),
            fields.number("weight", 0.0),
            fields.flag("portless", default=False),
            fields.flag("brackets", default=False),
        )
    except InvalidArgumentError:
        return NacosExtras()


# --- from Nacos ---------------------------------------------------------------------------


def address_in(fields: Fields) -> tuple[str, int]:
    """Return the host and port that a request names. Raises InvalidArgumentError."""
    host = without_brackets(fields.required("ip"))
    port = fields.whole("port", 0)
    if not port and not fields.has("port"):
        fields.required("port")
    if port > 65535:
        raise InvalidArgumentError(f"port {port}: allowed are 0 to 65535", field="port")
    return host, port


def our_weight(fields: Fields) -> float:
    """Return a request's weight on our scale. Raises InvalidArgumentError."""
    weight = fields.number("weight", 1.0)
    if not 0.0 <= weight <= _NACOS_WEIGHT_MAX:
        raise InvalidArgumentError(
            f"weight {weight:g}: allowed are 0 to {_NACOS_WEIGHT_MAX:g}", field="weight"
        )
    return min(round(weight * _WEIGHT_FACTOR, 6), limits.WEIGHT_MAX)


def is_weight_capped(fields: Fields) -> bool:
    """Whether a request's weight is beyond our scale."""
    return fields.number("weight", 1.0) * _WEIGHT_FACTOR > limits.WEIGHT_MAX


def is_enabled_in(fields: Fields) -> bool:
    """Whether a request enables its instance. Clients spell the parameter in two ways."""
    return fields.flag("enabled" if fields.has("enabled") else "enable", default=True)


def read_instance(fields: Fields, holder: str = "") -> model_pb2.Instance:
    """Return the instance of a registration. Raises InvalidArgumentError.

    Our limits are checked later, by the shard's primary.
    """
    host, port = address_in(fields)
    metadata = fields.pairs("metadata")
    cluster = fields.text("clusterName", "cluster")
    weight = our_weight(fields)
    instance = model_pb2.Instance(
        id=instance_id(host, port),
        host=host,
        port=port or _NO_PORT,
        weight=weight if port else 0.0,
        # The Python client sends the string "None" if no cluster is set.
        zone="" if cluster in (DEFAULT_CLUSTER, "None") else cluster,
    )
    if metadata:
        # Fill the map afterwards, which is faster than passing it to the constructor.
        pairs = instance.metadata
        for name, value in metadata.items():
            pairs[name] = value
    if version := version_in(metadata):
        instance.version = version
    if not is_enabled_in(fields):
        instance.status = model_pb2.STATUS_STOPPING
    elif not fields.flag("healthy", default=True):
        instance.status = model_pb2.STATUS_DOWN
    is_beyond_ours = not port or weight == limits.WEIGHT_MAX
    has_brackets = host != fields.text("ip")
    if holder or is_beyond_ours or has_brackets:
        own_weight = fields.number("weight", 1.0) if is_beyond_ours else 0.0
        instance.foreign.document = _document(
            NacosExtras(holder, own_weight, not port, has_brackets)
        )
    return instance


@lru_cache(maxsize=1024)
def _document(extras: NacosExtras) -> bytes:
    named = zip(("holder", "weight", "portless", "brackets"), extras, strict=True)
    return json_bytes({name: value for name, value in named if value})


def with_probe(instance: model_pb2.Instance) -> model_pb2.Instance:
    """Return a copy of a persistent instance with Nacos's default check.

    Nacos connects every 2 to 7 s, and changes the health after three equal results. The registered
    health holds until then.
    """
    probed = model_pb2.Instance()
    probed.CopyFrom(instance)
    is_down = instance.status == model_pb2.STATUS_DOWN
    if is_down:
        probed.status = model_pb2.STATUS_UP
    probed.checks.add(
        id="tcp",
        kind=model_pb2.CHECK_KIND_TCP,
        interval_ms=3_000,
        timeout_ms=1_000,
        failures_before_critical=3,
        passes_before_passing=3,
        state=model_pb2.CHECK_STATE_CRITICAL if is_down else model_pb2.CHECK_STATE_PASSING,
    )
    return probed


class HeartbeatTimes(NamedTuple):
    """The heartbeat interval and timeouts of an instance."""

    interval_ms: int = 5_000
    lifetime: Lifetime = Lifetime(15_000, 30_000)


_USUAL = HeartbeatTimes()
_INTERVAL, _TIMEOUT = "preserved.heart.beat.interval", "preserved.heart.beat.timeout"
_REMOVAL = "preserved.ip.delete.timeout"


def beating_of(metadata: Mapping[str, str]) -> HeartbeatTimes:
    """Read the heartbeat settings from an instance's metadata. Raises InvalidArgumentError."""
    fields = Fields(metadata)
    interval_ms = fields.whole(_INTERVAL, 0) or _USUAL.interval_ms
    unhealthy_ms = fields.whole(_TIMEOUT, 0)
    remove_ms = fields.whole(_REMOVAL, 0)
    lifetime = Lifetime(
        unhealthy_ms or _USUAL.lifetime.unhealthy_after_ms,
        remove_ms or _USUAL.lifetime.remove_after_ms,
    )
    if interval_ms > min(lifetime):
        raise InvalidArgumentError(
            f"{_INTERVAL} must not exceed {_TIMEOUT} and {_REMOVAL}",
            field="metadata",
        )
    return HeartbeatTimes(interval_ms, lifetime)


# --- to Nacos -----------------------------------------------------------------------------


def is_at(instance: model_pb2.Instance, host: str, port: int) -> bool:
    """Whether Nacos clients see an instance at this address."""
    if instance.host != host:
        return False
    return port == (0 if extras_of(instance).is_portless else instance.port)


def is_portless(instance: model_pb2.Instance) -> bool:
    """Whether an instance that `read_instance` returned was registered with port 0."""
    return instance.port == _NO_PORT and not instance.weight


def is_enabled(instance: model_pb2.Instance) -> bool:
    """Whether an instance appears in the lists that clients receive."""
    return not instance.out_of_service and instance.status != model_pb2.STATUS_STOPPING


def is_healthy(instance: model_pb2.Instance) -> bool:
    """Whether an instance is healthy in Nacos's terms. A disabled instance can be healthy."""
    is_up = instance.status in (model_pb2.STATUS_UP, model_pb2.STATUS_STOPPING)
    return is_up and not instance.unhealthy


def is_ephemeral(instance: model_pb2.Instance) -> bool:
    """Whether an instance is removed when its client is gone."""
    return not instance.persistent or instance.remove_after_ms > 0


def cluster_of(instance: model_pb2.Instance) -> str:
    """Return an instance's Nacos cluster."""
    return instance.zone or DEFAULT_CLUSTER


def ip_of(instance: model_pb2.Instance) -> str:
    """Return an instance's host as it was registered."""
    host = instance.host
    return f"[{host}]" if ":" in host and extras_of(instance).has_brackets else host


def write_instance(service: SpelledKey, instance: model_pb2.Instance) -> dict[str, object]:
    """Return an instance as Nacos lists it."""
    port, weight = instance.port, round(instance.weight / _WEIGHT_FACTOR, 8)
    if port == _NO_PORT or instance.weight == limits.WEIGHT_MAX:
        extras = extras_of(instance)
        port = 0 if extras.is_portless else port
        if extras.weight > 0 and not instance.own.HasField("weight"):
            weight = extras.weight
    metadata = dict(sorted(instance.metadata.items())) | weight_for_dubbo(instance)
    if instance.version and instance.foreign.protocol != PROTOCOL:
        metadata.setdefault("version", instance.version)
    ip, cluster = ip_of(instance), cluster_of(instance)
    return {
        "instanceId": f"{ip}#{port}#{cluster}#{service.grouped}",
        "ip": ip,
        "port": port,
        "weight": weight,
        "healthy": is_healthy(instance),
        "enabled": is_enabled(instance),
        "ephemeral": is_ephemeral(instance),
        "clusterName": cluster,
        "serviceName": service.grouped,
        "metadata": metadata,
        "instanceHeartBeatInterval": _time_in(metadata, _INTERVAL, _USUAL.interval_ms),
        "instanceHeartBeatTimeOut": _time_in(metadata, _TIMEOUT, _USUAL.lifetime[0]),
        "ipDeleteTimeout": _time_in(metadata, _REMOVAL, _USUAL.lifetime[1]),
        "instanceIdGenerator": metadata.get("preserved.instance.id.generator", "simple"),
    }


def _time_in(metadata: Mapping[str, str], key: str, default_ms: int) -> int:
    text = metadata.get(key, "")
    return int(text) if text.isascii() and text.isdigit() and len(text) < 19 else default_ms
