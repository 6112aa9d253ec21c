"""Merges the sessions and events that nodes report, for display.

Pure. Every copy of a shard reports the same events, so duplicates are detected by position.
Invariants: no event is returned twice; the events of a shard keep their log order; a session
appears once, however many nodes know it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from operator import attrgetter

from ssgovern.model import ORIGIN, LogPosition, NodeId, ServiceKey
from ssgovern.sdk.client.admin.pages import merge_pages
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.pb import native_pb2


class EventKind(StrEnum):
    """The type of an event."""

    __module__ = "ssgovern"

    REGISTERED = "registered"
    REPLACED = "replaced"
    DEREGISTERED = "deregistered"
    UPDATED = "updated"
    EXPIRED = "expired"
    LEFT = "left"
    UNHEALTHY = "unhealthy"
    OUT_OF_SERVICE = "out_of_service"
    IN_SERVICE = "in_service"
    CLUSTER = "cluster"
    MISSED = "missed"
    """A placeholder for events that the node no longer keeps, or for an event of an unknown kind.
    """


@dataclass(frozen=True, slots=True)
class FieldChange:
    """A field of an instance, before and after; long values are cut."""

    name: str
    before: str
    after: str


@dataclass(frozen=True, slots=True)
class ClusterFact:
    """A controller decision in structured form, for programs and for translation.

    `kind` comes from the protocol's enum `ClusterFactKind`. It is the name of the value, in lower
    case and without the prefix `FACT_`.
    """

    kind: str = "other"
    nodes: tuple[int, ...] = ()
    nodes_before: tuple[int, ...] = ()
    shards: tuple[int, ...] = ()
    names: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Event:
    """Something that happened to an instance or to the cluster.

    `time_ms` is Unix time on the node that decided the event, or 0 if it is unknown.

    An instance event has `key`, `instance_id`, `address` and the `session_id` that caused it. A
    cluster event has a one-sentence `reason`, and its `position.revision` is the metadata log
    index.
    """

    kind: EventKind
    time_ms: int
    position: LogPosition
    shard: int = 0
    key: ServiceKey | None = None
    instance_id: str = ""
    address: str = ""
    session_id: str = ""
    changes: tuple[FieldChange, ...] = ()
    reason: str = ""
    fact: ClusterFact = ClusterFact()
    author: str = ""
    """The user or token of an operator's change; empty if it is not known."""
    fingerprint: int = 0
    """Equal for registrations with the same version and metadata; 0 if it is not known."""
    application: str = ""
    """The instance's application, if its service is one of Dubbo's interfaces."""

    @property
    def is_cluster(self) -> bool:
        """Whether the event is about nodes and shards, and not about an instance."""
        return self.kind is EventKind.CLUSTER


@dataclass(frozen=True, slots=True)
class EventPage:
    """The newest events, oldest first, and the errors of nodes that did not respond."""

    events: tuple[Event, ...]
    failed: tuple[tuple[int, str], ...] = ()


@dataclass(frozen=True, slots=True)
class SessionAtNode:
    """One node's view of a session.

    Times are given as milliseconds ago. `closed_ms` is 0 unless the connection closed without a
    goodbye.
    """

    node_id: int
    client_name: str
    address: str
    connected: bool
    connected_ms: int
    heard_ms: int
    closed_ms: int
    shards: int
    instances: int
    subscriptions: int
    is_protected: bool


@dataclass(frozen=True, slots=True)
class SessionStatus:
    """A session, merged from all nodes."""

    session_id: str
    lease: bool
    ttl_ms: int
    nodes: tuple[SessionAtNode, ...]

    @property
    def client_name(self) -> str:
        """The name that the client reported; empty while it is disconnected."""
        return next((node.client_name for node in self.nodes if node.client_name), "")

    @property
    def address(self) -> str:
        """The client's remote address."""
        return next((node.address for node in self.nodes if node.address), "")

    @property
    def connected(self) -> bool:
        """Whether the session is connected to any node."""
        return any(node.connected for node in self.nodes)

    @property
    def connected_ms(self) -> int:
        """The age of the session's oldest connection."""
        return max(node.connected_ms for node in self.nodes)

    @property
    def heard_ms(self) -> int:
        """The time since any node last received a message from the session."""
        return min(node.heard_ms for node in self.nodes)

    @property
    def instances(self) -> int:
        """The number of instances that the session owns."""
        return sum(node.instances for node in self.nodes)

    @property
    def subscriptions(self) -> int:
        """The number of subscriptions, summed over nodes. One subscription may count on several."""
        return sum(node.subscriptions for node in self.nodes)

    @property
    def is_protected(self) -> bool:
        """Whether protection is delaying the session's expiry on any node."""
        return any(node.is_protected for node in self.nodes)


@dataclass(frozen=True, slots=True)
class SessionPage:
    """Sessions in id order. `next_after` is empty on the last page.

    `total` is the sum over nodes, so a session on several nodes counts several times.
    """

    sessions: tuple[SessionStatus, ...]
    next_after: str
    total: int
    failed: tuple[tuple[int, str], ...] = ()


# --- events -------------------------------------------------------------------------------


_KINDS = {
    number: EventKind(name.removeprefix("EVENT_").lower())
    for name, number in native_pb2.EventKind.items()
    if number
}


def event_of(message: native_pb2.Event) -> Event:
    """Convert an event from its wire form."""
    return Event(
        _KINDS.get(message.kind, EventKind.MISSED),
        message.time_ms,
        LogPosition(message.epoch, message.revision),
        message.shard,
        key_from_wire(message.service) if message.HasField("service") else None,
        message.instance_id,
        message.address,
        message.session_id.hex(),
        tuple(FieldChange(field.name, field.before, field.after) for field in message.changes),
        message.reason,
        _fact_of(message.fact) if message.HasField("fact") else ClusterFact(),
        message.author,
        message.fingerprint,
        message.application,
    )


_FACT_KINDS = {
    number: name.removeprefix("FACT_").lower()
    for name, number in native_pb2.ClusterFactKind.items()
}


def _fact_of(message: native_pb2.ClusterFact) -> ClusterFact:
    return ClusterFact(
        _FACT_KINDS.get(message.kind, "other"),
        tuple(message.nodes),
        tuple(message.nodes_before),
        tuple(message.shards),
        tuple(message.names),
    )


@dataclass(frozen=True, slots=True)
class EventFilter:
    """A filter of events; an empty field, or 0, filters nothing.

    `text` is a case-insensitive substring of the service name or the instance id.
    """

    kinds: tuple[EventKind, ...] = ()
    text: str = ""
    from_ms: int = 0
    before_ms: int = 0

    def request(self) -> native_pb2.EventsRequest:
        """Return the filter as a request."""
        return native_pb2.EventsRequest(
            kinds=[f"EVENT_{kind.upper()}" for kind in self.kinds],
            text=self.text,
            from_ms=self.from_ms,
            before_ms=self.before_ms,
        )

    def matches(self, event: Event) -> bool:
        """Return whether an event passes this filter."""
        text = self.text.casefold()
        service = event.key.service.casefold() if event.key is not None else ""
        return (
            (not self.kinds or event.kind in self.kinds)
            and event.time_ms >= self.from_ms
            and (not self.before_ms or event.time_ms < self.before_ms)
            and (event.is_cluster or text in service or text in event.instance_id.casefold())
        )


class SeenEvents:
    """Detects duplicate events by remembering each shard's newest position and its events."""

    __slots__ = ("_places",)

    def __init__(self) -> None:
        self._places: dict[int, tuple[LogPosition, dict[tuple[object, ...], None]]] = {}

    def record(self, event: Event) -> bool:
        """Record an event, and return whether it is new.

        This relies on nodes sending the events of each shard in log order.
        """
        place = -1 if event.is_cluster else event.shard
        # One log entry may yield several events, such as the end of a session with many instances.
        which = (event.reason,) if event.is_cluster else (event.key, event.instance_id)
        position, seen = self._places.get(place, (ORIGIN, {}))
        if event.position < position:
            return False
        if event.position > position:
            # A position with a newer epoch counts as later even if its revision is lower, which
            # happens after the log was truncated.
            self._places[place] = event.position, {which: None}
            return True
        if which in seen:
            return False
        seen[which] = None
        return True


def merged(answers: Iterable[Sequence[Event]]) -> list[Event]:
    """Merge the event histories of several nodes by time, without duplicates."""
    found: dict[tuple[object, ...], Event] = {}
    for events in answers:
        for event in events:
            name = event.reason if event.is_cluster else event.instance_id
            identity = event.is_cluster, event.shard, event.position.revision, event.key, name
            found.setdefault(identity, event)
    return in_order(found.values())


def in_order(events: Iterable[Event]) -> list[Event]:
    """Sort events by time, but keep each shard's log order despite clock skew."""
    by_place = sorted(events, key=attrgetter("is_cluster", "shard", "position.revision"))
    latest: dict[tuple[bool, int], int] = {}
    placed: list[tuple[int, Event]] = []
    for event in by_place:
        place = event.is_cluster, event.shard
        latest[place] = max(event.time_ms, latest.get(place, 0))
        placed.append((latest[place], event))
    placed.sort(key=lambda entry: entry[0])
    return [event for _, event in placed]


# --- sessions -----------------------------------------------------------------------------


def merged_sessions(answers: Sequence[native_pb2.SessionsResponse], limit: int) -> SessionPage:
    """Merge the pages of sessions that several nodes returned for the same starting id.

    The entries of one session on several nodes are combined into one.
    """
    ends = [answer.next_after for answer in answers if answer.next_after]
    found: dict[bytes, SessionStatus] = {}
    for answer in answers:
        for session in answer.sessions:
            at_node = _session_at(NodeId(answer.node_id), session)
            known = found.get(session.session_id)
            if known is None:
                found[session.session_id] = SessionStatus(
                    session.session_id.hex(), session.lease, session.ttl_ms, (at_node,)
                )
            else:
                found[session.session_id] = replace(known, nodes=(*known.nodes, at_node))
    ids, end = merge_pages(found, ends, lambda session_id: session_id, limit)
    return SessionPage(
        tuple(found[session_id] for session_id in ids),
        "" if end is None else end.hex(),
        sum(answer.total for answer in answers),
    )


def _session_at(node: NodeId, summary: native_pb2.SessionSummary) -> SessionAtNode:
    return SessionAtNode(
        node,
        summary.client_name,
        summary.address,
        summary.connected,
        summary.connected_ms,
        summary.heard_ms,
        summary.closed_ms,
        summary.shards,
        summary.instances,
        summary.subscriptions,
        summary.is_protected,
    )
