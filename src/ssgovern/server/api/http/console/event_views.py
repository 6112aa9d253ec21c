"""Renders events: timelines, and the events page with its filters.

Controller decisions are described in the user's language from their structured `ClusterFact`.
Invariant: shard moves do not drown out service events. They are shown only on request, and similar
moves are merged into one line.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import NamedTuple, Protocol
from urllib.parse import urlencode

from ssgovern import limits
from ssgovern.errors import SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.sdk.client.admin.audit import ANY_ENTRY, AuditFilter
from ssgovern.sdk.client.admin.observed import (
    ClusterFact,
    Event,
    EventFilter,
    EventKind,
    EventPage,
)
from ssgovern.server.api.http.console.authors import shown_author
from ssgovern.server.api.http.console.namespace_labels import namespace_label, with_namespace_labels
from ssgovern.server.api.http.console.rendering import Renderer, View, add_list, dom_id, service_url

SHOWN, SHOWN_MAX = 100, 500
_ALIKE_MS = 60_000
"""Similar controller decisions within this interval are merged into one timeline item."""
_CHOICES: Mapping[str, tuple[EventKind, ...]] = {
    "": (),
    "came": (EventKind.REGISTERED, EventKind.REPLACED),
    "gone": (EventKind.DEREGISTERED, EventKind.EXPIRED, EventKind.LEFT),
    "expired": (EventKind.EXPIRED,),
    "changed": (
        EventKind.UPDATED,
        EventKind.UNHEALTHY,
        EventKind.OUT_OF_SERVICE,
        EventKind.IN_SERVICE,
    ),
    "cluster": (EventKind.CLUSTER,),
    "all": (),
}
"""Event kinds for each filter choice; an empty tuple means all. The first choice is the default."""
_MARKS = {
    EventKind.REGISTERED: ("ok", "+"),
    EventKind.REPLACED: ("ok", "↻"),
    EventKind.DEREGISTERED: ("off", "−"),
    EventKind.UPDATED: ("info", "~"),
    EventKind.EXPIRED: ("bad", "✕"),
    EventKind.LEFT: ("off", "−"),
    EventKind.UNHEALTHY: ("bad", "■"),
    EventKind.OUT_OF_SERVICE: ("warn", "○"),
    EventKind.IN_SERVICE: ("ok", "●"),
    EventKind.CLUSTER: ("info", "◆"),
    EventKind.MISSED: ("off", "…"),
}


class TimelineItem(NamedTuple):
    """One line of a time line."""

    id: str
    time_ms: int
    mark: tuple[str, str]
    service: str
    service_url: str
    text: str
    detail: str


def timeline(renderer: Renderer, id_: str, page: EventPage | SsGovernError, nothing: str) -> str:
    """Render service events as one HTML fragment, newest first."""
    if isinstance(page, SsGovernError):
        return renderer.piece("timeline", id_, [], renderer.fault(page))
    items = [item_of(renderer, event, {}, with_service=id_ != "timeline") for event in page.events]
    return renderer.piece("timeline", id_, items[::-1], nothing)


class EventSelection(NamedTuple):
    """The filter of the events page, as given in its URL."""

    ns: str = ""
    q: str = ""
    kind: str = ""
    begins: str = ""
    ends: str = ""
    """The end of the time range, in local time and in the format of a `datetime-local` input."""
    zone: int = 0
    """The minutes to add to local time to get UTC."""
    more: bool = False
    bookkeeping: bool = False
    """Whether the audit also lists the nodes' writes to their own state."""
    about: AuditFilter = ANY_ENTRY
    """The audit's own filters. Their parameters begin with `of_`."""

    @classmethod
    def of(cls, query: Mapping[str, str]) -> EventSelection:
        """Parse a query, ignoring invalid values."""
        zone = query.get("zone", "")
        kind = query.get("kind", "")
        begins, ends = (
            query.get(name, "") if _moment(query.get(name, ""), 0) else ""
            for name in ("from", "to")
        )
        return cls(
            query.get("ns", "")[: limits.NAME_CHARS_MAX],
            query.get("q", "")[: limits.NAME_CHARS_MAX],
            kind if kind in _CHOICES else "",
            begins,
            ends,
            int(zone) if zone.removeprefix("-").isdecimal() and len(zone) <= 5 else 0,
            query.get("more") == "1",
            query.get("bookkeeping") == "1",
            AuditFilter(
                *(
                    query.get(f"of_{field}", "").strip()[: limits.NAME_CHARS_MAX]
                    for field in AuditFilter._fields
                )
            ),
        )

    @property
    def choices(self) -> tuple[str, ...]:
        """The options of the kind filter."""
        return tuple(_CHOICES)

    def query(self, **other: object) -> str:
        """Return the filter as a query string; `other` overrides individual parameters."""
        parameters = {
            **{f"of_{name}": value for name, value in self.about._asdict().items()},
            "ns": self.ns,
            "q": self.q,
            "kind": self.kind,
            "from": self.begins,
            "to": self.ends,
            "zone": self.zone,
            "bookkeeping": int(self.bookkeeping),
        } | other
        return urlencode({name: value for name, value in parameters.items() if value})

    @property
    def with_cluster(self) -> bool:
        """Whether the filter includes the controller's decisions about the cluster."""
        return self.kind in ("cluster", "all")

    @property
    def limit(self) -> int:
        """The number of events to show."""
        return SHOWN_MAX if self.more else SHOWN

    @property
    def only(self) -> EventFilter:
        """The filter to send to the nodes."""
        return EventFilter(
            _CHOICES[self.kind],
            self.q.strip(),
            _moment(self.begins, self.zone),
            _moment(self.ends, self.zone),
        )


def _moment(local: str, zone: int) -> int:
    """Convert a `datetime-local` value to Unix milliseconds; 0 if it is invalid."""
    try:
        return round(
            (
                datetime.fromisoformat(local).replace(tzinfo=UTC) + timedelta(minutes=zone)
            ).timestamp()
            * 1000
        )
    except ValueError, OverflowError:
        return 0


def events(
    renderer: Renderer,
    page: EventPage | SsGovernError,
    names: Mapping[int, str],
    wanted: EventSelection,
) -> View:
    """Build the view of the events page."""
    view = View()
    fault = renderer.fault(page) if isinstance(page, SsGovernError) else ""
    found = () if isinstance(page, SsGovernError) else page.events
    items = [item_of(renderer, event, names) for event in _merged(found[::-1])]
    view.pieces["events-empty"] = renderer.piece("emptiness", "events", not items, fault)
    has_more = len(found) >= wanted.limit and not wanted.more
    address = f"/events?{wanted.query(more=1)}" if has_more else ""
    view.pieces["events-more"] = renderer.piece("events_more", address, SHOWN_MAX)
    add_list(view, "events", ((item.id, renderer.piece("event_row", item)) for item in items))
    return view


def _merged(events: Iterable[Event]) -> list[Event]:
    """Merge similar decisions into the newest of them. Input and output are newest first."""
    found: list[Event] = []
    places: dict[ClusterFact, int] = {}
    for event in events:
        alike = replace(event.fact, shards=())
        if event.fact.shards and event.fact.kind != "other":
            place = places.get(alike)
            if place is not None and found[place].time_ms - event.time_ms <= _ALIKE_MS:
                newest = found[place]
                shards = tuple(sorted({*newest.fact.shards, *event.fact.shards}))
                found[place] = replace(newest, fact=replace(alike, shards=shards), reason="")
                continue
            places[alike] = len(found)
        found.append(event)
    return found


def item_of(
    renderer: Renderer, event: Event, names: Mapping[int, str], *, with_service: bool = True
) -> TimelineItem:
    """Return the timeline item for an event."""
    key = event.key
    place = "c" if event.is_cluster else str(event.shard)
    service = key if with_service else None
    shows_reason = event.is_cluster and renderer.language == "en" and event.fact.kind != "other"
    # `foreign` is the private record of another registry's port.
    changes = (change for change in event.changes if change.name != "foreign")
    return TimelineItem(
        id=dom_id(
            "e",
            place,
            str(event.position.epoch),
            str(event.position.revision),
            # Include the service, because one log entry (such as a session's end) may affect
            # several services.
            *(key or ()),
            event.instance_id or _which(event),
        ),
        time_ms=event.time_ms,
        mark=_MARKS[event.kind],
        service=_with_namespace(service) if service else "",
        service_url=service_url(service) if service else "",
        text=_decision(renderer, event, names)
        if event.is_cluster
        else renderer.say(_text_key(event), id=event.instance_id, address=event.address),
        # The translated text does not include the reason, so show the controller's English sentence
        # as well.
        detail=event.reason
        if shows_reason
        else " · ".join(filter(None, (changes_of(renderer, changes), shown_author(event.author)))),
    )


def _with_namespace(key: ServiceKey) -> str:
    """Tell apart the same service of several environments, if people have named them."""
    label = namespace_label(key.namespace)
    return key.service if label == key.namespace else f"{label} / {key.service}"


def _text_key(event: Event) -> str:
    """Return the key of an event's text, which omits an address that repeats the id."""
    is_repeated = event.kind in _CHOICES["came"] and event.instance_id == event.address
    return f"event_{event.kind}{'_itself' * is_repeated}"


def _which(event: Event) -> str:
    """Return a suffix that makes the HTML id of a controller decision unique.

    It is needed because one log entry can hold several decisions.
    """
    fact = event.fact
    return (
        event.reason[:60] if fact.kind == "other" else f"{fact.kind}{fact.nodes}{fact.shards[:9]}"
    )


def _decision(renderer: Renderer, event: Event, names: Mapping[int, str]) -> str:
    """Describe a cluster decision, falling back to the controller's own sentence."""
    fact = event.fact
    if fact.kind == "other" and not (fact.shards and renderer.language == "zh"):
        return event.reason
    return renderer.say(
        f"fact_{fact.kind}",
        nodes=_named(renderer, fact.nodes, names),
        before=_named(renderer, fact.nodes_before, names),
        shards=_shards(renderer, fact.shards),
        names=", ".join(fact.names),
    )


def _named(renderer: Renderer, nodes: Iterable[int], names: Mapping[int, str]) -> str:
    return ", ".join(names.get(node, str(node)) for node in nodes) or renderer.say("nobody")


def _shards(renderer: Renderer, shards: tuple[int, ...]) -> str:
    if len(shards) > 3:
        return renderer.say("shards_many", n=len(shards))
    return renderer.say("shards_named", names=", ".join(map(str, shards)))


class _Change(Protocol):
    """A changed field in an event or an audit entry."""

    @property
    def name(self) -> str: ...
    @property
    def before(self) -> str: ...
    @property
    def after(self) -> str: ...


def changes_of(renderer: Renderer, changes: Iterable[_Change]) -> str:
    """Return each field with its value before and after."""
    return "; ".join(
        f"{renderer.field(change.name)}: {shown_value(renderer, change.name, change.before)}"
        f" → {shown_value(renderer, change.name, change.after)}"
        for change in changes
    )


def shown_value(renderer: Renderer, name: str, value: str) -> str:
    """Return a changed field's value in the reader's words."""
    if name in ("enabled", "healthy", "ephemeral") and value in ("yes", "no"):
        return renderer.say(value)
    # Only these hold ids. Any other value is a user's own text.
    return (with_namespace_labels(value) if name in ("grants", "roles") else value) or "∅"
