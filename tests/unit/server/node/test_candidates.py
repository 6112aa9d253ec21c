"""Changing the voters, with a fake log that controls when a learner catches up."""

from __future__ import annotations

from collections.abc import Iterable

import pytest

from ssgovern.core.controller.state import ClusterState, NodeRow
from ssgovern.errors import InvalidArgumentError, NotFoundError, OverloadedError
from ssgovern.model import NodeId
from ssgovern.server.node.candidate.commands import AddCandidate, RemoveCandidate
from ssgovern.server.node.candidate.voters import change_candidates
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

ME, NEW = NodeId(1), NodeId(4)


class FakeLog:
    """Promotes only learners to voters, and only after a given number of rejections."""

    def __init__(self, refusals: int) -> None:
        self.candidates: tuple[NodeId, ...] = (ME, NodeId(2), NodeId(3))
        self.learners: tuple[NodeId, ...] = ()
        self.refusals = refusals

    async def change_members(
        self, voters: Iterable[NodeId], learners: Iterable[NodeId] = ()
    ) -> int:
        voters = tuple(voters)
        if NEW in voters and NEW not in self.candidates:
            assert NEW in self.learners, "it has to learn first"
            if self.refusals:
                self.refusals -= 1
                raise OverloadedError("not caught up")
        self.candidates, self.learners = voters, tuple(learners)
        return 1


def change(
    log: FakeLog, wanted: AddCandidate | RemoveCandidate, *, is_applied: bool = True
) -> tuple[str, list[list[int]]]:
    """Run the change; return its message and the announced member lists, or raise its error."""
    state = ClusterState(4)
    row = NodeRow(NEW, "n4", "d:1", "", b"d", b"boot", 1)
    if is_applied:
        state.nodes[NEW] = row
    told: list[list[int]] = []
    outcome: list[str | Exception] = []

    async def tell(members: tuple[NodeId, ...]) -> None:
        state.nodes[NEW] = row
        told.append(list(members))

    async def until_replayed(_node: NodeId) -> None:
        assert NEW not in told[-1] or NEW in log.learners, "it must see that it is no candidate"

    async def main(_: SimRuntime) -> None:
        try:
            outcome.append(await change_candidates(log, state, ME, wanted, tell, until_replayed))
        except (InvalidArgumentError, NotFoundError) as error:
            outcome.append(error)

    with World(1) as world:
        world.process("controller", main).start()
        world.run(60.0)
    if isinstance(outcome[0], Exception):
        raise outcome[0]
    return outcome[0], told


def test_adding_a_candidate_waits_for_catch_up() -> None:
    """A new candidate joins as a learner and becomes a voter once it has caught up."""
    log = FakeLog(refusals=5)
    sentence, told = change(log, AddCandidate(NEW))
    assert sentence == "Node 4 is a candidate now."
    assert told == [[1, 2, 3], [1, 2, 3, 4]]
    assert log.candidates == (1, 2, 3, 4)
    assert log.learners == ()


def test_a_node_can_be_added_while_its_registration_is_being_applied() -> None:
    """The operator may have seen the node in a follower's status; other ids stay unknown."""
    assert change(FakeLog(0), AddCandidate(NEW), is_applied=False)[1] == [[1, 2, 3], [1, 2, 3, 4]]
    with pytest.raises(NotFoundError, match="no node 9"):
        change(FakeLog(0), AddCandidate(NodeId(9)))


def test_adding_a_candidate_times_out() -> None:
    """If a learner does not catch up in time, the command fails and membership is unchanged."""
    log = FakeLog(refusals=1_000_000)
    with pytest.raises(InvalidArgumentError, match="did not catch up"):
        change(log, AddCandidate(NEW))
    assert log.candidates == (1, 2, 3)
    assert log.learners == ()


def test_a_command_that_was_cut_short_is_repeated() -> None:
    """Adding a candidate succeeds if an interrupted attempt already made it a learner."""
    log = FakeLog(refusals=0)
    log.learners = (NEW,)
    change(log, AddCandidate(NEW))
    assert log.candidates == (1, 2, 3, 4)


def test_removing_a_candidate_times_out() -> None:
    """A removal that cannot proceed times out, so it does not block later changes."""

    class Busy(FakeLog):
        async def change_members(
            self, voters: Iterable[NodeId], learners: Iterable[NodeId] = ()
        ) -> int:
            raise OverloadedError("a majority does not hold what is committed")

    with pytest.raises(InvalidArgumentError, match="not removed in time"):
        change(Busy(0), RemoveCandidate(NodeId(3)))


def test_the_controller_does_not_vote_itself_out() -> None:
    """The controller refuses to remove itself and suggests a transfer first."""
    with pytest.raises(InvalidArgumentError, match="transfer --controller"):
        change(FakeLog(0), RemoveCandidate(ME))


def test_removing_a_non_candidate_succeeds() -> None:
    """Removing a non-candidate succeeds, so retries are safe; an unknown node is an error."""
    assert change(FakeLog(0), RemoveCandidate(NEW))[0] == "Node 4 is no candidate."
    with pytest.raises(NotFoundError, match="no node 9"):
        change(FakeLog(0), RemoveCandidate(NodeId(9)))
