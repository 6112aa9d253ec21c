"""The items for Sentinel and Dubbo. tests/compat runs the real libraries on them."""

from __future__ import annotations

import json
from fnmatch import fnmatchcase
from itertools import product
from typing import Any

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from ssgovern.capabilities.rules.java.coverage import left_out
from ssgovern.capabilities.rules.java.items import JavaName, RuleBook
from ssgovern.sdk.rules.language.matching import compile_labels, compile_match
from ssgovern.sdk.rules.language.model import RuleDocument, RuleSet
from ssgovern.sdk.rules.language.parsing import parse_document
from ssgovern.sdk.rules.language.request import PlainRequest

BREAKER = "level: service, open-for: 5s, longest: 5s"
ONCE = "retry: {attempts: 1}"


def document(kind: str, rules: str, service: str = "orders") -> RuleDocument:
    # Quoted, because YAML 1.1 reads `on` as true.
    listed = yaml.safe_load(f"[{rules.replace('on: true', chr(34) + 'on' + chr(34) + ': true')}]")
    return parse_document({"kind": kind, "service": service, "rules": listed})


def shown(item: str, *documents: RuleDocument, application: str = "") -> Any:
    name = JavaName.parse("SENTINEL_GROUP" if item.endswith("-rules") else "dubbo", item)
    assert name is not None
    content = RuleBook(documents, 0.0).content(name, application or name.subject)
    return content and json.loads(content)


@pytest.mark.parametrize(
    ("kind", "rules", "reason"),
    [
        ("limit", "{rate: 5/s, shared: true}", "token server"),
        ("limit", "{adaptive: {median: 100ms}}", "median"),
        ("limit", "{rate: 5/m}", "per second"),
        ("limit", "{rate: 5/s, burst: 9, match: {path: /a}}", "per second"),
        ("limit", "{rate: 5/s, match: {path: '/a/*'}}", "each resource apart"),
        ("limit", "{rate: 5/s, match: {path: [/a, /b]}}", "each resource apart"),
        ("limit", "{rate: 5/s, match: {path: /a, method: POST}}", "'method'"),
        ("limit", "{rate: 5/s, match: {caller: web}}", "only with a path"),
        ("limit", "{rate: 5/s, match: {path: /a, caller: other}}", "reserves"),
        ("limit", "{rate: 5/s, answer: {status: 200}}", "'answer'"),
        ("limit", "{rate: 5/s, by: [ip, caller]}", "one key"),
        ("limit", "{rate: 5/s, at: caller, match: {path: /a}}", "only by 'caller'"),
        ("limit", "{concurrency: 5, wait: 1s}", "'wait'"),
        ("breaker", "{level: instance}", "level: service"),
        ("breaker", "{level: service}", "'longest'"),
        ("breaker", f"{{{BREAKER}, open-when: {{in-a-row: 5}}}}", "in-a-row"),
        ("breaker", f"{{{BREAKER}, failure: {{slower-than: 1s}}}}", "not both"),
        ("breaker", f"{{{BREAKER}, failure: {{status: ['503']}}}}", "every exception"),
        ("breaker", f"{{{BREAKER}, match: {{path: /a}}}}, {{{BREAKER}}}", "comes first"),
        ("switch", "{name: off-now, answer: {status: 403}}", "'answer'"),
        ("route", "{match: {path: /a}, to: {a: b}}", "'path'"),
        ("route", "{match: {headers: {x: '!a'}}, to: {a: b}}", "'!'"),
        ("route", "{match: {headers: {x: 'a,b'}}, to: {a: b}}", "plain words"),
        ("route", "{match: {headers: {x: '$host'}}, to: {a: b}}", "plain words"),
        ("route", "{match: {headers: {x: '1..5'}}, to: {a: b}}", "plain words"),
        ("route", "{match: {caller: my-consumer.a}, to: {a: b}}", "plain words"),
        ("route", "{to: {group: a}}", "something else"),
        (
            "route",
            "{split: [{to: {v: a}, weight: 1}, {to: {v: b}, weight: 1}], sticky: ip}",
            "sticky",
        ),
        ("route", "{to: {v: a}, mirror: {to: {v: b}}}", "mirror"),
        ("route", "{match: {caller: web}, to: {v: a}}, {to: {zone: z}}", "narrow"),
        ("route", "{match: {ip: 127.0.0.2}, to: {v: a}}, {to: {v: b}}", "left out"),
        (
            "route",
            "{match: {caller: a}, to: {v: a}}, {to: {v: a}, otherwise: fail}",
            "otherwise: any",
        ),
        ("call", "{timeout: 1s}", "each attempt"),
        ("call", "{retry: {attempts: 3}}", "budget"),
        ("call", "{balance: {by: round-robin}}", "near: none"),
        ("call", f"{{match: {{caller: web}}, attempt-timeout: 1s}}, {{{ONCE}}}", "retries"),
        (
            "call",
            f"{{match: {{caller: web}}, {ONCE}}}, {{match: {{rpc: a.B/c}}, {ONCE}}}",
            "always win",
        ),
    ],
)
def test_a_rule_that_would_mean_something_else_is_left_out(
    kind: str, rules: str, reason: str
) -> None:
    """The check names the reason, and the rule changes no item."""
    whole = document(kind, rules)
    found = left_out([whole], 0.0)[-1]
    assert (found.rule.position, reason in str(found)) == (len(whole.rules), True), str(found)
    without = RuleDocument(kind=whole.kind, service="orders", rules=whole.rules[:-1])
    for item in (
        *(f"orders-{rule_kind}-rules" for rule_kind in ("flow", "degrade", "param-flow", "system")),
        *("a.B::.condition-router", "a.B::.configurators"),
    ):
        assert shown(item, whole, application="orders") == shown(
            item, without, application="orders"
        )


def test_an_application_gets_its_own_limits_and_the_rules_of_its_callees() -> None:
    """Rules for `*` apply to every application, and a caller gets the first breaker that fits."""
    slow = "failure: {status: [], errors: [], slower-than: 1s}"
    documents = [
        document("limit", "{rate: 900/s}", "*"),
        document("limit", "{rate: 5/s, match: {path: /a}}, {concurrency: 7, at: caller}"),
        document(
            "breaker",
            f"{{match: {{caller: web}}, {BREAKER}, {slow}}}, {{match: {{caller: cron}},"
            f" level: service}}, {{{BREAKER}}}",
        ),
    ]
    outgoing = {"resource": "orders", "grade": 0, "count": 7, "ssgRule": "orders.limit#2"}
    assert shown("web-flow-rules", *documents) == [outgoing]
    assert shown("orders-flow-rules", *documents) == [
        {"resource": "/a", "grade": 1, "count": 5, "ssgRule": "orders.limit#1"},
        outgoing,
    ]
    assert shown("web-system-rules", *documents) == [{"qps": 900, "ssgRule": "*.limit#1"}]
    [web], [app] = (shown(f"{name}-degrade-rules", *documents) for name in ("web", "app"))
    assert (web["grade"], web["count"], app["grade"]) == (0, 1000, 1)
    assert shown("cron-degrade-rules", *documents) is None


def test_dubbo_gets_only_the_rules_of_an_interface() -> None:
    """Methods become conditions and prefixes, and HTTP rules do not get in the way."""
    routes = document("route", "{match: {path: /a}}, {match: {rpc: 'a.B/get*'}, to: {version: v2}}")
    calls = document("call", "{match: {rpc: a.B/get}, attempt-timeout: 2s}")
    conditions = shown("a.B:1:g.condition-router", routes, application="orders")
    assert conditions["conditions"] == ["method = get* => application.version = v2"]
    overrides = shown("a.B:1:g.configurators", calls, application="orders")
    assert overrides["key"] == "g/a.B:1"
    assert overrides["configs"] == [{"side": "consumer", "parameters": {"get.timeout": "2000"}}]
    for suffix in ("condition-router", "configurators"):
        assert shown(f"a.C::.{suffix}", routes, calls, application="orders") is None


@given(st.sampled_from(["dubbo", "SENTINEL_GROUP"]), st.text(":a.-"), st.text())
def test_any_name_is_parsed_or_ignored(group: str, subject: str, other: str) -> None:
    """No name that a client sends causes an error."""
    book = RuleBook([document("call", "{attempt-timeout: 1s}")], 0.0)
    for suffix in (".configurators", ".condition-router", ".tag-router", "-flow-rules", other):
        if (name := JavaName.parse(group, subject + suffix)) is not None:
            book.content(name, "orders")


# --- Dubbo filters with every rule, and ours stop at the first -----------------------------

PROVIDERS = [{"v": v, "zone": zone} for v, zone in product("12", "ab")]
_VALUES = st.lists(st.sampled_from(["a", "b", "a*", "*", "!a"]), min_size=1, max_size=2)
_ROUTES = st.fixed_dictionaries(
    {
        "match": st.fixed_dictionaries(
            {}, optional={"caller": _VALUES, "headers": st.fixed_dictionaries({"x": _VALUES})}
        )
    },
    optional={
        "to": st.sampled_from([{"v": "1"}, {"v": "2"}, {"zone": "a"}, {"v": "1", "zone": "b"}]),
        "otherwise": st.just("fail"),
    },
)


def _holds(condition: str, values: dict[str, str]) -> bool:
    """Evaluate one side of a condition as Dubbo does: an absent value matches nothing."""
    terms = [] if condition == "true" else [part.split() for part in condition.split(" & ")]
    return all(
        key in values
        and any(fnmatchcase(values[key], part) for part in patterns.split(",")) == (operator == "=")
        for key, operator, patterns in terms
    )


@given(st.lists(_ROUTES, min_size=1, max_size=4))
def test_dubbo_chooses_the_same_instances(routes: list[dict[str, Any]]) -> None:
    """A call gets the instances of its first route, or all if that route is left out."""
    parsed = parse_document({"kind": "route", "service": "orders", "rules": routes})
    missing = {omission.rule.position for omission in left_out([parsed], 0.0)}
    content = shown("a.B::.condition-router", parsed, application="orders") or {"conditions": []}
    for caller, header in product(("a", "ab", "b"), (None, "a", "ab", "b")):
        request = PlainRequest(caller=caller, headers={"x": header} if header else {})
        rules = RuleSet.of([parsed], 0.0).routes
        first = next((rule for rule in rules if compile_match(rule.match)(request)), None)
        wanted = () if first is None or first.position in missing else first.to
        call = {"application": caller} | ({"attachments[x]": header} if header else {})
        chosen = PROVIDERS
        for when, then in (condition.split(" => ") for condition in content["conditions"]):
            if _holds(when, call):
                narrowed = [provider for provider in chosen if _holds(then, provider)]
                chosen = narrowed if narrowed or content["force"] else chosen
        assert chosen == list(filter(compile_labels(wanted), PROVIDERS))


def test_a_rule_named_as_a_feign_method_gets_that_resource() -> None:
    """Feign guards no resource named after the service, so its imported breakers were lost."""
    one, other = (f"GET:http://orders/{name}/{{id}}" for name in ("orders", "carts"))

    def named(name: str, more: str, caller: str = "web") -> str:
        path = name.removeprefix("GET:http://orders")
        return (
            f"{{name: '{name}', match: {{caller: {caller}, method: GET, path: '{path}'}}, {more}}}"
        )

    method = BREAKER.replace("service", "method")
    rules = f"{named(one, method)}, {named(other, method, 'app')}, {{{BREAKER}}}"
    documents = document("breaker", rules), document("limit", named(one, "at: caller, rate: 5/s"))
    assert not left_out(documents, 0.0)
    assert [rule["resource"] for rule in shown("web-degrade-rules", *documents)] == [one, "orders"]
    assert [rule["resource"] for rule in shown("app-degrade-rules", *documents)] == [
        other,
        "orders",
    ]
    assert [rule["resource"] for rule in shown("web-flow-rules", *documents)] == [one]
    assert left_out([document("breaker", named(one, method), "carts")], 0.0)


@pytest.mark.parametrize(
    ("amount", "count", "waiting_ms"),
    [
        ("rate: 1/s", 1, 1),
        ("rate: 1/m", 1 / 60, 1),
        ("rate: 5/s, burst: 1", 5, 1),
        ("rate: 5/s, burst: 1, wait: 200ms", 5, 200),
    ],
)
def test_a_paced_limit_has_a_queueing_time(amount: str, count: float, waiting_ms: int) -> None:
    """Sentinel ignores a paced rule whose `maxQueueingTimeMs` is 0, and admits every call."""
    [rule] = shown("orders-flow-rules", document("limit", f"{{match: {{path: /a}}, {amount}}}"))
    assert (rule["controlBehavior"], rule["count"]) == (2, count)
    assert rule["maxQueueingTimeMs"] == waiting_ms


@pytest.mark.parametrize("old", [1, 9, 99, 999])
def test_dubbo_gives_a_small_canary_its_share(old: int) -> None:
    """Regression: Dubbo takes one unit from the last weight, so a weight of 1 got no call."""
    split = f"{{split: [{{to: {{v: a}}, weight: {old}}}, {{to: {{v: b}}, weight: 1}}]}}"
    rule = shown("shop.Orders::.condition-router", document("route", split), application="orders")
    first, last = (int(destination["weight"]) for destination in rule["conditions"][0]["to"])
    assert (last - 1) / (first + last) == pytest.approx(1 / (old + 1), rel=0.01)
