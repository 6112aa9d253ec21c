"""How a cluster is shown: its health, what to do about it, its nodes and shards."""

from __future__ import annotations

import dataclasses
import json
from typing import Any

import pytest

from ssgovern.cli.cluster.command import unclean_warning
from ssgovern.cli.cluster.view import (
    advice_of,
    candidate_rows,
    facts_of,
    node_rows,
    nodes_document,
    ranges,
    shard_rows,
    status_document,
)
from ssgovern.cli.output import Cell
from ssgovern.errors import NotFoundError
from ssgovern.sdk.client.values import ClusterNode, ClusterStatus, ShardRow
from ssgovern.server.health.placement import health_of


def node(node_id: int, **fields: Any) -> ClusterNode:
    defaults = ClusterNode(
        node_id=node_id,
        name=f"n{node_id}",
        address=f"10.0.0.{node_id}:7420",
        zone="",
        live=True,
        leaving=False,
        lost=False,
        candidate=node_id <= 3,
        primaries=64,
        holds=192,
        in_sync=192,
        session=1,
    )
    return dataclasses.replace(defaults, **fields)


def row(shard: int, primary: int = 1, **fields: Any) -> ShardRow:
    holders = (1, 2, 3)
    defaults = ShardRow(
        shard=shard,
        epoch=1,
        version=1,
        primary=primary,
        holders=holders,
        in_sync=holders,
        eligible=(),
        incoming=0,
        outgoing=0,
        successor=0,
    )
    return dataclasses.replace(defaults, **fields)


def status(**fields: Any) -> ClusterStatus:
    defaults = ClusterStatus(
        cluster_id=b"\x01" * 16,
        map_version=812,
        controller_id=3,
        term=4,
        index=99,
        nodes=(node(3), node(1), node(4), node(2)),
        shards=(),
        copies=3,
        min_in_sync=2,
        shards_total=256,
        shards_unavailable=0,
        shards_below_copies=0,
        moves=0,
        node_id=1,
        controller_heard=True,
        candidates=(1, 2, 3),
    )
    return dataclasses.replace(defaults, **fields)


def texts(rows: list[list[str | Cell]]) -> list[list[str]]:
    return [[c.text if isinstance(c, Cell) else c for c in line] for line in rows]


def facts(of: ClusterStatus) -> dict[str, str | Cell]:
    return facts_of(of, health_of(of))


def test_a_healthy_cluster_needs_no_advice() -> None:
    """A healthy cluster is summarized in one sentence, without advice."""
    health = health_of(status())
    assert health == ("good", "all 256 shards are served, in 3 copies", (), {}, "unknown")
    two = status(nodes=(node(1), node(2)), candidates=(1,), copies=2)
    assert health_of(two).word == "good", "of two nodes, one candidate is what there can be"


@pytest.mark.parametrize(
    ("fields", "word", "sentence", "advice"),
    [
        (
            {"controller_heard": False},
            "bad",
            "node 1 has no contact with a controller",
            "2 of the 3 candidates must run and reach each other: 3 (10.0.0.3:7420), 1 (",
        ),
        (
            {"shards_unavailable": 1, "nodes": (node(1), node(2, live=False))},
            "bad",
            "1 shard is unavailable, 1 node away",
            "start node 2 (n2) again: no other node has the latest acknowledged writes",
        ),
        (
            {"shards_unavailable": 2},
            "bad",
            "2 shards are unavailable",
            "wait a few seconds",
        ),
        (
            {"nodes": (node(1), node(3), node(4), node(2, live=False))},
            "degraded",
            "1 node away",
            "`ss-govern cluster candidates remove 2` and `ss-govern cluster leave",
        ),
        (
            {"nodes": (node(1), node(2), node(3), node(4, live=False, lost=True))},
            "degraded",
            "1 node away",
            "If it is lost permanently, run `ss-govern cluster leave 4`",
        ),
        (
            {"nodes": (node(1), node(2), node(3), node(4, live=False, leaving=True))},
            "degraded",
            "1 node away",
            "is leaving",
        ),
        (
            {"shards_below_copies": 9, "nodes": (node(1), node(2))},
            "degraded",
            "9 shards are below 3 copies",
            "3 copies need as many nodes, but the cluster has 2. Start another one",
        ),
        (
            {"shards_below_copies": 9, "nodes": (node(1), node(2), node(3, live=False))},
            "degraded",
            "1 node away, 9 shards are below 3 copies",
            "start the nodes that are away, or add others",
        ),
        (
            {"nodes": (node(1), node(2))},
            "degraded",
            "3 copies are required, but 2 nodes can store them",
            "Start another one",
        ),
        (
            {"nodes": (node(1),), "shards": (row(1, in_sync=(1,)), row(2, in_sync=(1,)))},
            "bad",
            "2 shards are below the 2 copies writes need",
            "or run `ss-govern cluster settings --copies 1 --min-in-sync 1`",
        ),
        (
            {"candidates": (1, 2)},
            "degraded",
            "2 candidates",
            "adds no fault tolerance. Run `ss-govern cluster candidates add ",
        ),
        (
            {"candidates": (1,)},
            "degraded",
            "1 candidate",
            "only candidate, a single point of failure. Run `ss-govern cluster candidates add",
        ),
        ({"map_version": 0}, "bad", "no shard has been placed yet", "all candidates have started"),
        ({"shards_below_copies": 1}, "degraded", "1 shard is below 3", "copies are being made"),
    ],
)
def test_each_problem_comes_with_advice(
    fields: dict[str, object], word: str, sentence: str, advice: str
) -> None:
    """A cluster is bad if it rejects requests and degraded if close to it, each with advice."""
    health = health_of(status(**fields))
    assert health.word == word
    assert health.sentence.startswith(sentence)
    assert any(advice in line for line in advice_of(health))


def test_the_facts_name_the_controller_and_the_queried_node() -> None:
    """The status names the controller and the node whose view it shows."""
    shown = {name: c.text if isinstance(c, Cell) else c for name, c in facts(status()).items()}
    assert shown["controller"] == "node 3 (n3), term 4"
    assert shown["seen by"] == "node 1, shard map 812"
    assert shown["under way"] == "nothing"
    silent = facts(status(controller_heard=False))["controller"]
    assert silent == Cell("unreachable", "bad")
    busy = facts(status(moves=2, nodes=(node(4, leaving=True, holds=7),)))["under way"]
    assert busy == Cell("2 moves, node 4 is leaving, 7 shards to go", "warn")


def test_nodes_are_shown_by_id_with_role_and_state() -> None:
    """The node table distinguishes the controller, other candidates and non-voting nodes."""
    shown = status(nodes=(node(4, zone="b"), node(3), node(2, live=False, leaving=True), node(1)))
    rows = texts(node_rows(shown))
    assert [(line[0], line[4], line[5]) for line in rows] == [
        ("1", "candidate", "live"),
        ("2", "candidate", "away, leaving"),
        ("3", "controller", "live"),
        ("4", "node", "live"),
    ]
    assert rows[3] == ["4", "n4", "10.0.0.4:7420", "b", "node", "live", "64", "128"]
    assert [line[0] for line in texts(candidate_rows(shown))] == ["1", "2", "3"]


def test_shards_are_grouped_by_state_with_problems_first() -> None:
    """Shard rows are ordered unavailable, under-replicated, moving, then healthy."""
    shards = (
        *(row(number) for number in (0, 1, 2, 5)),
        row(3, primary=2),
        row(4, incoming=4, outgoing=1, holders=(1, 2, 3, 4)),
        row(6, in_sync=(1,)),
        row(7, primary=0, in_sync=(), eligible=(2,)),
        row(8, successor=2),
    )
    rows = texts(shard_rows(status(shards=shards)))
    assert [(line[0], line[1], line[5]) for line in rows] == [
        ("1", "UNAVAILABLE, waits for 2", "7"),
        ("1", "1 of 3 in sync", "6"),
        ("1", "moving 1 -> 4", "4"),
        ("1", "handing over to 2", "8"),
        ("4", "in sync", "0-2 5"),
        ("1", "in sync", "3"),
    ]
    assert rows[4][2:5] == ["1", "2, 3", "1, 2, 3"]


@pytest.mark.parametrize(
    ("numbers", "text"), [((), ""), ((4,), "4"), ((2, 1, 3, 7, 9, 8), "1-3 7-9"), ((1, 3), "1 3")]
)
def test_ranges(numbers: tuple[int, ...], text: str) -> None:
    """Consecutive numbers are shown as a range."""
    assert ranges(numbers) == text


def test_programs_get_everything_as_json() -> None:
    """The status documents serialize to JSON and give the health as one word."""
    one = status(shards=(row(1),))
    document = json.loads(json.dumps(status_document(one, health_of(one))))
    assert document["health"] == "good"
    assert document["cluster_id"] == "01" * 16
    assert document["shards"][0]["in_sync"] == [1, 2, 3]
    nodes = nodes_document(status())
    assert [shown["controller"] for shown in nodes] == [True, False, False, False]


def test_an_unclean_promotion_explains_the_possible_loss() -> None:
    """The unclean promotion warning states the possible loss and names the nodes with all the
    data."""
    lost = row(7, primary=0, in_sync=(), eligible=(2, 3))
    text = unclean_warning(status(shards=(lost,)), 7, 1)
    assert "has no primary" in text
    assert "Nodes with all acknowledged writes: 3 (n3), 2 (n2)." in text
    assert "lost permanently" in text
    alone = row(7, primary=0, in_sync=(), eligible=())
    assert "No other node is known to have more" in unclean_warning(status(shards=(alone,)), 7, 1)
    served = unclean_warning(status(shards=(row(7),)), 7, 1)
    assert "served by node 1: no unclean promotion is needed" in served
    with pytest.raises(NotFoundError):
        unclean_warning(status(shards=()), 7, 1)


def test_a_node_without_metadata_advises_no_impossible_numbers() -> None:
    """Regression: such a node advised "1 of the 0 candidates must run" and `--copies 0`."""
    empty = health_of(status(nodes=(), candidates=(), controller_heard=False, map_version=0))
    assert [finding.check for finding in empty.findings] == ["no-metadata"]
    all_away = health_of(status(nodes=(node(1, live=False), node(2, live=False))))
    assert "--copies 0" not in " ".join(advice_of(all_away))


def test_one_copy_on_several_nodes_gets_advice_and_stays_good() -> None:
    """Regression: after a recovery each shard kept one copy, and the status suggested nothing."""
    health = health_of(status(copies=1, min_in_sync=1))
    assert health.word == "good"
    assert "settings --copies 3 --min-in-sync 2" in advice_of(health)[0]
