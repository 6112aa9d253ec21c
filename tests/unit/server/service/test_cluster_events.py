"""Cluster events, derived from a controller record and the previous rows."""

from __future__ import annotations

import pytest

from ssgovern.core.controller.access import AccessChange, User
from ssgovern.core.controller.rows import PlacementRow
from ssgovern.core.controller.state import (
    AccessChanged,
    NodeMarked,
    NodesFenced,
    Record,
    RowsChanged,
)
from ssgovern.model import NodeId, ShardId
from ssgovern.server.service.cluster_events import ClusterEvents, fact_of
from ssgovern.wire.pb import native_pb2
from ssgovern.wire.pb.native_pb2 import ClusterFact

ONE, TWO, THREE = map(NodeId, (1, 2, 3))
ROW = PlacementRow(3, 9, ONE, (ONE, TWO), (ONE, TWO))
SHARD = ShardId(7)


@pytest.mark.parametrize(
    ("now", "expected"),
    [
        (PlacementRow(4, 10, TWO, (ONE, TWO), (ONE, TWO)), ("FACT_PRIMARY", [2], [1])),
        (PlacementRow(4, 10, NodeId(0), (ONE, TWO), (TWO,)), ("FACT_NO_PRIMARY", [], [1])),
        (
            PlacementRow(3, 10, ONE, (ONE, TWO), (ONE, TWO), successor=TWO),
            ("FACT_HANDING_OVER", [2], []),
        ),
        (
            PlacementRow(3, 10, ONE, (ONE, TWO), (ONE, TWO), incoming=THREE),
            ("FACT_COPYING", [3], []),
        ),
        (PlacementRow(3, 10, ONE, (ONE, TWO), (ONE,)), ("FACT_BEHIND", [2], [])),
        (PlacementRow(3, 10, ONE, (ONE,), (ONE,)), ("FACT_COPY_DROPPED", [2], [])),
    ],
)
def test_a_changed_row_is_a_fact(
    now: PlacementRow, expected: tuple[str, list[int], list[int]]
) -> None:
    """A changed row is reported as its most significant change."""
    fact = fact_of(Record("why", RowsChanged(), ((SHARD, now),)), {SHARD: ROW})
    kind, nodes, before = expected
    assert native_pb2.ClusterFactKind.Name(fact.kind) == kind
    assert (list(fact.nodes), list(fact.nodes_before), list(fact.shards)) == (nodes, before, [7])


def test_node_and_access_changes_are_facts() -> None:
    """Node and access changes become facts that contain ids and names, but no hashes."""
    fenced = fact_of(Record("why", NodesFenced((TWO, THREE))), {})
    assert fenced == ClusterFact(kind=native_pb2.FACT_NODE_GONE, nodes=[2, 3])
    marked = fact_of(Record("why", NodeMarked(TWO, leaving=False, lost=False)), {})
    assert marked.kind == native_pb2.FACT_NODE_STAYS
    change = AccessChange(users=(User("ann", "hash"),), removed_tokens=("ab12",))
    assert list(fact_of(Record("why", AccessChanged(change)), {}).names) == ["ann", "ab12"]


def test_many_rows_of_one_entry_are_summed_up() -> None:
    """Of many row changes in one entry, three are listed and the rest are summarized."""
    events, before = ClusterEvents(), dict.fromkeys(map(ShardId, range(40)), ROW)
    now = PlacementRow(3, 10, ONE, (ONE, TWO), (ONE,))
    records = [Record(f"{shard} fell behind", RowsChanged(), ((shard, now),)) for shard in before]
    events.note(5, 1_000, records, before)
    [event] = events.newest(10, from_ms=1_000)
    *first, rest = event.decided
    assert [decision.sentence for decision in first] == [
        "0 fell behind",
        "1 fell behind",
        "2 fell behind",
    ]
    assert rest.sentence == "and 37 more changes of shards"
    assert rest.fact.kind == native_pb2.FACT_BEHIND
    assert list(rest.fact.shards) == list(range(3, 40))
    assert events.newest(10, before_ms=1_000) == []
