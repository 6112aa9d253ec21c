"""Path templates in `match`: what they fit and hide, and what older versions make of them."""

from __future__ import annotations

import json
from itertools import product

import pytest

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.checking.overlap import covers
from ssgovern.capabilities.rules.java import sentinel
from ssgovern.capabilities.rules.java.coverage import left_out
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.rules.enforcers.sdk import features_of
from ssgovern.sdk.rules.language.matching import compile_match, compile_matched_pattern
from ssgovern.sdk.rules.language.model import Match, RuleDocument, RuleSet
from ssgovern.sdk.rules.language.parsing import read_canonical
from ssgovern.sdk.rules.language.reference import holds
from ssgovern.sdk.rules.language.request import PlainRequest


def limit(match: str) -> RuleDocument:
    return check_text(f"kind: limit\nservice: a\nrules:\n- rate: 5/s\n  match: {match}").document


def fits(match: Match, path: str) -> bool:
    request = PlainRequest(path=path)
    assert compile_match(match)(request) == holds(match, request)
    return holds(match, request)


@pytest.mark.parametrize(
    ("patterns", "fitting", "others"),
    [
        ("'/orders/{id}'", ["/orders/7", "/orders/" + "7" * 5000], ["/orders/", "/orders/7/"]),
        ("'/a.b/{name}.json'", ["/a.b/x.y.json"], ["/a.b/.json", "/aXb/x.json", "/a.b/x/y.json"]),
        ("'/files/{name:path}'", ["/files/", "/files/a/b\nc"], ["/files", "/filesx/a"]),
        ("'/{repository:path}/raw/{file}'", ["/a/b/raw/c"], ["/a/raw/c/d"]),
        ("'/users/{id}/*'", ["/users/7/", "/users/7/a/b"], ["/users/7", "/users//a"]),
        ("['/orders/{id}', '!/orders/new', /cart]", ["/orders/7", "/cart"], ["/orders/new"]),
        ("'!/orders/{id}'", ["/orders", "/orders/7/items"], ["/orders/7"]),
        ("'~/a{2}'", ["/aa"], ["/ab"]),
    ],
)
def test_what_a_template_fits(patterns: str, fitting: list[str], others: list[str]) -> None:
    """`{name}` is some text within a segment, and `{name:path}` is any text."""
    match = limit(f"{{path: {patterns}}}").rules[0].match
    assert [path for path in fitting + others if fits(match, path)] == fitting


def test_braces_are_plain_text_outside_paths() -> None:
    """A header pattern with braces fits only that text, and needs no newer SDK."""
    document = limit("{headers: {path: '/{id}'}}")
    fitting = compile_match(document.rules[0].match)
    assert [fitting(PlainRequest(headers={"path": path})) for path in ("/{id}", "/7")] == [
        True,
        False,
    ]
    assert features_of(document) == {"limit"}


@pytest.mark.parametrize("path", ["/{a}{b}", "/{a}*", "/{a:path}/{b:path}", "/{a}/{b:int}"])
def test_ambiguous_templates_are_rejected(path: str) -> None:
    """A template that could take long to match, or that has an unknown converter, is an error."""
    with pytest.raises(InvalidArgumentError, match="only"):
        limit(f"{{path: '{path}'}}")


def test_a_template_without_quotes_gets_a_hint() -> None:
    """Inside a flow mapping, YAML reads its brace as syntax."""
    with pytest.raises(InvalidArgumentError, match="put a path template in quotes"):
        limit("{path: /orders/{id}}")


def test_a_template_hides_exactly_the_paths_that_it_fits() -> None:
    """`covers` is never refuted by a path, and finds the usual mistakes of order."""
    patterns = ["/a/{x}", "/a/{y}", "/a/b", "/a/*", "/a/{x:path}", "/{x}/b", "/a/{x}/*", "*/{x}"]
    patterns += ["/a/b{x}", "*b", "/{x:path}/b", "!/a/{x}", "!/a/*", "!/a/b", "~/a/.+"]
    paths = [
        "/" + "".join(characters) for size in range(6) for characters in product("ab/", repeat=size)
    ]
    fitting = {p: {path for path in paths if fits(Match(path=(p,)), path)} for p in patterns}
    found = {
        (a, b) for a in patterns for b in patterns if covers(Match(path=(a,)), Match(path=(b,)))
    }
    assert all(fitting[narrow] <= fitting[wide] for wide, narrow in found)
    assert found >= {
        *(("/a/{x}", narrow) for narrow in ("/a/{y}", "/a/b", "/a/b{x}")),
        *(("/a/*", narrow) for narrow in ("/a/{x}", "/a/{x:path}", "/a/{x}/*")),
        ("/a/{x:path}", "/a/*"),
        ("!/a/{x}", "!/a/*"),
    }
    with pytest.raises(InvalidArgumentError, match="contradicts itself"):
        limit("{path: ['/a/b', '!/a/{x}']}")


def test_the_pattern_that_matched() -> None:
    """It is the first plain pattern that fits, from an alternative that holds."""
    alternatives = (
        "[{method: PUT, path: '/*'}, {path: [/a, '/b/{id}', '/b/*']}, {rpc: 'x.Y/*'}, {}]"
    )
    matched = compile_matched_pattern(limit(f"{{path: '!/c', any: {alternatives}}}").rules[0].match)
    requests = [PlainRequest(path=path) for path in ("/a", "/b/7", "/b/7/8", "/d")]
    requests.append(PlainRequest(path="/x.Y/Z", rpc="x.Y/Z"))
    assert [*map(matched, requests)] == ["/a", "/b/{id}", "/b/*", None, "x.Y/*"]


@pytest.mark.parametrize(
    "text",
    [
        "kind: call\nservice: a\nrules: [{match: {not: {any: {path: '/f/{name:path}'}}}}]",
        "kind: lane\nname: a\nenter: [{at: web, match: {path: [/a, '!/f/{name:path}']}}]",
    ],
)
def test_older_clients_cannot_misread_a_template(text: str) -> None:
    """The document needs a feature, and its compiled form has a field that they do not know."""
    checked = check_text(text)
    assert "path-template" in features_of(checked.document)
    assert b'"path":' not in checked.canonical
    assert read_canonical(checked.canonical) == (checked.document, ())


def test_braces_that_an_older_node_compiled_stay_plain_text() -> None:
    """An upgrade does not make a stored rule apply to more requests."""
    rules = [{"match": {"path": path}} for path in ("/f/{a:path}*", ["!/f/{a:path}"])]
    document, _ = read_canonical(
        json.dumps({"kind": "call", "service": "a", "rules": rules}).encode()
    )
    assert document is not None
    found = [[fits(r.match, path) for path in ("/f/x", "/f/{a:path}")] for r in document.rules]
    assert found == [[False, True], [True, False]]


def test_sentinel_receives_a_template_as_the_route() -> None:
    """`{name}` is how Spring spells a route; `{name:path}` is left out with a reason."""
    served = sentinel.render("a", "flow", RuleSet.of([limit("{path: '/orders/{id}'}")], 0), [])
    assert [rule["resource"] for rule in json.loads(served or "")] == ["/orders/{id}"]
    [left] = left_out([limit("{path: '/files/{name:path}'}")], 0)
    assert "{name:path}" in left.reason
