"""A rule survives a form, and every rule can be said in a sentence."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import pytest

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.checking.source import read_yaml
from ssgovern.capabilities.rules.checking.yaml_edits import rewritten
from ssgovern.capabilities.rules.console import forms, rule_placement
from ssgovern.capabilities.rules.console.fields import FORMS, RuleField
from ssgovern.capabilities.rules.sentences import METRIC_WORDS, sentence
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.rules.language import model
from ssgovern.sdk.rules.language.alarm_conditions import METRICS
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.parsing import parse_document
from ssgovern.server.api.http.console.texts import TEXTS

COMMON = 'name: a, note: "two\\nlines", on: No, until: 2099-01-15, order: 3'
MATCH = """match: {caller: [web, app], caller-labels: {zone: a}, method: get, rpc: a.B/C, lane: g,
  path: ["/a/{id}", "~/b{1,3}"], headers: {x-a: [1, "b,c"]}, query: {q: a}, cookies: {c: a},
  ip: 10.0.0.0/8, any: [{method: GET}, {rpc: "a.*"}], not: {lane: h}}"""
ANSWER = "answer: {status: 200, headers: {x-a: b}, json: {b: [1.5, null], a: true}}"
SAMPLES = f"""
route:
- {{{COMMON}, {MATCH}, sticky: "cookie:u", otherwise: FAIL, mirror: {{to: {{zone: b}}, share: 5%}},
   split: [{{to: {{version: v1}}, weight: 3}}, {{to: {{version: v2}}, weight: 1}}],
   fault: {{share: 1%, delay: 2s, {ANSWER}}}}}
- {{to: {{version: v1, zone: a}}}}
- {{split: [{{to: {{version: a}}, weight: 2}}, {{to: {{version: b}}, weight: 1}}]}}
call:
- {{{COMMON}, {MATCH}, timeout: 1s, attempt-timeout: 300ms, connections: {{max: 9, idle: 2s}},
   retry: {{on: [5xx], attempts: 3, budget: 5%, methods: POST, backoff: 1s}},
   balance: {{by: hash, key: ip, near: none, spill-at: 10%, warmup: 1m}}}}
- {{retry: {{}}}}
limit:
- {{{COMMON}, {MATCH}, at: caller, by: [ip, "header:x-u"], rate: 5/min, burst: 9, wait: 1s,
   shared: yes, alone: open, {ANSWER}}}
- {{adaptive: {{median: 1s, loop-lag: 1s, least: 5, most: 9}}}}
- {{concurrency: 0}}
breaker:
- {{{COMMON}, {MATCH}, level: method, open-for: 9s, longest: 2m, never-more-than: 9%, fallback: f,
   failure: {{status: [], errors: reset, slower-than: 1s}}, {ANSWER},
   probe: {{calls: 2, http: /up, every: 9s}},
   open-when: {{ratio: 9%, of-at-least: 9, within: 9s, in-a-row: 9}}}}
switch:
- {{name: a, on: true, {MATCH}, auto: {{alarm: e, off-after: 9s}}, fallback: f,
   answer: {{body: "a\\n"}}}}
alarm:
- {{{COMMON}, for: 20s, clear-after: 9s, level: info, tell: [ops, "a, b"], remind: 0, hint: " a ",
   when: {{metric: counter, name: n, stat: per-call, where: a=b, above: 1, of-at-least: 9,
     over: 2m, on: version, only: [v1, v2]}}}}
- {{name: b, when: {{metric: heap, below: 2GiB}}, tell: []}}
lane:
- {{kind: lane, {COMMON}, members: {{version: [a, b]}}, otherwise: fail,
   enter: [{{at: web, share: 5%, sticky: ip, {MATCH}}}, {{at: app}}]}}
entry:
- {{{COMMON}, match: {{path: /a/*, query: {{q: a}}}}, strip: /a, rewrite-back: true, sticky: true,
   forward: [{{to: a, weight: 1}}, {{to: "https://b.test:9/v1", weight: 3}}], timeout: 9s,
   auth: {{keys: {{consumers: ann, from: "query:k"}},
     ask: {{service: s, path: /p, copy: x-a, timeout: 9s}}}},
   allow: 10.0.0.0/8, deny: 10.0.0.1, https-only: true, compress: true, odd-paths: true,
   headers: {{request: {{set: {{x-a: b}}, remove: x-b, add: {{x-c: d}}}},
     response: {{remove: x-b}}}},
   cors: {{origins: "https://a.test", methods: GET, headers: x-a, expose: x-b, credentials: true,
     max-age: 9s}}, max-body: 1MB}}
- {{forward: "http://b.test", rewrite: "/b?c=d", auth: {{jwt: {{issuer: i, audience: [a, b],
   jwks: "file:a.jwks", from: "cookie:t", consumer: c, claims: {{x-a: b}}}}}}}}
- {{forward: a, auth: {{keys: {{}}}}}}
- {{redirect: {{to: "/b?c=d#e", status: 308, keep-query: false, scheme: https, port: 9}}}}
- {{{ANSWER}}}
"""
RULES = [(kind, rule) for kind, rules in read_yaml(SAMPLES)[0].data().items() for rule in rules]


def parsed(kind: str, rule: forms.Plain) -> model.Rule:
    document = rule if kind == "lane" else {"kind": kind, "service": "a", "rules": [rule]}
    return parse_document(document).rules[0]


def sent(kind: str, rule: forms.Plain) -> dict[str, str]:
    """Return what a browser sends for a form: it drops line breaks, empty texts and clear boxes."""
    texts = {field.name: re.sub("[\r\n]", "", forms.shown(field, rule)) for field in FORMS[kind]}
    return {name: text for name, text in texts.items() if text not in ("", "false")}


def leaves(value: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Any]]:
    if path == ("enter",) and isinstance(value, list):
        yield from leaves(value[0], path)
        yield ("further entrances",), value[1:]
    elif isinstance(value, dict) and value:
        for name, element in value.items():
            yield from leaves(element, (*path, name))
    else:
        yield path, value


@pytest.mark.parametrize(("kind", "rule"), RULES)
def test_a_form_changes_only_the_field_that_was_edited(kind: str, rule: forms.Plain) -> None:
    """An untouched form changes nothing; changing or clearing one field keeps all the others."""

    def others(data: forms.Plain, field: RuleField) -> dict[tuple[str, ...], Any]:
        own = tuple(step for step in field.path if isinstance(step, str))
        paths = [("to",), ("split",)] if field.type == "split" else [own]
        # An empty parent, such as `retry: {}`, gives way to the new field.
        return {
            path: value
            for path, value in leaves(data)
            if not any(path[: len(other)] == other or other[: len(path)] == path for other in paths)
        }

    texts, changed = sent(kind, rule), set()
    assert forms.filled(FORMS[kind], rule, texts) == rule
    for field in FORMS[kind]:
        for typed in ("", "true", "7", "a=b"):
            with suppress(InvalidArgumentError):
                after = forms.filled(FORMS[kind], rule, texts | {field.name: typed})
                expanded = (
                    {**document, "auth": {"keys": {}}}
                    if document.get("auth") == "keys"
                    else document
                    for document in (after, rule)
                )
                assert (
                    len({repr(sorted(others(variant, field).items())) for variant in expanded}) == 1
                )
                changed |= {field} if after != rule else set()
    assert changed == {
        rule_field for rule_field in FORMS[kind] if not forms.is_locked(rule_field, rule)
    }


def test_a_form_names_what_it_does_not_show() -> None:
    """That includes the values that one line of text cannot hold."""
    rule = {
        "rate": "1/s",
        "answer": {"status": 503},
        "match": {"path": "~/b{1,3}", "method": "GET"},
    }
    assert forms.not_shown(FORMS["limit"], rule) == ["answer", "match.path"]
    lane = dict(RULES)["lane"]
    assert {"enter.2", "enter.1.match"} <= {*forms.not_shown(FORMS["lane"], lane)}


@pytest.mark.parametrize(("kind", "rule"), RULES)
def test_every_rule_has_a_sentence_and_labels(kind: str, rule: forms.Plain) -> None:
    english, chinese = (sentence(parsed(kind, rule), language) for language in ("en", "zh"))
    assert english.isascii()
    assert not re.search(r"\b(the|with|and|for|when|to)\b", chinese)
    assert {f"rules_field_{kind}_{field.name}" for field in FORMS[kind]} <= TEXTS.keys()
    assert METRIC_WORDS.keys() == METRICS.keys()
    forms.not_shown(FORMS[kind], rule)


@pytest.mark.parametrize(
    ("kind", "texts", "english", "chinese"),
    [
        (
            "limit",
            {"rate": "5/min"},
            "At most 5 requests a minute in each process.",
            "每分钟最多 5 个请求（每个进程单独计算）。",
        ),
        (
            "alarm",
            {"name": "a", "metric": "error-ratio", "above": "5", "for": "20s", "tell": "ops"},
            "Alert ops when more than 5 % of calls fail for 20 s.",
            "错误率高于 5% 并持续 20 秒时，通知 ops。",
        ),
        (
            "route",
            {"version": "v2", "percent": "１０％"},
            "Send 90 % to v1, 10 % to v2.",
            "90% 发往 v1，10% 发往 v2。",
        ),
        (
            "route",
            {"version": "v3", "percent": "0.5"},
            "Send 99.5 % to versions other than v3, 0.5 % to v3.",
            "99.5% 发往 v3 以外的版本，0.5% 发往 v3。",
        ),
        (
            "call",
            {"timeout": "1s", "retries": "2", "causes": "5xx", "repeatable": "GET"},
            "Time out after 1 s; retry up to 2 times on 5xx (methods GET).",
            "1 秒后超时；遇到 5xx 时最多重试 2 次（方法 GET）。",
        ),
        (
            "entry",
            {"forward": "orders", "path": "/api/*", "keys": "true"},
            "For requests to /api/*: forward to orders; require an API key.",
            "对于路径为 /api/* 的请求：转发到 orders；需要 API 密钥。",
        ),
    ],
)
def test_a_new_rule_says_what_was_typed(
    kind: str, texts: dict[str, str], english: str, chinese: str
) -> None:
    rule = parsed(kind, forms.filled(FORMS[kind], {}, sent(kind, {}) | texts, ("v1", "v2")))
    assert (sentence(rule, "en"), sentence(rule, "zh")) == (english, chinese)


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        (
            "\n  # all\n  - {timeout: 2s}  # slow\n",
            "\n  - {match: {path: /a}}\n  # all\n  - {timeout: 2s}  # slow\n",
        ),
        (
            "\n- match: {path: /b}  # b\n- timeout: 2s\n",
            "\n- match: {path: /b}  # b\n- match: {path: /a}\n- timeout: 2s\n",
        ),
        (" [{timeout: 2s}]", " [{match: {path: /a}}, {timeout: 2s}]"),
        ("\n- {match: {path: /b}}", "\n- {match: {path: /b}}\n- {match: {path: /a}}"),
    ],
)
def test_a_new_rule_comes_before_a_wider_one(rules: str, expected: str) -> None:
    """It would never match otherwise. Comments stay with their rules."""
    head, new = "kind: call\nservice: a\nrules:", {"match": {"path": "/a"}}
    data = check_text(head + rules).source.data()
    data["rules"].insert(rule_placement.index_for(data, new), new)
    assert rewritten(head + rules, data) == head + expected


@pytest.mark.parametrize(
    ("hosts", "part"),
    [("A.test", ""), (["c.test", "b.test"], "bc"), ("*.d.test", "d-test-2"), (None, "any-host")],
)
def test_a_new_entry_joins_the_document_with_its_hosts(hosts: object, part: str) -> None:
    """It never takes the hosts of other entries, and never changes them."""
    main = DocumentName("gateway", "entry")
    parts = {"": ["a.test"], "bc": ["b.test", "c.test"], "d-test": ["d.test"]}
    present = {main._replace(part=name): lines for name, lines in parts.items()}
    assert rule_placement.document_for(main, hosts, present).part == part
