"""Rules find their counts, resources find their rules, and `refused-ratio` counts every source."""

from __future__ import annotations

import json
from typing import Any

import pytest
from support.call_cores import text_of

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.console import forms
from ssgovern.capabilities.rules.console.fields import FORMS
from ssgovern.capabilities.rules.java.items import JavaName, RuleBook
from ssgovern.capabilities.telemetry.alarms.refusals import refused_ratios
from ssgovern.capabilities.telemetry.answers import CallGraph
from ssgovern.capabilities.telemetry.rule_counts import INBOUND, RuleCounts, RulePoint
from ssgovern.capabilities.telemetry.rule_figures import figures_of, offers_for
from ssgovern.capabilities.telemetry.subscribed import Subscriptions
from ssgovern.wire.pb import telemetry_pb2 as pb

HOST = "GET:http://orders"


def counts(by: str, passed: int, refused: int, service: str = "orders", **names: str) -> RuleCounts:
    given = {"source": "sentinel", "rule": "", "resource": "", "resource_type": "", **names}
    at, points = "callee" if by == service else "caller", [RulePoint(0, passed, refused, 0, 0, 0)]
    return RuleCounts(service=service, counted_by=by, at=at, points=points, **given)


def test_a_rule_has_its_own_counts_and_those_of_its_resource() -> None:
    """A resource counts only in the applications that get the rule, and only while it is on."""
    texts = (
        text_of("limit", "{name: a, match: {path: /a}, rate: 5/s}, {name: all, rate: 9/s}"),
        text_of("switch", "{name: web, on: true, match: {caller: web}}, {name: idle, on: false}"),
    )
    counted = [
        counts("orders", 1, 2, source="sdk", rule="orders.limit#a"),
        counts("orders", 10, 20, resource="/a"),
        counts("web", 100, 100, "web", resource="/a"),
        counts("orders", 30, 40, resource=INBOUND),
        counts("web", 0, 3, resource="orders"),
        counts("app", 7, 0, resource="orders"),
        counts("gateway", 0, 4, source="proxy", rule="orders.limit#old"),
    ]
    found = figures_of("orders", [check_text(text).document for text in texts], counted, 0)
    assert {
        figures.id.partition("#")[2]: (*figures.total[1:3], figures.resources, figures.is_gone)
        for figures in found
    } == {
        "a": (11, 22, ["/a"], False),
        "all": (30, 40, [INBOUND], False),
        "web": (0, 3, ["orders"], False),
        "idle": (0, 0, [], False),
        "old": (0, 4, [], True),
    }


@pytest.mark.parametrize(
    ("resource", "type_", "service", "kinds"),
    [
        ("/orders/{id}", "web", "shop", "limit"),
        (INBOUND, "", "shop", "limit"),
        ("com.shop.Orders:place(java.lang.String,int)", "rpc", "shop", "limit"),
        ("com.shop.Orders", "rpc", "shop", "limit"),
        ("shop.Orders/Place", "", "shop", "limit"),
        ("GET:http://users/user/{id}", "", "users", "limit breaker"),
        ("payments", "", "payments", "limit breaker"),
        ("getUser", "", "shop", "limit breaker"),
        ("users", "gateway", "users", "limit"),
        ("/**", "web", "shop", ""),
        ("GET:/orders", "web", "shop", ""),
        ("GET:http://users", "", "users", ""),
        ("/search by header:x-user", "", "shop", ""),
        ("(other)", "", "shop", ""),
    ],
)
def test_an_offered_rule_reaches_its_resource(
    resource: str, type_: str, service: str, kinds: str
) -> None:
    """The form, submitted unchanged, puts that resource into the item that the offer names."""
    counted = counts("shop", 1, 0, service, resource=resource, resource_type=type_)
    offers = list(offers_for(counted))
    assert [offer.kind for offer in offers] == kinds.split()
    for kind, of, suffix, given in offers:
        fields = FORMS[kind]
        texts = {field.name: given.get(field.name) or forms.shown(field, {}) for field in fields}
        rules = [forms.filled(fields, {}, texts)]
        document = check_text(json.dumps({"kind": kind, "service": of, "rules": rules})).document
        item = RuleBook([document], 0).content(JavaName("shop", suffix), "shop")
        assert [rule.get("resource", INBOUND) for rule in json.loads(item or b"[]")] == [resource]
        assert figures_of(of, [document], [counted], 0)[0].resources == [resource]


@pytest.mark.parametrize(
    ("calls", "sampled", "counted", "ratio"),
    [
        (40, 10, [counts("orders", 30, 10, source="sdk", rule="r")], 0.25),
        (40, 0, [counts("orders", 30, 10, source="sdk", rule="r")], 0.25),
        (40, 0, [counts("orders", 0, 10, source="proxy", rule="r")], 0.25),
        (30, 0, [counts("gateway", 30, 10, source="proxy", rule="r")], 0.25),
        (0, 0, [counts("gateway", 0, 10, source="proxy", rule="r")], 1),
        (
            0,
            0,
            [
                counts("orders", n, 10, resource=resource)
                for n, resource in ((5, "/a"), (30, INBOUND))
            ],
            0.25,
        ),
        (
            0,
            0,
            [
                counts("web", 30, n, resource=resource)
                for n, resource in ((0, HOST), (10, f"{HOST}/a"))
            ],
            0.25,
        ),
        (30, 10, [counts("web", 5, 10, resource="orders")], 0.5),
    ],
)
def test_refused_ratio_counts_each_call_once(
    calls: int, sampled: int, counted: list[RuleCounts], ratio: float
) -> None:
    """That holds whoever refused it, and whether or not telemetry has measured the call."""
    assert refused_ratios({"orders": calls}, {"orders": sampled}, counted, 1) == {"orders": ratio}
    assert not refused_ratios({"orders": calls}, {"orders": sampled}, counted, 41)


def test_a_subscription_is_idle_only_if_its_calls_would_be_counted() -> None:
    """Callers under `--xds` and callers that report nothing are not measured."""
    figures: dict[str, Any] = dict.fromkeys(("calls", "errors", "rate", "mean_ms", "max_ms"), 0)
    figures |= {f"p{n}_ms": 0 for n in (50, 90, 95, 99)}
    graph = CallGraph.model_validate(
        {"since_ms": 0, "until_ms": 0, "missing": []}
        | {
            "services": [
                {"service": service, "reports": True, **figures} for service in ("sdk", "xds")
            ]
        }
        | {"edges": [{"caller": "xds", "callee": "b", "side": "caller", "layers": [], **figures}]}
    )
    following = [
        pb.ServiceClient(session_id=name.encode(), follows=["a", "b"], is_xds=name == "xds")
        for name in ("sdk", "xds", "plain")
    ]
    registering = [
        pb.ServiceClient(session_id=client.session_id, registers=[client.session_id.decode()])
        for client in following
    ]
    answers = [pb.ServiceClientsResponse(clients=clients) for clients in (following, registering)]
    found = Subscriptions.of(answers, {"sdk", "xds", "plain", "a", "b"}).unmeasured(graph)
    assert found == {("xds", "a"), ("plain", "a"), ("plain", "b")}
