"""`doctor`'s check for rollouts that stall or that callers ignore, and for missing verdicts."""

from __future__ import annotations

from collections.abc import AsyncIterator

from ssgovern.capabilities.rollouts import wording
from ssgovern.capabilities.rollouts.deployments.model import NO_CALLS, NO_VERSION
from ssgovern.capabilities.rollouts.deployments.versions import INTERFACES
from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.rollouts.states import machine
from ssgovern.capabilities.rollouts.view import RolloutList, state_shown
from ssgovern.capabilities.telemetry.answers import OutcomeList
from ssgovern.capabilities.telemetry.queries import OutcomesQuery
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.cli.output import counted
from ssgovern.errors import UnavailableError
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.sdk.client.registry import Registry
from ssgovern.server.health.findings import Finding, Level, span
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import rollouts_pb2 as pb
from ssgovern.wire.pb import telemetry_pb2

_WAIT_MS_MAX = 3_600_000
_NAMED_MAX = 10


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Name the rollouts that are stalled or have long waited, and the callers that ignore one."""
    for registry in visit.namespaces:
        everything = key_to_wire(ServiceKey(registry.namespace, DEFAULT_GROUP, ""))
        answer = await registry.capability("rollouts").ask(
            "recent", pb.RolloutRequest(service=everything), pb.RolloutResponse, repeatable=True
        )
        for rollout in map(state_shown, RolloutList.model_validate_json(answer.body_json).rollouts):
            if rollout.is_over:
                continue
            if callers := await _ignoring_callers(rollout, registry):
                yield Finding(
                    "rollout-ignored",
                    "advice",
                    f"callers of {rollout.service} ignore the percentages of its rollout",
                    (
                        "start few new instances, because each gets its full share of their calls."
                        " If they balance by weight, use `rollout start --by weights`."
                    ),
                    ", ".join(callers[:_NAMED_MAX]),
                )
            waited_ms = visit.now_ms - rollout.since_ms
            is_stuck = bool(rollout.report.problem) or machine.is_stalled(rollout, visit.now_ms)
            is_planned = rollout.wait.kind.category == "time" and not rollout.is_on_hold
            if is_stuck or (waited_ms > _WAIT_MS_MAX and not is_planned):
                level: Level = "warning" if is_stuck else "advice"
                yield Finding(
                    "rollout-stuck",
                    level,
                    f"the rollout of {rollout.service} has made no progress for {span(waited_ms)}",
                    (
                        "find the reason before you abort the rollout or promote it by hand:"
                        f" run `ss-govern rollout status {rollout.service}"
                        f" -n {rollout.namespace} -g {rollout.group}`."
                    ),
                    rollout.report.problem or wording.waiting(rollout),
                )
    try:
        for registry in visit.namespaces:
            async for finding in _without_verdicts(registry):
                yield finding
    except UnavailableError:
        # The check of telemetry reports a collector that is missing or down.
        return


async def _ignoring_callers(rollout: Rollout, registry: Registry) -> list[str]:
    """Return the clients of other registries' ports that call a new instance in any step."""
    is_obeyed = rollout.plan.by == "weights" or "only-dubbo" in rollout.report.cautions
    is_warned = any(warning.kind == "callers" for warning in rollout.setup.warnings)
    if rollout.is_decided or is_obeyed or not is_warned:
        return []
    found = await registry.subscribers(rollout.service, group=rollout.group)
    return sorted(
        {
            f"{subscriber.client_name} at {subscriber.address}"
            for subscriber in found.subscribers
            if subscriber.port
        }
    )


async def _without_verdicts(registry: Registry) -> AsyncIterator[Finding]:
    async def services(**fields: object) -> set[str]:
        scope = {"namespace": registry.namespace, "since": "1h", "points": 4}
        # During an upgrade, a node rejects the fields that its version lacks.
        query = OutcomesQuery.model_validate(scope | fields).model_dump_json(exclude_unset=True)
        request = telemetry_pb2.TelemetryQueryRequest(
            kind=OutcomesQuery.kind, query_json=query.encode()
        )
        answer = await registry.capability("telemetry").ask(
            "query", request, telemetry_pb2.TelemetryQueryResponse, repeatable=True
        )
        counts = OutcomeList.model_validate_json(answer.answer_json)
        if counts.missing:
            raise UnavailableError(counts.missing[0].reason)
        return {outcome[1] for outcome in counts.outcomes}

    called = await services()
    registered = {
        service.service
        for service in await registry.services()
        if not service.service.startswith(INTERFACES)
    }
    # A database or an outside host is called too, but nobody here deploys it.
    own = (called & registered) | await services(side="callee")
    gaps = (NO_VERSION, own - await services(is_versioned=True)), (NO_CALLS, registered - called)
    for (why, remedy), names in gaps:
        if names:
            what = f"{counted(len(names), 'service')} in {registry.namespace}"
            problem = f"deployments of {what} get no verdict, because {why.en}"
            detail = ", ".join(sorted(names)[:_NAMED_MAX])
            yield Finding("no-verdict", "advice", problem, remedy.en, detail)
