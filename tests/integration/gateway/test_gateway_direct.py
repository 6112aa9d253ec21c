"""An open entry skips the script, and nobody can tell, in real Envoy."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
from support.entry_gateway import HEAD, Gateway, running_gateway
from support.waiting import wait_until

from ssgovern.gateway.entries import direct

SCRIPTED = {"baggage": "ssg.lane=forged"}
"""Only the script handles a request with this header, which it removes."""
FORGED = {"ssg-entry": "a", "ssg-caller": "b", "x-forwarded-prefix": "/c", "ssg-path": "/d"}
ENTRIES = f"""{HEAD}
- {{match: {{path: /api/admin/*}}, forward: orders, strip: /api, auth: keys}}
- {{match: {{path: /api/*}}, forward: orders, strip: /api}}
- {{match: {{path: /api}}, forward: orders, strip: /api}}
- {{name: 深, match: {{path: /a%20b/c/*}}, forward: orders, strip: /a%20b, compress: true}}
- {{match: {{path: /one/x}}, forward: orders, strip: /one, cors: {{origins: '*'}}}}
- {{match: {{path: /open/*}}, forward: orders}}
- {{match: {{path: /empty/*}}, forward: empty, strip: /empty}}
---
{{kind: call, service: orders, rules: [{{timeout: 1m}}]}}"""


@pytest.fixture(scope="module")
def gateway(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Gateway]:
    with running_gateway(tmp_path_factory.mktemp("gateway")) as running:
        running.instances["empty"] = []
        yield running


def scripts_run(gateway: Gateway) -> int:
    text = gateway.envoy.admin("/stats?filter=lua.*executions")
    return sum(int(line.rpartition(" ")[2]) for line in text.splitlines())


@pytest.mark.parametrize("method", ["GET", "POST"])
def test_the_service_receives_the_same_either_way(gateway: Gateway, method: str) -> None:
    """That includes the path, the entry's name and the removal of forged headers."""
    gateway.load(ENTRIES)
    for path in ("/api/", "/api//x/../%41%e8?a=/b", "/a%20b/c/d", "/one/x?y", "/open/a"):
        before = scripts_run(gateway)
        plain = gateway.call(path, FORGED, method).seen
        assert scripts_run(gateway) == before, path
        scripted = gateway.call(path, FORGED | SCRIPTED, method).seen
        assert scripts_run(gateway) > before, path
        assert plain | {"x-request-id": ""} == scripted | {"x-request-id": ""}
    assert gateway.call("/api").seen["path"] == "/"
    refused = ("/api/admin/a", "/api/ADMIN/a", "/api/admin;/a", "/api/a%2Fb")
    assert [gateway.status(url_path) for url_path in refused] == [401, 400, 400, 400]


@pytest.mark.parametrize(("path", "status"), [("/api/a", 200), ("/empty/a", 503)])
def test_the_log_is_the_same_either_way(gateway: Gateway, path: str, status: int) -> None:
    """It has the entry and the client's own path, also if there is no instance."""

    def logged() -> list[tuple[str, str, int]]:
        lines = (part for part in gateway.log.read_text().split("\n")[:-1] if f"log{path}" in part)
        return [
            (record["entry"], record["path"], record["status"]) for record in map(json.loads, lines)
        ]

    gateway.load(ENTRIES)
    for more in ({}, SCRIPTED):
        gateway.call(path, {"user-agent": f"log{path}", **more})
    wait_until(lambda: len(logged()) == 2)
    [(entry, *rest)] = set(logged())
    assert (entry.partition("#")[0], *rest) == ("gateway.entry", path, status)


@pytest.mark.parametrize(
    "rule",
    [
        (
            "kind: switch, service: orders,"
            " rules: [{name: s, 'on': true, match: {path: /a}, answer: {status: 429}}]"
        ),
        "kind: limit, service: orders, rules: [{at: gateway, match: {path: /a}, concurrency: 0}]",
        "kind: limit, service: gateway, rules: [{match: {path: /a}, concurrency: 0}]",
    ],
)
def test_a_rule_that_reads_the_request_brings_the_script_back(gateway: Gateway, rule: str) -> None:
    """It must see the stripped path."""
    gateway.load(f"{ENTRIES}\n---\n{{{rule}}}")
    assert (gateway.status("/api/a"), gateway.status("/api/b")) == (429, 200)


def test_a_callees_rule_on_the_query_does_not_replace_the_entrys(gateway: Gateway) -> None:
    """Both would use the same field of one route."""
    gateway.load(f"""{HEAD}- {{match: {{query: {{a: "*"}}}}, forward: orders}}
---
{{kind: call, service: orders, rules: [{{match: {{query: {{b: "*"}}}}, timeout: 1m}}]}}""")
    assert [gateway.status(url_path) for url_path in ("/?a=1", "/?b=1", "/?a=1&b=1")] == [
        200,
        404,
        200,
    ]


def test_many_entries_and_hosts_do_not_multiply_the_routes(gateway: Gateway) -> None:
    """An entry without hosts has its routes at every host."""
    rules = "".join(f"- {{match: {{path: /{n}/*}}, forward: orders}}\n" for n in range(100))
    other = "{kind: entry, service: gateway, part: a, hosts: [a.test], rules: [{forward: orders}]}"
    [table] = gateway.compile(f"{HEAD}{rules}---\n{other}")[0]["routes"]
    assert 0 < json.dumps(table).count(".vcluster.") <= direct.ROUTES_MAX
