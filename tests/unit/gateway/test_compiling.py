"""The parts of the rule compiler that need no Envoy."""

from __future__ import annotations

import re
from dataclasses import replace
from random import Random

import pytest
import re2
from support.compiled_rules import GATEWAY, SIDECAR, rules_of

from ssgovern.gateway.compiling.clusters import Selector, ServiceClusters
from ssgovern.gateway.compiling.compiler import RuleCompiler
from ssgovern.gateway.compiling.conditions import ROUTES_MAX, route_matches
from ssgovern.gateway.entries.route_index import LIST_ROUTES_MAX, IndexedRoute, routing_fields
from ssgovern.gateway.xds.encoding import TableEncoder, encode_message, message_class
from ssgovern.gateway.xds.resources import ResourceKind
from ssgovern.model import Instance
from ssgovern.sdk.rules.language.model import NO_RULES, CallRule, ConnectionPolicy, Match
from ssgovern.sdk.rules.language.re2 import numbers, over_bytes
from ssgovern.sdk.rules.language.reference import fits_pattern

V1, V2 = (Instance(v, "10.0.0.1", port, version=v) for port, v in ((1, "v1"), (2, "v2")))
CANARY = "[{split: [{to: {version: v1}, weight: 9}, {to: {version: v2}, weight: 1}]}]"


def test_a_range_s_expression_fits_its_numbers_only() -> None:
    rng = Random(0)
    for _ in range(300):
        low, high = sorted(rng.randrange(10 ** rng.randint(0, 18)) for _ in range(2))
        fits = re.compile(numbers(low, high)).fullmatch
        near = [
            n + step for n in (low, high, rng.randint(low, high)) for step in (-10, -1, 0, 1, 10)
        ]
        for text in (f"{n:0{width}}" for n in near for width in (1, 18, 19)):
            assert bool(fits(text)) == fits_pattern(f"{low}..{high}", text), (low, high, text)


@pytest.mark.parametrize(
    "expression",
    [".", "..", ".{1,2}", ".*a", "[^/]+", "[^a]", "(?i)[^a]é?", "[一-龥]+", "[^张a-c]", "张+三?",
     r"\W\S", r"[\w张]*", r"\xe9", r"(?i)é", r"[^\xe9]+", r"\.[]a]", "(?P<n>[é-😀])", r"\D+"],
)  # fmt: skip
def test_an_expression_means_the_same_over_bytes(expression: str) -> None:
    options = re2.Options()
    options.encoding = re2.Options.Encoding.LATIN1
    fits = re2.compile(over_bytes(expression).encode(), options).fullmatch
    letters = ["", *"aAc/.]1éÉǩ张三一龥龦😀😁"]
    for text in (first + second for first in letters for second in letters):
        assert bool(fits(text.encode())) == fits_pattern(f"~{expression}", text), text


def test_a_change_of_instances_changes_endpoints_alone() -> None:
    compiler, rules = RuleCompiler(SIDECAR), rules_of(route=CANARY, lane="[{name: gray}]")
    lists = [[], [V1], [V1, V2], [replace(V1, healthy=False), replace(V2, weight=5, zone="east")]]
    first, *others = (compiler.service("orders", rules, instances) for instances in lists)
    for other in others:
        assert (other.host, other.clusters) == (first.host, first.clusters)
        assert other.endpoints != first.endpoints


def test_a_service_without_rules_runs_no_script_and_skips_host_names() -> None:
    instances = [V1, Instance("named", "orders.example", 1), Instance("six", "[::1]", 1)]
    compiled = RuleCompiler(GATEWAY).service("orders", NO_RULES, instances)
    assert not compiled.host["typed_per_filter_config"]
    [group] = compiled.endpoints[compiled.baseline]["endpoints"]
    found = [
        endpoint["endpoint"]["address"]["socket_address"] for endpoint in group["lb_endpoints"]
    ]
    assert [endpoint["address"] for endpoint in found] == ["10.0.0.1", "::1"]


def test_instances_marked_as_grpc_get_http_2() -> None:
    marked = replace(V2, metadata={"protocol": "grpc"})
    compiled = RuleCompiler(GATEWAY).service("orders", rules_of(route=CANARY), [V1, marked])
    clusters = compiled.clusters.items()
    assert [compiled.series[n].version for n, cluster in clusters if "http2" in str(cluster)] == [
        "v2"
    ]


def test_too_many_routes_are_reported_and_the_routing_is_kept_longest() -> None:
    either = [{"any": [{"headers": {f"h{n}-{k}": "a*"}} for k in range(40)]} for n in range(2)]
    routes = [{"match": either[0], "to": {"version": "v2"}}]
    rules = rules_of(route=routes, call=[{"match": either[1], "timeout": "1s"}])
    compiled = RuleCompiler(GATEWAY).service("orders", rules, [V1, V2])
    [fault] = compiled.faults
    assert f"more than {ROUTES_MAX} routes in a proxy, so its call rules are ignored" in fault
    assert compiled.host == RuleCompiler(GATEWAY).service("orders", rules_of(route=routes), []).host


def test_a_forgotten_service_frees_its_filters() -> None:
    compiler, rules = RuleCompiler(GATEWAY), rules_of(limit="[{at: caller, rate: 1/s}]")
    before = compiler.http_filters(), compiler.extensions()
    for name in map(str, range(50)):
        compiler.service(name, rules, [])
        compiler.forget(name)
    assert (compiler.http_filters(), compiler.extensions()) == before


@pytest.mark.parametrize(
    "match",
    [
        Match(lane=("gray",)),
        Match(query=(("a", ("!b",)),)),
        Match(cookies=(("a", ("~(a|^)b$c",)),)),
    ],
)
def test_what_an_entry_cannot_match_is_refused(match: Match) -> None:
    with pytest.raises(ValueError, match=r"an entry can|only at its ends"):
        route_matches(match)


def test_each_version_of_a_table_is_encoded_as_if_it_were_the_first() -> None:
    """Reused hosts and routes never hide a change, a removal or a new order."""
    rng, encoder = Random(0), TableEncoder()
    decoded = message_class(ResourceKind.ROUTES).FromString
    routes = [
        IndexedRoute({"match": {"path": path}, "route": {"cluster": path}}, (path,))
        for path in ("/a", "/b")
    ]
    for _ in range(300):
        hosts = [
            {"name": name, "domains": [rng.choice("xy")]}
            | routing_fields(rng.choices(routes, k=rng.choice((0, 1, 2, LIST_ROUTES_MAX + 1))))
            for name in rng.sample("abc", 2)
        ]
        table = {"name": "table", "virtual_hosts": hosts, "vhost_header": rng.choice("xy")}
        assert decoded(encoder.encode(table)) == decoded(encode_message(ResourceKind.ROUTES, table))


@pytest.mark.parametrize(
    ("service", "protocol", "connections", "idle_s"),
    [
        ("orders", "", None, 1),
        ("orders", "", ConnectionPolicy(max=5), 1),
        ("orders", "", ConnectionPolicy(idle_s=60), 60),
        ("orders", "grpc", None, 60),
        ("orders", "grpc", ConnectionPolicy(idle_s=3), 3),
        ("https://pay.example", "", None, 60),
    ],
)
def test_only_http_1_to_an_instance_has_the_short_idle_time(
    service: str, protocol: str, connections: ConnectionPolicy | None, idle_s: int
) -> None:
    instance = replace(V1, metadata={"protocol": protocol})
    clusters = ServiceClusters(GATEWAY, service, (), [instance])
    name = clusters.name_of(Selector(), CallRule(connections=connections))
    [options] = clusters.clusters[name]["typed_extension_protocol_options"].values()
    assert options["common_http_protocol_options"]["idle_timeout"] == f"{idle_s}.000000s"
