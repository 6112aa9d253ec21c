"""Merging events and sessions reported by several nodes."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Any

import pytest
from fake_cluster import ClusterStage
from stage import Stage, connect

from ssgovern.errors import PermissionDeniedError
from ssgovern.model import LogPosition, ServiceKey
from ssgovern.sdk.client.admin.observed import (
    Event,
    EventKind,
    SeenEvents,
    event_of,
    merged,
    merged_sessions,
)
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.world.runtime import SimRuntime

KEY = ServiceKey("prod", "default", "orders")


def event(revision: int, time_ms: int, *, shard: int = 1, instance_id: str = "a") -> Event:
    return Event(
        EventKind.UPDATED, time_ms, LogPosition(1, revision), shard, KEY, instance_id=instance_id
    )


def decided(index: int, reason: str, time_ms: int = 5) -> Event:
    return Event(EventKind.CLUSTER, time_ms, LogPosition(0, index), reason=reason)


def test_events_from_primary_and_replica_are_deduplicated() -> None:
    """Events are deduplicated by log position, even if one entry produces several."""
    ended = [event(7, 70, instance_id="a"), event(7, 70, instance_id="b")]
    primary = [event(5, 50), *ended, decided(3, "x"), decided(3, "y")]
    replica = [event(6, 60), *reversed(ended), decided(3, "x"), decided(4, "x")]
    found = merged([primary, replica])
    assert [
        (found_event.position.revision, found_event.instance_id or found_event.reason)
        for found_event in found
    ] == [
        (3, "x"),
        (3, "y"),
        (4, "x"),
        (5, "a"),
        (6, "a"),
        (7, "a"),
        (7, "b"),
    ]


def test_clocks_do_not_change_the_order_within_a_shard() -> None:
    """A shard's events stay in log order even if a new primary's clock is behind."""
    found = merged([[event(1, 100), event(2, 40), event(9, 70, shard=2)]])
    assert [(found_event.shard, found_event.position.revision) for found_event in found] == [
        (2, 9),
        (1, 1),
        (1, 2),
    ]


def test_following_several_nodes_yields_each_event_once() -> None:
    """Each event is yielded once, whichever node reports it first."""
    heard = SeenEvents()
    told = [
        event(5, 0, instance_id="a"),
        event(5, 0, instance_id="a"),
        event(5, 0, instance_id="b"),
        event(6, 0),
        event(5, 0, instance_id="b"),
        event(5, 0, shard=2),
        decided(1, "x"),
        decided(1, "y"),
        decided(1, "x"),
        decided(2, "x"),
    ]
    assert [heard.record(sent) for sent in told] == [
        True, False, True, True, False, True, True, True, False, True,
    ]  # fmt: skip


def test_events_with_reused_revisions_are_new() -> None:
    """A new primary's events are delivered even if they reuse the revisions of lost entries."""
    heard = SeenEvents()
    assert heard.record(event(9, 0))
    after = replace(event(7, 0), position=LogPosition(2, 7))
    assert [heard.record(after), heard.record(after), heard.record(event(8, 0))] == [
        True,
        False,
        False,
    ]


def test_an_unknown_event_kind_is_reported_as_missed() -> None:
    """An unknown event kind from a newer node is reported as a missed event."""
    assert event_of(native_pb2.Event(kind=99)).kind is EventKind.MISSED  # type: ignore[arg-type]


def _page(node: int, *ids: int, more: bool = False, **fields: Any) -> native_pb2.SessionsResponse:
    summaries = [native_pb2.SessionSummary(session_id=bytes([number]), **fields) for number in ids]
    end = bytes([ids[-1]]) if more else b""
    return native_pb2.SessionsResponse(
        node_id=node, sessions=summaries, next_after=end, total=len(ids)
    )


def test_a_session_that_several_nodes_know_is_one() -> None:
    """A session's counts are summed across nodes, and it is connected if any node reports so."""
    page = merged_sessions(
        [
            _page(1, 7, instances=2, heard_ms=900, client_name="shop", connected=True),
            _page(2, 7, 8, instances=3, heard_ms=100),
        ],
        limit=10,
    )
    first, second = page.sessions
    assert (first.session_id, first.instances, first.heard_ms) == ("07", 5, 100)
    assert (first.connected, first.client_name) == (True, "shop")
    assert [node.node_id for node in first.nodes] == [1, 2]
    assert (second.session_id, second.connected, second.client_name) == ("08", False, "")
    assert (page.total, page.next_after) == (3, "")


def test_a_page_ends_where_the_shortest_of_its_parts_ends() -> None:
    """A merged page ends where the shortest node page ends, leaving the rest for the next."""
    page = merged_sessions([_page(1, 1, 3, more=True), _page(2, 2, 4, 5)], limit=10)
    assert [session.session_id for session in page.sessions] == ["01", "02", "03"]
    assert page.next_after == "03"
    page = merged_sessions([_page(1, 1, 3), _page(2, 2, 4, 5)], limit=2)
    assert [session.session_id for session in page.sessions] == ["01", "02"]
    assert page.next_after == "02"


def test_losing_the_right_to_events_raises() -> None:
    """Following events raises an error when the right is revoked."""
    stage = Stage()
    stage.node.late_s[MessageType.EVENTS] = 0.5

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry, registry.follow_events() as feed:
            stage.node.refusals[MessageType.EVENTS] = [PermissionDeniedError("no longer")] * 99
            with pytest.raises(PermissionDeniedError):
                async with asyncio.timeout(30.0):
                    await feed.next_event()

    stage.play(program)


def test_a_node_with_stale_rights_does_not_end_events() -> None:
    """Events continue from other nodes when one node denies access."""
    stage = ClusterStage()
    for node in stage.cluster.nodes.values():
        node.late_s[MessageType.EVENTS] = 0.5

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry, registry.follow_events() as feed:
            refusals = stage.cluster.nodes[2].refusals
            refusals[MessageType.EVENTS] = [PermissionDeniedError("not yet")] * 5
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(30.0):
                    await feed.next_event()
            assert not refusals[MessageType.EVENTS]

    stage.play(program)
