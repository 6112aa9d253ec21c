"""Adds the telemetry pages to the console, each under its URL path."""

from __future__ import annotations

from functools import partial

from starlette.responses import Response

from ssgovern import limits
from ssgovern.capabilities.telemetry.console import (
    changes,
    inline_figures,
    overview,
    rule_pages,
    search,
    service_calls,
)
from ssgovern.capabilities.telemetry.console.addresses import (
    HOME,
    LONG_RANGES,
    RANGES_S,
    PageAddress,
)
from ssgovern.capabilities.telemetry.console.alarm_pages import alarms
from ssgovern.capabilities.telemetry.console.frame import PageVisit, TelemetryPage
from ssgovern.capabilities.telemetry.console.lookups import collector_facts
from ssgovern.capabilities.telemetry.console.metric_pages import machines, metrics
from ssgovern.capabilities.telemetry.console.record_pages import call_tree, logs, records
from ssgovern.capabilities.telemetry.console.topology_page import topology
from ssgovern.capabilities.telemetry.queries import CollectorsQuery
from ssgovern.server.api.http.console.calls import ConsoleCall, is_granted
from ssgovern.server.api.http.console.rendering import part
from ssgovern.server.api.http.console.site import Site

_HOUR_FIRST = ("1h", "15m", "6h", "24h", "7d")
_DAY_FIRST = ("24h", "15m", "1h", "6h", "7d")


def add(site: Site) -> None:
    """Add the pages to a console."""
    picture = topology.TopologyPage(site.worker_queue)
    pages = {
        "": TelemetryPage("topology", "topology", topology.SECTIONS, picture.fill, tuple(RANGES_S)),
        "/services/{namespace}/{service}": TelemetryPage(
            "service",
            "topology",
            service_calls.SECTIONS,
            service_calls.fill,
            values=service_calls.links,
            service_tab="calls",
        ),
        "/traces": TelemetryPage(
            "traces",
            "traces",
            ["found"],
            records.fill_traces,
            _HOUR_FIRST,
            "telemetry-read",
            service_tab="traces",
        ),
        "/traces/{trace}": TelemetryPage(
            "trace",
            "traces",
            ["facts", "spans", "span", "logs"],
            records.fill_trace,
            action="telemetry-read",
        ),
        "/call-tree": TelemetryPage(
            "call_tree",
            "traces",
            ["routes", "tree"],
            call_tree.fill,
            _HOUR_FIRST,
            "telemetry-read",
            service_tab="traces",
        ),
        "/logs": TelemetryPage(
            "logs",
            "logs",
            logs.SECTIONS,
            logs.fill,
            _HOUR_FIRST,
            "telemetry-read",
            service_tab="logs",
        ),
        "/machines": TelemetryPage(
            "machines",
            "machines",
            ["machines", "runtimes", "pager"],
            machines.fill_tables,
            machines.TABLE_RANGES,
        ),
        "/samples": TelemetryPage(
            "samples", "machines", ["charts", "runtimes"], machines.fill_charts
        ),
        "/metrics": metrics.PAGE,
        "/collectors": TelemetryPage(
            "collectors", "collectors", ["collectors"], _fill_collectors, _DAY_FIRST
        ),
    }
    for path, page in pages.items():
        site.page(f"{HOME}{path}", page.at(site))
    site.on("GET", f"{HOME}/open-trace", _open_trace)
    site.namespaces.sources["telemetry"] = partial(_namespaces, site)
    alarms.add(site)
    inline_figures.add(site)
    rule_pages.add(site)
    overview.add(site)
    changes.add(site)
    search.add(site)


async def _namespaces(site: Site, call: ConsoleCall) -> dict[str, int]:
    if not (is_granted(call, "read") or is_granted(call, "telemetry-read")):
        return {}
    return dict.fromkeys((await collector_facts(site, call)).namespaces, 0)


async def _fill_collectors(visit: PageVisit) -> None:
    found = await visit.ask(CollectorsQuery(**visit.scope(visit.window())))
    losses = [(collector.id, loss) for collector in found.collectors for loss in collector.losses]
    losses.sort(key=lambda entry: -entry[1].count)
    visit.show("collectors", "collectors", found, losses[: limits.CONSOLE_ROWS_MAX])


async def _open_trace(call: ConsoleCall) -> Response:
    """Handle the form in which a user enters a trace id, by redirecting to that trace's page."""
    at = PageAddress.of(call.path, {}, call.query, LONG_RANGES)
    trace = records.trace_id_in(at.text("id")) or part(at.text("id") or "-")
    return Response(status_code=303, headers={"location": at.to(f"/traces/{trace}")})
