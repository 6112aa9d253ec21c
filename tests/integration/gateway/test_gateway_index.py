"""With many entries, real Envoy answers from the index exactly as it does from one long list."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from random import Random
from typing import Any

import pytest
from support.entry_gateway import HEAD, Gateway, running_gateway

from ssgovern.gateway.entries import route_index

SEGMENTS = ["a", "ab", "Ab", "b", "B", "a.b", "a@b", "c", "d", "e"]
SPELLINGS = ["A", "aB", "%61", "a%2eb", "a%40b", "a;x", "a%2Fb", "b%20", "", "z"]
PATTERNS = ["/{}/{}", "/{}/{}/", "/{}/{}/*", "/{}/{}*", "/{}/{}/{{id}}"] * 4
PATTERNS += ["/{}/*", "/{}", "/{}/{{id}}/{}", "*/{}/{}", "~/({}|z)/{}"]
FIELDS: list[dict[str, Any]] = [{}, {}, {"auth": "keys"}, {"deny": ["127.0.0.0/8"]}]


@pytest.fixture(scope="module")
def gateway(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Gateway]:
    with running_gateway(tmp_path_factory.mktemp("gateway")) as running:
        yield running


def list_sizes(gateway: Gateway, text: str) -> list[int]:
    host = gateway.compile(text)[0]["routes"][0]["virtual_hosts"][0]
    lists = host["matcher"]["matcher_tree"]["prefix_match_map"]["map"]
    return [len(matcher["action"]["typed_config"]["routes"]) for matcher in lists.values()]


@pytest.mark.parametrize("seed", range(3))
def test_the_index_changes_no_answer(
    gateway: Gateway, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    """That includes the refusal of a guarded path's other spellings before an open entry."""
    rng = Random(seed)

    def entry(number: int) -> dict[str, Any]:
        patterns = rng.choices(PATTERNS, k=rng.choice((1, 1, 2)))
        paths = [pattern.format(*rng.choices(SEGMENTS, k=2)) for pattern in patterns]
        # Without a condition of its own, an entry that an earlier one covers would be refused.
        match = {"path": sorted({*paths}), "headers": {f"skip-{number}": "!*"}}
        return {"match": match, "forward": "orders", **rng.choice(FIELDS)}

    def answers() -> list[tuple[str, int, str]]:
        assert gateway.load(text) == []
        calls = ((path, *gateway.call(path)[:2]) for path in paths)
        return [(p, s, json.loads(body)["ssg-entry"] if s == 200 else "") for p, s, body in calls]

    rules = [*map(entry, range(90)), {"match": {"path": "!/z/*"}, "forward": "orders"}]
    text = json.dumps({"kind": "entry", "service": "gateway", "rules": rules})
    pieces = SEGMENTS * 2 + SPELLINGS
    paths = ["/" + "/".join(rng.choices(pieces, k=rng.randrange(1, 4))) for _ in range(600)]
    assert len(list_sizes(gateway, text)) > 5
    indexed = answers()
    monkeypatch.setattr(route_index, "LIST_ROUTES_MAX", 1_000_000)
    assert indexed == answers()
    assert Counter(status for _, status, _ in indexed).keys() == {200, 400, 401, 403, 404}


def test_a_request_meets_few_routes(gateway: Gateway) -> None:
    """The entries may share the first segments of their paths."""
    entry = "- {{match: {{path: /api/v1/{}/*}}, forward: orders, auth: keys}}\n"
    text = HEAD + "".join(map(entry.format, range(100))) + "- {forward: orders}"
    assert max(list_sizes(gateway, text)) < 2 * route_index.LIST_ROUTES_MAX
