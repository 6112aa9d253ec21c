"""The conditions for founding a cluster, and the message for each case."""

from __future__ import annotations

import pytest

from ssgovern.model import NodeId
from ssgovern.server.node.candidate.founding import (
    Claim,
    FoundAs,
    TransferToFounder,
    Waits,
    claims_of,
    decide_founding_step,
)
from ssgovern.transport.handshake import PeerHello, PeerIdentity

ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)
NEW, OLD, ALONE = b"a new cluster id", b"an old cluster..", b"a single node..."


def step(me: NodeId = ONE, **claims: Claim) -> FoundAs | TransferToFounder | Waits:
    """Return the step that `me`, one of three candidates, takes given `n2=Claim(...)` etc."""
    heard = {NodeId(int(name[1:])): claim for name, claim in claims.items()}
    return decide_founding_step(me, (ONE, TWO, THREE), heard, NEW)


def test_fresh_candidates_found_a_new_cluster() -> None:
    """If all candidates are connected and empty, the cluster is founded with a new id."""
    assert step(n1=Claim(), n2=Claim(), n3=Claim()) == FoundAs(NEW, inherits=False)


def test_alone_as_the_only_candidate() -> None:
    """A sole candidate founds the cluster without waiting."""
    assert decide_founding_step(ONE, (ONE,), {ONE: Claim()}, NEW) == FoundAs(NEW, inherits=False)


@pytest.mark.parametrize("missing", [2, 3])
def test_founding_waits_for_a_missing_candidate(missing: int) -> None:
    """Founding waits for every candidate, because a missing one may have data."""
    claims = {f"n{number}": Claim() for number in (1, 2, 3) if number != missing}
    waits = step(**claims)
    assert isinstance(waits, Waits)
    assert not waits.for_ever
    assert f"candidate {missing} to connect" in waits.why


def test_one_brings_data() -> None:
    """The one candidate with data founds the cluster under its id, and the others defer."""
    claims = {"n1": Claim(), "n2": Claim(b"", ALONE), "n3": Claim()}
    assert step(ONE, **claims) == TransferToFounder(TWO)
    assert step(TWO, **claims) == FoundAs(ALONE, inherits=True)


def test_two_bring_data() -> None:
    """Two candidates with data block founding permanently, even while a third is missing."""
    waits = step(n1=Claim(b"", OLD), n2=Claim(b"", ALONE))
    assert isinstance(waits, Waits)
    assert waits.for_ever
    assert "nodes 1, 2 each have data" in waits.why


def test_one_belongs_to_a_cluster_that_the_others_lost() -> None:
    """A candidate that already belongs to a cluster blocks founding permanently."""
    waits = step(n1=Claim(), n2=Claim(), n3=Claim(OLD))
    assert isinstance(waits, Waits)
    assert waits.for_ever
    assert f"node 3 belongs to cluster {OLD.hex()}" in waits.why


def test_claims_come_from_hellos() -> None:
    """Claims are built from the peers' hellos and this node's own identity."""
    me = PeerIdentity(
        ONE, "n1", "n1:1", b"d", b"b", (), (), cluster_id=b"", single_node_cluster_id=ALONE
    )
    said = PeerHello(TWO, "n2", b"boot", OLD, (), b"", b"directory")
    assert claims_of(me, {TWO: said}) == {ONE: Claim(b"", ALONE), TWO: Claim(OLD, b"")}
