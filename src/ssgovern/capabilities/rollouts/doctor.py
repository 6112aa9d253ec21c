"""`doctor`'s check for rollouts that make no progress."""

from __future__ import annotations

from collections.abc import AsyncIterator

from ssgovern.capabilities.rollouts import wording
from ssgovern.capabilities.rollouts.bodies import RolloutList
from ssgovern.capabilities.rollouts.states import machine
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.server.health.findings import Finding, Level, span
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import rollouts_pb2 as pb

_WAIT_MS_MAX = 3_600_000


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Name the rollouts that are stalled, and those that have long waited for something else."""
    for registry in visit.namespaces:
        everything = key_to_wire(ServiceKey(registry.namespace, DEFAULT_GROUP, ""))
        answer = await registry.capability("rollouts").ask(
            "recent", pb.RolloutRequest(service=everything), pb.RolloutResponse, repeatable=True
        )
        for each in RolloutList.model_validate_json(answer.body_json).rollouts:
            if each.is_over:
                continue
            waited_ms = visit.now_ms - each.since_ms
            is_stuck = bool(each.problem) or machine.is_stalled(each, visit.now_ms)
            if is_stuck or waited_ms > _WAIT_MS_MAX:
                level: Level = "warning" if is_stuck else "advice"
                yield Finding(
                    "rollout-stuck",
                    level,
                    f"the rollout of {each.service} has made no progress for {span(waited_ms)}",
                    (
                        "find the reason before you abort the rollout or promote it by hand:"
                        f" run `ss-govern rollout status {each.service} -n {each.namespace} -g"
                        f" {each.group}`."
                    ),
                    each.problem or wording.waiting(each),
                )
