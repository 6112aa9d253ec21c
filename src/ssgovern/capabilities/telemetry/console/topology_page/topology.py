"""The topology page: the picture, the services in trouble, and the table of all services."""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import NamedTuple

from ssgovern import limits
from ssgovern.capabilities.telemetry.answers import CallEdge, CallGraph
from ssgovern.capabilities.telemetry.console.addresses import TimeWindow
from ssgovern.capabilities.telemetry.console.bounds import ITEM as BOUNDS_ITEM
from ssgovern.capabilities.telemetry.console.frame import PageVisit
from ssgovern.capabilities.telemetry.console.topology_page import graph
from ssgovern.capabilities.telemetry.console.topology_page.graph import JudgedService
from ssgovern.capabilities.telemetry.console.topology_page.layout import Pair
from ssgovern.capabilities.telemetry.console.topology_page.picture import (
    TopologyPicture,
    layout_of,
    picture_of,
)
from ssgovern.capabilities.telemetry.queries import TopologyQuery
from ssgovern.capabilities.telemetry.subscribed import Subscriptions, ask_clients
from ssgovern.errors import SsGovernError
from ssgovern.sdk.client.admin.all_nodes import split_errors
from ssgovern.transport.worker_queue import WorkerQueue

SECTIONS = ("findings", "choices", "picture", "caption", "services")
_TOPS = ("40", "100", "300", "1000")
_DEPTHS = ("1", "2", "3")
_WIDER = ("15m", "24h")
_EDGES_MAX = 2_000
_LAID_OUT_HERE_MAX = 100
"""The most edges for which the layout is computed in this process. A larger layout would stall the
event loop, so it runs in the helper process.
"""
_PICTURES_MAX = 16
_LAYERS_MAX = 8
_FINDINGS = 3
_CLIENTS_FRESH_S = 5.0
_ORDERS: dict[str, Callable[[JudgedService], float]] = {
    "rate": lambda service: -service.calls.calls,
    "name": lambda _: 0,
    "errors": lambda service: -service.calls.errors / (service.calls.calls or 1),
    "p50": lambda service: -service.calls.p50_ms,
    "p99": lambda service: -service.calls.p99_ms,
}


class TopologyScene(NamedTuple):
    """The values for the template that draws the graph, filtered by the chosen lane and version."""

    picture: TopologyPicture
    services: Mapping[str, JudgedService]
    versions: Mapping[str, list[tuple[str, float]]]
    dotted: Collection[Pair]
    unmeasured: Collection[Pair]
    """The dotted edges whose calls nothing would count."""
    unseen: Collection[str]
    """The services that may receive calls which nothing counts."""
    around: str
    has_layer: bool


class TopologyPage:
    """The page with the graph of services. It remembers its recent layouts, so that services move
    as little as possible when the graph is drawn again.
    """

    def __init__(self, worker_queue: WorkerQueue) -> None:
        self._worker_queue = worker_queue
        self._pictures: OrderedDict[object, TopologyPicture] = OrderedDict()

    async def fill(self, visit: PageVisit) -> None:
        """Render the sections."""
        await visit.load_bounds()
        at = visit.address
        window, widened, whole = await _latest_graph(visit)
        registered = visit.site.summary.within(visit.reach()).of_namespace(at.namespace)
        known = {service_counts.key.service for service_counts in registered} | {
            calls.service for calls in whole.services
        }
        around = at.text("around") or next(
            (name for name in sorted(known) if name.casefold() == at.text("q").casefold()), ""
        )
        depth = int(at.choice("depth", _DEPTHS))
        # The user may focus on one service. If the whole graph was loaded, it only needs filtering.
        # If it was truncated, query the surroundings of that service instead. That query goes one
        # hop further than is shown, to find out which of the outermost services are slow only
        # because of a callee.
        focus = (around, depth + 1) if around and whole.more else ("", 1)
        if focus[0]:
            whole = await _graph(visit, window, focus)
        lane, version = at.text("lane"), at.text("version")
        layer = await _graph(visit, window, focus, lane, version) if lane or version else whole
        services, measured = graph.judged(layer, at.bounds), _by_pair(whole)
        # A dotted edge shows that a service subscribes to another, without counted calls. Draw none
        # if the graph was truncated, because the calls may be among those that were left out.
        subscribed, is_certain = Subscriptions(set(), set()), False
        if not whole.more:
            subscribed, is_certain = await subscriptions_of(visit, whole)
        dotted, unmeasured = subscribed.pairs - measured.keys(), subscribed.unmeasured(whole)
        silent = known - {calls.service for calls in whole.services if calls.reports}
        unseen = silent | {callee for _, callee in unmeasured}
        pairs = [*measured, *dotted]
        hops = graph.near(pairs, around, depth) if around else dict.fromkeys(pairs, 0)
        top = int(at.choice("top", _TOPS))
        if not hops and not around:
            visit.show("findings", "no_calls", (await visit.collectors()).otlp_address)
            return
        picture = await self._picture(visit, hops, measured, _by_pair(layer), around, top)
        versions = graph.version_shares(layer.edges)
        scene = TopologyScene(
            picture, services, versions, dotted, unmeasured, unseen, around, layer is not whole
        )
        slowest, failing = graph.slowest(services.values()), graph.failing(services.values())
        visit.show("findings", "findings", slowest[:_FINDINGS], failing[:_FINDINGS], widened)
        tops = [top_size for top_size in _TOPS if len(hops) > int(_TOPS[0])]
        visit.show("choices", "choices", around, depth, top, tops, *_layers(whole))
        await _show_picture(visit, scene)
        left_out = 0 if around else whole.left_out
        counts = len(picture.edges), len(hops) + left_out, whole.more and not left_out
        visit.show("caption", "caption", *counts, is_certain, BOUNDS_ITEM)
        if at.text("around") and not at.text("q"):
            near = {name for pair in hops for name in pair}
            services = {name: service for name, service in services.items() if name in near}
        _show_table(visit, services, unseen)

    async def _picture(
        self,
        visit: PageVisit,
        hops: Mapping[Pair, int],
        measured: Mapping[Pair, CallEdge],
        in_layer: Mapping[Pair, CallEdge],
        around: str,
        top: int,
    ) -> TopologyPicture:
        at = visit.address
        key = at.namespace, at.range, at.text("depth"), around, top, visit.reach()
        last = self._pictures.get(key)
        shown = {edge.pair for edge in last.edges} if last else set()
        pairs = graph.chosen(hops, measured, top, shown, at.bounds)
        given = pairs, [around] if around else [], last.layout if last else None
        if len(pairs) > _LAID_OUT_HERE_MAX and set(pairs) != shown:
            layout = await self._worker_queue.do("console", layout_of, *given)
        else:
            layout = layout_of(*given)
        picture = picture_of(pairs, in_layer, layout, at.bounds)
        self._pictures[key] = picture
        self._pictures.move_to_end(key)
        if len(self._pictures) > _PICTURES_MAX:
            self._pictures.popitem(last=False)
        return picture


async def _latest_graph(visit: PageVisit) -> tuple[TimeWindow, str, CallGraph]:
    """Return the call graph and the time range that it covers.

    If the user chose no range and the default range has no calls, wider ranges are tried, and the
    page shows which one was used.
    """
    at = visit.address
    ranges = [("", True)]
    if not (at.text("range") or at.text("until")):
        # The default range ends at the last interval that all services have reported ("settled"). A
        # system that has just started has only newer calls, so try a range that ends now before
        # trying the wider ranges.
        ranges += [("", False), *((choice, True) for choice in _WIDER)]
    for wider, is_settled in ranges:
        window = visit.window(wider, settled=is_settled)
        found = await _graph(visit, window, ("", 1))
        if found.edges:
            return window, wider, found
    return visit.window(settled=True), "", found


async def _graph(
    visit: PageVisit, window: TimeWindow, focus: tuple[str, int], lane: str = "", version: str = ""
) -> CallGraph:
    query = TopologyQuery(
        **visit.scope(window),
        around=focus[0],
        depth=focus[1],
        top=_EDGES_MAX,
        layers=True,
        lane=lane,
        version=version,
    )
    return await visit.ask(query.focused(has_all_services=not focus[0]))


def _by_pair(found: CallGraph) -> dict[Pair, CallEdge]:
    return {(edge.caller, edge.callee): edge for edge in found.edges}


async def subscriptions_of(visit: PageVisit, found: CallGraph) -> tuple[Subscriptions, bool]:
    """Return the subscriptions that the visitor may see, and whether all nodes answered."""
    namespace, queries = visit.address.namespace, visit.call.queries
    ask = partial(ask_clients, queries.cluster_client, namespace, limits.CONSOLE_TIMEOUT_MS // 2)
    asked = await queries.fetch(("telemetry-clients", namespace), ask, fresh_s=_CLIENTS_FRESH_S)
    if isinstance(asked, SsGovernError):
        return Subscriptions(set(), set()), False
    answers, failed = split_errors(asked)
    reach = visit.reach()
    readable = {
        counts.key.service for counts in visit.site.summary.within(reach).of_namespace(namespace)
    }
    every = Subscriptions.of(
        answers.values(), readable | {calls.service for calls in found.services}
    )
    if reach is not None:
        every = Subscriptions(*({pair for pair in some if pair[1] in readable} for some in every))
    return every, not failed


def _layers(found: CallGraph) -> tuple[list[str], list[str]]:
    """Return the names of the busiest lanes, and the names of the busiest versions."""
    lanes, versions = Counter[str](), Counter[str]()
    for layer in (layer for edge in found.edges for layer in edge.layers):
        lanes[layer.lane] += layer.calls
        versions[layer.version] += layer.calls
    del lanes[""], versions[""]
    return (
        sorted(name for name, _ in lanes.most_common(_LAYERS_MAX)),
        sorted(name for name, _ in versions.most_common(_LAYERS_MAX)),
    )


async def _show_picture(visit: PageVisit, scene: TopologyScene) -> None:
    edges, nodes = scene.picture.edges, list(scene.picture.layout.nodes.items())
    shapes = (
        await visit.rendered("edges", edges, scene)
        + await visit.rendered("nodes", nodes, scene)
        + await visit.rendered("labels", edges)
    )
    visit.show("picture", "picture", scene.picture, shapes)


def _show_table(visit: PageVisit, services: Mapping[str, JudgedService], unseen: set[str]) -> None:
    at = visit.address
    wanted, order = at.text("q").casefold(), at.choice("sort", tuple(_ORDERS))
    rows = [services[name] for name in sorted(services) if wanted in name.casefold()]
    rows.sort(key=_ORDERS[order])
    first, size = at.number("first", max(len(rows) - 1, 0)), limits.CONSOLE_PAGE
    page = rows[first : first + size]
    visit.show("services", "services", page, order, first, size, len(rows), unseen)
    if wanted:
        visit.show("findings", "matches", rows[: 4 * _FINDINGS])
