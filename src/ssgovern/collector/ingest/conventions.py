"""Finds out from a span's attributes which call it describes.

Both the old and the new semantic conventions of OpenTelemetry are understood.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import NamedTuple
from urllib.parse import urlsplit

from opentelemetry.proto.common.v1.common_pb2 import KeyValue
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from ssgovern.collector.ingest.attributes import texts_of
from ssgovern.collector.ingest.batch import service_name, short
from ssgovern.collector.ingest.caches import sender_cache
from ssgovern.model import instance_id
from ssgovern.sdk.calls.records.counts import ABANDONED, NOT_MODIFIED, STATUS_CLASSES
from ssgovern.wire.pb.otlp_views_pb2 import SpanFieldsView

SERVER, CLIENT, PRODUCER, CONSUMER = 2, 3, 4, 5

_PEER = ("service.peer.name", "peer.service")
_CLUSTER = ("upstream_cluster.name", "upstream_cluster")
_DATABASE = ("db.system.name", "db.system")
_BROKER, _TASK = "messaging.system", "celery.task_name"
_MESSAGING = ("messaging.operation.type", "messaging.operation", "messaging.operation.name")
_WAITS = ("receive", "poll", "settle")
_HOST = ("server.address", "net.peer.name", "network.peer.address", "net.peer.ip")
_PORT = ("server.port", "net.peer.port", "network.peer.port")
_HTTP_METHOD, _RPC_SYSTEM = (
    ("http.request.method", "http.method"),
    ("rpc.system", "rpc.system.name"),
)
_METHOD = (*_HTTP_METHOD, "db.operation.name", "db.operation")
_ROUTE = ("http.route", "url.template", "messaging.destination.name", "messaging.destination")
_STATUS = ("http.response.status_code", "http.status_code")
_RPC_STATUS = ("rpc.grpc.status_code", "rpc.response.status_code", "rpc.status_code")
_URL = ("url.full", "http.url")
INCOMING_KEYS = (
    *(*_METHOD, *_ROUTE, *_STATUS, *_RPC_STATUS, *_RPC_SYSTEM, *_CLUSTER),
    *("rpc.service", "rpc.method", "ssg.lane", "error.type"),
)
OUTGOING_KEYS = (*INCOMING_KEYS, *_PEER, *_DATABASE, _BROKER, _TASK, *_MESSAGING, *_HOST, *_PORT)
"""The span attributes that `call_of` reads.

Few distinct values occur in them, which is why `call_of` can cache its results.
"""


def has_key(*keys: str) -> Callable[[bytes], object]:
    """Return a function that tests whether an encoded attribute has one of these keys."""
    heads = (KeyValue(key=key).SerializeToString() for key in keys)
    return re.compile(b"|".join(map(re.escape, heads))).match


_is_url = has_key(*_URL)

_RPC_CLIENT_FAULTS = (
    *("1", "CANCELLED", "3", "INVALID_ARGUMENT", "5", "NOT_FOUND", "6", "ALREADY_EXISTS"),
    *("7", "PERMISSION_DENIED", "8", "RESOURCE_EXHAUSTED", "9", "FAILED_PRECONDITION"),
    *("10", "ABORTED", "11", "OUT_OF_RANGE", "16", "UNAUTHENTICATED"),
)
_LEFT = re.compile(
    "ClientAbort|AsyncRequestNotUsable|AbortedException|EofException|ClientDisconnect|BrokenPipe"
    "|Cancell?ed|Cancellation|AbortError|GeneratorExit"
).search
"""Finds, in `error.type`, the errors by which libraries report that the caller has left."""
_NESTED = ("array_value", "kvlist_value")
"""The kinds of nested attribute values, which are skipped.

They are slow to read, and no convention uses them to describe a call.
"""
_CACHED_BYTES_MAX = 1024


class SpanCall(NamedTuple):
    """The call that a span describes. A field is empty if the span does not give it."""

    peer: str
    address: str
    route: str
    method: str
    status_class: int
    """The class of the call's status, such as 5 for 5xx; 0 if the attributes give no status."""
    lane: str
    cluster: str
    """The upstream cluster to which Envoy passed the call."""
    is_database: bool
    is_wait: bool
    """Whether a consumer's span would cover its wait for messages, not its work on them."""
    has_caller_left: bool
    has_error_type: bool
    protocol: str
    """`http`, or the system of an RPC, such as `dubbo`, or the broker. Empty for a database."""

    def outcome_class(self, *, failed: bool, is_incoming: bool) -> int:
        """Return the status class under which the call counts. `failed` is the span's status.

        The class may be `ABANDONED`, which the caller must settle.
        """
        if not self.status_class:
            # Java's agent gives a cancelled exchange an `error.type`, but does not mark it failed.
            is_left = self.has_caller_left or (self.has_error_type and not failed)
            if is_left and self.protocol == "http":
                return ABANDONED
            return (5 if is_incoming else 0) if failed else 2
        # A client's span fails with every 4xx, and a stream's when its reader leaves.
        is_hidden = failed and self.status_class < 4 and not self.has_caller_left
        return 5 if is_hidden else self.status_class


def call_of(naming: bytes) -> SpanCall:
    """Return the call that a span describes.

    `naming` is the encoded span, reduced to the attributes that identify the call.
    """
    return _cached_call_of(naming) if len(naming) <= _CACHED_BYTES_MAX else _call_of(naming)


def _call_of(naming: bytes) -> SpanCall:
    pairs = Span.FromString(naming).attributes
    texts = texts_of(
        attribute for attribute in pairs if attribute.value.WhichOneof("value") not in _NESTED
    )

    def first(keys: tuple[str, ...]) -> str:
        return short(next((texts[key] for key in keys if texts.get(key)), ""))

    host, port, system, task = first(_HOST), first(_PORT), first(_DATABASE), first((_TASK,))
    if "://" in host:
        # A Dubbo consumer's `server.address` is the URL of its registry.
        host, port = first(_HOST[1:]), first(_PORT[1:])
    # A broker's name has no address, because its producers and consumers know different ones.
    broker = "celery" if task else first((_BROKER,))
    cluster = first(_CLUSTER)
    address = _address(host, int(port) if port.isdecimal() else None)
    peer = first(_PEER) or (system and "@".join(filter(None, (system, address)))) or broker
    rpc = "/".join(filter(None, (first(("rpc.service",)), first(("rpc.method",)))))
    protocol = first(_RPC_SYSTEM).removeprefix("apache_") or broker
    protocol = protocol or (first(_HTTP_METHOD) and "http")
    return SpanCall(
        service_name(peer),
        address,
        short(f"/{rpc}") if rpc else task or first(_ROUTE),
        "" if rpc else first(_METHOD),
        _status_class(first(_STATUS), first(_RPC_STATUS)),
        first(("ssg.lane",)),
        # Ignore an Envoy cluster whose name starts with `inbound|`. It means that Istio's sidecar
        # passed the call to the service beside it, which is not a call between two services.
        "" if cluster.startswith("inbound|") else service_name(cluster),
        bool(system),
        first(_MESSAGING) in _WAITS,
        bool(_LEFT(error_type := first(("error.type",)))),
        bool(error_type),
        "" if system else protocol,
    )


_cached_call_of = sender_cache(16_384)(_call_of)


def _status_class(http: str, rpc: str) -> int:
    if rpc:
        return 2 if rpc in ("0", "OK") else 4 if rpc in _RPC_CLIENT_FAULTS else 5
    if http == str(NOT_MODIFIED):
        return STATUS_CLASSES[NOT_MODIFIED]
    return int(http[0]) if len(http) == 3 and http[0] in "12345" else 0


def _address(host: str, port: int | None) -> str:
    return host if not host or port in (None, 80, 443) else instance_id(host, port or 0)


def address_in_url(encoded: bytes) -> str:
    """Return the address in a span's URL attribute.

    Old instrumentations of HTTP clients record the address nowhere else.
    """
    for attribute in SpanFieldsView.Span.FromString(encoded).attributes[:]:
        if _is_url(attribute):
            url = short(KeyValue.FromString(attribute).value.string_value)
            return _address_of_origin("/".join(url.split("/", 3)[:3]))
    return ""


@sender_cache(4_096)
def _address_of_origin(origin: str) -> str:
    try:
        parts = urlsplit(origin)
        return _address(parts.hostname or "", parts.port)
    except ValueError:
        return ""
