"""What a gateway and a proxy report, with real Envoy and a collector behind TLS and tokens."""

from __future__ import annotations

import gc
import json
import signal
import socket
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple

import httpx
import pytest
from support.callees import HttpCallee
from support.certificates import Papers
from support.forked import run_forked
from support.ports import free_port
from support.proxies import Site, get
from support.roles import documented_grants, token_with
from support.telemetry import Watched
from support.waiting import wait_until

import ssgovern.blocking
from ssgovern.gateway.reporting import reporter

_TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
_ENTRIES = """
kind: entry
service: gateway
rules:
- {name: mixed, match: {path: /orders/*}, forward: orders}
- {name: locked, match: {path: /locked}, forward: orders, auth: keys}
- {name: front, match: {path: /web/*}, forward: web}
"""
_COLLECTOR = (
    "--telemetry-start",
    "always",
    "--telemetry-http-port",
    "0",
    "--telemetry-grpc-port",
    "0",
    "--telemetry-free-bytes",
    "0",
)
_RETRY = "{kind: call, service: orders, rules: [{match: {path: /orders/*}, retry: {on: [503]}}]}"
_PATIENT = "{kind: breaker, service: orders, rules: [{open-when: {in-a-row: 1000}}]}"


class Shop(NamedTuple):
    site: Site
    watched: Watched
    callees: dict[str, HttpCallee]
    port: int

    def rows(self, query: str) -> dict[str, tuple[int, int]]:
        found = self.watched.get(f"breakdown?{query}")["groups"]
        return {service["name"]: (service["calls"], service["errors"]) for service in found}

    def shows(self, query: str, wanted: dict[str, tuple[int, int]]) -> None:
        wait_until(lambda: self.rows(query) == wanted, lambda: str(self.rows(query)))

    def start_gateway(self) -> Any:
        token = token_with(
            self.site.env, "gateway", *documented_grants("guides/gateway/operating", "gateway")
        )
        options = "--port", self.port, "--concurrency", 1, "--token", token
        return self.site.start("gateway", *options).says("serves")


@pytest.fixture(scope="module")
def shop() -> Iterator[Shop]:
    with ExitStack() as stack:
        site = Site(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="site"))))
        papers = Papers(site.path / "tls")
        tls = papers.dialler().trust("127.0.0.1", 0).context
        made = run_forked("access", "init", "-d", str(site.path / "data"), "--json")
        token, guarded = json.loads(made.stdout)["token"], papers.arguments()
        watched = Watched(stack, site.path, *_COLLECTOR, *guarded, verify=tls)
        watched.headers = {"authorization": f"Bearer {token}"}
        site.env |= {"SS_GOVERN_TOKEN": token, "SS_GOVERN_TLS_CA": str(papers.ca)}
        watched.collectors(1)
        site.env |= {"SS_GOVERN_SERVER": watched.node.address, "SS_GOVERN_REPORT_INTERVAL": "0.5"}
        site.env |= {"SS_GOVERN_REPORT": "on", "SS_GOVERN_REPORT_TRACE_SHARE": "100%"}
        stack.callback(site.close)
        registry = stack.enter_context(
            ssgovern.blocking.connect(watched.node.address, tls=tls, token=token)
        )
        callees = {"v1": HttpCallee("v1", 200), "v2": HttpCallee("v2", 503)}
        for name, callee in callees.items():
            stack.callback(callee.stop)
            registry.register(
                "orders", host="127.0.0.1", port=callee.port, version=name, instance_id=f"of-{name}"
            )
        site.apply(_ENTRIES, _RETRY, _PATIENT, options="")
        yield Shop(site, watched, callees, free_port())


def test_every_attempt_counts_once_against_its_version(shop: Shop) -> None:
    """Retries hide no version, also in one cluster, and an agent's restart repeats no count."""
    gateway = shop.start_gateway()
    assert {get(shop.port, f"/orders/{n}") for n in range(20)} == {(200, "v1")}
    assert [get(shop.port, path)[0] for path in ("/locked", "/nothing")] == [401, 404]
    failed = len(shop.callees["v2"].seen)
    assert failed
    shop.shows("service=orders&by=version", {"v1": (20, 0), "v2": (failed, failed)})
    shop.shows("service=orders&by=instance", {"of-v1": (20, 0), "of-v2": (failed, failed)})
    shop.shows("service=orders&by=route", {"/orders/*": (20, 0)})
    shop.shows("service=gateway&by=route", {"gateway.entry#mixed": (20, 0), "": (2, 0)})
    [slowest] = shop.watched.get("breakdown?service=orders&by=route")["groups"]
    assert slowest["max_ms"] > 1, "a retry waits"
    assert shop.watched.edges() == {("", "gateway"): 22, ("gateway", "orders"): 20}

    gateway.end(signal.SIGKILL)
    gateway = shop.start_gateway()
    assert get(shop.port, "/orders/1")[0] == 200
    assert gateway.end() == 0
    shop.shows("service=orders&by=route", {"/orders/*": (21, 0)})


def test_spans_join_the_trace(shop: Shop) -> None:
    """Each proxy continues the trace that it receives, or begins one; queries stay private."""
    shop.callees["web"] = web = HttpCallee("web", 200)
    ports = ("--port", web.port, "--proxy-port", free_port(), "--listen-port", own := free_port())
    with ExitStack() as stack:
        stack.callback(web.stop)
        least = "default default/web register", "default default/orders read"
        ports += "--token", token_with(shop.site.env, "web", *least)
        proxy = shop.site.start("proxy", "--service", "web", "--version", "w1", *ports)
        proxy.says("takes calls")
        gateway = shop.start_gateway()
        parent = f"00-{_TRACE}-00f067aa0ba902b7-01"
        assert get(shop.port, "/web/17?key=hidden", traceparent=parent) == (200, "web")
        passed = web.seen[-1].headers["traceparent"]
        assert get(own, "/orders/1", host="orders", traceparent=passed) == (200, "v1")

        def spans(trace: str) -> list[Any]:
            return list(shop.watched.get(f"traces/{trace}").get("spans", ()))

        wait_until(lambda: len(spans(_TRACE)) >= 3, lambda: str(spans(_TRACE)))
        found = spans(_TRACE)
        assert [(span["service"], span["kind"], span["peer"]) for span in found[:2]] == [
            ("gateway", "client", "web"),
            ("web", "server", "gateway"),
        ]
        assert (found[-1]["service"], found[-1]["peer"]) == ("web", "orders")
        assert found[1]["parent_id"] == found[0]["span_id"]
        assert "hidden" not in str(found)

        def begins_a_trace() -> bool:
            get(shop.port, "/web/18")
            return web.seen[-1].headers["traceparent"].endswith("-01")

        wait_until(begins_a_trace)
        wait_until(lambda: len(spans(web.seen[-1].headers["traceparent"][3:35])) == 2)
        assert (gateway.end(), proxy.end()) == (0, 0)
    shop.shows("service=web&by=version&side=callee", {"w1": (len(web.seen), 0)})
    assert shop.watched.edges()["web", "orders"] == 1


def test_the_caller_decides_whether_its_trace_is_sampled(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The share applies only to traces that a proxy begins; any other keeps its flag."""
    monkeypatch.setitem(shop.site.env, "SS_GOVERN_REPORT_TRACE_SHARE", "0%")
    ports = ("--listen-port", own := free_port())
    proxy = shop.site.start("proxy", "--service", "cart", *ports).says("can call")
    gateway, seen = shop.start_gateway(), shop.callees["v1"].seen
    assert get(own, "/orders/1", host="orders") == (200, "v1")
    for port, flag in product((own, shop.port), ("01", "00", "")):
        parent = {"traceparent": f"00-{'7' * 32}-00f067aa0ba902b7-{flag}"} if flag else {}
        assert get(port, "/orders/1", host="orders", **parent) == (200, "v1")
        assert seen[-1].headers["traceparent"][-2:] == (flag or "00")
    assert (gateway.end(), proxy.end()) == (0, 0)


def test_statistics_are_freed_without_the_collector(shop: Shop) -> None:
    """The agent reads megabytes of them every interval, and seldom collects garbage."""
    gateway = shop.start_gateway()
    [admin] = shop.site.path.glob(f"{shop.port}-*/admin.sock")

    def responses() -> int:
        return sum(type(value) is httpx.Response for value in gc.get_objects())

    gc.collect()
    before = responses()
    with httpx.HTTPTransport(uds=str(admin), verify=False) as transport:
        assert "orders" in reporter._get(transport, "/clusters")
    assert responses() == before
    gateway.end()


def test_requests_whose_callers_gave_up_are_counted(shop: Shop) -> None:
    """Envoy's statistics omit them. The first three are excused, and a closed stream is good.

    An answer that the instance breaks off has failed.
    """
    callee = HttpCallee("stuck", "hang")
    with ExitStack() as stack:
        stack.callback(callee.stop)
        register = "register", "stuck", "--host", "127.0.0.1", "--port", callee.port
        registered = shop.site.start(*register, "--version", "v2")
        stack.callback(registered.end)
        shop.site.apply(_ENTRIES + "- {name: stuck, match: {path: /stuck/*}, forward: stuck}")
        gateway = shop.start_gateway()
        stack.callback(gateway.end)

        def begin(path: str) -> socket.socket:
            before = len(callee.seen)
            opened = stack.enter_context(socket.create_connection(("127.0.0.1", shop.port)))
            opened.sendall(f"GET {path} HTTP/1.1\r\nhost: a\r\n\r\n".encode())
            wait_until(lambda: len(callee.seen) > before)
            return opened

        callee.mode = 200
        wait_until(lambda: get(shop.port, "/stuck/1")[0] == 200)
        with begin("/stuck/stream") as stream:
            assert stream.recv(100).startswith(b"HTTP/1.1 200")
        shop.shows("service=stuck&by=version", {"v2": (2, 0)})
        callee.mode = "hang"
        for sock in [begin("/stuck/1") for _ in range(10)]:
            sock.close()
        wait_until(lambda: shop.rows("service=stuck&by=version")["v2"][0] == 12)
        failed = shop.rows("service=stuck&by=version")["v2"][1]
        assert 4 <= failed <= 7
        shop.shows("service=stuck&by=instance", {f"127.0.0.1:{callee.port}": (12, failed)})
        assert shop.rows("service=gateway&by=route")["gateway.entry#stuck"][1]

        callee.mode = "half"
        assert get(shop.port, "/stuck/1")[0] == 0
        wait_until(lambda: shop.rows("service=stuck&by=version")["v2"][1] == failed + 1)


def test_a_callee_under_xds_is_not_measured_and_still_suspected(shop: Shop) -> None:
    """That holds although the caller's proxy reports its other calls."""
    program = (
        "import grpc, time, urllib.request\n"
        "urllib.request.urlopen('http://orders/orders/1').close()\n"
        "ready = grpc.channel_ready_future(grpc.insecure_channel('xds:///ledger'))\n"
        "time.sleep(600)"
    )
    node = shop.watched.url.partition("/api/")[0]

    def ask(path: str) -> httpx.Response:
        return shop.watched.http.get(node + path, headers=shop.watched.headers)

    def suspects() -> set[str]:
        found = ask("/api/v1/system-changes?service=blind&callees=true").json()
        return {change["service"] for change in found["changes"]}

    with ExitStack() as stack:
        stack.callback((callee := HttpCallee("ledger", 200)).stop)
        ledger = shop.site.start("register", "ledger", "--host", "127.0.0.1", "--port", callee.port)
        stack.callback(ledger.says("registered").end)
        assert "ledger" not in suspects()
        options = "--port", callee.port, "--xds", "--proxy", "--grace", 0
        blind = shop.site.start("run", "blind", *options, "--", sys.executable, "-c", program)
        stack.callback(blind.end)
        wait_until(lambda: ("blind", "orders") in shop.watched.edges(), blind.said)
        wait_until(lambda: "ledger" in suspects(), blind.said)


def test_each_rule_shows_the_calls_that_it_passed_and_refused(shop: Shop) -> None:
    """The counts equal what callers saw, also after the rules are gone and the agent restarted."""
    limits = (
        "{name: rate, at: gateway, match: {path: /r/rate}, rate: 2/h}",
        "{name: key, at: gateway, match: {path: /r/key}, rate: 1/h, by: ['header:x']}",
        "{name: shared, at: gateway, match: {path: /r/shared}, rate: 3/h, shared: true}",
        "{name: places, at: gateway, match: {path: /r/places/*}, concurrency: 1}",
    )
    switches = (
        "{name: first, on: true, match: {path: /r/off/1}}",
        "{name: second, on: true, match: {path: /r/off/*}}",
    )

    def document(kind: str, service: str, *rules: str) -> str:
        return f"{{kind: {kind}, service: {service}, rules: [{', '.join(rules)}]}}"

    def counts() -> dict[str, Any]:
        found = [
            count for count in shop.watched.get("rules")["counts"] if count["service"] != "orders"
        ]
        assert {(row["counted_by"], row["source"]) for row in found} <= {("gateway", "proxy")}
        return {row["rule"].partition("#")[2]: tuple(row["points"][0][1:3]) for row in found}

    callee = HttpCallee("ruled", 200)
    with ExitStack() as stack:
        stack.callback(callee.stop)
        register = "register", "ruled", "--host", "127.0.0.1", "--port", callee.port
        stack.callback(shop.site.start(*register).says("registered").end)
        shop.site.apply(
            _ENTRIES + "- {name: ruled, match: {path: /r/*}, forward: ruled}",
            document("limit", "ruled", *limits),
            document("limit", "gateway", "{name: own, match: {path: /r/own}, rate: 1/h}"),
            document("switch", "ruled", *switches),
            document("breaker", "ruled", "{name: watch, match: {path: /r/watched}}"),
        )
        gateway = shop.start_gateway()
        for path in ("rate", "key", "shared", "own", "off/1", "off/2", "watched"):
            for n in range(4):
                get(shop.port, f"/r/{path}", x=str(n % 2))
        assert [observation.path for observation in callee.seen].count("/r/shared") == 3
        callee.mode, before = "hang", len(callee.seen)
        with socket.create_connection(("127.0.0.1", shop.port)) as held:
            held.sendall(b"GET /r/places/1 HTTP/1.1\r\nhost: a\r\n\r\n")
            wait_until(lambda: len(callee.seen) > before)
            assert [get(shop.port, "/r/places/2")[0] for _ in range(2)] == [429, 429]
        callee.mode = 200
        shop.site.apply(*(document(kind, "ruled") for kind in ("limit", "switch")))
        wanted = {"rate": (2, 2), "key": (2, 2), "shared": (3, 1), "own": (1, 3), "places": (1, 2)}
        wanted |= {"first": (0, 4), "second": (0, 4), "watch": (4, 0)}
        wait_until(lambda: counts() == wanted, lambda: str(counts()))
        gateway.end(signal.SIGKILL)
        gateway = shop.start_gateway()
        assert get(shop.port, "/r/watched")[0] == 200
        assert gateway.end() == 0
        wait_until(lambda: counts() == wanted | {"watch": (5, 0)}, lambda: str(counts()))


def test_figures_and_followers_agree_with_the_status(shop: Shop) -> None:
    """Regression: figures hid that a rule was not enforced, and `followers` denied an enforcer."""
    shop.site.start("register", "mail", "--host", "127.0.0.1", "--port", free_port())
    wait_until(lambda: "mail" in shop.site.run("services"))
    shop.site.apply(
        "{kind: limit, service: mail, rules: [{name: all, rate: 2/s}]}",
        "{kind: alarm, service: mail, rules: [{name: a, when: {metric: error-ratio, above: 5%}}]}",
    )
    assert "warning: mail.limit#all is not enforced" in shop.site.run("telemetry rules mail")
    said = shop.site.run("rules followers mail")
    assert "mail.alarm#a: enforced by a telemetry collector" in said
    assert "No client follows" not in said
