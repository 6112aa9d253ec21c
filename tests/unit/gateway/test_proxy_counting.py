"""Envoy's statistics as counts, where real Envoy is hard to bring into the state."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

from support.compiled_rules import GATEWAY

from ssgovern.gateway.compiling.compiler import RuleCompiler
from ssgovern.gateway.reporting import statistics
from ssgovern.gateway.reporting.call_counts import Called, ProxyTally, routes_by_cluster
from ssgovern.model import Instance
from ssgovern.sdk.rules.language.model import NO_RULES

V1, V2 = (Instance(v, "::1", port, version=v) for port, v in ((1, "v1"), (2, "v2")))


def counted(
    tally: ProxyTally, instances: list[Instance], classes: dict[int, int], hosts: str
) -> dict[tuple[str, int], int]:
    """Add an interval; return its calls by version and class, which its attempts must match."""
    compiled = RuleCompiler(GATEWAY).service("orders", NO_RULES, instances)
    [prefix] = compiled.series.keys() - compiled.clusters.keys()
    grown = {f"vhost.orders.route.{prefix}": statistics.Responses(Counter(classes))}
    text = "".join(f"{compiled.baseline}::[::1]:{part}\n" for part in hosts.split())
    called = {"orders": Called(compiled, instances)}
    tally.add_sent(routes_by_cluster(grown), statistics.read_hosts(text), called)
    calls = {(key[6], key[4]): cells.total() for key, cells in tally.series.items()}
    assert calls == {(key[2], key[4]): cells.total() for key, cells in tally.attempts.items()}
    tally.series, tally.attempts = {}, {}
    return calls


def test_a_removed_instance_keeps_the_blame_for_its_last_failures() -> None:
    tally = ProxyTally("gateway", "")
    first = counted(tally, [V1, V2], {2: 5}, "1::rq_success::3 2::rq_success::2")
    assert first == {("v1", 2): 3, ("v2", 2): 2}
    assert counted(tally, [V1], {2: 7, 5: 4}, "1::rq_success::10") == {("v1", 2): 7, ("v2", 5): 4}


def test_attempts_have_the_classes_of_their_cluster() -> None:
    """Envoy counts a 404 as a host's success, which once let a wrong context path be promoted."""
    calls = counted(ProxyTally("gateway", ""), [V2], {3: 1, 4: 6}, "2::rq_success::7")
    assert calls == {("v2", 3): 1, ("v2", 4): 6}


def test_a_failed_grpc_call_is_a_failure_despite_its_status() -> None:
    instances = [replace(instance, metadata={"protocol": "grpc"}) for instance in (V1, V2)]
    calls = counted(ProxyTally("web", ""), instances, {2: 9}, "1::rq_success::5 2::rq_error::4")
    assert calls == {("v1", 2): 5, ("v2", 5): 4}


def test_a_total_that_falls_has_begun_again() -> None:
    def totals(count: int) -> statistics.Totals:
        name = "http.gateway.downstream_rq"
        return statistics.read_totals(
            f"{name}_2xx: {count}\n{name}_time:\n  totals=1.2e+02,10:{count}\n  intervals=\n"
        )

    for count, more in ((12, 2), (3, 3)):
        [grown] = statistics.growth(totals(10), totals(count)).values()
        assert (grown.classes, grown.cells) == ({2: more}, {statistics.cell_of(125): more})
