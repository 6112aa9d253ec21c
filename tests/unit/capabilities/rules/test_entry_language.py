"""The grammar of entries and consumers."""

from __future__ import annotations

import json

import pytest

from ssgovern.capabilities.rules.checking.documents import check_beside, check_text
from ssgovern.capabilities.rules.checking.exposure import open_entries
from ssgovern.capabilities.rules.checking.warnings import of_document
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.rules.enforcers.sdk import features_of
from ssgovern.sdk.rules.language.model import ALWAYS, Match, RuleSet
from ssgovern.sdk.rules.language.parsing import read_canonical

HEAD = "kind: entry\nservice: gateway\n"
SHOP = f"""{HEAD}part: shop
hosts: [Shop.Example.com.]
rules:
- match: {{path: /api/orders/*}}
  forward: orders
  strip: /api/
  auth: {{jwt: {{issuer: "https://id.example.com", audience: shop}}}}
  cors: {{origins: ["https://app.example.com"]}}
- {{match: {{path: /admin/*}}, forward: admin, allow: [10.0.0.0/8]}}
- {{forward: web}}
"""


def test_entries_reach_a_gateway_as_they_were_written() -> None:
    """The compiled form gives the same entries, and asks nothing of an SDK."""
    checked = check_text(SHOP)
    assert read_canonical(checked.canonical) == (checked.document, ())
    orders, admin, web = RuleSet.of([checked.document], 0).entries
    assert (orders.hosts, orders.strip) == (("shop.example.com",), "/api")
    assert (admin.allow, web.forward) == (("10.0.0.0/8",), "web")
    assert features_of(checked.document) == set()


@pytest.mark.parametrize(
    ("rule", "problem"),
    [
        ("{match: {path: /a}}", "exactly one of"),
        ("{forward: a, answer: {body: x}}", "exactly one of"),
        ("{forward: 'lb://a'}", "a URL such as"),
        ("{forward: [a, b]}", "a mapping with fields such as to, weight"),
        ("{forward: [{to: a, weight: 0}]}", "all weights are 0"),
        ("{forward: [{to: a, weight: 1}, {to: a, weight: 2}]}", "listed twice"),
        ("{forward: a, max-body: 0}", "above zero"),
        ("{forward: a, max-body: large}", "such as 512KB"),
        ("{forward: a, timeout: 1s}", "in its 'call' rule"),
        ("{redirect: /a, sticky: true}", "only an entry with 'forward'"),
        ("{forward: a, auth: {}}", "the word keys"),
        ("{forward: a, auth: }", "the word keys"),
        ("{forward: a, auth: {oidc: {}}}", "unknown field"),
        ("{forward: a, auth: {keys: []}}", "the list is empty"),
        ("{forward: a, allow: []}", "the list is empty"),
        ("{forward: a, auth: {jwt: {issuer: me}}}", "write 'jwks'"),
        ("{forward: a, auth: {jwt: {jwks: 'file:../x.jwks'}}}", "file:NAME.jwks"),
        ("{forward: a, auth: {jwt: {jwks: {keys: [{kty: oct, k: abc}]}}}}", "no place for a"),
        ("{forward: a, match: {caller: web}}", "no caller"),
        ("{forward: a, match: {ip: 10.0.0.0/8}}", "'allow' and 'deny'"),
        ("{forward: a, match: {not: {query: {a: b}}}}", "cannot negate"),
        ("{forward: a, match: {headers: {ssg-consumer: ann}}}", "removes ssg-consumer"),
        ("{forward: a, headers: {request: {set: {ssg-caller: web}}}}", "the gateway alone"),
        ("{forward: a, match: {path: /a/*}, rewrite: '/b/{id}'}", "must stand once"),
        ("{forward: a, match: {path: [/a/*, /b/*]}, rewrite: /c/*}", "must stand once"),
        ("{forward: a, rewrite: /a/../b}", "no segment"),
        ("{match: {path: /*}, redirect: 'https://example.com*'}", "a path or a URL"),
        ("{forward: a, cors: {origins: '*', credentials: true}}", "list the origins"),
        ("{forward: a}\n- {forward: a, match: {path: /admin/*}, auth: keys}", "can never match"),
    ],
)
def test_a_faulty_entry_is_rejected(rule: str, problem: str) -> None:
    """The error says what to write instead."""
    with pytest.raises(InvalidArgumentError, match=problem):
        check_text(f"{HEAD}rules:\n- {rule}")


def test_entries_for_other_hosts_do_not_hide_each_other() -> None:
    """Only entries with the same hosts compete."""
    everywhere = check_text(f"{HEAD}rules: [{{forward: web}}]")
    check_beside(check_text(SHOP), [everywhere.document])
    same = check_text(f"{HEAD}hosts: shop.example.com\nrules: [{{forward: web}}]")
    with pytest.raises(InvalidArgumentError, match="can never match"):
        check_beside(check_text(SHOP), [same.document])


def test_a_key_in_clear_is_neither_accepted_nor_quoted() -> None:
    """A consumer holds only digests."""
    with pytest.raises(InvalidArgumentError, match="digest") as raised:
        check_text("kind: consumer\nservice: gateway\nrules: [{name: ann, keys: [hunter2]}]")
    assert "hunter2" not in raised.value.message


def test_an_entry_of_a_newer_release_is_closed_rather_than_skipped() -> None:
    """Its requests must not reach a later entry, which may be open."""
    data = json.loads(check_text(SHOP).canonical)
    data["rules"][0]["auth"] = {"passkey": {}}
    data["rules"][1]["match"]["country"] = "fr"
    read = read_canonical(json.dumps(data).encode())
    assert read.document is not None
    assert len(read.skipped) == 2
    assert [
        (entry.match, bool(entry.fault)) for entry in RuleSet.of([read.document], 0).entries
    ] == [
        (Match(path=("/api/orders/*",)), True),
        (ALWAYS, True),
        (ALWAYS, False),
    ]

    whole = read_canonical(json.dumps(data | {"auth": "keys"}).encode()).document
    assert whole is not None
    [closed] = RuleSet.of([whole], 0).entries
    assert (closed.hosts, closed.match, bool(closed.fault)) == (("shop.example.com",), ALWAYS, True)


@pytest.mark.parametrize(
    ("opened", "way"),
    [
        (
            "{match: {path: /open/*}, forward: shop, strip: /open}",
            "/open/admin/x to shop as /admin/x",
        ),
        ("{match: {path: '/v/{a}/*'}, forward: shop, rewrite: '/{a}/*'}", "/v/admin/x to shop"),
        ("{forward: [{to: web, weight: 9}, {to: shop, weight: 1}]}", "passes /admin/x to shop"),
        ("{forward: shop}", "passes /admin/x to shop"),
        ("{match: {path: /open/*}, forward: shop}", ""),
        ("{match: {path: /api/*}, forward: shop, strip: /api}", "guards only /api/admin/*"),
        ("{match: {path: [/open/*, '!/open/admin/*']}, forward: shop, strip: /open}", ""),
        ("{match: {path: /open/*}, forward: web, strip: /open}", ""),
    ],
)
def test_an_open_entry_that_reaches_a_guarded_path_is_named(opened: str, way: str) -> None:
    """The warning gives a request that gets around the guard."""
    guarded = "{match: {path: /api/admin/*}, forward: shop, strip: /api, auth: keys}"
    document = check_text(f"{HEAD}rules: [{guarded}, {opened}]").document
    found = [hazard.message for hazard in open_entries(RuleSet.of([document], 0).entries)]
    assert [way in warning for warning in found] == [True] * bool(way)


@pytest.mark.parametrize("narrowing", ["until: 2099-01-01", "match: {headers: {x-version: 2}}"])
def test_a_guard_that_a_client_can_avoid_is_named(narrowing: str) -> None:
    """The open entry after it then receives the request."""
    text = f"{HEAD}rules: [{{forward: s, auth: keys, {narrowing}}}, {{forward: s}}]"
    assert len(list(open_entries(RuleSet.of([check_text(text).document], 0).entries))) == 1


def test_a_guard_for_one_host_does_not_cover_another() -> None:
    """Opening a part of what is guarded is no mistake, but opening it for other hosts is."""
    parts = [
        "hosts: a.test\nrules: [{match: {path: /pub/*}, forward: s}, {forward: s, auth: keys}]",
        "part: rest\nrules: [{forward: s}]",
    ]
    entries = RuleSet.of((check_text(HEAD + part).document for part in parts), 0).entries
    assert [hazard.rule.id for hazard in open_entries(entries)] == ["gateway.entry.rest#1"]


@pytest.mark.parametrize(("caller", "warnings"), [("gateway", 0), ("web", 1)])
def test_the_gateway_may_balance_by_the_client_s_address(caller: str, warnings: int) -> None:
    """Unlike other callers it knows that address, and socket.io needs such a rule."""
    rule = f"{{match: {{caller: {caller}}}, balance: {{by: hash, key: ip}}}}"
    document = check_text(f"{{kind: call, service: chat, rules: [{rule}]}}").document
    assert len([*of_document(document, 0)]) == warnings


@pytest.mark.parametrize(
    ("entries", "is_open"),
    [
        ("{match: {path: /admin/*}, forward: s, auth: keys}", True),
        ("{match: {path: /admin/*}, answer: {status: 403}}", True),
        ("{match: {path: [/admin, /admin/*]}, forward: s, auth: keys}", False),
        ("{match: {path: /admin/*}, forward: other, auth: keys}", False),
        (
            "{match: {path: /admin/*}, answer: {status: 403}}, {match: {path: /admin}, forward: s}",
            False,
        ),
    ],
)
def test_a_guarded_prefix_whose_root_stays_open_is_named(entries: str, is_open: bool) -> None:
    """Regression: `/admin/*` left `/admin` to a later catch-all entry without a warning."""
    document = check_text(f"{HEAD}rules: [{entries}, {{forward: s}}]").document
    found = [hazard.message for hazard in open_entries(RuleSet.of([document], 0).entries)]
    assert ["guards only /admin/*" in warning for warning in found] == [True] * is_open
