"""Raft membership and quorum arithmetic. Pure.

Voters change by joint consensus (Raft, section 6). During a change, every decision needs a majority
of both the old and the new voters, so two disjoint quorums never exist.

Invariants: all tuples are sorted and free of duplicates; a voter is not a learner.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple

from ssgovern.model import NodeId


class RaftConfig(NamedTuple):
    """The group's membership.

    If `outgoing` is not empty, this is a joint config, in which decisions need a majority of both
    `voters` and `outgoing`.

    A node that has not joined yet has a config without voters.
    """

    voters: tuple[NodeId, ...] = ()
    outgoing: tuple[NodeId, ...] = ()
    """The old voters during joint consensus. Empty at all other times."""
    learners: tuple[NodeId, ...] = ()
    """The members that do not vote.

    There is one exception: during joint consensus, a learner that is also in `outgoing` still
    votes.
    """

    def __repr__(self) -> str:
        def text(ids: tuple[NodeId, ...]) -> str:
            return ",".join(map(str, ids))

        outgoing = f" outgoing={text(self.outgoing)}" if self.outgoing else ""
        learners = f" learners={text(self.learners)}" if self.learners else ""
        return f"<Config voters={text(self.voters)}{outgoing}{learners}>"

    @property
    def is_joint(self) -> bool:
        return bool(self.outgoing)

    def is_voter(self, node: NodeId) -> bool:
        return node in self.voters or node in self.outgoing

    def all_voters(self) -> list[NodeId]:
        return sorted({*self.voters, *self.outgoing})

    def members(self) -> list[NodeId]:
        return sorted({*self.voters, *self.outgoing, *self.learners})

    def agreed(self, value_of: Callable[[NodeId], int]) -> int:
        """Return the highest value that a majority of the voters has reached.

        During joint consensus, a majority of both the old and the new voters must have reached it.
        """
        assert self.voters, "a config without voters has no quorum"
        value = _majority_value(self.voters, value_of)
        if self.outgoing:
            value = min(value, _majority_value(self.outgoing, value_of))
        return value

    def has_majority(self, nodes: Iterable[NodeId]) -> bool:
        """Whether `nodes` form a majority (both majorities, if joint)."""
        found = frozenset(nodes)
        return bool(self.voters) and self.agreed(lambda node: node in found) == 1

    def towards(self, voters: Iterable[NodeId], learners: Iterable[NodeId]) -> RaftConfig:
        """Return the next config on the way to the given membership.

        The result is a joint config if the voters change.
        """
        assert not self.outgoing, "one change at a time"
        wanted = tuple(sorted(set(voters)))
        outgoing = self.voters if wanted != self.voters else ()
        return RaftConfig(wanted, outgoing, tuple(sorted(set(learners))))

    def settled(self) -> RaftConfig:
        """Return the final config that follows this joint config."""
        return RaftConfig(self.voters, (), self.learners)

    def validate(self) -> None:
        for ids in self:
            assert list(ids) == sorted(set(ids)), f"not sorted, or repeated: {self!r}"
        assert not set(self.voters) & set(self.learners), (
            f"a node is both voter and learner: {self!r}"
        )
        assert self.voters or not self.outgoing, f"a joint config has no new voters: {self!r}"


def _majority_value(nodes: tuple[NodeId, ...], value_of: Callable[[NodeId], int]) -> int:
    values = sorted(map(value_of, nodes))
    return values[(len(values) - 1) // 2]
