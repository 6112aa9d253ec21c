"""Pages of a node's recent events, in readable form.

The difference between an instance's old and new state is computed only when an event is read.
Replicas report events too, so a primary's last events survive its failure. A client that queries
several nodes removes duplicates by log position.

Invariants: events come oldest first; a client that continues from a response's cursor (`last`)
misses no event, unless the next response has the flag `lost` set.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Iterator
from itertools import islice

from ssgovern import limits
from ssgovern.core.registry.entries import undecided
from ssgovern.core.registry.events import DEREGISTERED, REGISTERED, InstanceEvent, RecentEvents
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import NodeId, Reach, ServiceKey, check_name, shard_of
from ssgovern.model.hosts import Address
from ssgovern.model.instance import DUBBO_PREFIXES, application_of
from ssgovern.model.names import LINK_REPORTS_GROUP, SYSTEM_NAMESPACE
from ssgovern.server.service.cluster_events import ClusterEvents, add_cluster
from ssgovern.wire.codec import check_from_wire
from ssgovern.wire.pb import log_pb2, model_pb2, native_pb2


class EventReads:
    """Serves the events recorded since this node started."""

    def __init__(self, recent: RecentEvents, life: bytes, node_id: NodeId) -> None:
        self._recent = recent
        self._life = life
        self._node_id = node_id
        self.cluster = ClusterEvents()

    def read(
        self, request: native_pb2.EventsRequest, reach: Reach | None
    ) -> native_pb2.EventsResponse:
        """Return a page of events, limited to the services in `reach` if it is given.

        Cluster events require unrestricted read access. Raises InvalidArgumentError for invalid
        names.
        """
        for field in ("namespace", "group", "service"):
            if name := getattr(request, field):
                check_name(field, name)
        if request.service and not request.namespace:
            raise InvalidArgumentError("a service filter needs a namespace", field="namespace")
        most = min(request.limit or limits.EVENTS_PAGE_MAX, limits.EVENTS_PAGE_MAX)
        response = native_pb2.EventsResponse(node_id=self._node_id, life=self._life)
        request.cluster = request.cluster and reach is None
        if request.newest:
            self._newest(request, reach, most, response)
        else:
            self._after_cursor(request, reach, most, response)
        return response

    def advance(
        self, request: native_pb2.EventsRequest, answered: native_pb2.EventsResponse
    ) -> None:
        """Update a request so that it continues after the events that were already scanned."""
        request.newest = False
        request.life = self._life
        request.after = answered.last
        request.after_index = answered.last_index

    def has_more(self, request: native_pb2.EventsRequest) -> bool:
        """Whether there are events after a request's cursor."""
        return self._recent.last > request.after or (
            request.cluster and self.cluster.last_index > request.after_index
        )

    def _newest(
        self,
        request: native_pb2.EventsRequest,
        reach: Reach | None,
        most: int,
        response: native_pb2.EventsResponse,
    ) -> None:
        found = list(islice(_matching(self._recent.newest(), request, reach), most))
        response.events.extend(
            _to_wire(event, self._recent.author_of(n)) for n, event in reversed(found)
        )
        response.last = self._recent.last
        if request.cluster and _wants(request, native_pb2.EVENT_CLUSTER):
            decided = self.cluster.newest(most, request.from_ms, request.before_ms)
            add_cluster(decided, response)
        response.last_index = self.cluster.last_index

    def _after_cursor(
        self,
        request: native_pb2.EventsRequest,
        reach: Reach | None,
        most: int,
        response: native_pb2.EventsResponse,
    ) -> None:
        recent = self._recent
        after = request.after if request.life == self._life else 0
        response.lost = 0 < after < recent.first - 1
        found = list(islice(_matching(recent.after(after), request, reach), most))
        response.events.extend(_to_wire(event, recent.author_of(n)) for n, event in found)
        # If the page is full, more matches may follow its last event. Otherwise all events have
        # been scanned.
        response.last = found[-1][0] if len(found) == most else recent.last
        is_wanted = request.cluster and _wants(request, native_pb2.EVENT_CLUSTER)
        cluster = self.cluster.after(request.after_index, most) if is_wanted else []
        add_cluster(cluster, response)
        full = len(cluster) == most
        response.last_index = cluster[-1].log_index if full else self.cluster.last_index


def _wants(request: native_pb2.EventsRequest, kind: native_pb2.EventKind) -> bool:
    return not request.kinds or kind in request.kinds


def _matching(
    events: Iterable[tuple[int, InstanceEvent]],
    request: native_pb2.EventsRequest,
    reach: Reach | None,
) -> Iterator[tuple[int, InstanceEvent]]:
    namespace, group, service = request.namespace, request.group, request.service
    text = request.text.casefold()
    from_ms, before_ms = request.from_ms, request.before_ms
    kinds = frozenset(request.kinds)
    if kinds == {native_pb2.EVENT_CLUSTER}:
        return
    for number, event in events:
        entry = event.entry
        key = entry.key
        if (
            # The platform's own bookkeeping is listed only if the request names its place.
            (key.namespace == namespace if namespace else key.namespace != SYSTEM_NAMESPACE)
            and (key.group == group if group else key.group != LINK_REPORTS_GROUP)
            and (not service or key.service == service)
            and event.time_ms >= from_ms
            and (not before_ms or event.time_ms < before_ms)
            and (not text or text in key.service.casefold() or text in entry.id.casefold())
            and (reach is None or reach.matches(key))
            and (not kinds or _is_of(event, kinds))
        ):
            yield number, event


def disabled_since_ms(recent: RecentEvents, key: ServiceKey, instance_id: str) -> int | None:
    """Return when a disabled instance last took calls, or None if the node does not remember."""
    for _, event in recent.newest():
        if event.entry.id == instance_id and event.entry.key == key:
            before = event.before
            if before is None or not _decoded(before.encoded).out_of_service:
                return event.time_ms
    return None


def changes_between(
    before: model_pb2.Instance, after: model_pb2.Instance | None
) -> list[tuple[str, str, str]]:
    """Return (field, old value, new value) for each changed field of an instance.

    For a removed instance (`after` is None), return only its address.
    """
    if after is None:
        return [("address", _address(before), "")]
    return list(_cut_differences(before, after))


# --- formatting ---------------------------------------------------------------------------


def _to_wire(event: InstanceEvent, author: str) -> native_pb2.Event:
    """Convert an event to its wire form."""
    before = None if event.before is None else _decoded(event.before.encoded)
    after = None if event.after is None else _decoded(event.after.encoded)
    shown = after or before
    assert shown is not None, "an event has a before or an after"
    key: ServiceKey = event.entry.key
    message = native_pb2.Event(
        kind=_kind(event, before, after),
        time_ms=event.time_ms,
        instance_id=event.entry.id,
        address=_address(shown),
        shard=shard_of(*key),
        epoch=event.position.epoch,
        revision=event.position.revision,
        session_id=event.session_id,
        author=author,
    )
    wire_key = message.service
    wire_key.namespace, wire_key.group, wire_key.service = key
    if before is not None and after is not None:
        for name, was, now in _cut_differences(before, after):
            message.changes.add(name=name, before=was, after=now)
    # This changes `shown`, so it comes last.
    own = undecided(shown)
    message.fingerprint = zlib.crc32(repr((own.version, sorted(own.metadata.items()))).encode())
    if key.service.startswith(DUBBO_PREFIXES):
        message.application = _cut(application_of(key.service, own.metadata))
    return message


def _address(shown: model_pb2.Instance) -> str:
    return str(Address(shown.host, shown.port))


def _cut_differences(
    before: model_pb2.Instance, after: model_pb2.Instance
) -> Iterator[tuple[str, str, str]]:
    for name, was, now in islice(_differences(before, after), limits.EVENT_FIELDS_MAX):
        yield name, _cut(was), _cut(now)


_CHANGES = frozenset(
    {
        native_pb2.EVENT_UPDATED,
        native_pb2.EVENT_UNHEALTHY,
        native_pb2.EVENT_OUT_OF_SERVICE,
        native_pb2.EVENT_IN_SERVICE,
    }
)
"""Event kinds that can be distinguished only by comparing instance fields."""
_ANY = model_pb2.Instance()


def _is_of(event: InstanceEvent, kinds: frozenset[int]) -> bool:
    """Whether an event is of one of these kinds.

    Avoids decoding instances where possible, because a query for a rare kind scans 10,000 events
    and blocks the event loop meanwhile.
    """
    before, after = event.before, event.after
    if before is None or after is None or event.cause == REGISTERED:
        there = (None if instance is None else _ANY for instance in (before, after))
        return _kind(event, *there) in kinds
    changes = kinds & _CHANGES
    if not changes or changes == _CHANGES:
        return bool(changes)
    return _kind(event, _decoded(before.encoded), _decoded(after.encoded)) in changes


def _kind(
    event: InstanceEvent, before: model_pb2.Instance | None, after: model_pb2.Instance | None
) -> native_pb2.EventKind:
    if after is None:
        if event.cause == DEREGISTERED:
            return native_pb2.EVENT_DEREGISTERED
        expired = event.cause == log_pb2.SESSION_END_EXPIRED
        return native_pb2.EVENT_EXPIRED if expired else native_pb2.EVENT_LEFT
    if before is None:
        return native_pb2.EVENT_REGISTERED
    if event.cause == REGISTERED:
        return native_pb2.EVENT_REPLACED
    if before.out_of_service != after.out_of_service:
        out = after.out_of_service
        return native_pb2.EVENT_OUT_OF_SERVICE if out else native_pb2.EVENT_IN_SERVICE
    if after.unhealthy and not before.unhealthy:
        return native_pb2.EVENT_UNHEALTHY
    return native_pb2.EVENT_UPDATED


_NOT_COMPARED = frozenset(
    {
        "id",
        "revision",
        "registered_at_ms",
        "metadata",
        "own",
        "unhealthy_since_ms",
        "checks",
        "failing",
    }
)
"""Fields skipped when two instances are compared field by field.

Metadata and checks are compared separately, one by one. The other fields are only bookkeeping.
"""
_OPPOSITES = {"persistent": "ephemeral", "unhealthy": "healthy", "out_of_service": "enabled"}
"""Maps each wire flag to the opposite flag that the SDK, the HTTP API and events show.

The wire flags are inverted so that the usual value is false and takes no bytes.
"""
_FIELDS = [
    field.name for field in model_pb2.Instance.DESCRIPTOR.fields if field.name not in _NOT_COMPARED
]


def _differences(
    before: model_pb2.Instance, after: model_pb2.Instance
) -> Iterator[tuple[str, str, str]]:
    """Yield (field, old value, new value) for each difference, formatted for display."""
    for name in _FIELDS:
        was, now = getattr(before, name), getattr(after, name)
        if was != now:
            if name in _OPPOSITES:
                yield _OPPOSITES[name], _formatted(name, not was), _formatted(name, not now)
            else:
                yield name, _formatted(name, was), _formatted(name, now)
    for key in sorted({*before.metadata, *after.metadata}):
        had, has = before.metadata.get(key), after.metadata.get(key)
        if had != has:
            yield f"metadata.{key}", had or "", has or ""
    states_before, states = _check_states(before), _check_states(after)
    for key in {**states_before, **states}:
        if states_before.get(key) != states.get(key):
            yield f"check.{key}", states_before.get(key, ""), states.get(key, "")


def _check_states(instance: model_pb2.Instance) -> dict[str, str]:
    return {check.id: check_from_wire(check).state.name.lower() for check in instance.checks}


def _formatted(name: str, value: object) -> str:
    if name == "status" and isinstance(value, int):
        name = model_pb2.Status.Name(model_pb2.Status.ValueType(value))
        return name.removeprefix("STATUS_").lower()
    if isinstance(value, bool):
        return "yes" if value else "no"
    return f"{value:g}" if isinstance(value, float) else str(value)


def _cut(value: str) -> str:
    most = limits.EVENT_VALUE_CHARS_MAX
    return value if len(value) <= most else f"{value[: most - 1]}…"


def _decoded(encoded: bytes) -> model_pb2.Instance:
    return model_pb2.Instance.FromString(encoded)
