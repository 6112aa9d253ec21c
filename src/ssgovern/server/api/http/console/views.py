"""Builds the views of pages from the cluster summary and the state of a service.

The same function serves the first load of a page and its live updates. Invariant: a view's cost
depends on the rows shown, not on the registry's size, except for one pass over service counts.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from heapq import nlargest
from typing import Any, NamedTuple, TypeVar
from urllib.parse import urlencode

from ssgovern import limits
from ssgovern.core.controller.rows import NOBODY
from ssgovern.core.registry.entries import is_available
from ssgovern.errors import SsGovernError
from ssgovern.model import NodeId, ServiceKey, shard_of, slot_of
from ssgovern.server.api.http.backend import Backend
from ssgovern.server.api.http.console.query_cache import Instances
from ssgovern.server.api.http.console.rendering import Renderer, View, add_list, dom_id, service_url
from ssgovern.server.api.http.console.summary import ClusterSummary, ServiceCounts
from ssgovern.server.health.findings import Health
from ssgovern.server.service.search import SearchText
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import model_pb2, native_pb2, raw_pb2

PAGE = limits.CONSOLE_PAGE
ATTENTION = 6
SORTED_MAX = 5_000
"""The maximum number of instances to sort; longer lists are shown unsorted."""


@dataclass(frozen=True, slots=True)
class TableQuery:
    """The filter, order and page of a table."""

    q: str = ""
    ns: str = ""
    sort: str = ""
    """The column to sort by; a leading `-` reverses the order."""
    attention: bool = False
    first: int = 0

    def query(self, **other: object) -> str:
        """Return these settings as a query string; `other` overrides individual parameters."""
        parameters: dict[str, object] = {
            "q": self.q,
            "ns": self.ns,
            "sort": self.sort,
            "attention": "1" if self.attention else "",
            "first": self.first or "",
        } | other
        return urlencode({name: value for name, value in parameters.items() if value})


class ServiceFlag(NamedTuple):
    """A reason why a service needs attention, other than unavailable instances."""

    namespace: str
    service: str
    word: str
    is_bad: bool = False
    group: str = ""
    """Empty if the reason holds for the service in any group."""


class Steered(NamedTuple):
    """The ids of the instances that a rollout keeps disabled, and of those whose weight it sets."""

    disabled: Container[str] = ()
    weighed: Container[str] = ()


UNSTEERED = Steered()
T = TypeVar("T")
Orders = Mapping[str, Callable[[T], Any]]
"""Maps each column name to a sort key that puts the most important rows first."""


def _ordered[T](found: list[T], sort: str, orders: Orders[T]) -> list[T]:
    """Sort rows by a column, stably."""
    order = orders.get(sort.removeprefix("-"))
    if order is None:
        return found
    return sorted(found, key=order, reverse=sort.startswith("-"))


@dataclass(frozen=True, slots=True)
class NodeLine:
    """The data that pages display for one node."""

    id: int
    name: str
    address: str
    zone: str
    live: bool
    lost: bool
    leaving: bool
    candidate: bool
    controller: bool
    alone: bool
    here: bool
    primaries: int
    holds: int
    in_sync: int
    why: str
    """Why the status request to this live node failed; otherwise empty."""
    lag: int
    """Entries that the node has not acknowledged, summed over its shards."""
    status: native_pb2.StatusResponse | None


def node_lines(renderer: Renderer, summary: ClusterSummary) -> list[NodeLine]:
    """Return the display data of every node."""
    cluster = summary.cluster
    alone = len(cluster.nodes) <= 1 and not cluster.controller_id
    lags: Counter[int] = Counter()
    for status in summary.statuses.values():
        lags.update({lag.node_id: lag.entries for lag in status.details.lags})
    return [
        NodeLine(
            id=node.node_id,
            name=node.name or f"node-{node.node_id}",
            address=node.address,
            zone=node.zone,
            live=node.live,
            lost=node.lost,
            leaving=node.leaving,
            candidate=node.candidate,
            controller=node.node_id == cluster.controller_id,
            alone=alone,
            here=node.node_id == cluster.node_id,
            primaries=node.primaries,
            holds=node.holds,
            in_sync=node.in_sync,
            why=renderer.fault(why)
            if node.live and (why := summary.unreachable.get(NodeId(node.node_id)))
            else "",
            lag=lags[node.node_id],
            status=summary.statuses.get(NodeId(node.node_id)),
        )
        for node in cluster.nodes
    ]


def node_names(summary: ClusterSummary) -> dict[int, str]:
    """Return the names of nodes by their ids."""
    return {node.node_id: node.name or f"node-{node.node_id}" for node in summary.cluster.nodes}


# --- overview -----------------------------------------------------------------------------


def overview(
    renderer: Renderer,
    summary: ClusterSummary,
    health: Health,
    bad: Sequence[str] = (),
    notes: Sequence[str] = (),
) -> View:
    """Build the overview page. `bad` and `notes` are the capabilities' reasons for its headline."""
    view = View()
    nodes = node_lines(renderer, summary)
    lines = summary.lines
    view.pieces["health"] = _health(renderer, summary, health, nodes, [*bad], [*notes])
    view.pieces["cards"] = renderer.piece(
        "cards",
        summary.totals(),
        sum(node.live for node in nodes),
        len(nodes),
        len(summary.namespaces),
        summary.is_whole,
    )
    view.pieces["arrived"] = arrived(renderer, lines)
    lacking = [line for line in lines if line.missing]
    worst = nlargest(ATTENTION, lacking, key=_urgency)
    more = len(lacking) if len(lacking) > ATTENTION else 0
    view.pieces["attention"] = renderer.piece("attention", worst, more, bool(lines))
    return view


def arrived(renderer: Renderer, lines: Sequence[ServiceCounts]) -> str:
    """Render the line of the guide that waits for the first services, and then names them."""
    return renderer.piece("arrived", lines[:ATTENTION], max(0, len(lines) - ATTENTION))


def _rounded(value: float | None) -> float | None:
    return None if value is None else round(value, 3)


def _urgency(line: ServiceCounts) -> tuple[bool, float, int]:
    return (line.available == 0, line.missing / line.instances, line.missing)


def _health(
    renderer: Renderer,
    summary: ClusterSummary,
    health: Health,
    nodes: list[NodeLine],
    bad: list[str],
    notes: list[str],
) -> str:
    say, cluster = renderer.say, summary.cluster
    findings = health.findings
    if summary.is_whole:
        notes += [f"{node.name}: {say('leaving')}" for node in nodes if node.leaving]
        if cluster.moves:
            notes.append(say("why_moves", n=cluster.moves))
        if protected := summary.totals().protected:
            notes.append(say("why_protected", n=protected))
    else:
        # Findings describe the nodes, which this user may not see.
        findings = ()
        if health.word != "good":
            (bad if health.word == "bad" else notes).append(say(f"why_cluster_{health.word}"))
    if empty := sum(1 for line in summary.lines if not line.available):
        notes.append(say("why_no_instances", n=f"{empty:,}"))
    levels = {finding.level for finding in findings} - {"advice"}
    level = "bad" if bad or "bad" in levels else "attention" if notes or levels else "good"
    text = ""
    if level == "good" and summary.is_whole:
        key = "good_cluster" if len(nodes) > 1 else "good_alone"
        text = say(key, nodes=len(nodes), copies=cluster.copies)
    return renderer.piece("health", level, say(f"health_{level}"), text, bad + notes, findings)


# --- services -----------------------------------------------------------------------------


_SERVICE_ORDERS: Orders[ServiceCounts] = {
    "name": lambda line: line.key.service,
    "group": lambda line: line.key.group,
    "namespace": lambda line: line.key.namespace,
    "missing": lambda line: (line.available > 0, -line.missing),
    "instances": lambda line: -line.instances,
    "revision": lambda line: -line.revision,
}


def services(
    renderer: Renderer,
    summary: ClusterSummary,
    filters: TableQuery,
    instances: Instances | SsGovernError | None = None,
    flags: Iterable[ServiceFlag] = (),
) -> View:
    """Build one page of the service list, including any instances that the search found."""
    flagged: dict[tuple[str, str], list[ServiceFlag]] = {}
    for flag in dict.fromkeys(flags):
        flagged.setdefault((flag.namespace, flag.service), []).append(flag)

    def flags_of(key: ServiceKey) -> list[ServiceFlag]:
        named = flagged.get((key.namespace, key.service), ())
        return [service_flag for service_flag in named if service_flag.group in ("", key.group)]

    found = summary.of_namespace(filters.ns)
    if filters.q:
        wanted = filters.q.casefold()
        found = [line for line in found if wanted in line.key.service.casefold()]
    if filters.attention:
        found = [line for line in found if line.missing or flags_of(line.key)]
    found = _ordered(found, filters.sort, _SERVICE_ORDERS)
    view = View()
    first = _first(filters.first, len(found))
    shown = found[first : first + PAGE]
    view.pieces["pager"] = _pager(renderer, "/services", filters, first, len(shown), len(found))
    add_list(
        view,
        "services",
        (
            (dom_id("s", *line.key), renderer.piece("service_row", line, flags_of(line.key)))
            for line in shown
        ),
    )
    view.pieces["found"] = _found(renderer, summary, instances)
    view.pieces["empty"] = (
        renderer.piece("empty", "", "")
        if shown or (isinstance(instances, Instances) and instances.found)
        else renderer.piece("empty", renderer.say("no_match"), renderer.say("no_match_text"))
        if filters.q
        else renderer.piece("empty", renderer.say("none_need_attention"), "")
        if summary.of_namespace(filters.ns)
        else renderer.piece("empty", renderer.say("no_services"), "", "/connect")
    )
    return view


def _found(
    renderer: Renderer, summary: ClusterSummary, instances: Instances | SsGovernError | None
) -> str:
    if isinstance(instances, SsGovernError):
        return renderer.piece("found", (), "", renderer.fault(instances))
    if instances is None:
        return renderer.piece("found", (), "", "")
    names, cluster = node_names(summary), summary.cluster
    faults = []
    if NOBODY in instances.failed and (count := cluster.shards_unavailable):
        faults.append(renderer.say("why_unavailable", n=count, of=cluster.shards_total))
    if missing := [
        names.get(node_id, str(node_id)) for node_id in instances.failed if node_id != NOBODY
    ]:
        faults.append(renderer.say("without", nodes=", ".join(missing)))
    return renderer.piece(
        "found",
        instances.found,
        renderer.say("found_more", n=len(instances.found)) if instances.more else "",
        "; ".join(faults),
    )


def _first(filters: int, total: int) -> int:
    """Return a page's offset, clamped to the last page."""
    first = filters - filters % PAGE
    return first if first < total else max(0, (total - 1) - (total - 1) % PAGE)


def _pager(
    renderer: Renderer, path: str, filters: TableQuery, first: int, shown: int, total: int
) -> str:
    before = f"{path}?{filters.query(first=max(0, first - PAGE))}" if first else ""
    after = f"{path}?{filters.query(first=first + PAGE)}" if first + PAGE < total else ""
    return renderer.piece("pager", first + 1, first + shown, total, before, after)


# --- one service --------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class ServiceDetail:
    """A service's totals and one page of its instances."""

    shard: int
    epoch: int
    revision: int
    total: int
    available: int
    matching: int
    first: int
    shown: list[model_pb2.Instance]


_INSTANCE_ORDERS: Orders[model_pb2.Instance] = {
    "id": lambda instance: instance.id,
    "state": lambda instance: (
        is_available(instance),
        instance.out_of_service,
        instance.unhealthy,
        instance.status,
    ),
    "zone": lambda instance: instance.zone,
    "version": lambda instance: instance.version,
    "weight": lambda instance: -instance.weight,
    "since": lambda instance: -instance.registered_at_ms,
    "revision": lambda instance: -instance.revision,
}


async def read_service(backend: Backend, key: ServiceKey, filters: TableQuery) -> ServiceDetail:
    """Read a page of a service, locally or from a node that holds its shard.

    The filter runs on the encoded instances, so only the shown ones are decoded.
    """
    registry = backend.registry
    shard = shard_of(*key)
    if registry.placement.holds(shard):
        state = registry.state_of(key)
        service = state.services.get(key)
        entries = {} if service is None else service.instances
        encoded = [entry.encoded for entry in entries.values()]
        available = 0 if service is None else service.available
        revision = 0 if service is None else service.revision
        epoch = state.position.epoch
        names = list(entries)
    else:
        answer = await backend.cluster_client.call(
            MessageType.GET,
            native_pb2.GetRequest(
                service=model_pb2.ServiceKey(
                    namespace=key.namespace, group=key.group, service=key.service
                ),
                replica_too=True,
            ),
            raw_pb2.RawGetResponse,
            repeatable=True,
            key=key,
        )
        encoded, names = list(answer.instances), []
        epoch, revision = answer.epoch, answer.revision
        available = 0
    total = len(encoded)
    if filters.q:
        is_in = SearchText(filters.q).is_in
        kept = [index for index, document in enumerate(encoded) if is_in(document)]
    else:
        kept = list(range(total))
    can_sort = len(kept) <= SORTED_MAX
    if names and can_sort:
        kept.sort(key=names.__getitem__)
    first = _first(filters.first, len(kept))
    if can_sort and filters.sort.removeprefix("-") in _INSTANCE_ORDERS:
        decoded = [model_pb2.Instance.FromString(encoded[index]) for index in kept]
        shown = _ordered(decoded, filters.sort, _INSTANCE_ORDERS)[first : first + PAGE]
    else:
        page = kept[first : first + PAGE]
        shown = [model_pb2.Instance.FromString(encoded[index]) for index in page]
    return ServiceDetail(int(shard), epoch, revision, total, available, len(kept), first, shown)


def service(
    renderer: Renderer,
    summary: ClusterSummary,
    key: ServiceKey,
    found: ServiceDetail,
    filters: TableQuery,
    *,
    may_write: bool = True,
    steered: Steered = UNSTEERED,
) -> View:
    """Build the view of a service and its instances."""
    view = View()
    timeline: list[object] = []
    view.pieces["timeline"] = renderer.piece(
        "timeline", "timeline", timeline, renderer.say("timeline_none")
    )
    view.pieces["subscribers"] = renderer.piece("subscribers", [], 0)
    line = next(
        (counts for counts in summary.of_namespace(key.namespace) if counts.key == key), None
    )
    if line is not None and not found.available and found.total == line.instances:
        # A read from another node does not return the number of available instances, so take that
        # number from the summary.
        found = replace(found, available=line.available)
    elif len(found.shown) == found.total:
        found = replace(found, available=sum(map(is_available, found.shown)))
    names = node_names(summary)
    row = summary.row(found.shard)
    primary = "" if row is None or not row.primary else names.get(row.primary, str(row.primary))
    replicas = (
        []
        if row is None
        else [names.get(holder, str(holder)) for holder in row.holders if holder != row.primary]
    )
    slot = slot_of(*key)
    view.pieces["facts"] = renderer.piece(
        "facts", key, found, primary, replicas, slot, summary.is_whole
    )
    view.pieces["pager"] = _pager(
        renderer, service_url(key), filters, found.first, len(found.shown), found.matching
    )
    add_list(
        view,
        "instances",
        (
            (
                dom_id("i", instance.id),
                renderer.piece(
                    "instance_row", key, instance, is_available(instance), may_write, steered
                ),
            )
            for instance in found.shown
        ),
    )
    view.pieces["empty"] = (
        renderer.piece("empty", "", "")
        if found.shown
        else renderer.piece(
            "empty", renderer.say("no_instances"), renderer.say("no_instances_text")
        )
    )
    return view


# --- the cluster --------------------------------------------------------------------------


def cluster(renderer: Renderer, summary: ClusterSummary, health: Health) -> View:
    """Build the view of the cluster's nodes and their shards."""
    view = View()
    nodes = node_lines(renderer, summary)
    names = node_names(summary)
    known = summary.cluster
    view.pieces["checks"] = renderer.piece("checks", health)
    view.pieces["cluster-facts"] = renderer.piece(
        "cluster_facts",
        known,
        names.get(known.controller_id, "") if known.controller_heard else "",
        [names.get(candidate, str(candidate)) for candidate in known.candidates],
        len(nodes) <= 1,
    )
    points = summary.rates.points
    view.points = {
        "changes": [(point.time_ms, _rounded(point.changes_per_s)) for point in points],
        "p50": [(point.time_ms, _rounded(point.push_ms_p50)) for point in points],
        "p99": [(point.time_ms, _rounded(point.push_ms_p99)) for point in points],
    }
    squares = _squares(summary.rows())
    add_list(
        view,
        "lanes",
        (
            (f"lane-{node.id}", renderer.piece("lane", node, squares.get(node.id, [])))
            for node in nodes
        ),
    )
    add_list(
        view,
        "members",
        (
            (f"member-{node.id}", renderer.piece("member_row", node, health.versions.get(node.id)))
            for node in nodes
        ),
    )
    return view


def shard(renderer: Renderer, summary: ClusterSummary, number: int) -> str:
    """Render the placement of one shard."""
    names = node_names(summary)
    row = summary.row(number)
    assert row is not None, "there is a row for every shard"
    used = [*row.holders, *row.in_sync, row.primary, row.incoming, row.outgoing]
    return renderer.piece(
        "shard",
        row,
        {node_id: names.get(node_id, str(node_id)) if node_id else "–" for node_id in used},
    )


Squares = list[tuple[str, str]]
"""One node's shard squares, as (kind, SVG path) pairs."""


def _squares(rows: Iterable[native_pb2.ShardStatus]) -> dict[int, Squares]:
    """Draw each node's shards as squares, with one SVG path per role (primary, in sync, ...).

    Drawing each shard as a separate element would need up to 256 elements for every node.
    """
    found: dict[int, dict[str, list[str]]] = {}
    for row in rows:
        x, y = row.shard % 64 * 10, row.shard // 64 * 10
        in_sync = set(row.in_sync)
        for node in {*row.holders, row.incoming} - {0}:
            kind = (
                "primary"
                if node == row.primary
                else "incoming"
                if node == row.incoming
                else "sync"
                if node in in_sync
                else "behind"
            )
            paths = found.setdefault(node, {})
            draw = _full if kind == "primary" else _framed
            paths.setdefault(kind, []).append(draw(x, y))
            if not row.primary:
                paths.setdefault("nobody", []).append(f"M{x + 2} {y + 2}l5.5 5.5m0 -5.5l-5.5 5.5")
    return {
        node: [(kind, "".join(paths[kind])) for kind in _KINDS if kind in paths]
        for node, paths in found.items()
    }


_KINDS = ("primary", "sync", "behind", "incoming", "nobody")


def _full(x: int, y: int) -> str:
    return f"M{x + 0.5:g} {y + 0.5:g}h8.5v8.5h-8.5z"


def _framed(x: int, y: int) -> str:
    return f"M{x + 1.4:g} {y + 1.4:g}h6.7v6.7h-6.7z"
