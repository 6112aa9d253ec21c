"""Merging and paging the audit logs of several nodes, without real nodes."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import pytest
from fake_cluster import ClusterStage
from hypothesis import given
from hypothesis import strategies as st

from ssgovern.errors import InvalidArgumentError, ShuttingDownError
from ssgovern.sdk.client.admin.audit import AuditTail, _places, _text, merged
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.world.runtime import SimRuntime

Entries = list[native_pb2.AuditEntry]


def entries(node: int, times_ms: Sequence[int]) -> Entries:
    """Return a node's audit entries, numbered from 1."""
    return [
        native_pb2.AuditEntry(node_id=node, number=number, time_ms=time_ms)
        for number, time_ms in enumerate(times_ms, 1)
    ]


def answer(kept: Entries, before: int, limit: int) -> Entries:
    """Return the response that a node would send."""
    return [entry for entry in reversed(kept) if not before or entry.number < before][:limit]


def walk(nodes: dict[int, Entries], limit: int, *, noting: int = 0) -> Entries:
    """Read all pages, while a node appends an entry after each."""
    told: Entries = []
    token = ""
    while True:
        places = _places(token)
        said = {node: answer(kept, places.get(node, 0), limit) for node, kept in nodes.items()}
        page, places, is_more = merged(said, places, limit)
        told += page
        assert len(page) <= limit
        if not is_more:
            return told
        token = _text(places)
        if noting:
            kept = nodes[noting]
            kept.append(native_pb2.AuditEntry(node_id=noting, number=len(kept) + 1, time_ms=10**9))


times = st.lists(st.integers(0, 50), max_size=12)


@given(st.dictionaries(st.integers(1, 4), times, min_size=1), st.integers(1, 7))
def test_each_entry_is_returned_once(found: dict[int, list[int]], limit: int) -> None:
    """Paging returns each entry once, newest first per node, even if clocks were set back."""
    nodes = {node: entries(node, sorted_or_not) for node, sorted_or_not in found.items()}
    told = walk(nodes, limit)
    assert sorted((entry.node_id, entry.number) for entry in told) == sorted(
        (entry.node_id, entry.number) for kept in nodes.values() for entry in kept
    )
    for node in nodes:
        numbers = [entry.number for entry in told if entry.node_id == node]
        assert numbers == sorted(numbers, reverse=True)


@given(st.dictionaries(st.integers(1, 4), times, min_size=1), st.integers(1, 7))
def test_pages_are_ordered_by_time(found: dict[int, list[int]], limit: int) -> None:
    """With monotonic clocks, entries from all nodes are returned newest first."""
    told = walk({node: entries(node, sorted(times_ms)) for node, times_ms in found.items()}, limit)
    assert [entry.time_ms for entry in told] == sorted(
        (entry.time_ms for entry in told), reverse=True
    )


def test_entries_added_during_paging_are_omitted() -> None:
    """Paging ends and returns the entries that existed at its start, despite new writes."""
    nodes = {1: entries(1, []), 2: entries(2, [5, 6, 7]), 3: entries(3, [1, 2])}
    told = walk(nodes, 1, noting=1)
    assert [(entry.node_id, entry.number) for entry in told] == [
        (2, 3),
        (2, 2),
        (2, 1),
        (3, 2),
        (3, 1),
    ]


@pytest.mark.parametrize(
    "text", ["x", "1", "1.0", "1.2-", "1.2-1.3", "-1.2", "1.2.3", "1." + "9" * 20]
)
def test_an_invalid_page_token_is_rejected(text: str) -> None:
    """A made-up page token is rejected."""
    with pytest.raises(InvalidArgumentError):
        _places(text)
    assert _places("1.5-12.7") == {1: 5, 12: 7}


def test_following_waits_for_the_first_node_to_respond() -> None:
    """Following the audit yields the recent entries as soon as any node responds."""
    stage = ClusterStage(size=2)
    for node in stage.cluster.nodes.values():
        node.refusals[MessageType.AUDIT] = [ShuttingDownError("in a moment")]

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            news = AuditTail(registry._session)
            deadline = asyncio.get_running_loop().time() + 20.0
            assert [len(await news.read(deadline, newest=5)) for _ in range(3)] == [0, 2, 0]

    stage.play(program)
