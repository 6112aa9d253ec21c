"""Properties of Raft's majorities and logs."""

from __future__ import annotations

from itertools import combinations

from hypothesis import given
from hypothesis import strategies as st

from ssgovern.core.raft import HardState, Raft, RaftConfig, RaftEntry, Snapshot
from ssgovern.core.raft.messages import Append
from ssgovern.model import NodeId

CLUSTER = b"test"
ME, LEADER = NodeId(1), NodeId(2)
VOTERS = st.sets(st.integers(1, 6).map(NodeId), min_size=1, max_size=5)


def majorities(config: RaftConfig) -> list[frozenset[NodeId]]:
    everybody = config.all_voters()
    return [
        frozenset(some)
        for size in range(len(everybody) + 1)
        for some in combinations(everybody, size)
        if config.has_majority(some)
    ]


@given(VOTERS, VOTERS)
def test_majorities_overlap_during_a_change(before: set[NodeId], after: set[NodeId]) -> None:
    """Any two majorities of the same or consecutive configs share a voter."""
    old = RaftConfig(tuple(sorted(before)))
    joint = old.towards(after, ())
    new = joint.settled()
    for config, other in ((old, old), (old, joint), (joint, joint), (joint, new), (new, new)):
        for some in majorities(config):
            assert all(some & others for others in majorities(other))


@st.composite
def logs_and_appends(
    draw: st.DrawFn,
) -> tuple[list[RaftEntry], list[RaftEntry], list[tuple[int, int, int]]]:
    """A leader's log, a follower's that shares a prefix with it, and pieces of the former."""
    terms = sorted(draw(st.lists(st.integers(1, 4), min_size=1, max_size=12)))
    leaders = [RaftEntry(at + 1, term, b"L") for at, term in enumerate(terms)]
    shared = draw(st.integers(0, len(leaders)))
    # After the shared prefix the follower uses terms that the leader's log lacks, because equal
    # (index, term) implies equal entries.
    first = leaders[shared - 1].term if shared else 0
    own = sorted(draw(st.lists(st.integers(first * 10 + 1, 45), max_size=6)))
    others = [RaftEntry(shared + at + 1, term, b"F") for at, term in enumerate(own) if term % 10]
    others = [RaftEntry(shared + at + 1, entry.term, b"F") for at, entry in enumerate(others)]
    scaled = [entry._replace(term=entry.term * 10) for entry in leaders]
    pieces = draw(
        st.lists(
            st.tuples(st.integers(0, len(scaled)), st.integers(0, 5), st.integers(0, len(scaled))),
            max_size=20,
        )
    )
    return scaled, scaled[:shared] + others, pieces


@given(logs_and_appends())
def test_any_order_of_appends_ends_in_the_leaders_log(
    drawn: tuple[list[RaftEntry], list[RaftEntry], list[tuple[int, int, int]]],
) -> None:
    """Lost, duplicated and reordered appends commit only the leader's entries, and one full append
    makes the logs equal."""
    leaders, mine, pieces = drawn
    core = Raft(
        CLUSTER,
        ME,
        lambda stop: 0,
        hard_state=HardState(50),
        snapshot=Snapshot(config=RaftConfig((ME, LEADER))),
        entries=mine,
    )

    def step(prev: int, count: int, commit: int) -> None:
        prev_term = leaders[prev - 1].term if prev else 0
        entries = tuple(leaders[prev : prev + count])
        core.step(Append(CLUSTER, LEADER, ME, 50, prev, prev_term, entries, commit))
        core.validate()
        held = list(core.log.entries(1, core.log.commit))
        assert held == leaders[: core.log.commit]

    for prev, count, commit in pieces:
        step(prev, count, commit)
    step(0, len(leaders), 0)
    assert list(core.log.entries(1, len(leaders))) == leaders
