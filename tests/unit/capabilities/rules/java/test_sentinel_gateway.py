"""Rules to and from Sentinel's gateway adapter. tests/compat runs the real one on them."""

from __future__ import annotations

import json
import re
from typing import Any

import pytest

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.checking.source import split_documents
from ssgovern.capabilities.rules.importers import sentinel
from ssgovern.capabilities.rules.importers.conversion import Converted, convert
from ssgovern.capabilities.rules.java import gateway
from ssgovern.capabilities.rules.java.coverage import java_notes, java_summary, left_out
from ssgovern.capabilities.rules.java.items import JavaName, RuleBook
from ssgovern.sdk.rules.language.matching import compile_patterns
from ssgovern.sdk.rules.language.model import RuleDocument, RuleSet


def document(service: str, rules: str, kind: str = "limit") -> RuleDocument:
    return check_text(f"{{kind: {kind}, service: {service}, rules: [{rules}]}}").document


def shown(item: str, *documents: RuleDocument) -> Any:
    name = JavaName.parse("SENTINEL_GROUP", item)
    assert name is not None
    return json.loads(RuleBook(documents, 0.0).content(name, name.subject) or "null")


def imported(*rules: object) -> tuple[Converted, list[RuleDocument]]:
    found = convert(sentinel.carry_over, {"file": json.dumps(rules)}, "edge", "")
    return found, [check_text(text).document for _, text in split_documents(found.text)]


def test_an_application_whose_name_ends_in_gw_keeps_its_items() -> None:
    """The gateway's suffixes take no name from an ordinary application."""
    assert JavaName.parse("SENTINEL_GROUP", "api-gw-flow-rules") == ("api-gw", "-flow-rules")


def test_a_callers_limit_applies_to_the_route_of_the_named_gateway() -> None:
    """RuoYi's limits were imported into rules that its gateway never received."""
    found, documents = imported({"resource": "orders", "count": 2, "limitApp": "default"})
    [flow] = shown("edge-gw-flow", *documents)
    assert (flow["resource"], flow["resourceMode"], flow["count"]) == ("orders", 0, 2)
    assert shown("other-gw-flow", *documents) is shown("edge-gw-api-group", *documents) is None
    assert any("APPLICATION-gw-flow" in note for note in found.notes)
    assert any(
        "GATEWAY-gw-flow, to the route id orders" in note for note in java_notes(documents, 0)
    )


@pytest.mark.parametrize("pattern", ["/a", "/a/*", "*.js", "/a/{id}/b", "/a/{x:path}", "~/a/\\d+"])
def test_an_api_group_holds_the_paths_of_its_rule(pattern: str) -> None:
    """Sentinel compares an exact pattern, and matches a regular expression whole."""
    limit = document("edge", f"{{match: {{path: '{pattern}'}}, rate: 5/m}}")
    [group], [flow] = shown("edge-gw-api-group", limit), shown("edge-gw-flow", limit)
    assert (flow["resource"], flow["intervalSec"]) == (group["apiName"], 60)
    [item] = group["predicateItems"]
    expression = item["pattern"] if item["matchStrategy"] == 2 else re.escape(item["pattern"])
    for path in ("/a", "/a/", "/a/1", "/a/1/b", "/a/1/2/b", "/ab", "/x.js", "/xjs"):
        assert bool(re.fullmatch(expression, path)) == compile_patterns((pattern,), is_path=True)(
            path
        )


@pytest.mark.parametrize(
    ("rule", "reason"),
    [
        ("rate: 5/s, shared: true", "'shared'"),
        ("rate: 5/s, match: {path: '!/a'}", "exclude"),
        ("rate: 5/s, match: {method: POST}", "'method'"),
        ("rate: 5/s, match: {path: '~/(?P<a>b)'}", "Java reads"),
        ("rate: 5/s, match: {headers: {a: b}}, by: ip", "only one value"),
        ("rate: 5/s, match: {headers: {a: 'b*'}}", "each value apart"),
        ("rate: 5/s, by: caller", "only by ip"),
        ("rate: 5/s, wait: 1s", "'wait'"),
        ("rate: 5/s, burst: 2", "'burst'"),
        ("rate: 5/s, at: gateway, match: {path: /a}", "gateway's own rules"),
    ],
)
def test_what_a_gateway_would_apply_differently_is_left_out(rule: str, reason: str) -> None:
    """The rule is in no item, and the reason is named."""
    limit = document("edge", f"{{{rule}}}")
    rules = RuleSet.of([limit], 0)
    [found] = [*gateway.of_gateway(rules), *gateway.of_route("edge", rules)]
    assert reason in found.obstacle
    assert shown("edge-gw-flow", limit) is None


def test_the_check_tells_gateways_from_other_applications() -> None:
    """It also names what the Spring starter leaves out."""
    [only_there] = left_out([document("edge", "{match: {path: '/a/*'}, rate: 5/s}")], 0)
    assert "a Spring Cloud Gateway does receive it" in only_there.reason
    [nowhere] = left_out([document("a", "{at: gateway, rate: 5/s, shared: true}")], 0)
    assert "'shared'" in nowhere.reason
    [note] = java_notes([document("a", "{timeout: 1s}", "call")], 0)
    assert "the Spring starter cannot obey timeouts" in note


@pytest.mark.parametrize(
    "fields",
    [
        {"count": 5, "intervalSec": 60, "burst": 2},
        {"count": 5, "intervalSec": 1, "controlBehavior": 2, "maxQueueingTimeoutMs": 200},
        {"grade": 0, "count": 3},
        {"count": 5, "paramItem": {"parseStrategy": 0, "fieldName": None}},
        {
            "count": 5,
            "paramItem": {
                "parseStrategy": 2,
                "fieldName": "a",
                "pattern": "b+",
                "matchStrategy": 2,
            },
        },
    ],
)
@pytest.mark.parametrize("mode", [0, 1])
def test_an_imported_rule_is_served_as_it_was(fields: dict[str, object], mode: int) -> None:
    """A route keeps its id, and an API group its paths."""
    group = {"apiName": "orders", "predicateItems": [{"pattern": "/o/**", "matchStrategy": 1}]}
    found, documents = imported(group, {"resource": "orders", "resourceMode": mode, **fields})
    [flow] = shown("edge-gw-flow", *documents)
    assert flow.items() >= (fields | {"resourceMode": mode}).items()
    assert not any("not carried" in note or "left out" in note for note in found.notes)
    if mode:
        [served] = shown("edge-gw-api-group", *documents)
        assert [item["pattern"] for item in served["predicateItems"]] == ["/o", "(?s)/o/.*"]
    else:
        assert flow["resource"] == "orders"


def test_a_rule_without_its_api_group_is_left_out() -> None:
    """Without paths, it would limit every request."""
    found, documents = imported({"resource": "orders", "resourceMode": 1, "count": 1})
    assert not documents
    assert any("pass its file too" in note for note in found.notes)


def test_the_summary_claims_no_rule_that_a_library_ignores() -> None:
    assert [*java_summary([document("a", "{match: {path: /a}, rate: 5/s}")])] == [
        "Sentinel can express every rule.",
        "Dubbo ignores rules of the kind limit.",
    ]
    assert not [*java_summary([document("a", "{name: b, fallback: c}", "switch")])]
