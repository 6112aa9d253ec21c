"""Cached look-ups that several pages share: a namespace's bounds, and facts about the collectors.

Invariant: none of them raises for a collector or a node that fails, or waits long for one.
"""

from __future__ import annotations

from typing import NamedTuple

from ssgovern.capabilities.telemetry.answers import CollectorList
from ssgovern.capabilities.telemetry.console.bounds import ITEM, NamespaceBounds, read_bounds
from ssgovern.capabilities.telemetry.queries import CollectorsQuery
from ssgovern.capabilities.telemetry.service import TelemetryService, visible_in
from ssgovern.errors import NotFoundError, SsGovernError
from ssgovern.model import Reach
from ssgovern.sdk.telemetry.collectors import COLLECTORS
from ssgovern.server.api.http.console.calls import ConsoleCall, is_granted
from ssgovern.server.api.http.console.site import Site

_BOUNDS_BYTES_MAX = 64 << 10
_USUAL_ADDRESS = "127.0.0.1:4318"


class CollectorFacts(NamedTuple):
    """The namespaces of the registry and of the collectors, and a collector's OTLP endpoint."""

    namespaces: list[str]
    otlp_address: str
    losing: list[str]
    """The collectors that lack some of the last minute's calls or samples."""


async def bounds_of(call: ConsoleCall, namespace: str) -> NamespaceBounds:
    """Return when the services of a namespace count as failing or slow."""

    async def ask() -> NamespaceBounds:
        registry = await call.queries.cluster_client.registry(namespace)
        try:
            content = (await registry.configuration.get(ITEM)).content
        except NotFoundError:
            return NamespaceBounds()
        if content is None or len(content) > _BOUNDS_BYTES_MAX:
            return NamespaceBounds(fault=f"it is secret, or exceeds {_BOUNDS_BYTES_MAX} bytes")
        return read_bounds(content)

    found = await call.queries.briefly(("bounds", namespace), ask)
    return NamespaceBounds(fault=found.message) if isinstance(found, SsGovernError) else found


async def collector_facts(site: Site, call: ConsoleCall) -> CollectorFacts:
    """Return the facts for a caller. Without a collector they are those of the registry alone."""

    async def ask() -> CollectorList:
        service: TelemetryService = site.backend.services["telemetry"]
        query = CollectorsQuery(since="1m").focused(is_interactive=True)
        return await service.ask(site.backend.cluster_client, query, None)

    found = await call.queries.briefly(("collectors",), ask)
    collectors = [] if isinstance(found, SsGovernError) else found.collectors
    reach = _reach_of_any(site, call)
    names = {name for collector in collectors for name in collector.namespaces}
    names = {name for name in names if reach is None or visible_in(reach, name)}
    names |= {*site.summary.within(reach).namespaces}
    address = collectors[0].http_address if collectors else _USUAL_ADDRESS
    losing = [
        collector.id
        for collector in collectors
        if collector.is_dropping_series
        or any(loss.why in ("overload", "unstored") for loss in collector.losses)
    ]
    return CollectorFacts(sorted(names - {COLLECTORS.namespace}), f"http://{address}", losing)


def _reach_of_any(site: Site, call: ConsoleCall) -> Reach | None:
    action = "read" if is_granted(call, "read") else "telemetry-read"
    return None if site.access is None else site.access.reach(call.who, action)
