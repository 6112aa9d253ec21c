"""The Overview's list of deployments that made their service worse."""

from __future__ import annotations

from functools import partial

from ssgovern.capabilities.rollouts.deployments.ledger import DeploymentLedger
from ssgovern.capabilities.rollouts.deployments.model import Deployments
from ssgovern.capabilities.telemetry.console.addresses import records_of
from ssgovern.errors import SsGovernError
from ssgovern.model.instance import version_of
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.api.http.console.site import OverviewPart, Site, reasons

_SHOWN_MS = 86_400_000


async def overview_part(site: Site, call: ConsoleCall) -> OverviewPart:
    """Name the worse versions of the last day that still run."""
    say = call.renderer.say
    worse = await call.queries.briefly(("worse deployments",), partial(_still_running, site))
    if isinstance(worse, SsGovernError):
        why = call.renderer.fault(worse)
        return OverviewPart(notes=[say("why_unchecked", what=say("rollouts_deployments"), why=why)])
    links = [
        (
            say("rollouts_why_worse", service=each.key.service, new=each.deployments[-1].version),
            records_of("changes", each.key),
        )
        for each in worse
        if site.allows(call, "read", each.key)
    ]
    return OverviewPart(bad=reasons(links))


async def _still_running(site: Site) -> list[Deployments]:
    cluster, running = site.backend.cluster_client, []
    ledger = DeploymentLedger(cluster)
    for item in await ledger.worse_since(site.backend.runtime.wall_ms() - _SHOWN_MS):
        if stored := await ledger.read(item):
            namespace, group, service = stored.key
            instances = await (await cluster.registry(namespace)).get(service, group=group)
            if stored.deployments[-1].version in (version_of(e) for e in instances if e.enabled):
                running.append(stored)
    return running
