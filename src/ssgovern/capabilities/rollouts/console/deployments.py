"""Verdicts on deployments, on the Overview and on a service's page."""

from __future__ import annotations

from functools import partial
from typing import Any, NamedTuple

from markupsafe import Markup

from ssgovern.bilingual import Text
from ssgovern.capabilities.rollouts.deployments.ledger import DEPLOYMENTS, DeploymentLedger
from ssgovern.capabilities.rollouts.deployments.model import (
    NO_CALLS,
    NO_VERSION,
    WORSE,
    Deployment,
    Deployments,
)
from ssgovern.capabilities.rollouts.deployments.versions import INTERFACES
from ssgovern.capabilities.rollouts.ledger import item_of
from ssgovern.capabilities.telemetry.answers import TelemetryAnswer
from ssgovern.capabilities.telemetry.console.addresses import records_of
from ssgovern.capabilities.telemetry.queries import OutcomesQuery, SignsQuery, TelemetryQuery
from ssgovern.capabilities.telemetry.service import TelemetryService, lacks_collector
from ssgovern.errors import SsGovernError
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.model.instance import version_of
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.api.http.console.site import OverviewPart, Site, reasons

_SHOWN_MS = 86_400_000
_LATEST_MS = 60_000


class _Standing(NamedTuple):
    """What a service's page says about its deployments."""

    bad: list[Deployment]
    """Those that still run, and made the service or a caller worse."""
    is_worker: bool = False
    versions: str = ""
    gap: tuple[Text, Text] | None = None
    """Why it can get no verdict, and the remedy."""


async def overview_part(site: Site, call: ConsoleCall) -> OverviewPart:
    """Name the worse versions of the last day that still run."""
    say = call.renderer.say
    worse = await call.queries.briefly(("worse deployments",), partial(_still_running, site))
    if isinstance(worse, SsGovernError):
        why = call.renderer.fault(worse)
        return OverviewPart(notes=[say("why_unchecked", what=say("rollouts_deployments"), why=why)])
    links = [
        (
            say(
                "rollouts_why_worse",
                service=deployments.key.service,
                new=deployments.deployments[-1].version,
            ),
            records_of("changes", deployments.key),
        )
        for deployments in worse
        if site.allows(call, "read", deployments.key)
    ]
    return OverviewPart(bad=reasons(links))


async def _still_running(site: Site) -> list[Deployments]:
    ledger, running = DeploymentLedger(site.backend.cluster_client), []
    for item in await ledger.worse_since(site.backend.runtime.wall_ms() - _SHOWN_MS):
        if stored := await ledger.read(item):
            last = stored.deployments[-1]
            versions = await (_reported if last.is_reported else _registered)(site, stored.key)
            if last.version in versions:
                running.append(stored)
    return running


async def verdict_panel(site: Site, call: ConsoleCall, key: ServiceKey) -> Markup:
    """Show the running versions that were judged worse."""
    if isinstance(standing := await _standing(site, call, key), SsGovernError):
        return Markup()  # `gap_panel` shows the error.

    def is_shown(caller: str) -> bool:
        return site.allows(call, "read", ServiceKey(key.namespace, DEFAULT_GROUP, caller))

    rows = [(deployment, [*filter(is_shown, deployment.callers)]) for deployment in standing.bad]
    values = rows, call.renderer.language, records_of("changes", key)
    return call.renderer.piece("deployment_verdicts", *values)


async def worker_panel(site: Site, call: ConsoleCall, key: ServiceKey) -> Markup:
    """Say that a service is a worker, which has no instances to list."""
    standing = await _standing(site, call, key)
    if isinstance(standing, SsGovernError) or not standing.is_worker:
        return Markup()
    return call.renderer.piece("deployment_worker", standing.versions)


async def gap_panel(site: Site, call: ConsoleCall, key: ServiceKey) -> Markup:
    """Say why a service's next deployment would get no verdict."""
    standing, renderer = await _standing(site, call, key), call.renderer
    if isinstance(standing, SsGovernError):
        why, what = renderer.fault(standing), renderer.say("rollouts_deployments")
        text = renderer.say("why_unchecked", what=what, why=why)
        if lacks_collector(standing):
            text = renderer.say("rollouts_no_collector")
    elif standing.gap:
        why, remedy = (sentence.of(renderer.language) for sentence in standing.gap)
        text = renderer.say("rollouts_no_verdict", why=why, remedy=remedy)
    else:
        return Markup()
    return renderer.piece("deployment_gap", text)


async def _standing(site: Site, call: ConsoleCall, key: ServiceKey) -> _Standing | SsGovernError:
    if key.namespace == SYSTEM_NAMESPACE or key.service.startswith(INTERFACES):
        return _Standing([])
    # Telemetry has no groups, so its figures need the right for the default group.
    may_count = site.allows(call, "read", key._replace(group=DEFAULT_GROUP))
    read = partial(_read_standing, site, key, may_count=may_count)
    return await call.queries.briefly(("deployments", key, may_count), read)


async def _read_standing(site: Site, key: ServiceKey, *, may_count: bool) -> _Standing:
    registered = await _registered(site, key)
    reported = await _reported(site, key) if may_count else set()
    is_reported = may_count and not any(registered)
    item = item_of(key._replace(group=DEFAULT_GROUP) if is_reported else key, DEPLOYMENTS)
    stored = await DeploymentLedger(site.backend.cluster_client).read(item)
    newest = {deployment.version: deployment for deployment in stored.deployments} if stored else {}
    running = (
        deployment
        for deployment in newest.values()
        if deployment.version in (reported if deployment.is_reported else registered)
    )
    bad = [
        deployment for deployment in running if deployment.verdict == WORSE or deployment.callers
    ]
    if not may_count:
        return _Standing(bad)
    scope: dict[str, Any] = {"namespace": key.namespace, "since": "1h"}
    jobs = SignsQuery(**scope, service=key.service, sign="jobs", is_summed=True)
    is_worker, gap = not registered and bool((await _ask(site, key, jobs)).signs), None
    if not reported and (registered or is_worker):
        gap = NO_VERSION if (await _ask(site, key, OutcomesQuery(**scope))).outcomes else NO_CALLS
    return _Standing(bad, is_worker, ", ".join(sorted(reported)), gap)


async def _registered(site: Site, key: ServiceKey) -> set[str]:
    """Return the versions of the instances. A disabled instance counts as one without a version."""
    registry = await site.backend.cluster_client.registry(key.namespace)
    instances = await registry.get(key.service, group=key.group)
    return {version_of(instance) if instance.enabled else "" for instance in instances}


async def _reported(site: Site, key: ServiceKey) -> set[str]:
    """Return the versions of a service's latest calls within the last hour."""
    query = OutcomesQuery(namespace=key.namespace, since="1h", is_versioned=True)
    outcomes = (await _ask(site, key, query)).outcomes
    last_ms = max((outcome[0] for outcome in outcomes), default=0)
    return {version for time_ms, _, version, _, _ in outcomes if time_ms >= last_ms - _LATEST_MS}


async def _ask[A: TelemetryAnswer](site: Site, key: ServiceKey, query: TelemetryQuery[A]) -> A:
    telemetry: TelemetryService = site.backend.services["telemetry"]
    return await telemetry.ask(
        site.backend.cluster_client, query.focused(services=[key.service]), None
    )
