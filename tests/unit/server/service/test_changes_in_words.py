"""How changed fields are described in events and in the audit log."""

from __future__ import annotations

from support.builders import ORDERS

from ssgovern.core.registry.entries import NO_SESSION, StoredInstance
from ssgovern.core.registry.events import DEREGISTERED, UPDATED, RecentEvents
from ssgovern.model import LogPosition, NodeId
from ssgovern.server.service.events import EventReads, changes_between
from ssgovern.wire.pb import model_pb2, native_pb2


def test_internal_fields_are_not_reported_as_changes() -> None:
    """Internal fields such as `own` and `revision` are omitted from the list of changes."""
    before = model_pb2.Instance(id="a", weight=100.0, revision=1)
    after = model_pb2.Instance(
        id="a",
        weight=50.0,
        revision=2,
        own=model_pb2.Own(weight=100.0),
        unhealthy=True,
        unhealthy_since_ms=1_700_000_000_000,
        metadata={"team": "shop"},
    )
    assert changes_between(before, after) == [
        ("weight", "100", "50"),
        ("healthy", "yes", "no"),
        ("metadata.team", "", "shop"),
    ]


def test_filtering_by_kind_decodes_no_other_events() -> None:
    """A query for some event kinds does not decode the others, which would block the loop."""

    def entry(encoded: bytes) -> StoredInstance:
        return StoredInstance(ORDERS, "a", encoded, NO_SESSION, persistent=False, available=True)

    recent = RecentEvents()
    unreadable = entry(b"not an instance")
    recent.note(0, LogPosition(1, 1), unreadable, unreadable, b"", UPDATED)
    there = entry(model_pb2.Instance(id="a").SerializeToString())
    recent.note(0, LogPosition(1, 2), there, None, b"", DEREGISTERED)
    reads = EventReads(recent, b"life", NodeId(1))
    wanted = [native_pb2.EVENT_DEREGISTERED, native_pb2.EVENT_EXPIRED]
    found = reads.read(native_pb2.EventsRequest(newest=True, kinds=wanted), None)
    assert [event.kind for event in found.events] == [native_pb2.EVENT_DEREGISTERED]
