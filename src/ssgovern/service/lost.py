"""Removes persistent instances that have been unhealthy for a configured time.

A persistent instance outlives its process, marked unhealthy, and would otherwise stay for ever. The
time is the instance's `remove_after_ms`, or else the node's configured retention. An instance that
is unhealthy only because of a check is removed only if it sets `remove_after_ms`.

Invariants: removal is conditional on the revision, so an instance that came back stays; only a
shard's primary removes, and only a bounded number per pass.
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


class RetentionRule(NamedTuple):
    """How long ownerless instances of the matching services are kept."""

    services: Reach
    ms: int


class LostInstances:
    """Finds ownerless instances past their retention time. The first matching rule applies."""

    def __init__(
        self, registry: RegistryService, rules: Sequence[RetentionRule], now_ms: int
    ) -> None:
        self._registry = registry
        self._rules = tuple(rules)
        self._began_ms = now_ms
        """Used in place of `unhealthy_since_ms` where an older version did not record that time."""

    def remove(self, states: Sequence[ShardState], now_ms: int) -> int:
        """Propose removing the instances past their retention time; return their number."""
        count = 0
        for state in states:
            for entry in _unhealthy(state):
                if count >= limits.LOST_REMOVALS_MAX:
                    return count
                if self._is_over(entry, now_ms):
                    try:
                        self._registry.deregister(None, _removal(entry), self)
                    except SsGovernError:
                        # The shard has moved or rejects writes: retry in the next pass.
                        break
                    count += 1
        return count

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        """Ignore the outcome: if the removal failed, the next pass retries it."""

    def _is_over(self, entry: StoredInstance, now_ms: int) -> bool:
        instance = model_pb2.Instance.FromString(entry.encoded)
        if not instance.unhealthy or (instance.failing and not instance.remove_after_ms):
            return False
        keep_ms = instance.remove_after_ms or next(
            (rule.ms for rule in self._rules if rule.services.matches(entry.key)), None
        )
        if keep_ms is None:
            return False
        return now_ms - (instance.unhealthy_since_ms or self._began_ms) >= keep_ms


def _unhealthy(state: ShardState) -> list[StoredInstance]:
    """Return the persistent instances that have lost their owner or may be failing a check."""
    found = list(state.lost.values())
    for place, entry in state.checked.items():
        if entry.persistent and not entry.available and place not in state.lost:
            found.append(entry)
    return found


def _removal(entry: StoredInstance) -> native_pb2.DeregisterRequest:
    return native_pb2.DeregisterRequest(
        service=key_to_wire(entry.key),
        instance_id=entry.id,
        any_owner=True,
        if_revision=model_pb2.Instance.FromString(entry.encoded).revision,
    )
