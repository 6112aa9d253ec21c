"""The rights that rule documents need on what they name, and the entries that take requests."""

from __future__ import annotations

import json
from itertools import product

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from ssgovern.capabilities.rules.checking.collisions import first_collision
from ssgovern.capabilities.rules.checking.demands import demands_of
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.model import ServiceKey
from ssgovern.sdk.rules.language.entries import entries_at
from ssgovern.sdk.rules.language.matching import compile_match
from ssgovern.sdk.rules.language.model import EntryRule, RuleDocument, RuleSet
from ssgovern.sdk.rules.language.parsing import parse_document
from ssgovern.sdk.rules.language.request import PlainRequest

ITEM = ServiceKey("prod", "default", "@gateway/ssg-rules.entry.shop.yaml")
RIVAL = ITEM._replace(service="@gateway/ssg-rules.entry.pay.yaml")


def part(name: str, short: str) -> RuleDocument:
    """Read `HOSTS MATCH [FIELDS]`: `-` is no host, and a match may be only a path."""
    hosts, match, *more = short.split(" | ")
    match = match if match[0] == "{" else f"{{path: {json.dumps(match)}}}"
    head = f"kind: entry, service: gateway, part: {name}" + f", hosts: [{hosts}]" * (hosts != "-")
    fields = ", ".join([f"match: {match}", "answer: {body: x}", *more])
    return check_text(f"{{{head}, rules: [{{{fields}}}]}}").document


FIRST = "order: -1"


@pytest.mark.parametrize(
    ("theirs", "ours"),
    [
        ("a.test | /*", f"a.test | /* | {FIRST}"),
        ("a.test | {}", f"b.test, a.test | /shop | {FIRST}"),
        ("'*.test' | /*", "a.test | /* | order: 9"),
        ("'*.test' | /*", "'*.a.test' | /* | order: 9"),
        ("- | /pay/*", "a.test | /*"),
        ("- | /pay/*", f"- | {{}} | {FIRST}"),
        ("- | /pay/*", f"- | /pay/a | {FIRST}"),
        ("- | /pay/*", f"- | /PAY/* | {FIRST}"),
        ("- | /pay/", f"- | /pay | {FIRST}"),
        ("- | /a%7Cb", f"- | /a|b | {FIRST}"),
        ("- | /pay/*", f"- | /{{team}}/a | {FIRST}"),
        ("- | /pay/*", f"- | *.png | {FIRST}"),
        ("- | /pay/*", f"- | ~/shop/.*|/pay/.* | {FIRST}"),
        ("- | /pay/*", f"- | ~/payx?/.* | {FIRST}"),
        ("- | /pay/*", f"- | !/shop/* | {FIRST}"),
        ("- | /pay/*", f"- | {{any: [{{path: /shop/*}}, {{method: GET}}]}} | {FIRST}"),
        ("- | /pay/*", f"- | {{not: {{path: /pay/*, method: GET}}}} | {FIRST}"),
        ("- | /pay/* | on: false", f"- | /pay/* | {FIRST}"),
        ("- | ~/pay/[0-9]+", f"- | /pay/new | {FIRST}"),
        ("- | /支付/*", f"- | ~/%E6%94%AF.* | {FIRST}"),
        ("- | {rpc: pay.Ledger/*}", f"- | /pay.Ledger/Add | {FIRST}"),
        ("- | /pay.Ledger/*", f"- | {{rpc: '*/Add'}} | {FIRST}"),
        ("a.test | /*", "- | /shop/* | odd-paths: true"),
        ("a.test | /pay/*", "a.test | /* | order: 9 | odd-paths: true"),
        ("a.test | /* | order: 1", "a.test | {path: /shop/*, headers: {x-a: b}}"),
    ],
)
def test_an_entry_that_comes_first_takes_requests(theirs: str, ours: str) -> None:
    """Hosts, wildcards and `order` all count, and so do the paths that may overlap."""
    assert first_collision(part("shop", ours), part("pay", theirs), [])


@pytest.mark.parametrize(
    ("theirs", "ours"),
    [
        ("a.test | /*", f"b.test | /* | {FIRST}"),
        ("a.test | /*", f"'*.test' | /* | {FIRST}"),
        ("a.test | /*", f"- | /* | {FIRST}"),
        ("a.test | /pay/*", "a.test | /*"),
        ("a.test | /pay/*", "a.test | /shop/* | odd-paths: true"),
        ("a.test | /pay/*", f"a.test | /payments/* | {FIRST}"),
        ("a.test | /", f"a.test | /shop/* | {FIRST}"),
        ("a.test | /pay", f"a.test | /payments | {FIRST}"),
        ("a.test | ~^/pay/(a|b)$", f"a.test | ~/shop/.* | {FIRST}"),
        ("a.test | {path: ['/*', '!/shop/*']}", f"a.test | /shop/{{id}} | {FIRST}"),
        ("- | /pay/*", "a.test | {path: ['/*', '!/pay/*']}"),
        ("- | /pay/*", "a.test | {not: {path: /pay/*}}"),
        ("- | /pay/*", f"- | {{any: [{{path: /shop/*}}, {{path: /cart/*}}]}} | {FIRST}"),
        ("- | {rpc: pay.Ledger/*}", f"- | {{rpc: shop.Cart/*}} | {FIRST}"),
        *((f"- | {every}", f"a.test | /* | {FIRST}") for every in ("{}", "/*", "/{a:path}", "~.*")),
    ],
)
def test_teams_share_hosts_and_paths(theirs: str, ours: str) -> None:
    """A later entry takes nothing, and a catch-all without hosts holds nothing."""
    assert first_collision(part("shop", ours), part("pay", theirs), []) is None


def test_the_name_of_a_part_decides_between_equal_entries() -> None:
    """An earlier name is a way to come first."""
    assert first_collision(part("cart", "a.test | /*"), part("pay", "a.test | /*"), [])


@pytest.mark.parametrize(
    ("stored", "ours", "is_allowed"),
    [
        (f"a.test | /shop/* | {FIRST}", f"a.test, b.test | /shop/a/* | {FIRST}", True),
        (f"a.test | /shop/* | {FIRST}", f"a.test | /* | {FIRST}", False),
        (
            f"a.test | {{path: /shop/*, method: GET}} | {FIRST}",
            f"a.test | /shop/* | {FIRST}",
            False,
        ),
        (f"b.test | /shop/* | {FIRST}", f"a.test | /shop/* | {FIRST}", False),
        ("a.test | /shop/* | order: 1", f"a.test | /shop/* | {FIRST}", False),
        (f"a.test | /shop/* | {FIRST} | on: false", f"a.test | /shop/* | {FIRST}", False),
        (f"a.test | /shop/* | {FIRST} | until: 2030-01-01", f"a.test | /shop/* | {FIRST}", False),
    ],
)
def test_a_document_keeps_what_it_takes_already(stored: str, ours: str, is_allowed: bool) -> None:
    """It can narrow an entry that an admin or an older node has accepted, but not widen it."""
    found = first_collision(part("shop", ours), part("pay", "a.test | /*"), [part("shop", stored)])
    assert (found is None) is is_allowed


_PATHS = ("/", "/a", "/a/", "/a/b", "/ab", "/b/a", "/b/b/a")
_PATTERNS = ("/*", "/a*", "/a/*", "/b/*", "/{x}/a", "*a", "~/a(b|/b)?", "~/a|/b/.*", *_PATHS)
_plain = st.fixed_dictionaries(
    {},
    optional={
        "path": st.lists(
            st.builds("{}{}".format, st.sampled_from(["", "", "!"]), st.sampled_from(_PATTERNS)),
            min_size=1,
            max_size=2,
        ),
        "method": st.just("GET"),
    },
)
_matches = st.builds(
    lambda plain, more: plain | more,
    _plain,
    st.fixed_dictionaries(
        {}, optional={"any": st.lists(_plain, min_size=1, max_size=2), "not": _plain.filter(bool)}
    ),
)
_parts = st.tuples(st.sampled_from([[], ["a.x"], ["*.x"], ["*.b.x"]]), _matches, st.integers(0, 1))


@settings(max_examples=300)
@given(_parts, _parts, st.none() | _parts)
def test_no_accepted_entry_changes_who_serves_a_request(
    theirs: tuple[list[str], object, int],
    ours: tuple[list[str], object, int],
    stored: tuple[list[str], object, int] | None,
) -> None:
    """The order of the gateway's own compiler is the reference."""
    assume(theirs[0])

    def document(name: str, hosts: list[str], match: object, order: int) -> RuleDocument:
        rule = {"match": match, "order": order, "forward": name}
        head = {"kind": "entry", "service": "gateway", "part": name}
        return parse_document(head | {"rules": [rule]} | ({"hosts": hosts} if hosts else {}))

    def server(documents: list[RuleDocument], host: str, request: PlainRequest) -> str:
        tried: list[EntryRule] = entries_at(host, RuleSet.of(documents, 0).entries)
        return next((entry.forward for entry in tried if compile_match(entry.match)(request)), "")

    rival, new = document("pay", *theirs), document("shop", *ours)
    before = [] if stored is None else [document("shop", *stored)]
    if first_collision(new, rival, before) is None:
        for host, path, method in product(("a.x", "b.x", "a.b.x"), _PATHS, ("GET", "PUT")):
            request = PlainRequest(path=path, method=method)
            if server([rival, *before], host, request) == "pay":
                assert server([rival, new], host, request) == "pay", (host, path)


def needed(text: str, stored: str = "", rival: str = "") -> list[str]:
    """Return the first right of each demand."""
    others, before = ([check_text(source).document] if source else [] for source in (rival, stored))
    found = demands_of(ITEM, check_text(text).document, before, {RIVAL: others})
    return [f"{demand.rights[0][0]} {demand.rights[0][1].service}" for demand in found]


def test_an_entry_for_a_url_needs_a_right_that_no_team_has() -> None:
    """A team's prefix must not cover it, whatever the host is called."""
    entry = "{kind: entry, service: gateway, rules: [{forward: 'https://shop-a.test'}]}"
    assert needed(entry) == ["config-publish @ssg-all/ssg-rules.entry.yaml"]


def test_an_entry_with_weights_needs_the_right_to_each_side() -> None:
    """Also to one without a share, so that the refusal does not come in the midst of a change."""
    sides = "[{to: shop, weight: 1}, {to: pay, weight: 0}, {to: 'http://a.test', weight: 1}]"
    assert needed(f"{{kind: entry, service: gateway, rules: [{{forward: {sides}}}]}}") == [
        f"config-publish @{service}/ssg-rules.entry.yaml" for service in ("shop", "pay", "ssg-all")
    ]


def test_a_lane_needs_its_entrances_and_all_services_for_other_members() -> None:
    """Members without the label `lane` leave the baseline of every service."""
    lane = "{kind: lane, name: a, enter: [{at: %s}], members: %s}"
    assert needed(lane % ("[shop-*, '!shop-x']", "{lane: a, zone: b}")) == [
        "config-publish @shop-*/ssg-rules.lane.yaml"
    ]
    for everywhere, members in (("'!pay'", "{version: v2}"), ("'~shop.*'", "{lane: '!a'}")):
        assert needed(lane % (everywhere, members)) == [
            "config-publish @*/ssg-rules.lane.yaml",
            "config-publish @ssg-all/ssg-rules.route.yaml",
        ]


def test_a_collector_can_throw_a_switch_that_follows_another_service() -> None:
    """Only the publisher that adds the alarm needs the right to it."""
    switch = "{kind: switch, service: web, rules: [{name: s, on: %s, auto: {alarm: pay/busy}}]}"
    assert needed(switch % "false") == ["read pay"]
    assert needed(switch % "true", stored=switch % "false") == []
    assert needed((switch % "false").replace("pay/", "")) == ["read *"]


def test_odd_paths_at_every_host_need_the_right_to_all() -> None:
    """Such an entry would get them from every host, also from one that is added later."""
    text = "{kind: entry, service: gateway, rules: [{answer: {body: x}, odd-paths: true}]}"
    assert (needed(text), needed(text, stored=text)) == (["config-publish @ssg-all/*"], [])


def test_a_consumer_takes_neither_the_name_nor_the_key_of_another_part() -> None:
    """With the same key, the gateway would know the client under either name."""
    text = "{kind: consumer, service: gateway, part: %s, rules: [{name: %s, keys: ['sha256:%s']}]}"
    rival = text % ("pay", "bank", "a" * 64)
    for name, key in (("bank", "b"), ("mine", "a")):
        own = text % ("shop", name, key * 64)
        assert needed(own, rival=rival) == [f"config-publish {RIVAL.service}"]
        assert needed(own, stored=own, rival=rival) == []
    assert needed(text % ("shop", "mine", "b" * 64), rival=rival) == []
    entry = (
        "{kind: entry, service: gateway, rules: [{forward: a, auth: {keys: {consumers: [gone]}}}]}"
    )
    assert needed(text % ("shop", "gone", "b" * 64), rival=entry) == [
        f"config-publish {RIVAL.service}"
    ]
