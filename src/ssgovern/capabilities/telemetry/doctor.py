"""`doctor`'s checks of the collectors and of alarms."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import replace
from functools import partial

from ssgovern.capabilities.rules.doctor import documents
from ssgovern.capabilities.telemetry.alarms.bodies import AlarmOverview
from ssgovern.capabilities.telemetry.answers import CollectorList, CollectorState
from ssgovern.capabilities.telemetry.history import short_history
from ssgovern.capabilities.telemetry.service import child_id
from ssgovern.cli.doctor.connectivity import why_closed
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.model import NodeId
from ssgovern.model.hosts import is_loopback
from ssgovern.sdk.client.admin.all_nodes import ask_nodes, split_errors
from ssgovern.sdk.client.connections.addresses import parse_addresses
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.telemetry.collectors import find_collectors
from ssgovern.server.health.findings import Finding, Level, by_node, found, named
from ssgovern.server.health.nodes import Facts
from ssgovern.wire.pb import telemetry_pb2 as pb

_ASKING_NODES_MAX = 8
_QUERY_S = 15.0


async def check(visit: DoctorVisit) -> AsyncIterator[Finding]:
    """Query the collectors through several nodes, because each node dials them itself."""
    for finding in check_notices(visit):
        yield finding
    registry = visit.namespaces[0]
    nodes = registry.capability("telemetry").live_nodes()[:_ASKING_NODES_MAX]
    answers, errors = split_errors(await ask_nodes(nodes, partial(_collectors, registry)))
    listed = await find_collectors(registry.capability("telemetry"))
    down = [address.id for address in listed if not address.is_available]
    missing_ones = list(check_running(listed, visit.facts))
    for finding in missing_ones:
        yield finding
    if len(down) == len(listed) and not answers:
        if not missing_ones:
            yield await _no_collector(visit)
        return
    failed: dict[int, str] = {node: error.message for node, error in errors.items()}
    for node, answer in answers.items():
        if missing := [
            missing_collector
            for missing_collector in answer.missing
            if missing_collector.id not in down
        ]:
            failed[node] = ", ".join(
                f"{missing_collector.id}: {missing_collector.reason}"
                for missing_collector in missing
            )
    if failed:
        yield cannot_query(failed, listed, visit.facts)
    collectors = {state.id: state for answer in answers.values() for state in answer.collectors}
    if collectors:
        visit.note("collector", ", ".join(sorted(collectors)))
    for collector in collectors.values():
        for finding in _of_collector(
            collector, max(listing.until_ms for listing in answers.values())
        ):
            yield finding
        async for finding in _of_ports(collector, spans_machines=visit.spans_machines):
            yield finding
    for client in visit.namespaces if collectors else ():
        async for finding in _of_alarms(client):
            yield finding


def check_notices(visit: DoctorVisit) -> Iterator[Finding]:
    """Check that the cluster's findings reach somebody, whichever candidate is the controller."""
    able = visit.status.candidates or visit.facts.keys()
    files = {
        n: node.notices for n, node in visit.facts.items() if n in able and node.HasField("notices")
    }
    names = {node: ", ".join(sorted(file.receivers)) for node, file in files.items()}
    if problems := {
        node: "; ".join(file.problems) for node, file in files.items() if file.problems
    }:
        problem = f"{named(problems)} cannot use every receiver"
        remedy = "correct the file of telemetry.receivers_file, or the receiver."
        yield Finding("notices", "warning", problem, remedy, by_node(problems), tuple(problems))
    elif len(set(names.values())) > 1:
        problem = "the candidates have different receivers for the cluster's findings"
        remedy = (
            "give every candidate the same receivers file, because any of them can become the"
            " controller, which sends the notifications."
        )
        yield Finding("notices", "warning", problem, remedy, by_node(names))
    elif names and not any(names.values()) and len(visit.status.nodes) > 1:
        problem = "nobody is notified when a node fails"
        remedy = (
            'add a receiver with notices = ["cluster"] to the telemetry.receivers_file of'
            " every candidate: see docs/en/guides/monitoring/alarms.md."
        )
        yield Finding("notices", "advice", problem, remedy)


def check_running(listed: Sequence[pb.CollectorAddress], facts: Facts) -> Iterator[Finding]:
    """Name the collectors that are down, and those of nodes that are not registered."""
    wanted = [n for n, node in facts.items() if node.settings.get("telemetry.start") == "always"]
    # A node lists its own collector without a port while that is not registered.
    own = {*map(child_id, wanted), *(collector.id for collector in listed if not collector.port)}
    cut_off = _behind_broken_links(facts)
    for id_ in sorted(own - {collector.id for collector in listed if collector.port}):
        yield about_collector(f"collector-down.{'link' if id_ in cut_off else 'child'}", id_)
    for collector in listed:
        if collector.port and not collector.is_available:
            wording = "collector-down.link" if collector.id in cut_off else "collector-down"
            yield about_collector(wording, collector.id)


def cannot_query(
    errors: dict[int, str], listed: Sequence[pb.CollectorAddress], facts: Facts
) -> Finding:
    """Name the nodes through which a query has failed."""
    problem = f"a collector cannot be queried through {named(errors)}"
    remedy = "read its log; check telemetry.host, telemetry.advertise and its certificate."
    if _behind_broken_links(facts) & {collector.id for collector in listed}:
        remedy = "repair the broken link of the collector's node first."
    return Finding("collector", "warning", problem, remedy, by_node(errors))


def _behind_broken_links(facts: Facts) -> set[str]:
    """Return the collector ids of nodes that have reported facts, but cannot reach each other."""
    return {
        child_id(end)
        for node, node_facts in facts.items()
        for link in node_facts.links
        if link.failure and link.node_id in facts
        for end in (node, link.node_id)
    }


def about_collector(wording: str, id_: str, detail: str = "") -> Finding:
    """Return a warning about one collector."""
    finding = found(wording, "warning", detail=detail, name=id_)
    return replace(finding, check="collector", subject=f"{finding.check} {id_}")


async def _collectors(registry: Registry, node: NodeId) -> CollectorList:
    query = json.dumps({"namespace": registry.namespace}).encode()
    request = pb.TelemetryQueryRequest(kind="status", query_json=query)
    answer = await registry.capability("telemetry").ask_node(
        node, "query", request, pb.TelemetryQueryResponse, timeout=_QUERY_S
    )
    return CollectorList.model_validate_json(answer.answer_json)


async def _no_collector(visit: DoctorVisit) -> Finding:
    is_wanted = False
    for registry in visit.namespaces:
        is_wanted = is_wanted or "alarm" in [name.kind async for _, name in documents(registry)]
    level: Level = "warning" if is_wanted else "advice"
    problem = "no collector runs, so there is no telemetry and no alarm fires"
    remedy = 'install the extra `telemetry`, and set telemetry.start = "always" on one node.'
    return Finding("collector", level, problem, remedy)


def _of_collector(collector: CollectorState, now_ms: int) -> Iterator[Finding]:
    name, see = f"the collector {collector.id}", "see `ss-govern telemetry status`."
    if collector.problem:
        yield about_collector("collector-storage", collector.id, collector.problem)
    if advice := short_history(dict(collector), now_ms):
        yield advice
    if reasons := sorted({loss.why for loss in collector.losses} - {"cut", "merged", "ignored"}):
        problem = f"{name} has lost or altered data"
        yield Finding("collector-losses", "advice", problem, see, ", ".join(reasons))


async def _of_ports(collector: CollectorState, *, spans_machines: bool) -> AsyncIterator[Finding]:
    for address in filter(None, (collector.http_address, collector.grpc_address)):
        (host, port), *_ = parse_addresses(address)
        name = f"the collector {collector.id} at {address}"
        if is_loopback(host):
            if spans_machines:
                remedy = "set telemetry.host, or telemetry.advertise."
                yield Finding("collector", "warning", f"other machines cannot reach {name}", remedy)
            return
        if why := await why_closed(host, port):
            problem = f"{name} cannot be reached from this machine"
            remedy = "check telemetry.advertise, and open the port for the services."
            yield Finding("port-closed", "advice", problem, remedy, why)


async def _of_alarms(registry: Registry) -> AsyncIterator[Finding]:
    request = pb.AlarmsRequest(request_json=json.dumps({"namespace": registry.namespace}).encode())
    answer = await registry.capability("telemetry").ask(
        "alarms", request, pb.TelemetryQueryResponse, repeatable=True
    )
    alarms = AlarmOverview.model_validate_json(answer.answer_json)
    see = f"see `ss-govern alarms list -n {registry.namespace}`."
    if alarms.problems:
        problem = f"alarms in {registry.namespace} are not all evaluated or delivered"
        yield Finding("alarms", "warning", problem, see, "; ".join(alarms.problems))
    elif alarms.rules and not alarms.receivers:
        problem = f"alarms in {registry.namespace} are sent to nobody"
        remedy = (
            "add a receiver to the collector's telemetry.receivers_file:"
            " see docs/en/guides/monitoring/alarms.md."
        )
        yield Finding("alarms", "advice", problem, remedy)
