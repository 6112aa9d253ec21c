"""Reads OTLP's attributes as text, and cuts long values."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Mapping, MutableSequence

from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValue
from opentelemetry.proto.resource.v1.resource_pb2 import Resource
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.ingest.batch import (
    Emitter,
    TelemetryBatch,
    service_name,
    short,
)
from ssgovern.capabilities.telemetry.log_text import cut
from ssgovern.model import DEFAULT_NAMESPACE

_PRODUCTION = ("production", "prod", "prd")
_NOT_IN_NAMES = re.compile(r"[^\w.-]+")
_LINKS_MAX = 32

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
            return [_plain(each, check) for each in value.array_value.values]
        case "kvlist_value":
            check(len(value.kvlist_value.values))
            return {each.key: _plain(each.value, check) for each in value.kvlist_value.values}
        case "bytes_value":
            return value.bytes_value.hex()
        case None:
            return None
        case name:
            return getattr(value, name)


def texts_of(attributes: Iterable[KeyValue], check: CheckCount = _any_count) -> dict[str, str]:
    """Return attributes as text."""
    return {each.key: text_of(each.value, check) for each in attributes}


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
    for each in attributes:
        if room_bytes < 16:
            break
        if each.ByteSize() > limits.TELEMETRY_VALUE_CHARS_MAX:
            each = KeyValue(
                key=short(each.key), value=AnyValue(string_value=cut(text_of(each.value, check)))
            )
        if (size := each.ByteSize() + 4) <= room_bytes:
            kept.append(each.SerializeToString())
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
        Span.Link(trace_id=e.trace_id[:16], span_id=e.span_id[:8]) for e in span.links[:_LINKS_MAX]
    ]
    del span.links[:]
    span.links.extend(links)
    room_bytes = limits.TELEMETRY_RECORD_BYTES_MAX - 4096
    # Leave room for events, which hold the stack trace.
    saved_bytes = min(sum(each.ByteSize() + 32 for each in span.events), room_bytes // 2)
    room_bytes = _cut_attributes(span.attributes, room_bytes - saved_bytes, check) + saved_bytes
    for index, event in enumerate(span.events):
        event.name = short(event.name)
        room_bytes -= len(event.name.encode()) + 24
        if room_bytes <= 0:
            del span.events[index:]
            break
        room_bytes = _cut_attributes(event.attributes, room_bytes, check)
    return span.SerializeToString()


def emitter_of(resource: Resource, namespace: str, batch: TelemetryBatch) -> tuple[Emitter, str]:
    """Return the process that sent some telemetry, and its lane, from an OTLP resource.

    The process belongs to the namespace that its attributes name, or else to `namespace`. If that
    is the default, an environment other than production gets a namespace of its own.
    """
    check = batch.check_attributes
    check(len(resource.attributes))
    texts = texts_of(resource.attributes, check)

    def first(*keys: str) -> str:
        return next((texts[key] for key in keys if texts.get(key)), "")

    if resource.ByteSize() > limits.TELEMETRY_RECORD_BYTES_MAX:
        resource = Resource(attributes=attributes_of(cut_texts(texts)))
    service = service_name(first("service.name")) or "unknown_service"
    environment = first("deployment.environment.name", "deployment.environment")
    if namespace == DEFAULT_NAMESPACE and environment.lower() not in ("", *_PRODUCTION):
        own = _NOT_IN_NAMES.sub("-", service_name(environment))
        # A token that is limited to the default namespace must keep working.
        namespace = own if batch.may_write(own, service) else namespace
    machine = short(first("host.name", "k8s.pod.name", "host.id", "container.id"))
    machine = batch.machine_of(machine)
    process = ":".join(filter(None, (machine, first("process.pid"))))
    emitter = Emitter(
        first("ssg.namespace") or namespace,
        service,
        short(first("service.instance.id") or process),
        short(first("service.version")),
        machine,
        resource.SerializeToString(),
    )
    return emitter, short(first("ssg.lane"))
