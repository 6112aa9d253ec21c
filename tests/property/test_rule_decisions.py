"""Random rules and requests: the reference against the compiled matcher and the data plane."""

from __future__ import annotations

import re
from dataclasses import replace
from random import Random
from typing import Any

import pytest
import re2
from support.call_cores import Ruled

from ssgovern.capabilities.rules.checking.expressions import why_unfit
from ssgovern.capabilities.rules.checking.overlap import covers, is_impossible
from ssgovern.capabilities.rules.explaining import explain
from ssgovern.model import Instance
from ssgovern.sdk.rules.language.matching import compile_match
from ssgovern.sdk.rules.language.model import Match, RuleSet
from ssgovern.sdk.rules.language.parsing import parse_document
from ssgovern.sdk.rules.language.reference import decide, holds
from ssgovern.sdk.rules.language.request import PlainRequest
from ssgovern.sdk.rules.language.values import RuleSyntaxError

VALUES = ["", "a", "ab", "b", "web", "7", "12", "012", "٧", "a\n"]
PATTERNS = ["a", "ab", "web", "", "7", "*", "a*", "ab*", "*b", "5..12", "7..7", "~a.?", r"~\d+"]
PATHS = ["/", "/a", "/a/*", "/a*", "*b", "*", "~/a/[^/]+"]
PATHS += ["/{x}", "/a/{x}", "/{x}/b", "/{x}/*", "/a/{x:path}", "/{x:path}/c", "*/{x}", "/a{x}"]
NETWORKS = ["10.0.0.0/8", "10.1.0.0/16", "10.1.2.3", "::1"]


def some(rng: Random, choices: list[str]) -> list[str]:
    return [rng.choice(("", "", "!")) + choice for choice in rng.sample(choices, rng.randint(1, 2))]


def draw_match(rng: Random, depth: int = 0) -> dict[str, Any]:
    fields = {
        "method": lambda: some(rng, ["GET", "post"]),
        "path": lambda: some(rng, PATHS),
        "ip": lambda: rng.sample(NETWORKS, 2),
        "lane": lambda: some(rng, ["gray", "blue", "*"]),
        **dict.fromkeys(("caller", "rpc"), lambda: some(rng, PATTERNS)),
        **dict.fromkeys(
            ("headers", "query", "cookies", "caller-labels"),
            lambda: {rng.choice(("k", "k", "team")): some(rng, PATTERNS)},
        ),
    }
    if depth < 2:
        fields["any"] = lambda: [draw_match(rng, depth + 1) for _ in range(2)]
        fields["not"] = lambda: draw_match(rng, depth + 1)
    return {name: fields[name]() for name in rng.sample(list(fields), rng.choice((0, 1, 1, 1, 2)))}


def draw_request(rng: Random) -> PlainRequest:
    def pairs() -> dict[str, str]:
        return {name: rng.choice(VALUES) for name in ("k", "team") if rng.random() < 0.7}

    return PlainRequest(
        method=rng.choice(("GET", "POST")),
        path=rng.choice(("/", "/a", "/a/", "/ab", "/a/b", "/a/b/c", "/b")),
        rpc=rng.choice(VALUES),
        caller=rng.choice(VALUES),
        caller_labels=pairs(),
        ip=rng.choice(("", "x", "10.1.2.3", "10.9.9.9", "::ffff:10.1.0.1", "::1", "11.0.0.1")),
        lane=rng.choice(("", "gray", "blue")),
        headers=pairs() | {"user": str(rng.randrange(99))},
        parameters=pairs(),
        cookies=pairs(),
    )


def parsed(match: dict[str, Any]) -> Match:
    document = {"kind": "route", "service": "orders", "rules": [{"match": match}]}
    return parse_document(document).rules[0].match


def test_compiled_matches_agree_with_the_reference() -> None:
    """Both decide alike, and no request refutes a claim that a rule can never match."""
    rng = Random(1)
    requests = [draw_request(rng) for _ in range(60)]
    fitting: dict[Match, set[int]] = {}
    for match in (parsed(draw_match(rng)) for _ in range(250)):
        compiled = compile_match(match)
        fitting[match] = {n for n, request in enumerate(requests) if holds(match, request)}
        assert {n for n, request in enumerate(requests) if compiled(request)} == fitting[match], (
            match
        )
        assert not (is_impossible(match) and fitting[match]), match
    pairs = [(a, b) for a in list(fitting)[:60] for b in fitting if a != b and covers(a, b)]
    assert sum(a != Match() for a, _ in pairs) > 20
    for wide, narrow in pairs:
        assert fitting[narrow] <= fitting[wide], (wide, narrow)


def draw_rules(rng: Random) -> RuleSet:
    def to() -> dict[str, Any]:
        return {"version": some(rng, ["v1", "v2", "v3", "v*"])}

    def route() -> dict[str, Any]:
        split = [{"to": to(), "weight": weight} for weight in (rng.randint(0, 3), 2)]
        target = rng.choice(({}, {"to": to()}, {"split": split, "sticky": "header:user"}))
        return target | {"otherwise": rng.choice(("any", "any", "fail"))}

    makers = {
        "route": route,
        "call": lambda: {"timeout": f"{rng.randint(1, 99)}s"},
        "switch": lambda: {"name": str(rng.random()), "on": rng.random() < 0.15},
    }
    documents: list[dict[str, Any]] = [
        {
            "kind": kind,
            "service": service,
            "rules": [
                make() | {"match": draw_match(rng), "order": rng.randint(0, 1)}
                for _ in range(rng.randint(0, 2))
            ],
        }
        for kind, make in makers.items()
        for service in ("*", "orders")
    ]
    for name in rng.sample(("gray", "blue"), rng.randint(0, 2)):
        entrance = {"at": rng.choice(("web", "*", "app")), "match": draw_match(rng)}
        entrance |= rng.choice(({}, {"share": "50%", "sticky": "header:user"}))
        lane = {"kind": "lane", "name": name, "enter": [entrance]}
        lane |= rng.choice(({}, {"members": to()}))
        documents.append(lane | {"otherwise": rng.choice(("baseline", "fail"))})
    return RuleSet.of(map(parse_document, documents), 0.0)


def test_governed_calls_agree_with_the_reference() -> None:
    """The SDK finds the lane, switch, time-out and instance that `explain` names."""
    rng, seen = Random(2), set[str]()
    for _ in range(200):
        rules = draw_rules(rng)
        instances = [
            Instance(
                name,
                name,
                80,
                version=rng.choice(("v1", "v2")),
                healthy=rng.random() < 0.7,
                enabled=rng.random() < 0.9,
                metadata=rng.choice(({}, {}, {"lane": "gray"})),
            )
            for name in "abcd"[: rng.randint(0, 4)]
        ]
        ruled = Ruled(instances)
        ruled.target.set_rules(rules)
        identity = ruled.runtime.identity
        for facts in (draw_request(rng) for _ in range(6)):
            sent = replace(facts, caller=identity.name, caller_labels=identity.labels, lane="")
            decision = decide(rules, "orders", sent, instances)
            [way] = decision.ways
            call = ruled.target.begin(facts)
            assert facts.lane == decision.lane
            assert explain(rules, "orders", sent, instances).steps
            if decision.switch is not None:
                assert call.refusal is not None
                assert call.refusal.rule == decision.switch.id
            elif way.instances:
                assert call.refusal is None, (rules, instances, sent)
                assert call.upstream.instance in way.instances, (rules, instances, sent)
                assert call.timeout_s == (decision.call and decision.call.timeout_s)
            else:
                assert call.refusal is not None, (rules, instances, sent)
            seen.add(decision.scope if call.refusal is None else call.refusal.kind)
            call.end()
    assert seen == {"lane", "baseline", "all", "switch", "route", "empty"}


PIECES = [
    *"aab.()|*+?^$-]{},",
    *(r"\d", r"\w", r"\b", r"\Z", r"\1", r"\u0061", r"\x61", r"\é", r"\-", "[ab]", "[^a]", r"[\b]"),
    *("(?:", "(?i:", "(?=", "(?>", "(?x:", "(?P<n>", "(?#", "{2}", "{1,3}", "{,2}", "[[:alpha:]]"),
    *("(a|b)", "(a|ab)", "(a+)", "a{999}"),
]


def test_accepted_expressions_mean_the_same_to_re2() -> None:
    """RE2 compiles every accepted expression, and matches the same texts."""
    rng, accepted = Random(3), 0
    for _ in range(2_000):
        expression = "".join(rng.choices(PIECES, k=rng.randint(1, 5)))
        if "999" in expression and "{2}" not in expression:
            continue
        try:
            parsed({"caller": f"~{expression}"})
        except RuleSyntaxError:
            continue
        if not why_unfit(expression):
            accepted += 1
            ours, theirs = re.compile(expression, re.ASCII), re2.compile(expression)
            for text in ("", "a", "A", "aa", "ab", "aab", "b1", "a-", "a{,2}", "é"):
                assert bool(ours.fullmatch(text)) == bool(theirs.fullmatch(text)), expression
    assert accepted > 200


@pytest.mark.parametrize(
    ("expression", "is_fit"),
    [
        *[
            (expression, False)
            for expression in ("(a+)+b", "(a|a)*b", "(a|aa)+b", "(a*)*b", r"(\w+\s?)+x")
        ],
        *[
            (expression, False)
            for expression in (".*a.*a.*b", "a?" * 30 + "a" * 30, "(?i)(ab|Ab)+c")
        ],
        *[
            (expression, False)
            for expression in ("(.{1,9}){1,9}x", "(é|[à-ü]|ab)+x", "(|)" * 30 + "x")
        ],
        *[
            (expression, True)
            for expression in (r"/users/\d+(/[^/]+)*", ".*iPhone.*", r"(\w+\.)+com")
        ],
        *[(expression, True) for expression in (r"(\d{1,3}\.){3}\d{1,3}", "(?i)v[0-9]+(-beta)?")],
    ],
)
def test_expressions_that_backtrack_for_ever_are_rejected(expression: str, is_fit: bool) -> None:
    """Ambiguous repetition is rejected, and everyday expressions are not."""
    assert (why_unfit(expression) == "") is is_fit
