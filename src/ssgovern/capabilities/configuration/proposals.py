"""Stores the proposals of one shard: versions that need a second person's approval.

Pure. `log` applies the decisions. Invariants: a proposal's number is the revision that created it,
so numbers are never reused; a proposal is either pending or closed, and a closed one never reopens.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from ssgovern.errors import LimitExceededError
from ssgovern.model import ServiceKey
from ssgovern.sdk.configuration import limits
from ssgovern.wire.codec import encode
from ssgovern.wire.pb import configuration_pb2 as pb

Status = pb.ConfigProposalStatus


class StoredProposal(NamedTuple):
    """A pending or closed proposal."""

    number: int
    encoded: bytes
    """An encoded ConfigPublished."""
    key_id: str
    """Id of the key that encrypted the content; empty if it is not encrypted."""
    person: str
    closed_at_ms: int

    @property
    def published(self) -> pb.ConfigPublished:
        """The entry to apply on approval."""
        return pb.ConfigPublished.FromString(self.encoded)


FrozenProposals = tuple[tuple[ServiceKey, tuple[StoredProposal, ...]], ...]


def proposal_of(published: pb.ConfigPublished) -> StoredProposal:
    """Convert a log entry into a stored proposal. The entry must have its proposal number set."""
    version, closed_at_ms = published.version, published.status.at_ms
    return StoredProposal(
        version.proposal, encode(published), version.key_id, published.person, closed_at_ms
    )


class Proposals:
    """The pending proposals of one shard, or its closed ones."""

    def __init__(self) -> None:
        self._by_item: dict[ServiceKey, dict[int, StoredProposal]] = {}

    def __repr__(self) -> str:
        return f"<Proposals {sum(map(len, self._by_item.values()))}>"

    def __iter__(self) -> Iterator[tuple[ServiceKey, Iterable[StoredProposal]]]:
        return ((key, found.values()) for key, found in self._by_item.items())

    def of(self, key: ServiceKey) -> Iterable[StoredProposal]:
        """Return an item's proposals, oldest first."""
        return self._by_item.get(key, {}).values()

    def get(self, key: ServiceKey, number: int) -> StoredProposal | None:
        """Return a proposal, or None if it is not among these."""
        return self._by_item.get(key, {}).get(number)

    def put(self, key: ServiceKey, proposal: StoredProposal) -> None:
        """Add or replace a proposal."""
        self._by_item.setdefault(key, {})[proposal.number] = proposal

    def remove(self, key: ServiceKey, number: int) -> None:
        """Remove a proposal, which must exist."""
        found = self._by_item[key]
        del found[number]
        if not found:
            del self._by_item[key]

    def trim(self, key: ServiceKey, kept: pb.ConfigClosedKept, time_ms: int) -> None:
        """Drop an item's surplus closed proposals, and the expired ones of all items."""
        for surplus in list(self.of(key))[: -kept.proposals]:
            self.remove(key, surplus.number)
        for item, proposals in self.freeze():
            for proposal in proposals:
                if proposal.closed_at_ms + kept.age_ms < time_ms:
                    self.remove(item, proposal.number)

    def check_capacity(self, key: ServiceKey) -> None:
        """Raise LimitExceededError if the item already has the maximum number of proposals."""
        limit = limits.CONFIG_PROPOSALS_MAX
        if len(self._by_item.get(key, ())) >= limit:
            raise LimitExceededError(
                f"{limit} proposals for {key.service} are pending: approve or refuse some first",
                limit=limit,
            )

    def freeze(self) -> FrozenProposals:
        """Return a point-in-time view for a snapshot."""
        return tuple((key, tuple(found.values())) for key, found in self._by_item.items())
