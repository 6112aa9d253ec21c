"""Stores each service's last deployments in one item, beside its rollouts."""

from __future__ import annotations

from ssgovern.capabilities.rollouts import limits
from ssgovern.capabilities.rollouts.deployments.model import JUDGING, WORSE, Deployment, Deployments
from ssgovern.capabilities.rollouts.ledger import ACTIVE, RecordItems, item_of
from ssgovern.model import ServiceKey

DEPLOYMENTS = "ssg-deployments/"


class DeploymentLedger(RecordItems):
    """Reads and writes deployments with a node's rights. Methods raise `SsGovernError`s."""

    async def read(self, item: str) -> Deployments | None:
        """Return the deployments in an item."""
        return (await self._read(Deployments, item))[1]

    async def store(self, key: ServiceKey, deployment: Deployment) -> None:
        """Add a deployment, or record its verdict."""
        item = item_of(key, DEPLOYMENTS)
        version, stored = await self._read(Deployments, item)
        earlier = stored.deployments if stored else []
        # Telemetry reports a start for minutes, and other versions may follow meanwhile.
        rivals = earlier if deployment.is_reported else earlier[-1:]
        if deployment.verdict == JUDGING and any(_repeats(deployment, rival) for rival in rivals):
            return
        by_start = {(entry.started_ms, entry.version): entry for entry in (*earlier, deployment)}
        kept = [by_start[start] for start in sorted(by_start)][-limits.DEPLOYMENTS_KEPT_MAX :]
        labels = (
            {ACTIVE: "true"} if any(kept_deployment.is_open for kept_deployment in kept) else {}
        )
        if kept[-1].verdict == WORSE:
            labels[WORSE] = "true"
        await self._write(item, Deployments(key=key, deployments=kept), version, labels)

    async def worse_since(self, since_ms: int) -> list[str]:
        """Return the items whose newest deployment has been found worse since then."""
        return [
            item.name
            for item in await (await self._items()).items(DEPLOYMENTS)
            if item.version.published_at_ms >= since_ms and WORSE in item.version.labels
        ]


def _repeats(new: Deployment, last: Deployment) -> bool:
    """Whether a version only returns, as one does that keeps crashing."""
    is_recent = new.started_ms - last.started_ms < limits.DEPLOYMENT_JUDGED_MS
    return new.version == last.version and is_recent
