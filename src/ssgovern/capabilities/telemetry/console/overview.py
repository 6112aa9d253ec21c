"""Telemetry's part of the first page, and the firing alarms in the menu and on a service's page.

Invariant: if a source cannot be read, the headline says so instead of "All is well". Only a system
without any collector is calm without figures.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from markupsafe import Markup
from starlette.responses import Response

from ssgovern.capabilities.telemetry.alarms.bodies import ShownAlarm
from ssgovern.capabilities.telemetry.alarms.operations import AlarmOperations
from ssgovern.capabilities.telemetry.alarms.refusals import refused_ratios
from ssgovern.capabilities.telemetry.answers import CallGraph
from ssgovern.capabilities.telemetry.changes.bodies import SystemChange, SystemChanges
from ssgovern.capabilities.telemetry.console.addresses import (
    ALARM_COUNT,
    CHANGES,
    HOME,
    PageAddress,
    TimeWindow,
    service_path,
    url,
)
from ssgovern.capabilities.telemetry.console.alarm_pages.alarm_words import AlarmWords
from ssgovern.capabilities.telemetry.console.changes import changes_in
from ssgovern.capabilities.telemetry.console.frame import PageVisit, of_each, reach_of
from ssgovern.capabilities.telemetry.console.lookups import collector_facts
from ssgovern.capabilities.telemetry.console.topology_page import graph
from ssgovern.capabilities.telemetry.console.topology_page.graph import JudgedService
from ssgovern.capabilities.telemetry.console.traffic import whole_traffic
from ssgovern.capabilities.telemetry.queries import (
    RuleCountsQuery,
    ServiceCallsQuery,
    TopologyQuery,
)
from ssgovern.capabilities.telemetry.service import lacks_collector, visible_in
from ssgovern.errors import SsGovernError
from ssgovern.model import DEFAULT_NAMESPACE, ServiceKey
from ssgovern.server.api.http.console.calls import ConsoleCall, is_granted
from ssgovern.server.api.http.console.namespace_labels import namespace_label
from ssgovern.server.api.http.console.site import OverviewPart, ServicePanel, Site, reasons
from ssgovern.server.api.http.console.views import ServiceFlag

_SHOWN, _CHANGES_SHOWN = 12, 6
_NAMED = 3
_NAMESPACES_MAX = 32
_EDGES_MAX = 500
"""The most edges that explain slow services."""
_CHANGES_RANGE = "6h"
_TROUBLES_LEAD_S = 1.0
_REFUSED_SHARE, _REFUSED_CALLS_MIN = 0.1, 20
"""The bounds of the alarm `refused` that the manual recommends."""


class Trouble(NamedTuple):
    """A failing or slow service, with the address from which its links are built."""

    at: PageAddress
    service: JudgedService


class Troubles(NamedTuple):
    """The failing and slow services, the worst first, and why some may be missing."""

    found: list[Trouble]
    missing: list[str]
    called: Sequence[tuple[str, str]] = ()
    """The namespace and name of every service that was judged, with or without trouble."""
    refusing: Sequence[tuple[str, str]] = ()
    """The same for the services whose rules refuse many calls, which do not count as failed."""


def add(site: Site) -> None:
    """Add the part, the count and the panel to a console."""
    site.service_panels["tm-alarmed"] = ServicePanel(partial(_alarms_of_service, site))
    site.overview_parts["tm-overview"] = partial(_part, site)
    site.overview_assets += ["telemetry.css", "telemetry.js"]
    site.service_flags.append(partial(_flags, site))
    site.on("GET", ALARM_COUNT, partial(_count, site))


async def _firing(site: Site, call: ConsoleCall) -> list[ShownAlarm] | SsGovernError:
    backend, reach = site.backend, reach_of(site, call, "read")

    async def ask() -> list[ShownAlarm]:
        # A stopping node raises when it is asked for its services.
        telemetry = backend.services["telemetry"]
        return await AlarmOperations(telemetry, backend.cluster_client, reach).firing()

    return await call.queries.briefly(("firing", reach), ask)


async def _are_alarms_partial(site: Site, call: ConsoleCall) -> bool:
    async def ask() -> bool:
        telemetry = site.backend.services["telemetry"]
        return await AlarmOperations(telemetry, site.backend.cluster_client, None).is_complete()

    # If the alarms cannot be read at all, `_firing` has the reason.
    return await call.queries.briefly(("alarms-complete",), ask) is False


async def _count(site: Site, call: ConsoleCall) -> Response:
    found = await _firing(site, call)
    loud = (
        [] if isinstance(found, SsGovernError) else [alarm for alarm in found if not alarm.silenced]
    )
    count = "?" if isinstance(found, SsGovernError) else len(loud)
    answer = {"count": count, "url": url(f"{HOME}/alarms", ns=loud and loud[0].namespace)}
    return Response(json.dumps(answer), media_type="application/json")


async def _alarms_of_service(site: Site, call: ConsoleCall, key: ServiceKey) -> Markup:
    found = await _firing(site, call)
    if isinstance(found, SsGovernError):
        return Markup()  # The menu's count shows that the alarms are unknown.
    own = [
        alarm for alarm in found if (alarm.namespace, alarm.service) == (key.namespace, key.service)
    ]
    words = AlarmWords(call.renderer.language)
    return call.renderer.piece("telemetry_alarmed", own, words, _NAMED)


async def _graph(visit: PageVisit, window: TimeWindow) -> CallGraph:
    """Return all services, and only the edges that may show why a service is slow."""
    every = ServiceCallsQuery(**visit.scope(window))
    found = await visit.ask(every.focused(is_whole=True, has_callers=False))
    bounds, edges = visit.address.bounds, []
    if slow := [
        calls.service for calls in found.services if bounds.of(calls.service).is_slow(calls)
    ]:
        around = TopologyQuery(**visit.scope(window), top=_EDGES_MAX)
        edges = (await visit.ask(around.focused(services=slow))).edges
    return CallGraph(**dict(found), edges=edges)


async def _troubles_in(visit: PageVisit) -> Troubles:
    await visit.load_bounds()
    at, window = visit.address, visit.window("1m", settled=True)._replace(until_ms=visit.now_ms + 1)
    calls = await _graph(visit, window)
    judged = graph.judged(calls, at.bounds).values()
    of_rules = RuleCountsQuery(**visit.scope(window)).focused(is_whole=True)
    counts = (await visit.ask(of_rules)).counts
    received = {service_calls.service: service_calls.calls for service_calls in calls.services}
    ratios = refused_ratios(received, {}, counts, _REFUSED_CALLS_MIN)
    return Troubles(
        [Trouble(at, service) for service in judged if service.condition in ("failing", "slow")],
        [f"{id_}: {reason}" for id_, reason in visit.missing.items()],
        [(at.namespace, service) for service in received],
        [(at.namespace, service) for service in ratios if ratios[service] > _REFUSED_SHARE],
    )


async def _troubles(visits: Sequence[PageVisit]) -> Troubles:
    parts = await of_each(visits, _troubles_in)
    return Troubles(
        sorted((trouble for part in parts for trouble in part.found), key=_severity, reverse=True),
        list(dict.fromkeys(collector for part in parts for collector in part.missing)),
        [service for part in parts for service in part.called],
        [service for part in parts for service in part.refusing],
    )


def _severity(trouble: Trouble) -> tuple[float, float]:
    calls = trouble.service.calls
    return (trouble.service.condition == "failing") * calls.errors / calls.calls, calls.p99_ms


async def _changes(visits: Sequence[PageVisit]) -> SystemChanges:
    found: list[SystemChange] = []
    missing: list[str] = []
    for visit in visits:
        window = visit.window(_CHANGES_RANGE)
        if len(found) == _CHANGES_SHOWN:
            # Older changes would not be shown, and searching the calls for them is costly.
            window = window._replace(since_ms=max(window.since_ms, found[-1].time_ms))
        listed = await changes_in(visit, window, "", _CHANGES_SHOWN)
        found = sorted([*found, *listed.changes], key=lambda change: -change.time_ms)[
            :_CHANGES_SHOWN
        ]
        missing += listed.missing
    return SystemChanges(changes=found, missing=list(dict.fromkeys(missing)))


def _named(namespace: str, service: str) -> str:
    return service if namespace == DEFAULT_NAMESPACE else f"{namespace_label(namespace)}/{service}"


async def _namespaces(site: Site, call: ConsoleCall) -> list[str]:
    reach = reach_of(site, call, "read")
    known = {DEFAULT_NAMESPACE, *(await collector_facts(site, call)).namespaces}
    return sorted(namespace for namespace in known if reach is None or visible_in(reach, namespace))


async def _asked[T](
    site: Site,
    call: ConsoleCall,
    namespaces: Sequence[str],
    ask: Callable[[list[PageVisit]], Awaitable[T]],
) -> T | SsGovernError:
    some = tuple(namespaces[:_NAMESPACES_MAX])
    visits = [
        PageVisit(site, call, PageAddress.of("", {"namespace": namespace}, {}, ["1m"]))
        for namespace in some
    ]
    cache_key = ask, some, reach_of(site, call, "read"), call.who and call.who.credential
    return await call.queries.briefly(cache_key, partial(ask, visits))


async def called_services(site: Site, call: ConsoleCall) -> Sequence[tuple[str, str]]:
    """Return the namespaces and names of the last minute's services; none without a collector."""
    found = await _asked(site, call, await _namespaces(site, call), _troubles)
    return () if isinstance(found, SsGovernError) else found.called


async def _flags(site: Site, call: ConsoleCall) -> list[ServiceFlag]:
    chosen, say = call.query.get("ns"), call.renderer.say
    namespaces = [chosen] if chosen else await _namespaces(site, call)
    alarms, troubles = await _firing(site, call), await _asked(site, call, namespaces, _troubles)
    flags = [
        ServiceFlag(alarm.namespace, alarm.service, alarm.name, alarm.level == "critical")
        for alarm in (() if isinstance(alarms, SsGovernError) else alarms)
    ]
    for at, judged_service in () if isinstance(troubles, SsGovernError) else troubles.found:
        word, is_bad = (
            say(f"telemetry_is_{judged_service.condition}"),
            judged_service.condition == "failing",
        )
        flags.append(ServiceFlag(at.namespace, judged_service.calls.service, word, is_bad))
    for namespace, service in () if isinstance(troubles, SsGovernError) else troubles.refusing:
        flags.append(ServiceFlag(namespace, service, say("telemetry_refusing")))
    return flags


async def _part(site: Site, call: ConsoleCall) -> OverviewPart:
    renderer, namespaces = call.renderer, await _namespaces(site, call)
    async with asyncio.TaskGroup() as tasks:
        firing = tasks.create_task(_firing(site, call))
        doubting = tasks.create_task(_are_alarms_partial(site, call))
        judging = tasks.create_task(_asked(site, call, namespaces, _troubles))
        # Changes and charts come second, or a busy collector would report the troubles late.
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.shield(judging), _TROUBLES_LEAD_S)
        listing = tasks.create_task(_asked(site, call, namespaces, _changes))
        troubles = await judging
        traffic = (
            troubles
            if isinstance(troubles, SsGovernError)
            else await _asked(site, call, namespaces, whole_traffic)
        )
    alarms, changes = firing.result(), listing.result()

    bad: list[str] = []
    notes: list[str] = []

    def reason(into: list[str], key: str, names: Sequence[str], link: str = "") -> None:
        more = f" +{len(names) - _NAMED}" * (len(names) > _NAMED)
        if names:
            text = renderer.say(f"telemetry_why_{key}", names=", ".join(names[:_NAMED]) + more)
            into.extend(reasons([(text, link)]) if link else [text])

    has_collector = not (isinstance(troubles, SsGovernError) and lacks_collector(troubles))
    is_known = not isinstance(alarms, SsGovernError), not isinstance(troubles, SsGovernError)
    if isinstance(alarms, SsGovernError):
        reason(notes, "unknown_alarms", [renderer.fault(alarms)])
        alarms = []
    if isinstance(troubles, SsGovernError):
        troubles = Troubles([], [renderer.fault(troubles)] * has_collector)
    if isinstance(changes, SsGovernError):
        changes = SystemChanges(changes=[], missing=[renderer.fault(changes)])
    met = [alarm for alarm in alarms if alarm.phase != "clearing"]
    is_critical = any(alarm.level == "critical" and not alarm.silenced for alarm in met)
    for into, key, some in (
        (bad if is_critical else notes, "firing", met),
        (notes, "clearing", [alarm for alarm in alarms if alarm.phase == "clearing"]),
    ):
        link = url(f"{HOME}/alarms", ns=some[0].namespace) if some else ""
        reason(
            into,
            key,
            [f"{alarm.name} ({_named(alarm.namespace, alarm.service)})" for alarm in some],
            link,
        )
    for into, condition in ((bad, "failing"), (notes, "slow")):
        places = [
            (trouble.at.namespace, trouble.service.calls.service)
            for trouble in troubles.found
            if trouble.service.condition == condition
        ]
        link = service_path(*places[0]) if places else ""
        reason(into, condition, [_named(*place) for place in places], link)
    reason(notes, "refusing", [_named(*service) for service in troubles.refusing])
    reason(notes, "unknown_calls", troubles.missing)
    reason(notes, "unchecked", namespaces[_NAMESPACES_MAX:] if has_collector else ())
    reason(notes, "losing", (await collector_facts(site, call)).losing)
    if doubting.result():
        notes.append(renderer.say("telemetry_why_partial_alarms"))

    newest = next((change.namespace for change in changes.changes), "")
    if isinstance(traffic, SsGovernError):
        charts = renderer.piece("telemetry_no_traffic", renderer.fault(traffic)) * has_collector
    else:
        charts = renderer.piece("telemetry_traffic", traffic)
    html = renderer.piece(
        "telemetry_overview",
        charts,
        renderer.piece(
            "telemetry_firing", alarms, AlarmWords(renderer.language), _SHOWN, is_known[0]
        ),
        renderer.piece(
            "telemetry_troubles",
            troubles.found,
            _SHOWN,
            is_known[1] and not troubles.missing,
            has_collector,
            namespaces[_NAMESPACES_MAX:],
        ),
        changes,
        is_granted(call, "config-publish"),
        url(CHANGES, ns=newest),
    )
    return OverviewPart(html, bad, notes)
