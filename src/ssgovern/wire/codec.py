"""Convert between protobuf messages and model values, including errors.

`decode` maps parse failures to InvalidArgumentError. Field values are validated by the caller.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from functools import lru_cache
from types import MappingProxyType

from google.protobuf.message import DecodeError, Message

from ssgovern.errors import InvalidArgumentError, SsGovernError, error_from_wire
from ssgovern.model import Instance, Pattern, Reach, ServiceKey, Status
from ssgovern.model.health import CheckKind, CheckState, HealthCheck
from ssgovern.wire.pb import model_pb2, native_pb2

MALFORMED = (DecodeError, UnicodeDecodeError)
"""Exceptions from parsing invalid bytes. Pure-Python protobuf (used on Alpine) raises
UnicodeDecodeError for invalid UTF-8.
"""

_STATUSES = {int(status): status for status in Status}


def decode[M: Message](kind: type[M], body: bytes) -> M:
    """Parse a body. Raises InvalidArgumentError if it is truncated, mutated or not UTF-8."""
    try:
        return kind.FromString(body)
    except MALFORMED:
        raise InvalidArgumentError(
            f"the body is not a valid {kind.DESCRIPTOR.name}", type=kind.DESCRIPTOR.name
        ) from None


def encode(message: Message) -> bytes:
    """Encode a message deterministically, with map entries sorted by key."""
    return message.SerializeToString(deterministic=True)


def key_to_wire(key: ServiceKey) -> model_pb2.ServiceKey:
    """Return a service key as a message."""
    return model_pb2.ServiceKey(namespace=key.namespace, group=key.group, service=key.service)


def key_from_wire(key: model_pb2.ServiceKey) -> ServiceKey:
    """Return a service key from a message, without validating its names."""
    return ServiceKey(key.namespace, key.group, key.service)


def reach_to_wire(reach: Reach | None) -> list[model_pb2.ServiceKey]:
    """Encode the service patterns that a request is limited to.

    If `reach` is None, the request covers all services and the list is empty.
    """
    return [] if reach is None else list(map(key_to_wire, reach.patterns))


def pattern_to_wire(pattern: Pattern) -> native_pb2.Pattern:
    """Return a pattern as a message."""
    return native_pb2.Pattern(
        namespace=pattern.namespace, group=pattern.group, prefix=pattern.prefix
    )


def pattern_from_wire(pattern: native_pb2.Pattern) -> Pattern:
    """Return a pattern from a message, without validating its names."""
    return Pattern(pattern.namespace, pattern.group, pattern.prefix)


def check_to_wire(check: HealthCheck) -> model_pb2.Check:
    """Return a health check as a message."""
    return model_pb2.Check(
        id=check.id,
        kind=model_pb2.CheckKind.Name(check.kind),
        target=check.target,
        interval_ms=check.interval_ms,
        timeout_ms=check.timeout_ms,
        method=check.method,
        headers=check.headers,
        body=check.body,
        tls=check.tls,
        tls_skip_verify=check.tls_skip_verify,
        failures_before_critical=check.failures_before_critical,
        passes_before_passing=check.passes_before_passing,
        state=model_pb2.CheckState.Name(check.state),
        output=check.output,
    )


def check_from_wire(message: model_pb2.Check) -> HealthCheck:
    """Return a health check from a message.

    An unknown kind becomes TTL, and an unknown state becomes CRITICAL.
    """
    kind, state = message.kind, message.state
    return HealthCheck(
        id=message.id,
        kind=CheckKind(kind) if 0 <= kind <= CheckKind.GRPC else CheckKind.TTL,
        target=message.target,
        interval_ms=message.interval_ms,
        timeout_ms=message.timeout_ms,
        method=message.method,
        headers=MappingProxyType(dict(sorted(message.headers.items()))),
        body=message.body,
        tls=message.tls,
        tls_skip_verify=message.tls_skip_verify,
        failures_before_critical=message.failures_before_critical,
        passes_before_passing=message.passes_before_passing,
        state=CheckState(state) if 0 <= state <= CheckState.PASSING else CheckState.CRITICAL,
        output=message.output,
    )


def instance_to_wire(instance: Instance) -> model_pb2.Instance:
    """Return an instance as a message."""
    return model_pb2.Instance(
        id=instance.id,
        host=instance.host,
        port=instance.port,
        weight=instance.weight,
        status=model_pb2.Status.Name(instance.status),
        zone=instance.zone,
        version=instance.version,
        metadata=instance.metadata,
        persistent=not instance.ephemeral,
        unhealthy=not instance.healthy,
        out_of_service=not instance.enabled,
        revision=instance.revision,
        registered_at_ms=instance.registered_at_ms,
        lease_ms=instance.lease_ms,
        checks=map(check_to_wire, instance.checks) if instance.checks else None,
    )


def instance_from_wire(message: model_pb2.Instance) -> Instance:
    """Return an instance from a message. A status this version does not know reads as DOWN."""
    status, metadata, checks = message.status, message.metadata, message.checks
    # For speed, use positional arguments and avoid `metadata.items()`: this runs for every
    # instance.
    return Instance(
        message.id,
        message.host,
        message.port,
        message.weight,
        _STATUSES.get(status, Status.DOWN),
        not message.unhealthy,
        not message.out_of_service,
        not message.persistent,
        message.zone,
        message.version,
        _shared_metadata(tuple([(key, metadata[key]) for key in sorted(metadata)])),
        message.revision,
        message.registered_at_ms,
        message.lease_ms,
        tuple(map(check_from_wire, checks)) if checks else (),
    )


@lru_cache(maxsize=256)
def _shared_metadata(pairs: tuple[tuple[str, str], ...]) -> Mapping[str, str]:
    """Return a read-only mapping that instances with equal metadata can share.

    The instances of a service often have equal metadata. Sharing halves the number of objects in a
    long instance list, which makes the garbage collector's full passes cheaper.
    """
    return MappingProxyType(dict(pairs))


def own_from_wire(message: model_pb2.Instance) -> Instance:
    """Return an instance with its registered weight and metadata, ignoring operator overrides."""
    instance = instance_from_wire(message)
    own = message.own
    if own.HasField("weight"):
        instance = replace(instance, weight=own.weight)
    if own.HasField("metadata"):
        instance = replace(instance, metadata=MappingProxyType(dict(own.metadata.pairs)))
    return instance


def error_to_wire(error: SsGovernError) -> native_pb2.Error:
    """Return an error as a message."""
    return native_pb2.Error(
        code=error.code, retry=error.retry, message=error.message, fields=error.fields
    )


def error_from_message(message: native_pb2.Error) -> SsGovernError:
    """Return the error that a message carries."""
    return error_from_wire(message.code, message.retry, message.message, dict(message.fields))
