"""Puts rollouts, and the verdicts on deployments, into the list of changes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ssgovern.bilingual import LANGUAGES
from ssgovern.capabilities.rollouts import wording
from ssgovern.capabilities.rollouts.deployments.ledger import DEPLOYMENTS, DeploymentLedger
from ssgovern.capabilities.rollouts.deployments.model import (
    JUDGING,
    NOT_JUDGED,
    REASONS,
    WORSE,
    Deployment,
)
from ssgovern.capabilities.rollouts.ledger import RolloutLedger, item_of
from ssgovern.capabilities.rollouts.model import AWAITING_ROLLOUT, Rollout
from ssgovern.capabilities.rules.store import ROLLOUT_AUTHOR
from ssgovern.capabilities.telemetry.changes.bodies import (
    ChangeScope,
    ChangeSource,
    SystemChange,
    command_line,
)
from ssgovern.model import ServiceKey
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.wire.pb.configuration_pb2 import ConfigVersion

_SAME_START_MS = 30_000
_NOTICED_MS = 120_000
"""A version that only telemetry knows is recorded within this time of its first call."""
_UNSEEN = Deployment(version="", started_ms=0, verdict=NOT_JUDGED, detail=REASONS["no-change"])


async def _changes(cluster: ClusterClient, scope: ChangeScope) -> list[SystemChange]:
    ledger, found = RolloutLedger(cluster), list[SystemChange]()
    for newest in await ledger.changed_since(scope.namespace, scope.since_ms):
        if scope.services and newest.service not in scope.services:
            continue
        found += _of(newest, is_newest=True)
        if newest.number > 1 and newest.setup.started_ms > scope.since_ms:
            past = [
                rollout
                for rollout in await ledger.past(newest.key)
                if rollout.number < newest.number
            ]
            found += [change for rollout in past for change in _of(rollout, is_newest=False)]
    return found


def _of(rollout: Rollout, *, is_newest: bool) -> Iterator[SystemChange]:
    """Yield a change for each time that the traffic moved, and for the outcome."""
    # Every reader of the service gets the same text.
    rollout = rollout.seen_by(lambda _: False)
    key, percent = rollout.key, 0.0
    for event in rollout.events:
        if event.percent == percent and event is not rollout.verdict:
            continue
        percent = event.percent
        english, chinese = (wording.change(rollout, event, language) for language in LANGUAGES)
        change = SystemChange(
            id=f"rollout:{'/'.join(key)}:{rollout.number}:{event.time_ms}",
            time_ms=event.time_ms,
            kind="rollout",
            namespace=key.namespace,
            group=key.group,
            service=key.service,
            text=english,
            text_zh=chinese,
            author=event.by or rollout.setup.author,
            comment=rollout.setup.comment,
            is_superseded=not is_newest,
            path=wording.page_of(key),
        )
        undo: dict[str, str] = {}
        if percent and not rollout.is_decided:
            undo["undo_command"] = command_line(key, "rollout abort", key.service)
            undo["undo_action"] = f"/do{change.path}/{rollout.number}/{rollout.step}/abort"
        elif event.state == "retiring" and rollout.plan.config:
            restore = rollout.plan.config, str(rollout.setup.old_config)
            undo["undo_command"] = command_line(key, "config restore", *restore)
        # Of several old versions, the rollout does not know which one served last.
        elif event.state == "retiring" and len(old := rollout.fleet.old_versions) == 1 and old[0]:
            options = "--to", old[0], "--steps", "all"
            undo["undo_command"] = command_line(key, "rollout start", key.service, options=options)
        yield change.model_copy(update=undo)


def _hides(item: ServiceKey, version: ConfigVersion) -> bool:
    # A version that all readers of a shared item receive is a change for each of them.
    if not (item.service.startswith("@") or version.HasField("audience")):
        return False
    return version.author.startswith(ROLLOUT_AUTHOR) or AWAITING_ROLLOUT in version.audience.labels


def deployment_at(
    deployments: Sequence[Deployment], version: str, time_ms: int, *, is_exact: bool
) -> Deployment:
    """Return the deployment that began at a change. A later start may be of other code.

    The time of a first call is not exact: it can be much later than the deployment's.
    """
    for deployment in reversed(deployments):
        if deployment.version == version and deployment.started_ms <= time_ms + _SAME_START_MS:
            is_restart = is_exact and time_ms > deployment.started_ms + _SAME_START_MS
            return (
                _UNSEEN if is_restart and deployment.verdict not in (JUDGING, WORSE) else deployment
            )
    return _UNSEEN


async def _judged(cluster: ClusterClient, changes: list[SystemChange]) -> list[SystemChange]:
    ledger, judged = DeploymentLedger(cluster), []
    now_ms = (await cluster.registry()).capability("rollouts").runtime.wall_ms()
    for change in changes:
        source, _, version = change.id.partition(f":{change.namespace}/{change.service}#")
        if source in ("start", "first-call") and version:
            key = ServiceKey(change.namespace, change.group, change.service)
            stored = await ledger.read(item_of(key, DEPLOYMENTS))
            nearest = deployment_at(
                stored.deployments if stored else (),
                version,
                change.time_ms,
                is_exact=source == "start",
            )
            texts = {"verdict_text": nearest.sentence(), "verdict_text_zh": nearest.sentence("zh")}
            may_follow = source == "first-call" and now_ms - change.time_ms < _NOTICED_MS
            if not (nearest is _UNSEEN and may_follow):
                change = change.model_copy(update={"verdict": nearest.verdict, **texts})
        judged.append(change)
    return judged


SOURCE = ChangeSource(_changes, _hides, _judged)
