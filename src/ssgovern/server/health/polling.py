"""Checks that polling programs use all nodes, and have room even after a machine has failed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping

from ssgovern import limits
from ssgovern.server.health.findings import Finding, by_node, found
from ssgovern.wire.pb.health_pb2 import NodeFacts

_FULL_SHARE = 0.8
"""Below the eight ninths that one token can use."""
_PROGRAMS_PER_NODE_MIN = 20
"""With fewer on average, a node may have none by chance."""
_BOUNDS = {
    "setting": "limits.polling_programs_max",
    "connections": "limits.connections_max",
    "descriptors": "LimitNOFILE= (`ulimit -Hn`)",
}


def check_polling_spread(facts: Mapping[int, NodeFacts]) -> Iterator[Finding]:
    """Report the nodes that no program of a large fleet uses."""
    programs = {n: node.polling.programs for n, node in facts.items() if node.polling.programs_max}
    unused = [
        node
        for node, count in programs.items()
        if not count and facts[node].status.uptime_ms >= limits.UNUSED_AFTER_MS
    ]
    if unused and sum(programs.values()) >= _PROGRAMS_PER_NODE_MIN * len(programs):
        detail = by_node({node: str(count) for node, count in programs.items()})
        yield found("polling-spread", "advice", unused, detail)


def check_streams(facts: Mapping[int, NodeFacts]) -> Iterator[Finding]:
    """Name the starters that poll, because a proxy has kept them from opening a stream."""
    named = {node: node_facts.polling.without_upgrade for node, node_facts in facts.items()}
    if nodes := [node for node, programs in named.items() if programs]:
        detail = ", ".join(sorted({program for node in nodes for program in named[node]}))
        yield found("polling-upgrade", "advice", nodes, detail)


def check_polling_room(facts: Mapping[int, NodeFacts]) -> Iterator[Finding]:
    """Report the nodes that refuse programs, or else a cluster that soon may."""
    polled = {
        node: node_facts.polling
        for node, node_facts in facts.items()
        if node_facts.polling.programs_max
    }
    if not polled:
        return
    detail = by_node(
        {
            n: f"{node_facts.programs} of {node_facts.programs_max}"
            for n, node_facts in polled.items()
        }
    )
    if refusing := [node for node, node_facts in polled.items() if node_facts.refused]:
        bound = _bound(polled[refusing[0]].bound)
        yield found("polling-room.full", "degraded", refusing, detail, bound=bound)
        return
    machines: Counter[str | int] = Counter()
    for node, node_facts in polled.items():
        machines[facts[node].settings.get("node.machine") or node] += node_facts.programs_max
    is_alone = len(machines) == 1
    room = machines.total() - (0 if is_alone else max(machines.values()))
    if (
        programs := sum(node_facts.programs for node_facts in polled.values())
    ) > room * _FULL_SHARE:
        yield found(
            "polling-room.alone" if is_alone else "polling-room",
            "degraded",
            polled if is_alone else (),
            detail,
            programs=programs,
            percent=100 * programs // room,
            bound=_bound(
                min(polled.values(), key=lambda node_facts: node_facts.programs_max).bound
            ),
        )


def _bound(name: str) -> str:
    return _BOUNDS.get(name, _BOUNDS["setting"])
