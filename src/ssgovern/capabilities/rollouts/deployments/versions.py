"""Notices new versions in the shards that a node holds.

Replicas look too, so that a new primary knows which versions ran before it took over.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.deployments.model import Deployment
from ssgovern.capabilities.rollouts.states.traffic_plan import takes_part
from ssgovern.core.registry.entries import Service
from ssgovern.model import SHARDS, ServiceKey, ShardId
from ssgovern.model.instance import version_of
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.codec import instance_from_wire
from ssgovern.wire.pb import model_pb2

_RESTART_MS = 60_000
"""A version that returns within this time has only restarted."""
_DECODED_MAX = 500
"""The instances that one look decodes. The others wait for the next."""
INTERFACES = ("providers:", "consumers:")
"""Dubbo's interfaces, whose `version` is not that of a release."""


@dataclass(slots=True)
class _Known:
    revision: int = -1
    decoded: dict[bytes, str | None] = field(default_factory=dict)
    """The version of each encoded instance; None if it takes no part."""
    running: Counter[str] = field(default_factory=Counter)
    """The instances of each version, when there last were any."""
    seen_ms: dict[str, int] = field(default_factory=dict)
    changed_ms: int = 0


class RunningVersions:
    """The versions of the services in one node's shards."""

    def __init__(self, registry: RegistryService) -> None:
        self._registry = registry
        self._revisions: dict[ShardId, int] = {}
        self._known: dict[ShardId, dict[ServiceKey, _Known]] = {}
        self._budget = 0

    def look(self, now_ms: int) -> list[tuple[ServiceKey, Deployment]]:
        """Return the versions that have started since the last look, after or beside another."""
        started: list[tuple[ServiceKey, Deployment]] = []
        self._budget = _DECODED_MAX
        for shard in map(ShardId, range(SHARDS)):
            if not self._registry.placement.holds(shard):
                self._known.pop(shard, None)
                self._revisions.pop(shard, None)
                continue
            state = self._registry.state_at(shard)
            if self._revisions.get(shard) == state.position.revision:
                continue
            known = self._known.setdefault(shard, {})
            for key, service in state.services.items():
                if key.namespace == SYSTEM_NAMESPACE or key.service.startswith(INTERFACES):
                    continue
                its = known.get(key) or known.setdefault(key, _Known())
                if its.revision != service.revision:
                    if not self._decode(its, service):
                        return started
                    started += [(key, deployment) for deployment in _started(its, now_ms)]
            for key in [service_key for service_key in known if service_key not in state.services]:
                if now_ms - known[key].changed_ms > limits.ROLLOUT_BASELINE_MS:
                    del known[key]
            self._revisions[shard] = state.position.revision
        return started

    def _decode(self, known: _Known, service: Service) -> bool:
        """Decode the instances that have changed; return whether the budget was enough."""
        listed = [stored.encoded for stored in service.instances.values()]
        for encoded in (document for document in listed if document not in known.decoded):
            if not self._budget:
                return False
            self._budget -= 1
            instance = instance_from_wire(model_pb2.Instance.FromString(encoded))
            known.decoded[encoded] = version_of(instance) if takes_part(instance) else None
        known.decoded = {document: known.decoded[document] for document in listed}
        known.revision = service.revision
        return True


def _started(known: _Known, now_ms: int) -> Iterator[Deployment]:
    old, running = (
        known.running,
        Counter(decoded for decoded in known.decoded.values() if decoded is not None),
    )
    recent = {name: ms for name, ms in known.seen_ms.items() if now_ms - ms < _RESTART_MS}
    known.seen_ms = recent | dict.fromkeys(old, now_ms)
    known.running, known.changed_ms = running or old, now_ms
    for version in running:
        if old and version and version not in known.seen_ms:
            yield Deployment(
                version=version,
                started_ms=now_ms,
                old_versions=sorted(old)[: limits.DEPLOYMENTS_KEPT_MAX],
                old_instances=old.total(),
            )
