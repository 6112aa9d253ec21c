"""What rules and Sentinel's resources have passed and refused: a page, and figures beside rules."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from markupsafe import Markup

from ssgovern import limits
from ssgovern.capabilities.rules.console.routes import rules_url
from ssgovern.capabilities.telemetry.console import formats
from ssgovern.capabilities.telemetry.console.addresses import (
    HOME,
    LONG_RANGES,
    PageAddress,
    TimeWindow,
    url,
)
from ssgovern.capabilities.telemetry.console.charts import LineChart, TimeAxis
from ssgovern.capabilities.telemetry.console.frame import PageVisit, TelemetryPage, service_in
from ssgovern.capabilities.telemetry.console.service_calls import may_publish
from ssgovern.capabilities.telemetry.queries import RuleCountsQuery
from ssgovern.capabilities.telemetry.rule_counts import (
    INBOUND,
    RuleCounts,
    RuleCountsList,
    RulePoint,
    by_step,
)
from ssgovern.capabilities.telemetry.service import lacks_collector
from ssgovern.errors import SsGovernError
from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.server.api.http.console.calls import ConsoleCall
from ssgovern.server.api.http.console.site import ServicePanel, Site

if TYPE_CHECKING:
    from ssgovern.capabilities.telemetry.rule_figures import RuleFigures
    from ssgovern.sdk.rules.language.model import RuleDocument

# The functions import the rule language themselves, so that a node starts without loading it.

_CHART_POINTS, _SPARK_POINTS = 120, 30
_RESOURCES_CHARS_MAX = 60_000
_SOURCES_FRESH_S = 5.0


class OfferLink(NamedTuple):
    """A link to a prefilled form."""

    kind: str
    url: str
    item: str
    """The item from which the application must read the rule."""


class ServiceRow(NamedTuple):
    """A service in the list of all that have counts."""

    service: str
    refused: int
    rules: int
    resources: int


def add(site: Site) -> None:
    """Add the page and the panel to a console."""
    page = TelemetryPage(
        "rules", "rules", ("charts", "rules", "resources"), _fill, service_tab="rules"
    )
    site.page(f"{HOME}/rules", page.at(site))
    site.service_panels["tm-of-rules"] = ServicePanel(partial(_beside_rules, site), "rules")


async def _documents(visit: PageVisit, key: ServiceKey) -> list[RuleDocument]:
    from ssgovern.capabilities.rules.console.queries import RuleQueries

    found = await RuleQueries(visit.site, visit.call, key).documents()
    if isinstance(found, SsGovernError):
        raise found
    return [document.document for document in found if document.document]


async def _figures(
    visit: PageVisit, key: ServiceKey, window: TimeWindow, points: int, also: str = ""
) -> tuple[list[RuleFigures], RuleCountsList]:
    """Return the figures of a service's rules over time. The answer has the resource `also` too."""
    from ssgovern.capabilities.telemetry.rule_figures import figures_of, resources_of

    documents, now_s = await _documents(visit, key), visit.now_ms / 1000
    names = {name for some in resources_of(key.service, documents, now_s).values() for name in some}
    wanted = "|".join((also, *sorted(names)))
    query = RuleCountsQuery(
        **visit.scope(window),
        service=key.service,
        points=points,
        resources=wanted if len(wanted) < _RESOURCES_CHARS_MAX else "*",
    )
    found = await visit.ask(query)
    return figures_of(key.service, documents, found.counts, now_s), found


# --- beside the rules ----------------------------------------------------------------------


async def _beside_rules(site: Site, call: ConsoleCall, key: ServiceKey) -> Markup:
    """Fill the slots in the table of rules; see `inline_figures.py`."""
    if call.path == f"{HOME}/rules":
        return Markup()
    group = {"group": "" if key.group == DEFAULT_GROUP else key.group}
    address = PageAddress.of("", {"namespace": key.namespace}, group, LONG_RANGES)

    async def render() -> Markup:
        visit = PageVisit(site, call, address)
        window = visit.window()
        figures, found = await _figures(visit, key, window, _SPARK_POINTS)
        rows = [
            (own_figures, _sparks(own_figures.points, found))
            for own_figures in figures
            if not own_figures.is_gone
        ]
        fault = "; ".join(f"{id_}: {reason}" for id_, reason in visit.missing.items())
        return call.renderer.piece("telemetry_rule_slots", address, key.service, rows, fault)

    rights = call.who and call.who.credential
    found = await call.queries.briefly(
        ("rule-figures", key, call.renderer.language, rights), render
    )
    if not isinstance(found, SsGovernError):
        return found
    if lacks_collector(found):
        return Markup()
    fault = call.renderer.fault(found)
    return call.renderer.piece("telemetry_rule_slots", address, key.service, (), fault)


def _sparks(points: Sequence[RulePoint], found: RuleCountsList) -> tuple[str, str]:
    """Return the lines of passed and of refused calls, in a box of 100 by 20."""
    times = range(found.since_ms, found.until_ms, found.step_ms)
    top = max((max(point.passed, point.refused) for point in points), default=0) or 1

    def line(values: dict[int, int]) -> str:
        heights = (19 - 18 * values.get(time_ms, 0) / top for time_ms in times)
        placed = (f"{100 * n / len(times):.1f},{y:.1f}" for n, y in enumerate(heights))
        return " ".join(placed) if any(values.values()) else ""

    return line({point.time_ms: point.passed for point in points}), line(
        {point.time_ms: point.refused for point in points}
    )


# --- the page ------------------------------------------------------------------------------


async def _fill(visit: PageVisit) -> None:
    at, key, window = visit.address, service_in(visit.call), visit.window()
    service = key.service if key else ""
    totals = await visit.ask(RuleCountsQuery(**visit.scope(window), service=service, top=5_000))
    if key is None:
        visit.show("rules", "rule_services", _services(totals.counts), totals.more)
        return
    if not at.text("group"):
        key = await _in_own_group(visit, key)
    own = [
        rule_counts
        for rule_counts in totals.counts
        if rule_counts.resource and rule_counts.counted_by == service
    ]
    own.sort(key=lambda rule_counts: rule_counts.resource != INBOUND)
    resource = at.text("resource") or (own[0].resource if own and not at.text("rule") else "")
    figures, found = await _figures(visit, key, window, _CHART_POINTS, resource)
    if resource:
        name = resource
        counts = [
            rule_counts
            for rule_counts in found.counts
            if (rule_counts.counted_by, rule_counts.resource) == (service, resource)
        ]
    else:
        busiest = max(
            figures,
            key=lambda own_figures: (own_figures.total.refused, own_figures.total.passed),
            default=None,
        )
        name = at.text("rule") or (busiest.id if busiest else "")
        counts = [rule_counts for rule in figures if rule.id == name for rule_counts in rule.counts]
    points = by_step(point for rule_counts in counts for point in rule_counts.points)
    charts = _charts(visit, points, found.step_ms, is_resource=bool(resource)) if points else []
    visit.show("charts", "rule_charts", charts, name)
    visit.show("rules", "rule_rows", figures[: limits.CONSOLE_ROWS_MAX], name, rules_url(key), own)
    if own:
        await _show_resources(visit, key, own, name, totals.more)


async def _in_own_group(visit: PageVisit, key: ServiceKey) -> ServiceKey:
    """Return a service in its only group, unless it has rules in the default group."""

    async def ask() -> list[ServiceKey]:
        registry = await visit.site.backend.cluster_client.registry(key.namespace)
        listed = await registry.services(key.service, timeout=limits.CONSOLE_TIMEOUT_MS / 2000)
        return [service.key for service in listed if service.service == key.service]

    keys = await visit.call.queries.fetch(("groups", key), ask, fresh_s=_SOURCES_FRESH_S)
    if isinstance(keys, SsGovernError) or len(keys) != 1 or keys == [key]:
        return key
    if (reach := visit.reach()) is not None and not reach.matches(keys[0]):
        return key
    has_rules = any(document.service == key.service for document in await _documents(visit, key))
    return key if has_rules else keys[0]


def _services(counts: Iterable[RuleCounts]) -> list[ServiceRow]:
    refused: dict[str, int] = {}
    rules: dict[str, set[str]] = {}
    resources: dict[str, set[str]] = {}
    for rule_counts in (counted for counted in counts if counted.resource != INBOUND):
        service = rule_counts.counted_by if rule_counts.resource else rule_counts.service
        refused[service] = refused.get(service, 0) + rule_counts.total.refused
        (resources if rule_counts.resource else rules).setdefault(service, set()).add(
            rule_counts.resource or rule_counts.rule
        )
    return [
        ServiceRow(name, refused[name], len(rules.get(name, ())), len(resources.get(name, ())))
        for name in sorted(refused, key=lambda name: (-refused[name], name))
    ][: limits.CONSOLE_ROWS_MAX]


def _charts(
    visit: PageVisit, points: Sequence[RulePoint], step_ms: int, *, is_resource: bool
) -> list[LineChart]:
    assert visit.covered is not None, "the page has asked a query"
    axis, say = TimeAxis(visit.covered, step_ms), visit.call.renderer.say
    # The newest step is still filling, so it is divided by the time that has passed in it.
    seconds = {
        point.time_ms: min(step_ms, max(visit.now_ms - point.time_ms, 10_000)) / 1000
        for point in points
    }
    rates = {
        say(f"telemetry_count_{name}"): [
            (point.time_ms, getattr(point, name) / seconds[point.time_ms]) for point in points
        ]
        for name in ("passed", "refused", "failed")[: 2 + is_resource]
    }
    charts = [axis.chart("decided", formats.RATES, rates)]
    if is_resource:
        means = [(point.time_ms, point.mean_ms) for point in points if point.mean_ms is not None]
        charts.append(axis.chart("count_mean", formats.DURATIONS, {"": means}))
    return charts


async def _show_resources(
    visit: PageVisit, key: ServiceKey, own: list[RuleCounts], chosen: str, has_more: bool
) -> None:
    from ssgovern.capabilities.telemetry.rule_figures import offers_for

    at, size = visit.address, limits.CONSOLE_PAGE
    own = [counts for counts in own if at.text("q").casefold() in counts.resource.casefold()]
    first, rows = at.number("first", max(len(own) - 1, 0)), []
    for counts in own[first : first + size]:
        links = []
        for kind, service, suffix, fields in offers_for(counts):
            ruled = key._replace(service=service)
            if may_publish(visit, ruled, kind):
                texts = {f"set-{name}": text for name, text in fields.items()}
                form = url(f"{rules_url(ruled)}/edit", kind=kind, rule="0", **texts)
                links.append(OfferLink(kind, form, key.service + suffix))
        rows.append((counts, links))
    items = sorted({link.item for _, links in rows for link in links})
    unread = [item for item in items if await _is_unread(visit, item)]
    visit.show("resources", "resources", rows, chosen, unread, first, size, len(own), has_more)


async def _is_unread(visit: PageVisit, item: str) -> bool:
    """Whether all nodes say that no program reads one of Sentinel's items."""
    from ssgovern.capabilities.rules.java.sentinel import GROUP

    async def ask() -> bool:
        registry = await visit.site.backend.cluster_client.registry(visit.address.namespace)
        wait_s = limits.CONSOLE_TIMEOUT_MS / 2000
        found = await registry.configuration.followers(item, group=GROUP, timeout=wait_s)
        return not found.unanswered and all(
            subscriber.rejection for subscriber in found.subscribers
        )

    key = "sentinel-source", visit.address.namespace, item
    return await visit.call.queries.fetch(key, ask, fresh_s=_SOURCES_FRESH_S) is True
