"""An imported rule does what it did in its own tool, or a note says how it differs."""

from __future__ import annotations

import json
from typing import Any

import pytest
import yaml

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.checking.source import split_documents
from ssgovern.capabilities.rules.importers import istio, polaris, sentinel
from ssgovern.capabilities.rules.importers.conversion import Converted, convert
from ssgovern.capabilities.rules.java import sentinel as serving
from ssgovern.capabilities.rules.java.coverage import left_out
from ssgovern.sdk.rules.language.model import RuleDocument, RuleSet
from ssgovern.sdk.rules.language.reference import holds
from ssgovern.sdk.rules.language.request import PlainRequest


def documents(found: Converted) -> list[RuleDocument]:
    return [check_text(text).document for _, text in split_documents(found.text)]


def rules(found: Converted, kind: str) -> list[Any]:
    return [
        rule for document in documents(found) if document.kind == kind for rule in document.rules
    ]


def says(found: Converted, words: str) -> bool:
    return any(words in note for note in found.notes)


# --- Istio ---------------------------------------------------------------------------------

TO = "route: [{destination: {host: stock}}]"


def resource(kind: str, spec: str, head: str = "name: stock") -> str:
    version = "apiVersion: networking.istio.io/v1"
    return f"{{{version}, kind: {kind}, metadata: {{{head}}}, spec: {{{spec}}}}}"


def routed(http: str, head: str = "name: stock", host: str = "stock", more: str = "") -> str:
    return resource("VirtualService", f"hosts: [{host}], http: [{{{http}}}], {more}", head)


def policy(traffic: str, head: str = "name: stock", host: str = "stock") -> str:
    return resource("DestinationRule", f"host: {host}, trafficPolicy: {{{traffic}}}", head)


def from_istio(*resources: str, namespace: str = "") -> Converted:
    text = "".join(f"---\n{manifest}\n" for manifest in resources)
    return convert(istio.carry_over, {"file": text}, "", namespace)


def test_namespaces_are_not_merged() -> None:
    """Services of one name are left out until a namespace is chosen."""
    both = [routed(f"{TO}, timeout: {s}s", f"namespace: {n}") for n, s in (("dev", 1), ("prod", 2))]
    assert (from_istio(*both).rules, says(from_istio(*both), "--namespace")) == (0, True)
    assert [rule.timeout_s for rule in rules(from_istio(*both, namespace="prod"), "call")] == [2]


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (
            policy("outlierDetection: {interval: 1s}", "namespace: dev", "stock.prod.svc"),
            "callers in",
        ),
        (routed(TO, "namespace: dev", "stock.prod.svc", "exportTo: [.]"), "callers in"),
        (routed("route: [{destination: {host: stock.dev.svc}}]", "namespace: prod"), "another"),
        (resource("DestinationRule", "host: stock, workloadSelector: {a: b}"), "workloadSelector"),
        (routed(f"match: [{{gateways: [mesh], sourceLabels: {{a: b}}}}], {TO}"), "ignores"),
        (routed(f"match: [{{uri: {{prefix: /a}}, ignoreUriCase: true}}], {TO}"), "ignoreUriCase"),
        ("{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute}", "only VirtualService"),
    ],
)
def test_a_resource_that_would_reach_other_calls_is_left_out(text: str, reason: str) -> None:
    """A rule for some callers or for another service does not become one for all."""
    found = from_istio(text)
    assert (found.rules, says(found, reason)) == (0, True), found.notes


def test_the_older_of_two_resources_for_a_host_wins() -> None:
    """As in Istio, whatever the order of the file."""
    heads = {n: f"name: r{n}, creationTimestamp: '202{n}-01-01T00:00:00Z'" for n in (2, 1)}
    found = from_istio(
        *(routed(f"{TO}, timeout: {n}s", head) for n, head in heads.items()),
        *(
            policy(f"connectionPool: {{tcp: {{maxConnections: {n}}}}}", head)
            for n, head in heads.items()
        ),
    )
    [call] = rules(found, "call")
    assert (call.timeout_s, call.connections.max) == (1, 1)
    assert says(found, "sidecars use only VirtualService r1")
    assert says(found, "r2: left out its trafficPolicy")


@pytest.mark.parametrize(
    ("fields", "status", "in_a_row", "is_noted"),
    [
        ("consecutiveGatewayErrors: 9", ("5xx",), 5, False),
        ("consecutiveGatewayErrors: 2", ("502", "503", "504"), 2, True),
        ("consecutiveGatewayErrors: 9, consecutive5xxErrors: 0", ("502", "503", "504"), 9, False),
        ("consecutiveGatewayErrors: 2, consecutive5xxErrors: 7", ("5xx",), 7, True),
        ("consecutiveErrors: 1", ("5xx",), 5, True),
    ],
)
def test_five_5xx_eject_unless_turned_off(
    fields: str, status: tuple[str, ...], in_a_row: int, is_noted: bool
) -> None:
    """Envoy's default for 5xx stays in force beside a threshold for gateway errors."""
    found = from_istio(policy(f"outlierDetection: {{{fields}, maxEjectionPercent: 50}}"))
    [rule] = rules(found, "breaker")
    assert (rule.failure.status, rule.open_when.in_a_row, rule.longest_s) == (status, in_a_row, 300)
    assert bool(found.notes) == is_noted


def test_outlier_detection_that_is_off_ejects_nothing() -> None:
    """Without a rule, our default ejection would apply."""
    [rule] = rules(from_istio(policy("outlierDetection: {consecutive5xxErrors: 0}")), "breaker")
    assert rule.never_more_than == 0


def test_a_hash_sends_a_key_to_one_instance_from_every_zone() -> None:
    """The preference for the caller's zone is off, and a key that callers lack is not used."""
    hashed = "outlierDetection: {interval: 1s}, loadBalancer: {consistentHash: {%s}}"
    [call] = rules(from_istio(policy(hashed % "httpHeaderName: X-User")), "call")
    assert (call.balance.key, call.balance.near) == ("header:x-user", "none")
    [call] = rules(found := from_istio(policy(hashed % "useSourceIp: true")), "call")
    assert (call.balance.by, says(found, "do not stick")) == ("least-loaded", True)


@pytest.mark.parametrize(
    ("retries", "attempts", "attempt_s", "on"),
    [
        ("attempts: 0, perTryTimeout: 1s", 1, None, None),
        ("attempts: 2, perTryTimeout: 1s", 3, 1, {"connect", "refused"}),
        ("attempts: 2, retryOn: reset", 3, None, {"connect", "refused", "reset", "timeout"}),
        ("attempts: 2, retryOn: cancelled", 1, None, None),
        ("attempts: 30, retryOn: '503'", 10, None, {"503"}),
    ],
)
def test_retries(retries: str, attempts: int, attempt_s: int | None, on: set[str] | None) -> None:
    """A call is repeated for the causes for which Envoy repeats it, not for our defaults."""
    [call] = rules(from_istio(routed(f"{TO}, retries: {{{retries}}}")), "call")
    assert (call.retry.attempts, call.attempt_timeout_s) == (attempts, attempt_s)
    assert on is None or {*call.retry.on} == on


def test_istios_matches() -> None:
    """Braces are text, the expression `*` is presence, and a missing last route is noted."""
    match = "match: [{uri: {prefix: '/a/{id}/'}, headers: {x: {regex: '*'}}}]"
    [route] = rules(found := from_istio(routed(f"{match}, {TO}")), "route")
    requests = [PlainRequest(path=path, headers={"x": ""}) for path in ("/a/{id}/b", "/a/7/b")]
    assert [holds(route.match, request) for request in requests] == [True, False]
    assert says(found, "404")


def test_a_subset_with_labels_of_pods_is_noted() -> None:
    """Instances have a version, but no label `app` unless they register it."""
    subsets = resource("DestinationRule", "host: stock, subsets: [{name: a, labels: {app: s}}]")
    found = from_istio(subsets, routed("route: [{destination: {host: stock, subset: a}}]"))
    assert says(found, "register them with app")


def test_a_service_entry_makes_an_outside_host() -> None:
    """Its time-out becomes a rule for that host."""
    route = "timeout: 3s, route: [{destination: {host: pay.example}}]"
    entry = resource("ServiceEntry", "hosts: [pay.example]")
    [call] = rules(from_istio(entry, routed(route, host="pay.example")), "call")
    assert (call.document, call.timeout_s) == ("pay.example.call", 3)


# --- Sentinel ------------------------------------------------------------------------------


def from_sentinel(*listed: str, service: str = "shop") -> Converted:
    text = json.dumps([yaml.safe_load(f"{{{fields}}}") for fields in listed])
    return convert(sentinel.carry_over, {"file": text}, service)


@pytest.mark.parametrize(
    "rule",
    [
        "resource: /export, count: 0",
        "resource: /export, count: 0.5",
        "resource: /export, count: 0, grade: 0",
        "resource: /export, limitApp: web, strategy: 1",
        "resource: /export, limitApp: app, strategy: 0",
        "qps: 0",
    ],
)
def test_what_sentinel_closes_is_closed_at_the_service(rule: str) -> None:
    """A switch would stop only governed callers."""
    [limit] = rules(from_sentinel(rule), "limit")
    assert (limit.at, limit.concurrency) == ("callee", 0)
    assert holds(limit.match, PlainRequest(path="/export", keys={"origin": "web"}))


@pytest.mark.parametrize(
    ("listed", "matching"),
    [
        (["limitApp: 10.0.0.9, strategy: 1"], ["10.0.0.9"]),
        (["limitApp: '10.0.0.9, ::9', strategy: 0"], ["10.0.0.7", "web"]),
        (["limitApp: '10.0.0.9,web', strategy: 1"], ["10.0.0.9", "web"]),
        (["limitApp: '10.0.0.9,web', strategy: 0"], ["10.0.0.7", "::9"]),
        (["limitApp: 10.0.0.9, count: 5"], ["10.0.0.9"]),
        (
            ["limitApp: other, count: 1", "limitApp: '::9', count: 5"],
            ["10.0.0.7", "10.0.0.9", "web"],
        ),
    ],
)
def test_origins_that_are_addresses_match_addresses(listed: list[str], matching: list[str]) -> None:
    """Regression: they were compared with the caller's name, so the wrong clients were refused."""
    found = from_sentinel(*(f"app: shop, resource: /a, {fields}" for fields in listed))
    clients = {ip: PlainRequest(path="/a", ip=ip) for ip in ("10.0.0.7", "10.0.0.9", "::9")}
    clients["web"] = PlainRequest(path="/a", ip="10.0.0.1", keys={"origin": "web"})
    match = rules(found, "limit")[0].match
    assert [name for name, request in clients.items() if holds(match, request)] == matching
    assert says(found, "forward-headers-strategy")


@pytest.mark.parametrize(
    ("name", "fitting", "others"),
    [
        ("/a/{id}", ["/a/7"], ["/a", "/a/7/b"]),
        ("/a/{id}/**", ["/a/7", "/a/7/b/c"], ["/a", "/ab"]),
        ("/a/{*rest}", ["/a", "/a/b/c"], ["/ab"]),
        ("/a/{id:[0-9]{2}}/?", ["/a/17/x"], ["/a/xy/x", "/a/17/xy"]),
        ("GET:http://stock", ["/", "/a/b"], []),
    ],
)
def test_springs_resources(name: str, fitting: list[str], others: list[str]) -> None:
    """Routes keep their wildcards, and a host without a path stands for all of its paths."""
    [limit] = rules(from_sentinel(f"resource: '{name}', count: 5"), "limit")
    requests = [PlainRequest(method="GET", caller="shop", path=path) for path in fitting + others]
    assert [request.path for request in requests if holds(limit.match, request)] == fitting


@pytest.mark.parametrize(
    ("name", "is_served"),
    [
        ("/orders/{id}", True),
        ("order.create", True),
        ("com.shop.Orders", True),
        ("com.shop.Orders:place(java.lang.String,int[])", True),
        ("dubbo:provider:com.shop.Orders:list()", True),
        ("shop.v1.Orders/Place", True),
        (f"com.shop.Orders:place({','.join(['java.lang.String'] * 12)})", False),
        ("GET:/orders", False),
        ("GET:http://stock", False),
        ("http://stock", False),
        ("/files/**", False),
    ],
)
def test_a_resource_returns_to_sentinel_unchanged_or_not_at_all(name: str, is_served: bool) -> None:
    """`check --java` names each rule that is not served."""
    [document] = documents(from_sentinel(*(f"resource: '{name}', count: {n}" for n in (5, 6))))
    ruled = RuleSet.of([document], 0)
    served = serving.render("shop", "flow", ruled, [serving.Callee(document.service, ruled)])
    assert [rule["resource"] for rule in json.loads(served or "[]")] == [name] * 2 * is_served
    assert bool(left_out([document], 0)) != is_served


def test_resources_that_a_program_may_lack_are_named() -> None:
    """An RPC method without Dubbo's name is served as for gRPC."""
    text = (
        "{kind: limit, service: a, rules: [{match: {rpc: a.B/c}, rate: 1/s}, {by: ip, rate: 1/s}]}"
    )
    first, second = serving.special_resources([check_text(text).document])
    assert ("for Dubbo" in first, "'by ip'" in second) == (True, True)


def test_a_name_in_the_code_becomes_a_guarded_block() -> None:
    """A dot does not make it an RPC interface."""
    found = from_sentinel("resource: order.create, count: 5")
    assert [document.title for document in documents(found)] == ["order.create.limit.shop"]
    assert says(found, 'ssgovern.guard("order.create")')


@pytest.mark.parametrize(
    "rule",
    [
        "resource: /a, count: -1",
        "resource: /a, count: null",
        "resource: /a, count: 5, grade: 2",
        "resource: /a, grade: 1, limitApp: default",
        "resource: /a, count: 1, grade: 1, timeWindow: 5",
        "resource: 'GET:/a.*', regex: true, count: 5",
        "resource: 'GET:http://stock/a', count: 5, limitApp: web",
        "resource: 'dubbo:consumer:a.b.C:d()', count: 5",
        "resourse: /a, count: 5",
    ],
)
def test_a_rule_without_a_counterpart_gets_a_note(rule: str) -> None:
    """It never becomes a rule that rejects calls which Sentinel admits."""
    found = from_sentinel("resource: /b, count: 1", rule)
    assert (found.rules, says(found, "left out")) == (1, True)


def test_other_callers_are_those_without_a_flow_rule_of_that_app() -> None:
    """Several apps stay apart, also with `--service`."""
    found = from_sentinel(
        "app: a, resource: /x, count: 1, limitApp: other",
        "app: a, resource: /x, count: 1, limitApp: web",
        "app: a, resource: /x, strategy: 1, limitApp: cron",
        "app: b, resource: /x, count: 1, limitApp: batch",
    )
    assert [document.service for document in documents(found)] == ["a", "b"]
    assert rules(found, "limit")[0].match.keys == (("origin", ("*", "!web")),)
    assert rules(found, "limit")[0].by == ("key:origin",)
    assert says(found, "LimitKey bean called origin")


def test_the_origin_of_an_rpc_is_its_caller() -> None:
    """Dubbo's adapter takes it from the consumer's name, and not from the application's code."""
    found = from_sentinel("resource: 'com.shop.api.Stock:take(long)', count: 1, limitApp: web")
    assert rules(found, "limit")[0].match.caller == ("web",)


def test_a_parameter_rule_counts_by_the_argument() -> None:
    """A value with a count of its own is left out of the general limit, as a null argument is."""
    items = "[{object: '7', classType: long, count: 9}]"
    found = from_sentinel(f"resource: find, paramIdx: 1, count: 2, paramFlowItemList: {items}")
    special, general = rules(found, "limit")
    assert (special.rate.calls, general.rate.calls, general.by) == (9, 2, ("key:1",))
    for keys, expected in (({"1": "7"}, [special]), ({"1": "8"}, [general]), ({}, [])):
        call = PlainRequest(caller=general.match.caller[0], keys=keys)
        assert [rule for rule in (special, general) if holds(rule.match, call)] == expected
    assert (special.on, general.on) == (True, True)


@pytest.mark.parametrize("rule", ["resource: /a, paramIdx: 0", "resource: find, paramIdx: -1"])
def test_a_parameter_rule_without_a_known_argument_is_off(rule: str) -> None:
    """The note says what to write instead."""
    found = from_sentinel(f"{rule}, count: 2")
    assert (rules(found, "limit")[0].on, says(found, "turned off")) == (False, True)


def test_sentinel_receives_imported_keys_as_they_were() -> None:
    """An application that keeps Sentinel obeys its parameter rule and its origin's limit."""
    found = from_sentinel(
        "app: a, resource: find, paramIdx: 1, count: 2",
        "app: a, resource: /x, count: 3, limitApp: b",
    )
    served = [
        expression.translation.fields
        for document in documents(found)
        for expression in serving.expressions(RuleSet.of([document], 0.0))
        if expression.translation
    ]
    assert {(fields.get("paramIdx"), fields.get("limitApp")) for fields in served} == {
        (1, None),
        (None, "b"),
    }


# --- Polaris -------------------------------------------------------------------------------


def from_polaris(*listed: str, namespace: str = "") -> Converted:
    text = json.dumps([yaml.safe_load(f"{{{fields}}}") for fields in listed])
    return convert(polaris.carry_over, {"file": text}, "", namespace)


def test_polaris_namespaces_are_found_at_any_depth() -> None:
    """Routes name them only in their destinations."""
    route = "enable: true, routing_config: {destinations: [{namespace: N, service: N}]}"
    both = [route.replace("N", namespace) for namespace in ("dev", "prod")]
    assert says(from_polaris(*both), "dev, prod are merged")
    assert [document.service for document in documents(from_polaris(*both, namespace="dev"))] == [
        "dev"
    ]


def test_polaris_limits() -> None:
    """An amount of 0 closes, and `regex_combine` keeps the values of `*` apart."""
    arguments = (
        "[{type: HEADER, key: a, value: {value: '*'}},"
        " {type: QUERY, key: b, value: {type: IN, value: '1,2'}}]"
    )
    closed, counted = rules(
        from_polaris(
            "service: a, amounts: [{maxAmount: 0}]",
            f"service: a, amounts: [{{maxAmount: 5}}], regex_combine: true, arguments: {arguments}",
        ),
        "limit",
    )
    assert (closed.concurrency, counted.by) == (0, ("header:a",))


def test_a_polaris_route_by_address_is_left_out() -> None:
    """Callers evaluate routes, and have no `ip`."""
    source = "{arguments: [{type: CALLER_IP, value: {value: 10.0.0.1}}]}"
    found = from_polaris(f"routing_config: {{sources: [{source}], destinations: [{{service: a}}]}}")
    assert (found.rules, says(found, "own address")) == (0, True)


def _with_routes(*listed: str) -> Converted:
    routes = """spring.cloud.gateway.routes:
- {id: shop-route, uri: 'lb://shop'}
- {id: a, uri: 'grayLb://pay'}
- {id: b, uri: 'lb:ws://pay'}
- {id: fixed, uri: 'http://10.0.0.1'}
"""
    flow = json.dumps([yaml.safe_load(f"{{{fields}}}") for fields in listed])
    return convert(sentinel.carry_over, {"flow": flow, "routes": routes}, "edge")


@pytest.mark.parametrize("rule", ["resourceMode: 0, count: 3", "timeWindow: 5, grade: 2, count: 3"])
@pytest.mark.parametrize(
    ("route", "service", "note"),
    [
        ("shop-route", "shop", "calls of shop"),
        ("ReactiveCompositeDiscoveryClient_mall-ums", "mall-ums", "calls of mall-ums"),
        ("a", "pay", "also counts the routes b"),
        ("fixed", None, "left out: its route names no service"),
        ("unlisted", "unlisted", "starter"),
    ],
)
def test_a_rule_on_a_route_goes_to_its_service(
    rule: str, route: str, service: str | None, note: str
) -> None:
    """Regression: the route's id became the service, so the starter applied nothing."""
    found = _with_routes(f"resource: {route}, {rule}")
    assert ([document.service for document in documents(found)] if found.rules else [None]) == [
        service
    ]
    assert says(found, note)


def test_each_application_has_its_own_documents_for_a_callee() -> None:
    """Regression: a caller's import replaced the callee's breaker, or another caller's."""
    breaker = "timeWindow: 5, grade: 1, count: 0.5"
    callers = "auth", "Auth", "订单", "a" * 40, "a" * 41
    called = f"resource: 'GET:http://shop/users', {breaker}"
    imported = [from_sentinel(called, service=caller) for caller in callers]
    own = from_sentinel(f"resource: /users, {breaker}")
    found = [document for converted in (own, *imported) for document in documents(converted)]
    assert [document.title for document in found[:2]] == ["shop.breaker", "shop.breaker.auth"]
    assert len({document.title for document in found}) == 6
    breakers = RuleSet.of(found, 0).breakers
    assert [bool(rule.match.caller) for rule in breakers] == [True] * 5 + [False]
    assert all(rule.failure.marked for rule in breakers)
    assert says(own, "a 4xx or a business exception does not count")
