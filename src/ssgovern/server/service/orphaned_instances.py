"""Removes persistent instances that have been unhealthy for a configured time.

When its process ends, a persistent instance is only marked unhealthy, so without this module it
would stay for ever. The instance is kept for its `remove_after_ms` or, if that is not set, for the
retention time configured on the node. An instance that is unhealthy only because of a check is
removed only if it sets `remove_after_ms`.

Invariants: a removal takes effect only if the instance's revision has not changed, so an instance
that came back in the meantime stays. Only a shard's primary removes the shard's instances. One call
checks and removes a bounded number of instances.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from ssgovern import limits
from ssgovern.core.registry.entries import StoredInstance
from ssgovern.core.registry.state import ShardState
from ssgovern.core.replication.proposals import Proposal
from ssgovern.errors import SsGovernError
from ssgovern.model import Outcome, Reach
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import model_pb2, native_pb2

_PASS_GAP_MS_MIN = 500
"""The shortest pause between two scans for instances to remove, even if one is due sooner."""
_REMOVE_AFTER_TAG = model_pb2.Instance(remove_after_ms=1).SerializeToString()[:-1]
"""An encoded instance without these bytes has no `remove_after_ms`, and needs no decoding."""


class RetentionRule(NamedTuple):
    """How long ownerless instances of the matching services are kept."""

    services: Reach
    ms: int


class OrphanedInstances:
    """Finds persistent instances that have had no owner for longer than their retention time.

    If several retention rules match a service, the first one applies.
    """

    def __init__(
        self, registry: RegistryService, rules: Sequence[RetentionRule], now_ms: int
    ) -> None:
        self._registry = registry
        self._rules = tuple(rules)
        self._began_ms = now_ms
        """The time at which this object was created.

        An instance without `unhealthy_since_ms` counts as unhealthy since this time. Older versions
        did not record when an instance became unhealthy.
        """
        self._scan: Iterator[StoredInstance] | None = None
        """The instances that the current pass has yet to check; None between passes."""
        self._next_removal_ms = math.inf
        """The earliest removal time among the instances that the latest pass did not remove."""
        self._due_ms = math.inf

    def is_due(self, now_ms: int) -> bool:
        """Whether `remove` should be called now.

        That is so if its last call left a pass over the shards unfinished, or if an instance's
        known removal time has passed. The caller must also call `remove` periodically, to find
        instances that became unhealthy.
        """
        return now_ms >= self._due_ms

    def remove(self, states: Sequence[ShardState], now_ms: int) -> int:
        """Propose the removal of instances whose retention time is over; return how many.

        One pass over all shards can take several calls. Each call continues where the previous one
        stopped, or begins a new pass.
        """
        if self._scan is None:
            self._scan = (entry for state in states for entry in _unhealthy(state))
            self._next_removal_ms = math.inf
        count = 0
        for checked, entry in enumerate(self._scan, 1):
            removal_ms = self._removal_ms(entry)
            if removal_ms <= now_ms:
                count += self._propose_removal(entry)
            else:
                self._next_removal_ms = min(self._next_removal_ms, removal_ms)
            if count >= limits.LOST_REMOVALS_MAX or checked >= limits.LOST_CHECKS_MAX:
                self._due_ms = now_ms if count < limits.LOST_REMOVALS_MAX else math.inf
                return count
        self._scan = None
        self._due_ms = max(self._next_removal_ms, now_ms + _PASS_GAP_MS_MIN)
        return count

    def _propose_removal(self, entry: StoredInstance) -> bool:
        try:
            self._registry.deregister(None, _removal(entry), self)
        except SsGovernError:
            # The shard has moved or rejects writes: retry in the next pass.
            return False
        return True

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        """Ignore the outcome: if the removal failed, the next pass retries it."""

    def _removal_ms(self, entry: StoredInstance) -> float:
        """Return the time at which an instance is removed, or infinity if it is kept."""
        if not self._rules and _REMOVE_AFTER_TAG not in entry.encoded:
            return math.inf
        instance = model_pb2.Instance.FromString(entry.encoded)
        if not instance.unhealthy or (instance.failing and not instance.remove_after_ms):
            return math.inf
        keep_ms = instance.remove_after_ms or next(
            (rule.ms for rule in self._rules if rule.services.matches(entry.key)), None
        )
        if keep_ms is None:
            return math.inf
        return (instance.unhealthy_since_ms or self._began_ms) + keep_ms


def _unhealthy(state: ShardState) -> Iterator[StoredInstance]:
    """Yield the persistent instances that may have lost their owner or be failing a check."""
    for key in list(state.lost_in):
        yield from [entry for entry in state.abandoned(key) if not entry.definitions]
    yield from [
        instance
        for instance in state.checked.values()
        if instance.persistent and not instance.available
    ]


def _removal(entry: StoredInstance) -> native_pb2.DeregisterRequest:
    return native_pb2.DeregisterRequest(
        service=key_to_wire(entry.key),
        instance_id=entry.id,
        any_owner=True,
        if_revision=model_pb2.Instance.FromString(entry.encoded).revision,
    )
