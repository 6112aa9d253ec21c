"""Turns an OTLP request of spans into rows, and counts the calls that the spans describe.

This is the collector's hot path: a span is stored as it arrived, apart from its secrets, and only
the attributes that name its call are decoded.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import NamedTuple

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import ResourceSpans

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.answers import CallView
from ssgovern.capabilities.telemetry.peers import EMBEDDED, WAITING
from ssgovern.collector.ingest.abandoned import CountedCalls, settled
from ssgovern.collector.ingest.addresses import AddressBook
from ssgovern.collector.ingest.attributes import cut_span, emitter_of
from ssgovern.collector.ingest.batch import (
    CELL_MIN,
    FAILED_CLASSES,
    CallHistogram,
    Emitter,
    TelemetryBatch,
    service_name,
)
from ssgovern.collector.ingest.conventions import (
    CLIENT,
    CONSUMER,
    PRODUCER,
    SERVER,
    address_in_url,
    call_of,
)
from ssgovern.collector.ingest.fields import (
    GROUP_ENCODINGS,
    GROUP_HISTOGRAM,
    GROUP_NAMES,
    TRAIT_CALL,
    TRAIT_FAILED,
    TRAIT_KIND,
)
from ssgovern.collector.ingest.instance_names import marks_in, under_registered_id
from ssgovern.collector.ingest.own_ports import calls_own_port
from ssgovern.collector.ingest.redaction import redacted, signs_in
from ssgovern.collector.ingest.span_groups import CallTraits, SpanGroup, group_spans
from ssgovern.collector.ingest.span_table import SPAN, column_of
from ssgovern.sdk.calls.records.counts import ABANDONED
from ssgovern.sdk.telemetry.messages import CallKind
from ssgovern.wire.codec import decode
from ssgovern.wire.pb.otlp_views_pb2 import EncodedSpansView

_ALL_JOINED_MAX, _UNJOINED_BITS = 100, 0b111
"""If a request has more than 100 spans, only a sample of them is used to learn addresses.

Learning an address means finding out which service is behind it, by matching a call's client span
with its server span.

The sample is the first span of each kind of call, and one in eight of the other spans. The choice
depends on the id of the call's client span, so the same calls are sampled from the caller's spans
and from the callee's spans.
"""
_SPAWNING_MS, _CONSUMING_MS = 60_000, 3_600_000
_THRESHOLD = re.compile(r"(?:^|,) *ot=(?:[^,]*;)?th:([0-9a-f]{1,14})(?:$|[;,])").search
"""Finds, in a span's `tracestate`, the share of traces that its sampler rejects."""
_WEIGHT_MAX = 1e6
_SQL_VERBS = ("select", "insert", "update", "delete", "with", "begin", "commit", "rollback")
_REDIS = ("redis", "valkey")
_PROBE = re.compile(r"(?i)(client|hello|command)\b").match
"""Finds the commands by which a driver learns what Redis supports. Their refusal is no failure."""
_PROBING = ("client setinfo", "client maint_notifications", "hello")
"""The names of such spans from the drivers that write commands in lower case."""
_POLL = "recv"
"""The name of the empty span that Python's confluent-kafka instrumentation adds to each message."""
_GO_HTTP = "go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
"""The name of Go's HTTP instrumentation, the one library whose span names supply routes.

When it wraps a whole router, it writes the route only into the span's name. The span names of other
libraries are not used as routes, because some of them hold the raw path.
"""
_GO_CANCELLED = b"context canceled"
"""Go names a cancellation only in the message of the span's status."""
_REACTOR_CLIENT, _NETTY = "io.opentelemetry.reactor-netty-1.0", "io.opentelemetry.netty-4.1"
"""Spring's blocking clients cancel their exchange with Reactor Netty once they have the response,
so Java's agent calls every answered call cancelled. A reactive server's cancellations are real.
"""
_CALLER, _CALLEE = int(CallView.CALLER_SPANS), int(CallView.CALLEE_SPANS)


def read_spans(body: bytes, namespace: str, batch: TelemetryBatch, book: AddressBook) -> None:
    """Add the spans of a request to a batch. Raises InvalidArgumentError, LimitExceededError."""
    # Parse the whole request first, to ensure that every stored span can be parsed later.
    whole = decode(ExportTraceServiceRequest, body).resource_spans
    batch.check_groups(len(whole))
    # Use the request's digest to detect retries. Span ids are random, so two identical requests can
    # only be a retry.
    digest = hashlib.sha256(namespace.encode() + b"\0")
    digest.update(body)
    batch.receipt = digest.digest()[:16], 0
    views = decode(EncodedSpansView, body).resources
    has_thresholds, signs = b"ot=" in body, signs_in(body)
    # Use `[:]`, because slicing is several times as fast as protobuf's iterator.
    for resource, view in zip(whole[:], views[:], strict=True):
        batch.check_groups(len(scopes := view.scopes))
        of_scopes: list[Sequence[bytes]] = [scope.spans for scope in scopes[:]]
        count = sum(map(len, of_scopes))
        if not count:
            continue
        emitter, described = emitter_of(resource.resource, namespace, batch)
        if batch.admits(emitter, "spans", count):
            # Check the number of attributes only if the request is large. An attribute takes at
            # least two bytes, so a smaller request cannot have too many of them.
            if len(body) > 2 * limits.TELEMETRY_ATTRIBUTES_MAX:
                _check_attributes(resource, batch)
            if signs:
                of_scopes = [redacted(spans[:], signs) for spans in of_scopes]
            encodings = [span for spans in of_scopes for span in spans[:]]
            emitter, counted = under_registered_id(emitter, book, batch, marks_in(body, encodings))
            names = [scope.scope.name for scope in resource.scope_spans[:]]
            answered: Collection[bytes] = ()
            if _REACTOR_CLIENT in names and _NETTY not in names:
                answered = set(of_scopes[names.index(_REACTOR_CLIENT)])
            traits = _SenderTraits(described.lane, _GO_HTTP in names, counted, answered)
            by_weight = _by_weight(resource, encodings) if has_thresholds else {1.0: encodings}
            for weight, some in by_weight.items():
                _EmitterSpans(emitter, traits, batch, book, some, weight).add_all()


def _by_weight(resource: ResourceSpans, encodings: list[bytes]) -> dict[float, list[bytes]]:
    """Group spans by the number of calls that each stands for, according to its sampler."""
    states = [span.trace_state for scope in resource.scope_spans for span in scope.spans[:]]
    groups: dict[float, list[bytes]] = {}
    for state, encoding in zip(states, encodings, strict=True):
        found = _THRESHOLD(state[:512])
        rejected = int(found[1], 16) / 16 ** len(found[1]) if found else 0.0
        groups.setdefault(1 / max(1 - rejected, 1 / _WEIGHT_MAX), []).append(encoding)
    return groups


def _scale(histogram: CallHistogram, weight: float) -> None:
    """Multiply counts, carrying each remainder to the next, so that the total is right."""
    carried = 0.0
    for slot, count in histogram.items():
        histogram[slot] = round(carried := carried + count * weight)
        carried -= histogram[slot]


def _check_attributes(resource: ResourceSpans, batch: TelemetryBatch) -> None:
    for scope in resource.scope_spans:
        for span in scope.spans:
            batch.check_attributes(len(span.attributes) + len(span.events))
            for event in span.events:
                batch.check_attributes(len(event.attributes))


def _path_in(name: str) -> str:
    """Return the route in a span's name: `GET /orders/{id}` gives `/orders/{id}`."""
    _, slash, rest = name.partition(" /")
    return f"/{rest}" if slash else ""


def _first_word(name: str) -> str:
    """Return the operation in the name of a database's span, which may be a whole statement."""
    word = next(iter(name.split(maxsplit=1)), "")
    # Other words may be the names of databases, tables or keys.
    is_operation = word.isupper() or word.lower() in _SQL_VERBS or name.lower().startswith(_PROBING)
    return word.upper() if is_operation else ""


class _SenderTraits(NamedTuple):
    """How the spans of one process are read."""

    default_lane: str
    is_go: bool
    counted: Collection[str]
    """The protocols whose calls the process's starter counts, so that their spans must not."""
    answered: Collection[bytes]
    """The spans whose cancellation means that the call was answered."""


class _EmitterSpans:
    """Adds the spans of one process to a batch, a group at a time."""

    def __init__(
        self,
        emitter: Emitter,
        sender: _SenderTraits,
        batch: TelemetryBatch,
        book: AddressBook,
        encodings: list[bytes],
        weight: float,
    ) -> None:
        self._emitter, self._emitter_id = emitter, batch.note_emitter(emitter)
        self._own = emitter.namespace, emitter.service
        self._sender, self._default_lane = sender, sender.default_lane
        self._batch, self._book = batch, book
        self._calls: CountedCalls = []
        self._encodings, self._weight = encodings, weight
        self._unjoined = 0 if len(encodings) <= _ALL_JOINED_MAX else _UNJOINED_BITS
        self._has_large = max(map(len, encodings)) > limits.TELEMETRY_RECORD_BYTES_MAX
        self._proxied: list[tuple[Sequence[int], str, CallKind, CallHistogram]] = []
        """The server spans of an Envoy proxy, kept until `_count_proxied` counts their calls.

        Each group has the span ids, the upstream cluster, the `CallKind` and the latency histogram.
        """

    def add_all(self) -> None:
        """Store every span, and count the calls."""
        groups, invalid, corrected = self._grouped(self._encodings)
        if invalid or corrected:
            self._batch.lose(self._emitter, "spans", "invalid", invalid)
            self._batch.lose(self._emitter, "spans", "clock", corrected)
        waits, ports = [], self._book.collector_ports()
        for traits, group in groups.items():
            kind, call = traits[TRAIT_KIND], call_of(traits[TRAIT_CALL])
            if kind == CLIENT and calls_own_port(call, group[GROUP_ENCODINGS], ports):
                continue
            if self._default_lane:
                self._batch.add_own_signs(self._emitter, "in-lane", 0, group[GROUP_HISTOGRAM])
            # RabbitMQ pushes messages, so its consumers' spans cover work whatever they are called.
            is_pushed = kind == CONSUMER and call.peer == "rabbitmq"
            if kind in (CLIENT, CONSUMER) and call.is_wait and not is_pushed:
                waits.append((traits, group))
            elif kind == CLIENT and call.is_database and not (call.route or call.method):
                for route, some in self._split(traits, group, _first_word):
                    self._add_outgoing(traits, some, named_route=route)
            elif kind == CLIENT and call.protocol == "http" and not call.status_class:
                self._add_unanswered(traits, group)
            elif kind in (CLIENT, PRODUCER):
                self._add_outgoing(traits, group)
            elif kind == SERVER and self._sender.is_go and not call.route:
                for route, some in self._split(traits, group, _path_in):
                    self._add_incoming(traits, some, route)
            elif kind == CONSUMER and not traits[TRAIT_CALL] and set(group[GROUP_NAMES]) == {_POLL}:
                self._store(traits, group, "", WAITING, self._default_lane)
            elif kind in (SERVER, CONSUMER):
                self._add_incoming(traits, group)
            else:
                self._store(traits, group, "", "", self._default_lane)
        for traits, group in waits:
            self._add_waits(traits, group)
        if self._proxied:
            self._count_proxied()
        for kind_of_call, histogram in settled(self._calls, self._emitter_id, self._book):
            self._count(kind_of_call, histogram)

    def _count(self, kind: CallKind, histogram: CallHistogram) -> None:
        (namespace, own), batch = self._own, self._batch
        is_incoming, peer, route, method, status, lane, version, _, _ = kind
        if is_incoming:
            # Only one view of a service is shown, so calls that its starter misses must join it.
            view = int(CallView.CALLEE) if self._sender.counted else _CALLEE
            name = namespace, peer, own, route, method, status, lane, version, view
            batch.add_attempts(name, self._emitter.served_as, histogram)
        else:
            name = namespace, own, peer, route, method, status, lane, "", _CALLER
            if status in FAILED_CLASSES:
                batch.add_own_signs(self._emitter, "dependencies", _CALLER, histogram)
        batch.add_calls(name, histogram)

    def _grouped(self, encodings: list[bytes]) -> tuple[dict[CallTraits, SpanGroup], int, int]:
        plausible, now_us = self._batch.plausible_us, self._batch.now_ms * 1000
        found = group_spans(encodings, plausible.start, now_us, plausible.stop, self._unjoined)
        for group in found[0].values() if self._weight != 1.0 else ():
            _scale(group[GROUP_HISTOGRAM], self._weight)
        return found

    def _split(
        self, traits: CallTraits, group: SpanGroup, route_of: Callable[[str], str]
    ) -> Iterator[tuple[str, SpanGroup]]:
        """Split a group by the route that each span's name gives."""
        _, names, encodings, _, _ = group
        routes = {name: route_of(name) for name in set(names)}
        if len(set(routes.values())) == 1:
            yield routes[names[0]], group
            return
        by_route: dict[str, list[bytes]] = {}
        for name, encoding in zip(names, encodings, strict=True):
            by_route.setdefault(routes[name], []).append(encoding)
        for route, some in by_route.items():
            yield route, self._grouped(some)[0][traits]

    def _add_incoming(self, traits: CallTraits, group: SpanGroup, named_route: str = "") -> None:
        kind, failed, naming = traits
        peer, _, route, method, _, lane, cluster, *_ = call = call_of(naming)
        route = route or named_route
        numbers, _, _, histogram, joined = group
        own, lane, version = self._own, lane or self._default_lane, self._emitter.version
        status_class = call.outcome_class(failed=failed, is_incoming=True)
        name = CallKind(True, peer, route, method, status_class, lane, version)  # noqa: FBT003
        if kind == SERVER:
            for parent in filter(None, joined):
                self._book.on_server_span(parent, own, self._batch.now_ms)
            if cluster:
                self._proxied.append((column_of(numbers, SPAN), cluster, name, histogram.copy()))
        else:
            self._book.consuming.put((*own, peer), self._batch.now_ms)
            self._batch.add_own_signs(self._emitter, "jobs", _CALLEE, histogram)
        self._batch.add_own_signs(self._emitter, "traced", _CALLEE, histogram)
        if call.protocol not in self._sender.counted:
            self._calls.append((name, histogram))
        self._store((kind, failed or status_class == ABANDONED, naming), group, peer, route, lane)

    def _add_waits(self, traits: CallTraits, group: SpanGroup) -> None:
        """Add spans that waited for messages. Their duration is no latency.

        They count as calls only if they failed, or if nothing else shows the service's messages.
        """
        (_, failed, naming), own, batch = traits, self._own, self._batch
        call = call_of(naming)
        lane = call.lane or self._default_lane
        if (
            failed
            or batch.now_ms - (self._book.consuming.get((*own, call.peer)) or 0) >= _CONSUMING_MS
        ):
            instant: CallHistogram = {}
            for (time_s, _), count in group[GROUP_HISTOGRAM].items():
                instant[time_s, CELL_MIN] = instant.get((time_s, CELL_MIN), 0) + count
            status, version = 5 if failed else 2, self._emitter.version
            name = CallKind(True, call.peer, call.route, "", status, lane, version)  # noqa: FBT003
            batch.add_own_signs(self._emitter, "jobs", _CALLEE, instant)
            self._calls.append((name, instant))
        self._store(traits, group, call.peer, WAITING, lane)

    def _add_unanswered(self, traits: CallTraits, group: SpanGroup) -> None:
        """Add HTTP calls without a status, some of whose outcomes only the whole span shows."""
        by_class: dict[int | None, list[bytes]] = {}
        for encoding in group[GROUP_ENCODINGS]:
            status_class = None
            if not traits[TRAIT_FAILED] and encoding in self._sender.answered:
                status_class = 2
            elif self._sender.is_go and _GO_CANCELLED in encoding:
                status_class = ABANDONED
            by_class.setdefault(status_class, []).append(encoding)
        for status_class, some in by_class.items():
            self._add_outgoing(traits, self._grouped(some)[0][traits], status_class=status_class)

    def _add_outgoing(
        self,
        traits: CallTraits,
        group: SpanGroup,
        url_address: str | None = None,
        named_route: str = "",
        status_class: int | None = None,
    ) -> None:
        kind, failed, naming = traits
        peer, address, route, method, _, lane, cluster, is_database, *_ = call = call_of(naming)
        _, _, encodings, histogram, joined = group
        (namespace, service), lane = self._own, lane or self._default_lane
        if is_database and not route:
            route, method = method or named_route, ""
        if is_database and peer in EMBEDDED:
            peer = service_name(f"{peer}@{service}")
        address = cluster or address or url_address or ""
        if not peer and address:
            place, now_ms = (namespace, address, service if cluster else ""), self._batch.now_ms
            if cluster:
                self._book.spawning.put(place, now_ms)
            for span_id in joined:
                peer = self._book.on_client_span(span_id, place, now_ms)
        elif not peer and url_address is None:
            self._split_by_url(traits, encodings, status_class)
            return
        status_class = status_class or call.outcome_class(failed=failed, is_incoming=False)
        if failed and peer.partition("@")[0] in _REDIS and _PROBE(route):
            status_class = 4
        if peer and call.protocol not in self._sender.counted:
            name = CallKind(False, peer, route, method, status_class, lane, "")  # noqa: FBT003
            self._calls.append((name, histogram))
        self._store((kind, failed or status_class == ABANDONED, naming), group, peer, route, lane)

    def _split_by_url(self, traits: CallTraits, encodings: list[bytes], status: int | None) -> None:
        """Add client spans that name no callee, grouping them by the address in their URL."""
        by_address: dict[str, list[bytes]] = {}
        for encoding in encodings:
            by_address.setdefault(address_in_url(encoding), []).append(encoding)
        for address, some in by_address.items():
            self._add_outgoing(traits, self._grouped(some)[0][traits], address, "", status)

    def _store(
        self, traits: CallTraits, group: SpanGroup, peer: str, route: str, lane: str
    ) -> None:
        (kind, failed, _), (numbers, names, encodings, _, _) = traits, group
        if self._has_large:
            for index, encoding in enumerate(encodings):
                if len(encoding) > limits.TELEMETRY_RECORD_BYTES_MAX:
                    self._batch.lose(self._emitter, "spans", "cut")
                    encodings[index] = cut_span(encoding, self._batch.check_attributes)
        run = self._emitter_id, kind, failed, peer, route, lane, numbers, names, encodings
        self._batch.spans.add(run)

    def _count_proxied(self) -> None:
        """Count the calls that Envoy forwarded, from its server spans.

        This is needed because Envoy sends no client spans by default. If it has recently sent a
        client span for an upstream cluster, that cluster is skipped, to avoid counting its calls
        twice.
        """
        (namespace, proxy), book, now_ms = self._own, self._book, self._batch.now_ms
        for span_ids, cluster, served, calls in self._proxied:
            place = namespace, cluster, proxy
            if now_ms - (book.spawning.get(place) or 0) >= _SPAWNING_MS:
                for span_id in span_ids:
                    callee = book.on_client_span(span_id, place, now_ms)
                name = served._replace(is_incoming=False, peer=callee, version="")
                self._calls.append((name, calls))
