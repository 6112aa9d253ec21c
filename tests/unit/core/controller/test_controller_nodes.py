"""Cluster membership: which registrations are accepted, and the errors for the others."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from tame import MakeCluster

from ssgovern.core.controller.controller import Controller
from ssgovern.core.controller.nodes import NodeRegistration, RejectionCause
from ssgovern.core.controller.requests import ChangeSettings, Leave, Stay
from ssgovern.core.controller.state import (
    FORMAT_VERSION,
    FORMAT_VERSION_MAX,
    ClusterSettings,
    NodeMarked,
    NodeRegistered,
    NodeRemoved,
    NodesFenced,
)
from ssgovern.errors import (
    FencedError,
    InvalidArgumentError,
    NotFoundError,
    Retry,
    SsGovernError,
    UnsupportedVersionError,
)
from ssgovern.model import NodeId, ShardId
from ssgovern.server.health.causes import rejections
from ssgovern.server.health.wording import WORDING
from ssgovern.transport.refusals import Refusals
from ssgovern.wire.pb.health_pb2 import MachineFacts, NodeFacts
from ssgovern.wire.records import APPLY_VERSION
from ssgovern_sim.cores.controller_scale import CLUSTER, TameCluster, decide_one

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)


def registration(cluster: TameCluster, node: NodeId) -> NodeRegistration:
    """Return the registration that a known node sends after a restart."""
    known = cluster.state.nodes[node]
    return NodeRegistration(
        node,
        known.name,
        known.address,
        known.zone,
        known.directory_id,
        b"another boot",
        directory_cluster_id=CLUSTER,
    )


def test_a_restart_fences_the_old_session_before_it_grants_a_new_one(
    make_cluster: MakeCluster,
) -> None:
    """A restarted node leaves every in-sync set and gets a higher session number."""
    cluster = make_cluster(3)
    asked = registration(cluster, TWO)
    decision = cluster.decide(asked)
    kinds = [type(record.change) for record in decision.records]
    assert kinds.index(NodesFenced) < kinds.index(NodeRegistered)
    cluster.commit(decision)
    assert cluster.state.nodes[TWO].session == 2
    assert all(TWO not in row.in_sync for row in cluster.state.rows)
    assert all(row.primary != TWO for row in cluster.state.rows)
    with pytest.raises(FencedError):
        cluster.controller.record_heartbeat(TWO, 1, cluster.now_ms)
    cluster.controller.record_heartbeat(TWO, 2, cluster.now_ms)


def test_a_retried_registration_is_idempotent(make_cluster: MakeCluster) -> None:
    """A retried registration keeps the node's session and counts as a heartbeat."""
    cluster = make_cluster(3)
    asked = replace(registration(cluster, TWO), boot_id=cluster.state.nodes[TWO].boot_id)
    decision = cluster.decide(asked)
    assert decision.records == ()
    assert "session 1 already" in decision.sentence
    decide_one(cluster.controller, asked, 4_000)
    fenced = cluster.controller.decide_pass(8_999).records[0].change
    assert fenced == NodesFenced((ONE, THREE)), "asking again is a sign of life"


REFUSED: dict[str, tuple[dict[str, Any], type[SsGovernError], str]] = {
    "wrong cluster": (
        {"cluster_id": b"some other one"},
        InvalidArgumentError,
        "configured for cluster",
    ),
    "directory of another cluster": (
        {"directory_cluster_id": b"other"},
        InvalidArgumentError,
        "data directory of node 2 belongs",
    ),
    "two nodes with one id": (
        {"directory_id": b"another"},
        InvalidArgumentError,
        "belongs to another data directory",
    ),
    "copied directory": (
        {"address": "elsewhere:7420"},
        InvalidArgumentError,
        "copied data directory",
    ),
    "newer": ({"formats": (98, 99)}, UnsupportedVersionError, "too new"),
    "older": ({"formats": (1, 9)}, UnsupportedVersionError, "older than .* or stop them all"),
    "name taken": ({"name": "node-1"}, InvalidArgumentError, "taken by node 1"),
    "no id": ({"node": NodeId(0)}, InvalidArgumentError, "at least 1"),
    "address taken": (
        {"node": NodeId(9), "name": "x", "address": "node-1.example.internal:7420"},
        InvalidArgumentError,
        "taken by node 1",
    ),
}


@pytest.mark.parametrize("name", REFUSED)
def test_invalid_registrations_are_rejected(name: str, make_cluster: MakeCluster) -> None:
    """Each invalid registration is rejected with a message that names the cause."""
    cluster = make_cluster(3)
    fields, kind, words = REFUSED[name]
    asked = replace(registration(cluster, TWO), **fields)
    with pytest.raises(kind, match=words):
        cluster.decide(asked)


@pytest.mark.parametrize("name", [name for name in REFUSED if name != "no id"])
def test_a_rejection_becomes_a_finding_with_a_remedy(name: str, make_cluster: MakeCluster) -> None:
    """The health rating can name each reason for a rejection, in both languages."""
    cluster, refusals = make_cluster(3), Refusals(lambda: 0)
    with pytest.raises(SsGovernError) as error:
        cluster.decide(replace(registration(cluster, TWO), **REFUSED[name][0]))
    refusals.note(TWO, error.value)
    machine = MachineFacts(rejected_nodes=refusals.recent(), rejected_causes=refusals.causes())
    finding = rejections({ONE: NodeFacts(machine=machine)})[TWO]
    assert finding.problem.startswith("node 2 is rejected because ")
    assert error.value.message in finding.detail
    assert finding.said("zh") != finding.said("en")


def test_every_cause_of_a_rejection_has_a_wording() -> None:
    """A new cause cannot show as only "away"."""
    assert all(f"node-away.rejected.{cause}" in WORDING for cause in RejectionCause)


def test_a_node_that_moved_is_let_in_when_the_old_address_is_silent(
    make_cluster: MakeCluster,
) -> None:
    """Registering from a new address fails with a retryable error until the old one is dead."""
    cluster = make_cluster(3)
    asked = replace(registration(cluster, TWO), address="elsewhere:7420")
    with pytest.raises(InvalidArgumentError) as error:
        cluster.decide(asked)
    assert error.value.retry is Retry.SAME_NODE
    cluster.kill([2])
    cluster.commit(cluster.decide(asked))
    assert cluster.state.nodes[TWO].address == "elsewhere:7420"


def test_a_silent_node_is_fenced_at_the_timeout(make_cluster: MakeCluster) -> None:
    """A node is fenced after 5 s without a heartbeat, and not after 4.999 s."""
    cluster = make_cluster(3)
    cluster.away[TWO] = None
    cluster.wait(4_999)
    assert cluster.run_pass().records == ()
    cluster.wait(1)
    decision = cluster.run_pass()
    assert NodesFenced((TWO,)) in [record.change for record in decision.records]
    assert decision.sentence.startswith("Fenced node 2 (silent for 5 s)")


def test_a_new_controller_resets_heartbeat_deadlines(make_cluster: MakeCluster) -> None:
    """A new controller gives every node a full heartbeat timeout."""
    cluster = make_cluster(3)
    cluster.wait(60_000)
    heir = Controller(cluster.state, 60_000)
    assert heir.decide_pass(64_999).records == ()
    assert heir.decide_pass(65_000).records != ()


def test_a_controller_stall_extends_deadlines(make_cluster: MakeCluster) -> None:
    """Time during which the controller stalled does not count towards heartbeat timeouts."""
    cluster = make_cluster(3)
    cluster.controller.suspend(20_000)
    assert cluster.controller.decide_pass(24_999).records == ()
    assert cluster.controller.decide_pass(25_000).records != ()


def test_each_fencing_restarts_the_lost_timer(
    make_cluster: MakeCluster,
) -> None:
    """The timeout that marks a node as lost restarts each time the node is fenced."""
    cluster = make_cluster(3)
    cluster.kill([2])
    cluster.run_pass()
    cluster.join(2, "z0", b"2")
    cluster.settle()
    cluster.wait(500_000)
    cluster.kill([2])
    assert not any(isinstance(record.change, NodeMarked) for record in cluster.run_pass().records)
    cluster.wait(60_000)
    assert NodeMarked(TWO, leaving=False, lost=True) in [
        r.change for r in cluster.run_pass().records
    ]


def test_a_node_leaves_and_its_id_is_never_given_again(make_cluster: MakeCluster) -> None:
    """A leaving node is drained and removed, and cannot register again."""
    cluster = make_cluster(4)
    asked = registration(cluster, TWO)
    cluster.commit(cluster.decide(Leave(TWO)))
    assert cluster.decide(Leave(TWO)).records == ()
    cluster.settle()
    assert TWO not in cluster.state.nodes
    assert all(len(row.in_sync) == 3 and TWO not in row.holders for row in cluster.state.rows)
    with pytest.raises(InvalidArgumentError, match="left the cluster for good"):
        cluster.decide(asked)
    with pytest.raises(NotFoundError):
        cluster.decide(Leave(TWO))


def test_leaving_can_be_cancelled(make_cluster: MakeCluster) -> None:
    """A node whose leave is cancelled regains its share of copies and primaries."""
    cluster = make_cluster(4, shards=12)
    cluster.commit(cluster.decide(Leave(TWO)))
    cluster.run_pass()
    cluster.commit(cluster.decide(Stay(TWO)))
    cluster.settle()
    copies, primaries = cluster.loads()
    assert max(copies.values()) - min(copies.values()) <= 1
    assert sorted(primaries.values()) == [3, 3, 3, 3]
    assert not any(isinstance(r.change, NodeRemoved) for r in cluster.run_pass().records)


def test_too_few_would_remain(make_cluster: MakeCluster) -> None:
    """A node may not leave if writes would be refused without it."""
    cluster = make_cluster(2)
    with pytest.raises(InvalidArgumentError, match="min_in_sync is 2"):
        cluster.decide(Leave(ONE))
    cluster.commit(cluster.decide(ChangeSettings(copies=3, min_in_sync=1)))
    cluster.commit(cluster.decide(Leave(ONE)))
    cluster.settle()
    assert list(cluster.state.nodes) == [TWO]
    with pytest.raises(InvalidArgumentError, match="0 nodes"):
        cluster.decide(Leave(TWO))


def test_a_damaged_log_is_not_eligible(make_cluster: MakeCluster) -> None:
    """A node is not promoted for shards it reports as damaged, but is for the others."""
    cluster = make_cluster(1, shards=4, settings=ClusterSettings(copies=1))
    cluster.kill([1])
    assert "UNAVAILABLE, waiting for node 1" in cluster.run_pass().sentence
    asked = replace(registration(cluster, ONE), damaged=(ShardId(2), ShardId(77)))
    cluster.commit(cluster.decide(asked))
    assert [row.primary for row in cluster.state.rows] == [1, 1, 0, 1]
    assert "no copy is known to have every acknowledged write" in cluster.run_pass().sentence


def test_a_newer_format_is_used_when_every_node_knows_it(make_cluster: MakeCluster) -> None:
    """The format is upgraded once all nodes support it; older nodes are then rejected."""
    cluster = make_cluster(3)
    controller = cluster.controller
    for node in (1, 2):
        controller.note_known(NodeId(node), FORMAT_VERSION_MAX)
    cluster.commit(controller.decide_pass(cluster.now_ms))
    assert cluster.state.settings.format_version == FORMAT_VERSION
    assert cluster.state.settings.apply_version == 0
    controller.note_known(NodeId(3), FORMAT_VERSION_MAX)
    cluster.commit(controller.decide_pass(cluster.now_ms))
    assert cluster.state.settings.format_version == FORMAT_VERSION_MAX
    assert cluster.state.settings.apply_version == APPLY_VERSION
    asked = replace(registration(cluster, TWO), formats=(1, FORMAT_VERSION_MAX - 1))
    with pytest.raises(UnsupportedVersionError, match="too old"):
        decide_one(controller, asked, cluster.now_ms)


def test_a_capability_is_used_when_every_node_has_it(make_cluster: MakeCluster) -> None:
    """A capability is enabled once all nodes have it; nodes without it are then rejected."""
    cluster = make_cluster(2)
    controller = cluster.controller
    controller.note_known(NodeId(1), FORMAT_VERSION_MAX, ["config", "notes"])
    controller.note_known(NodeId(2), FORMAT_VERSION_MAX, ["config"])
    cluster.commit(controller.decide_pass(cluster.now_ms))
    assert cluster.state.settings.capabilities == ("config",)
    controller.note_known(NodeId(2), FORMAT_VERSION_MAX, ["notes", "config"])
    cluster.commit(controller.decide_pass(cluster.now_ms))
    assert cluster.state.settings.capabilities == ("config", "notes")
    asked = replace(registration(cluster, TWO), capabilities=("config",))
    with pytest.raises(UnsupportedVersionError, match="lacks notes"):
        decide_one(controller, asked, cluster.now_ms)
