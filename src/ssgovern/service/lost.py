"""Removes persistent instances that lost their owner long ago, where the configuration says so.

A persistent instance outlives its process, unhealthy, and would otherwise stay for ever.
Invariants: an instance is removed only if it has not changed since it was found lost, so that one
that came back stays; only a shard's primary removes, and only a bounded number in each turn.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from ssgovern import limits
from ssgovern.errors import SsGovernError
from ssgovern.model import Outcome, Reach
from ssgovern.registry.entries import StoredInstance
from ssgovern.registry.state import ShardState
from ssgovern.replication.primary import Proposal
from ssgovern.service.registry import RegistryService
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import model_pb2, native_pb2


class Keeping(NamedTuple):
    """How long lost instances of some services are kept."""

    services: Reach
    ms: int


class LostInstances:
    """Finds lost instances whose time is over. The first rule that fits a service applies."""

    def __init__(self, registry: RegistryService, rules: Sequence[Keeping], now_ms: int) -> None:
        self._registry = registry
        self._rules = tuple(rules)
        self._began_ms = now_ms
        """Stands for the time of the loss where an older version did not note it."""

    def remove(self, states: Sequence[ShardState], now_ms: int) -> int:
        """Propose to remove the instances whose time is over; return their number."""
        count = 0
        for state in states if self._rules else ():
            for entry in list(state.lost.values()):
                if count >= limits.LOST_REMOVED_AT_ONCE:
                    return count
                if self._is_over(entry, now_ms):
                    try:
                        self._registry.deregister(None, _removal(entry), self)
                    except SsGovernError:
                        # Another node has the shard, or it refuses writes: try again next turn.
                        break
                    count += 1
        return count

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        """Nothing to do: if the instance is still lost, the next turn finds it again."""

    def _is_over(self, entry: StoredInstance, now_ms: int) -> bool:
        keep_ms = next((rule.ms for rule in self._rules if rule.services.matches(entry.key)), None)
        if keep_ms is None:
            return False
        since_ms = model_pb2.Instance.FromString(entry.encoded).unhealthy_since_ms
        return now_ms - (since_ms or self._began_ms) >= keep_ms


def _removal(entry: StoredInstance) -> native_pb2.DeregisterRequest:
    return native_pb2.DeregisterRequest(
        service=key_to_wire(entry.key),
        instance_id=entry.id,
        any_owner=True,
        if_revision=model_pb2.Instance.FromString(entry.encoded).revision,
    )
