"""Real Envoy chooses the entry that `rules explain` names, however a client spells a request."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterator
from random import Random
from typing import Any
from urllib.parse import quote, quote_plus

import pytest
from support.entry_gateway import HEAD, Gateway, documents_of, running_gateway

from ssgovern.capabilities.rules.explaining import request_from
from ssgovern.capabilities.rules.explaining_entries import explain_entry
from ssgovern.capabilities.rules.store import rules_for
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.rules.language.parsing import canonical_form, read_canonical

SEGMENTS = ["a", "订单", "a b", "é", "a|b", "a^", "a@b", "7"]
PATHS = ["/{0}", "/{0}/*", "/{0}/{{id}}", "*/{0}", "/{{id}}/{0}"]
NAMES = ["v", "城市", "f[a]", "a b"]
VALUES = ["", "a", "A", "41", "北京", "北", "a b", "a+b", "qa@example.com", "a&b=c", "100%", "😀"]
PATTERNS = [
    *VALUES[1:],
    "*",
    "北*",
    "a *",
    "*41",
    "*京",
    "*%",
    "10..50",
    "~.+",
    "~.",
    "~..",
    "~.{3}",
]
PATTERNS += ["~[^京]+", "~(?i)a( B)?", "~^a$|^[一-龥]{2}$", r"~\w+@\w+\.com", r"~a\Wb", r"~\d+%?"]
COOKIES = ["beta", "bet", "beta2", "a"]


@pytest.fixture(scope="module")
def gateway(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Gateway]:
    with running_gateway(tmp_path_factory.mktemp("gateway")) as running:
        yield running


def draw_entry(rng: Random, number: int) -> dict[str, Any]:
    """Return an entry that tests one property, for the requests with the parameter `n`."""
    match: dict[str, Any] = {"query": {"n": str(number)}}
    entry = {"name": f"e{number}", "match": match, "forward": "orders"}
    patterns = rng.sample(PATTERNS, rng.choice((1, 1, 2)))
    if number % 3 == 0:
        match["query"][rng.choice(NAMES)] = patterns
    elif number % 3 == 1:
        match["cookies"] = {rng.choice(COOKIES): patterns}
    else:
        path = match["path"] = rng.choice(PATHS).format(rng.choice(SEGMENTS))
        if rng.random() < 0.2:
            match["path"] = f"!{path}"
        elif wildcard := re.search(r"\*$|\{id\}", path):
            entry["rewrite"] = f"/new/{wildcard[0]}"
    return entry


def spelled(rng: Random, text: str, *, is_query: bool = True) -> str:
    chosen = rng.choice([quote(text, ""), quote(text, "[]@|^"), *[quote_plus(text)] * is_query])
    return re.sub("%..", lambda match: match[0].lower(), chosen) if rng.random() < 0.4 else chosen


@pytest.mark.parametrize("seed", range(3))
def test_generated_entries_match_as_explain_says(gateway: Gateway, seed: int) -> None:
    """Encoded queries once fitted no entry, nor did a Chinese path in curl's lower-case hex."""
    rng, counts = Random(seed), Counter[tuple[int, bool]]()
    entries = [draw_entry(rng, number) for number in range(60)]
    documents = documents_of(json.dumps({"kind": "entry", "service": "gateway", "rules": entries}))
    assert gateway.load(documents) == []
    rules = rules_for("gateway", documents, 0)
    for _ in range(700):
        number = rng.randrange(len(entries))
        match = entries[number]["match"]
        own = [segment for segment in SEGMENTS if segment in match.get("path", "").split("/")]
        segments = rng.choices(SEGMENTS + own * 8, k=rng.choice((1, 2, 2)))
        path = "".join(f"/{spelled(rng, segment, is_query=False)}" for segment in segments)
        names = rng.choices([*NAMES, *[*match["query"]][1:] * 8], k=3)
        written = {name: spelled(rng, name) for name in names}
        query = "".join(f"&{written[name]}={spelled(rng, rng.choice(VALUES))}" for name in names)
        cookie = rng.choice(("; ", ";")).join(
            rng.choice(("{}={}", '{}="{}"')).format(name, rng.choice(VALUES))
            for name in rng.choices([*COOKIES, *[*match.get("cookies", ())] * 2], k=3)
        )
        target = f"{path}?n={number}{query}"
        request = request_from(path=target, headers={"cookie": cookie})
        explained = explain_entry(rules, "gateway", "shop", request)
        status, body, _ = gateway.call(target, {"cookie": cookie.encode().decode("latin-1")})
        story = f"{entries[number]} {target} {cookie}"
        assert status == (200 if explained.service else 404), story
        if explained.service:
            inner = json.loads(body)["path"].partition("?")[0]
            assert explained.explanation.steps[-1].outcome == f"to orders as {inner}", story
        counts[number % 3, status == 200] += 1
    assert min(counts[kind, fits] for kind in range(3) for fits in (True, False)) > 15, counts


def test_a_guard_on_a_query_holds_for_every_spelling(gateway: Gateway) -> None:
    """Neither an encoded name nor broken encoding leads to the open entry after it."""
    gateway.load(f"""{HEAD}
- {{match: {{path: /a, query: {{do: "~.*drop.*"}}}}, answer: {{status: 403}}}}
- {{match: {{query: {{v: "*41"}}}}, answer: {{status: 204}}}}
- {{forward: orders}}""")
    for query, status in (
        ("do=%64rop", 403),
        ("do=drop%", 403),
        ("do=%zzdrop%ff", 403),
        ("%64o=drop", 400),
        ("do=keep%", 200),
        ("v=%41", 200),
        ("v=%2541", 204),
    ):
        assert gateway.status(f"/a?{query}") == status, query


@pytest.mark.parametrize(
    ("written", "sent"),
    [
        ("q: a%20b", "q=a%20b"),
        ("q: a+b", "q=a+b"),
        ("q: a+b", "q=a%2Bb"),
        ("q: '%E8%AE%A2*'", "q=%E8%AE%A2%E5%8D%95"),
        ("q: '*%2A'", "q=a%2A"),
        ("q: '~[a-z%20]+%40x'", "q=a%40x"),
        ("a%5B%5D: b", "a%5B%5D=b"),
    ],
)
def test_a_query_may_be_written_as_it_is_sent(gateway: Gateway, written: str, sent: str) -> None:
    """Entries from before queries were decoded have that form."""
    documents = documents_of(f"{HEAD}- {{match: {{query: {{{written}}}}}, forward: orders}}")
    assert gateway.load(documents) == []
    for query, status in ((sent, 200), ("q=ab", 404)):
        request = request_from(path=f"/?{query}")
        explained = explain_entry(rules_for("gateway", documents, 0), "gateway", "shop", request)
        assert (gateway.status(f"/?{query}"), bool(explained.service)) == (status, status == 200)


@pytest.mark.parametrize("name", ["host", "x-forwarded-host"])
def test_a_host_header_has_its_port(gateway: Gateway, name: str) -> None:
    """`explain` once left it out, unlike Envoy."""
    documents = documents_of(f"{HEAD}- {{match: {{headers: {{{name}: 'a:81'}}}}, forward: orders}}")
    assert gateway.load(documents) == []
    for host, status in (("a:81", 200), ("a", 404)):
        explained = explain_entry(
            rules_for("gateway", documents, 0), "gateway", host, request_from()
        )
        assert (gateway.call("/", {"host": host})[0], bool(explained.service)) == (
            status,
            status == 200,
        )


def test_an_encoded_prefix_is_stripped_in_either_case(gateway: Gateway) -> None:
    """Otherwise the entry would match, and the service would receive the prefix."""
    gateway.load(f"{HEAD}- {{match: {{path: /订/*}}, forward: orders, strip: /%E8%AE%A2}}")
    assert {gateway.call(path).seen["path"] for path in ("/%E8%AE%A2/a", "/%e8%ae%a2/a")} == {"/a"}


WIDE = "".join(chr(0x4E00 + 2 * n) for n in range(100))
UNTESTABLE = [
    {"cookies": {"a": "~.*(^|,)b"}},
    {"headers": {"a": f"~[{WIDE}]{{999}}"}},
    {"query": {"a": f"~[{WIDE}]{{99}}"}},
    {"not": {"any": [{"headers": {f"a{n}": "1", f"b{n}": "1"}} for n in range(11)]}},
]


@pytest.mark.parametrize("condition", UNTESTABLE)
def test_what_envoy_cannot_test_is_refused_or_closes_only_its_own_requests(
    gateway: Gateway, condition: dict[str, Any]
) -> None:
    """One pattern for a cookie once made every later entry answer 503."""
    first = {"match": {"path": "/shop/*", "method": "GET", **condition}, "forward": "orders"}
    document = {"kind": "entry", "service": "gateway", "rules": [first, {"forward": "orders"}]}
    with pytest.raises(InvalidArgumentError, match=r"rules\[1\].match"):
        documents_of(json.dumps(document))
    stored = read_canonical(canonical_form(document)).document
    assert stored is not None
    [problem] = gateway.load([stored])
    assert "the requests that it may match" in problem
    requests = ("GET", "/shop/1"), ("PUT", "/shop/1"), ("GET", "/pay/1")
    assert [gateway.status(path, method=method) for method, path in requests] == [503, 200, 200]


@pytest.mark.parametrize(
    ("fields", "hint"),
    [
        ("forward: a, match: {path: /a/*}, rewrite: /b/$1", "repeat a wildcard"),
        ("forward: a, match: {path: '/a/{id}'}, rewrite: '/b/${id}'", "repeat a wildcard"),
        ("redirect: 'https://a.test/$request_uri'", "repeat a wildcard"),
        ("forward: a, match: {path: '~/订/[0-9]+'}", "%E8%AE%A2"),
        (r"forward: a, match: {query: {a: '~.*\bb'}}", "encoded query"),
        ("forward: a, match: {headers: {X-Real-IP: 10.0.0.1}}", "discards a client's x-real-ip"),
        ("forward: a, match: {not: {headers: {x-request-id: '*'}}}", "discards"),
        ("forward: a, headers: {request: {set: {x-ip: $remote_addr}}}", "have no variables"),
        ("forward: 'localhost:8000'", "write http://localhost:8000"),
        ("forward: 'unix:/run/app.sock'", "cannot forward to a Unix socket"),
        ("forward: [{to: a, weight: 1}, {to: /run/app.sock, weight: 1}]", "a TCP port"),
        ("forward: a, match: {path: [/sy/*, /yes]}, strip: /y", "begins with /y/"),
    ],
)
def test_a_new_entry_that_would_mean_something_else_is_refused(fields: str, hint: str) -> None:
    """`rewrite: /b/$1` once sent `/b/$1`."""
    with pytest.raises(InvalidArgumentError, match=hint):
        documents_of(f"{HEAD}- {{{fields}}}")
