"""Weights across services, affinity and the size of bodies, in real Envoy."""

from __future__ import annotations

import http.client
from collections import Counter
from collections.abc import Iterator
from contextlib import closing

import pytest
from support.entry_gateway import HEAD, Gateway, Reply, documents_of, running_gateway
from websockets.sync.client import connect

from ssgovern.capabilities.rules.explaining import request_from
from ssgovern.capabilities.rules.explaining_entries import explain_entry
from ssgovern.capabilities.rules.store import rules_for
from ssgovern.model import Instance

EVEN = "[{to: old, weight: 1}, {to: new, weight: 1}]"


class Browser:
    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self.cookies = {"theme": "dark"}

    def visit(self, path: str) -> int:
        """Return the port of the instance that answers."""
        sent = "; ".join(map("=".join, self.cookies.items()))
        reply = self._gateway.call(path, {"cookie": sent})
        for header_value in reply.headers.get_all("set-cookie", []):
            assert header_value.endswith("Path=/; HttpOnly")
            name, _, value = header_value.partition(";")[0].partition("=")
            self.cookies[name] = value
        return reply.seen["instance"]


@pytest.fixture(scope="module")
def gateway(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Gateway]:
    with running_gateway(tmp_path_factory.mktemp("gateway")) as running:
        yield running


@pytest.fixture(autouse=True)
def ports(gateway: Gateway) -> list[int]:
    """Give `old` and `new` the versions v0 and v1, and return these four instances' ports."""
    ports = [gateway.served_port, *gateway.spare_ports]
    members = [
        Instance(str(port), "127.0.0.1", port, version=f"v{n % 2}") for n, port in enumerate(ports)
    ]
    gateway.instances = {"old": members[:2], "new": members[2:]}
    return ports


def test_weights_are_independent_of_each_service_split(gateway: Gateway, ports: list[int]) -> None:
    """With Envoy's one random number for both, `old` would only get v0."""
    split = "[{split: [{to: {version: v0}, weight: 1}, {to: {version: v1}, weight: 1}]}]"
    routes = "".join(
        f"\n---\n{{kind: route, service: {service}, rules: {split}}}" for service in ("old", "new")
    )
    sides = "[{to: old, weight: 3}, {to: unknown, weight: 0}, {to: new, weight: 1}]"
    documents = documents_of(f"{HEAD}- {{forward: {sides}, strip: /a}}{routes}")
    assert gateway.load(documents) == []
    seen = [gateway.call("/a/b").seen for _ in range(800)]
    assert {request["path"] for request in seen} == {"/b"}
    counts = Counter(request["instance"] for request in seen)
    # More than five standard deviations.
    assert [counts[port] for port in ports] == pytest.approx([300, 300, 100, 100], abs=75)
    rules = rules_for("gateway", documents, 0)
    explained = explain_entry(rules, "gateway", "shop", request_from(path="/a/b"))
    assert explained.service == "old"
    assert "75% to old, 0% to unknown, 25% to new" in str(explained.explanation.steps)


def test_a_side_meets_the_guards_and_only_its_own_limits(
    gateway: Gateway, ports: list[int]
) -> None:
    """The other side's requests neither count nor are rejected."""
    gateway.load(f"""{HEAD}
- {{match: {{path: /keys}}, forward: {EVEN}, auth: keys}}
- {{match: {{path: /denied}}, forward: {EVEN}, deny: 127.0.0.0/8}}
- {{forward: {EVEN}}}
---
{{kind: limit, service: new, rules: [{{at: gateway, rate: 5/d}}]}}""")
    assert {(gateway.status("/keys"), gateway.status("/denied")) for _ in range(20)} == {(401, 403)}
    replies = [gateway.call("/") for _ in range(120)]
    is_new = Counter(
        reply.seen["instance"] in ports[2:] for reply in replies if reply.status != 429
    )
    assert is_new[True] == 5
    assert 25 < is_new[False] < 95


def test_a_side_that_is_not_known_closes_only_its_share(gateway: Gateway) -> None:
    """The gateway names it."""
    [problem] = gateway.load(f"{HEAD}- {{forward: {EVEN.replace('new', 'unknown')}}}")
    assert "only for the share of unknown" in problem
    assert {gateway.status("/") for _ in range(40)} == {200, 503}


@pytest.mark.parametrize(("to", "count"), [("old", 2), (EVEN, 4)])
def test_a_cookie_keeps_a_client_at_its_instance(gateway: Gateway, to: str, count: int) -> None:
    """It moves when the instance leaves, and the cookie leads to no other service's instance."""
    entry = f"{HEAD}- {{forward: {to}, strip: /a, rewrite-back: true, sticky: true}}"
    gateway.load(entry)
    browsers = {
        visitor.visit("/a/b"): visitor for visitor in (Browser(gateway) for _ in range(100))
    }
    assert len(browsers) == count
    for port, browser in browsers.items():
        assert {browser.visit("/a/b") for _ in range(10)} == {port}
    gone, left = gateway.instances["old"]
    gateway.instances["old"] = [left]
    gateway.instances["new"].append(gone)
    gateway.load(entry)
    assert browsers[gone.port].visit("/a/b") == left.port
    assert browsers[gone.port].cookies == browsers[left.port].cookies


def test_another_entry_of_one_side_does_not_move_a_client_there(gateway: Gateway) -> None:
    """Pages at `old` once drew all users of the API away from `new`."""
    pages = "{match: {path: /page}, forward: old, sticky: true}"
    gateway.load(f"{HEAD}- {pages}\n- {{forward: {EVEN}, sticky: true}}")
    found = set()
    for browser in (Browser(gateway) for _ in range(60)):
        page, api = browser.visit("/page"), browser.visit("/api")
        assert (browser.visit("/page"), browser.visit("/api")) == (page, api)
        found.add(api)
    assert len(found) == 4


def test_a_side_without_weight_loses_its_clients(gateway: Gateway, ports: list[int]) -> None:
    """Otherwise a bad release could not be taken back."""
    entry = HEAD + "- {forward: [{to: old, weight: %d}, {to: new, weight: %d}], sticky: true}"
    gateway.load(entry % (0, 1))
    (browser := Browser(gateway)).visit("/")
    gateway.load(entry % (1, 0))
    port = browser.visit("/")
    gateway.load(entry % (1, 1))
    assert browser.visit("/") == port in ports[:2]


@pytest.mark.parametrize("is_chunked", [False, True])
@pytest.mark.parametrize(("limit", "most"), [("1KB", 1 << 10), ("20MB", 20 << 20)])
def test_a_body_beyond_the_limit_reaches_no_service(
    gateway: Gateway, limit: str, most: int, *, is_chunked: bool
) -> None:
    """The limit is exact, below and above the sizes of Envoy's own buffers."""

    def status_for(size: int) -> int:
        with closing(http.client.HTTPConnection("127.0.0.1", gateway.port, timeout=60)) as client:
            if is_chunked or size <= most:
                client.request("POST", "/", iter([b"x" * size]) if is_chunked else b"x" * size)
            else:
                client.request("POST", "/", headers={"content-length": str(size)})
            return client.getresponse().status

    gateway.load(f"{HEAD}- {{forward: {EVEN}, max-body: {limit}}}")
    assert (status_for(most + 1), gateway.received) == (413, [])
    assert (status_for(most), gateway.status("/")) == (200, 200)
    with connect(f"ws://127.0.0.1:{gateway.port}/socket") as socket:
        socket.send("x" * 2_000)
        assert len(socket.recv(60)) == 2_000


FETCHED = [
    ("/app", "200", "text/html; charset=utf-8", True),
    ("/", "304", "", True),
    ("/index.html?a=b", "304", "", True),
    ("/", "200", "application/json", False),
    ("/app.js", "304", "", False),
    ("/app.js", "404", "text/html", False),
]
"""Paths that a script may fetch, the status and type of the response, and whether it is a page."""


@pytest.mark.parametrize(
    "more",
    [
        "",
        ", headers: {response: {set: {cache-control: public}}}",
        ", headers: {request: {remove: [cookie, accept]}, response: {remove: [set-cookie]}}",
        ", headers: {request: {set: {cookie: x=y, accept: text/html}}}",
        ", headers: {request: {add: {cookie: x=y}}, response: {add: {set-cookie: x=y}}}",
        ", headers: {response: {set: {set-cookie: x=y, cache-control: public}}}",
        ", match: {path: /shop/*}, strip: /shop, rewrite-back: true",
    ],
)
def test_a_rollout_keeps_a_browser_on_one_version(
    gateway: Gateway, ports: list[int], more: str
) -> None:
    """No edit of the entry touches the gateway's cookie, and the edits still apply to others."""

    def own_cookies(reply: Reply) -> list[str]:
        return [value for value in reply.headers.get_all("set-cookie", []) if value != "x=y"]

    def step(number: int, old: int, new: int) -> None:
        split = f"[{{to: {{version: v0}}, weight: {old}}}, {{to: {{version: v1}}, weight: {new}}}]"
        rules = f"[{{note: ssg-browser-step={number}, split: {split}}}]"
        route = f"{{kind: route, service: old, rules: {rules}}}"
        gateway.load(f"{HEAD}- {{forward: old{more}}}\n---\n{route}")

    def reached(cookie: str, accept: str) -> set[int]:
        headers = {"cookie": f"a=b; {cookie}", "accept": accept}
        return {gateway.call("/shop/", headers).seen["instance"] for _ in range(30)}

    step(1, 1, 1)
    pages = [gateway.call("/shop/", {"accept": "text/html,*/*"}) for _ in range(30)]
    assert all("private" in ",".join(reply.headers.get_all("cache-control", [])) for reply in pages)
    plain, framed = {reply.seen["instance"]: own_cookies(reply) for reply in pages}[ports[1]]
    for header in (framed, plain):
        cookie, path, *_ = header.split("; ")
        assert path == "Path=/"
        assert reached(cookie, "text/html") == reached(cookie, "*/*") == {ports[1]}
    assert reached("", "application/json") == {*ports[:2]}
    script = gateway.call("/shop/", {"cookie": cookie, "x-reply-set-cookie": "x=y"})
    assert own_cookies(script) == []
    assert script.headers["cache-control"] == ("public" if "public" in more else None)
    assert ("cookie" in script.seen) == ("set-cookie" in script.headers) == ("remove" not in more)
    assert "ssg-browser" not in script.seen
    for path, status, content_type, is_page in FETCHED:
        asked = {"x-reply-status": status, "x-reply-content-type": content_type}
        reply = gateway.call(f"/shop{path}", {"accept": "*/*", **asked})
        assert len(own_cookies(reply)) == (2 if is_page else 0), (path, status, content_type)
        assert ("private" in ",".join(reply.headers.get_all("cache-control", []))) == is_page
    html = {"x-reply-content-type": "text/html"}
    assert own_cookies(gateway.call("/shop/", {"cookie": cookie, **html})) == []
    fetched = gateway.call("/shop/", html)
    for header in own_cookies(fetched):
        assert reached(header.partition(";")[0], "*/*") == {fetched.seen["instance"]}
    step(2, 1, 1)
    assert (reached(cookie, "*/*"), reached(cookie, "text/html")) == ({ports[1]}, {*ports[:2]})
    step(1, 1, 0)
    assert reached(cookie, "text/html") == reached(cookie, "*/*") == {ports[0]}
    gateway.load(f"{HEAD}- {{forward: old{more}}}")
    assert own_cookies(gateway.call("/shop/", html)) == []


def test_the_mark_of_a_failure_does_not_reach_the_user(gateway: Gateway) -> None:
    """That holds for a direct route, and for one that passes the script."""
    entries = "- {match: {path: /a/*}, forward: old, strip: /a}\n- {forward: old}"
    assert gateway.load(f"{HEAD}{entries}") == []
    for path in ("/a/b", "/c"):
        reply = gateway.call(path, {"x-reply-ssg-failed": "1", "x-reply-x-other": "1"})
        assert (reply.headers["ssg-failed"], reply.headers["x-other"]) == (None, "1")
