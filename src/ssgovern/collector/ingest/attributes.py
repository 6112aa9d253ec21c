"""Reads OTLP's attributes as text, and cuts long values."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Mapping, MutableSequence, Sequence
from typing import NamedTuple

from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValue
from opentelemetry.proto.resource.v1.resource_pb2 import Resource
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from ssgovern.capabilities.telemetry import limits
from ssgovern.collector.ingest.batch import (
    CACHED_RESOURCE_BYTES_MAX,
    Emitter,
    TelemetryBatch,
    hashed,
    service_name,
    short,
)
from ssgovern.collector.ingest.caches import sender_cache
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.sdk.telemetry.limits import TELEMETRY_VALUE_CHARS_MAX
from ssgovern.sdk.telemetry.log_text import cut

_PRODUCTION = ("production", "prod", "prd")
_NOT_IN_NAMES = re.compile(r"[^\w.-]+")
_LINKS_MAX = 32
_CACHED_POINT_BYTES_MAX = 512
"""Every export repeats its resource and its points' attributes, so the usual ones are cached."""
_ADDED_ON_THE_WAY = ("k8s.", "cloud.", "container.image.")
"""An OpenTelemetry Collector adds these once it knows the pod, which may be after an export."""

CheckCount = Callable[[int], None]
"""Counts the members of an array or map before they are read, and raises if there are too many."""


def _any_count(_count: int) -> None:
    """Accept any count. This is used for stored records, whose size is already bounded."""


def text_of(value: AnyValue, check: CheckCount = _any_count) -> str:
    """Return a string as it is, bytes in hexadecimal, and any other value as JSON."""
    plain = _plain(value, check)
    if plain is None:
        return ""
    return plain if isinstance(plain, str) else json.dumps(plain, ensure_ascii=False)


def _plain(value: AnyValue, check: CheckCount) -> object:
    match value.WhichOneof("value"):
        case "array_value":
            check(len(value.array_value.values))
            return [_plain(element, check) for element in value.array_value.values]
        case "kvlist_value":
            check(len(value.kvlist_value.values))
            return {
                attribute.key: _plain(attribute.value, check)
                for attribute in value.kvlist_value.values
            }
        case "bytes_value":
            return value.bytes_value.hex()
        case None:
            return None
        case name:
            return getattr(value, name)


def texts_of(attributes: Iterable[KeyValue], check: CheckCount = _any_count) -> dict[str, str]:
    """Return attributes as text."""
    return {attribute.key: text_of(attribute.value, check) for attribute in attributes}


def attributes_of(texts: Mapping[str, str]) -> list[KeyValue]:
    """Return the attributes whose values are not empty."""
    return [KeyValue(key=key, value=AnyValue(string_value=v)) for key, v in texts.items() if v]


def cut_texts(texts: Mapping[str, str]) -> dict[str, str]:
    """Shorten long attributes, and drop those that exceed the size limit of a stored record."""
    kept, room = {}, limits.TELEMETRY_RECORD_BYTES_MAX
    if "exception.stacktrace" in texts:
        # The exception must not be what is dropped.
        texts = {key: texts[key] for key in texts if key.startswith("exception.")} | dict(texts)
    for key, value in texts.items():
        key, value = short(key), cut(value)
        if (size := len(key) + len(value) + 6) <= room:
            kept[key] = value
            room -= size
    return kept


def _cut_attributes(
    attributes: MutableSequence[KeyValue], room_bytes: int, check: CheckCount
) -> int:
    """Cut long values and remove the attributes that do not fit; return the remaining room."""
    kept = []
    for attribute in attributes:
        if room_bytes < 16:
            break
        if attribute.ByteSize() > TELEMETRY_VALUE_CHARS_MAX:
            attribute = KeyValue(
                key=short(attribute.key),
                value=AnyValue(string_value=cut(text_of(attribute.value, check))),
            )
        if (size := attribute.ByteSize() + 4) <= room_bytes:
            kept.append(attribute.SerializeToString())
            room_bytes -= size
    del attributes[:]
    attributes.extend(map(KeyValue.FromString, kept))
    return room_bytes


def cut_span(encoded: bytes, check: CheckCount) -> bytes:
    """Shorten an encoded span so that it fits the size limit of a stored record."""
    span = Span.FromString(encoded)
    span.DiscardUnknownFields()
    span.name, span.trace_state = short(span.name), short(span.trace_state)
    span.parent_span_id = span.parent_span_id[:8]
    span.status.message = short(span.status.message)
    links = [
        Span.Link(trace_id=link.trace_id[:16], span_id=link.span_id[:8])
        for link in span.links[:_LINKS_MAX]
    ]
    del span.links[:]
    span.links.extend(links)
    room_bytes = limits.TELEMETRY_RECORD_BYTES_MAX - 4096
    # Leave room for events, which hold the stack trace.
    saved_bytes = min(
        sum(span_event.ByteSize() + 32 for span_event in span.events), room_bytes // 2
    )
    room_bytes = _cut_attributes(span.attributes, room_bytes - saved_bytes, check) + saved_bytes
    for index, event in enumerate(span.events):
        event.name = short(event.name)
        room_bytes -= len(event.name.encode()) + 24
        if room_bytes <= 0:
            del span.events[index:]
            break
        room_bytes = _cut_attributes(event.attributes, room_bytes, check)
    return span.SerializeToString()


class PointAttributes(NamedTuple):
    """The attributes of a metric's point, sorted by their keys."""

    pairs: tuple[tuple[str, str], ...]
    labels: str
    """The form for samples."""
    document: str
    """The form for applications' metrics: a JSON object without spaces."""
    is_cut: bool
    """Whether `document` lacks something."""


def labels_text(labels: Mapping[str, str]) -> str:
    """Return the labels of a sample as they are stored."""
    return short(",".join(f"{key}={labels[key]}" for key in sorted(labels)))


def point_attributes(attributes: Sequence[KeyValue], check: CheckCount) -> PointAttributes:
    """Read the attributes of a point."""
    check(count := len(attributes))
    if count <= limits.METRICS_ATTRIBUTES_MAX:
        encoded = tuple(map(KeyValue.SerializeToString, attributes[:]))
        if sum(map(len, encoded)) <= _CACHED_POINT_BYTES_MAX:
            found, nested = _cached_point(encoded)
            if nested:
                check(nested)
            return found
    return _of_point(attributes, check)


@sender_cache(16_384)
def _cached_point(encoded: tuple[bytes, ...]) -> tuple[PointAttributes, int]:
    counts: list[int] = []
    return _of_point(map(KeyValue.FromString, encoded), counts.append), sum(counts)


def _of_point(attributes: Iterable[KeyValue], check: CheckCount) -> PointAttributes:
    texts = texts_of(attributes, check)
    pairs = tuple(sorted(texts.items()))
    kept = {short(key): short(value) for key, value in pairs[: limits.METRICS_ATTRIBUTES_MAX]}
    document = json.dumps(kept, separators=(",", ":"))
    return PointAttributes(pairs, labels_text(texts), document, kept != texts)


class ResourceFields(NamedTuple):
    """What an OTLP resource says about its process."""

    namespace: str
    environment: str
    """The namespace that its environment calls for; empty in production."""
    service: str
    instance: str
    version: str
    machine: str
    pid: str
    lane: str
    encoded: bytes
    identity: int
    """A hash of the attributes that tell it from other resources, in whatever order they come."""


def resource_fields(resource: Resource, check: CheckCount) -> ResourceFields:
    """Read a resource."""
    if len(encoded := resource.SerializeToString()) > CACHED_RESOURCE_BYTES_MAX:
        return _of_resource(resource, encoded, check)
    found, count = _cached_resource(encoded)
    check(count)
    return found


@sender_cache(16_384)
def _cached_resource(encoded: bytes) -> tuple[ResourceFields, int]:
    counts: list[int] = []
    return _of_resource(Resource.FromString(encoded), encoded, counts.append), sum(counts)


def _of_resource(resource: Resource, encoded: bytes, check: CheckCount) -> ResourceFields:
    check(len(resource.attributes))
    texts = texts_of(resource.attributes, check)

    def first(*keys: str) -> str:
        return next((texts[key] for key in keys if texts.get(key)), "")

    if len(encoded) > limits.TELEMETRY_RECORD_BYTES_MAX:
        encoded = Resource(attributes=attributes_of(cut_texts(texts))).SerializeToString()
    environment = first("deployment.environment.name", "deployment.environment")
    is_production = environment.lower() in _PRODUCTION
    instance, pid = first("service.instance.id"), first("process.pid")
    if registered := first("ssg.instance"):
        # This is the form of the SDK, in which the workers of one instance stay apart.
        instance = f"{registered}#{pid}" if pid else registered
    # The resources of a Collector's receivers may differ in nothing but their pod.
    is_named = first("telemetry.sdk.name") and first("service.instance.id", "host.name")
    own = sorted(
        entry
        for entry in texts.items()
        if not (is_named and entry[0].startswith(_ADDED_ON_THE_WAY))
    )
    return ResourceFields(
        first("ssg.namespace"),
        "" if is_production else _NOT_IN_NAMES.sub("-", service_name(environment)),
        service_name(first("service.name")) or "unknown_service",
        short(instance),
        short(first("service.version")),
        short(first("host.name", "k8s.pod.name", "host.id", "container.id")),
        pid,
        short(first("ssg.lane")),
        encoded,
        hashed(repr(own).encode()),
    )


def emitter_of(
    resource: Resource, namespace: str, batch: TelemetryBatch
) -> tuple[Emitter, ResourceFields]:
    """Return the process that sent some telemetry, and the fields of its OTLP resource.

    The process belongs to the namespace that its attributes name, or else to `namespace`. If that
    is the default, an environment other than production gets a namespace of its own.
    """
    fields = resource_fields(resource, batch.check_attributes)
    named, environment, service, instance, version, machine, pid, _, encoded, _ = fields
    # A token that is limited to the default namespace must keep working.
    if namespace == DEFAULT_NAMESPACE and environment and batch.may_write(environment, service):
        namespace = environment
    machine = batch.machine_of(machine)
    instance = instance or short(":".join(filter(None, (machine, pid))))
    return Emitter(named or namespace, service, instance, version, machine, encoded), fields
