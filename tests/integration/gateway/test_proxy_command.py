"""`ss-govern proxy`, `run --proxy` and `run --xds`, with real Envoy and Python's gRPC."""

from __future__ import annotations

import http.client
import socket
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import grpc
import pytest
from support.callees import HttpCallee, RpcCallee
from support.ports import free_port
from support.proxies import Site, get, running_site
from support.waiting import wait_until

import ssgovern.blocking

PORT = free_port()


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with running_site() as running:
        running.start("proxy", "--service", "web", "--listen-port", PORT).says("can call")
        yield running


@pytest.fixture
def registry(site: Site) -> Iterator[ssgovern.blocking.Registry]:
    with ssgovern.blocking.connect(site.node.address) as connected:
        yield connected


@pytest.fixture
def callees() -> Iterator[list[HttpCallee]]:
    started = [HttpCallee(version, 200) for version in ("v1", "v2")]
    yield started
    for callee in started:
        callee.stop()


def call(url: str, body: bytes | None = None) -> tuple[int, str]:
    """Send a request as a program with `http_proxy` does."""
    with closing(http.client.HTTPConnection("127.0.0.1", PORT, timeout=60)) as connection:
        connection.request("GET" if body is None else "POST", url, body)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()


def test_the_first_call_to_a_name_obeys_its_rules(
    site: Site, registry: ssgovern.blocking.Registry, callees: list[HttpCallee]
) -> None:
    """Several first calls at once, with long bodies, all arrive whole and say who calls."""
    names = ["orders", "pay.eu", "stock-2"]
    for name in names:
        for callee in callees:
            registry.register(name, host="127.0.0.1", port=callee.port, version=callee.name)
    rule = "{match: {caller: web}, to: {version: v2}}"
    site.apply(*(f"{{kind: route, service: {name}, rules: [{rule}]}}" for name in names))
    body = b"x" * 3_000_000
    with ThreadPoolExecutor(6) as threads:
        urls = [f"http://{name}{port}/a%20b//c?q=1" for name in names for port in ("", ":80")]
        assert set(threads.map(lambda url: call(url, body), urls)) == {(200, "v2")}
    assert {(observation.path, observation.body) for observation in callees[1].seen} == {
        ("/a%20b//c?q=1", body)
    }
    assert {observation.headers["ssg-caller"] for observation in callees[1].seen} == {"web"}
    assert not [
        name for observation in callees[1].seen for name in observation.headers if "envoy" in name
    ]
    assert get(PORT, host="Orders") == (200, "v2")


def test_a_hyphen_in_a_url_stands_for_an_underscore(
    registry: ssgovern.blocking.Registry, callees: list[HttpCallee]
) -> None:
    """A service that has the very name comes first, even if it appears later."""
    registry.register("user_api", host="127.0.0.1", port=callees[0].port)
    assert call("http://user-api/") == get(PORT, host="user_api") == (200, "v1")
    registry.register("user-api", host="127.0.0.1", port=callees[1].port)
    wait_until(lambda: call("http://user-api/") == (200, "v2"))
    assert get(PORT, host="user_api") == (200, "v1")


def test_what_is_no_service_passes(callees: list[HttpCallee]) -> None:
    """Addresses, hosts with a port and tunnels reach their target; the proxy is not its own."""
    port = callees[0].port
    assert call(f"http://127.0.0.1:{port}/") == call(f"http://localhost:{port}/") == (200, "v1")
    with closing(http.client.HTTPConnection("127.0.0.1", PORT, timeout=60)) as tunnel:
        tunnel.set_tunnel("127.0.0.1", port)
        tunnel.request("GET", "/")
        assert tunnel.getresponse().read() == b"v1"
    assert get(PORT)[0] == 400


def test_a_tunnel_to_a_service_carries_calls_under_its_rules(
    site: Site, registry: ssgovern.blocking.Registry, callees: list[HttpCallee]
) -> None:
    """Node's `fetch` tunnels plain HTTP too. The second tunnel is to a name that is known."""
    for callee in callees:
        registry.register("fetched", host="127.0.0.1", port=callee.port, version=callee.name)
    site.apply(
        "{kind: route, service: fetched, rules: [{match: {path: /new}, to: {version: v2}}]}",
        "{kind: limit, service: fetched, rules: [{at: caller, rate: 4/h}]}",
    )
    statuses = []
    for _ in range(3):
        with closing(http.client.HTTPConnection("127.0.0.1", PORT, timeout=60)) as tunnel:
            tunnel.set_tunnel("fetched", 80)
            for _ in range(2):
                tunnel.request("GET", "/new")
                with tunnel.getresponse() as answer:
                    statuses.append((answer.status, answer.read())[0])
    assert (statuses, len(callees[1].seen)) == ([200] * 4 + [429] * 2, 4)


def test_the_upgrade_that_apache_s_client_offers_is_ignored(
    registry: ssgovern.blocking.Registry, callees: list[HttpCallee]
) -> None:
    """HttpClient 5.4 sends it with every GET, and once got 403."""
    registry.register("offered", host="127.0.0.1", port=callees[0].port)
    assert get(PORT, host="offered", connection="Upgrade", upgrade="TLS/1.2") == (200, "v1")


def test_a_name_becomes_a_service_with_its_first_instance(
    site: Site, registry: ssgovern.blocking.Registry, callees: list[HttpCallee]
) -> None:
    """A name with rules and no instance fails without a lookup, and works once there is one."""
    site.apply("{kind: call, service: late, rules: [{timeout: 30s}]}")
    status, text = call("http://late/")
    assert (status, "DNS" in text) == (503, False)
    registry.register("late", host="127.0.0.1", port=callees[0].port)
    wait_until(lambda: call("http://late/") == (200, "v1"))


_FRONT = """
import sys, urllib.request, http.server

class Front(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        text = urllib.request.urlopen("http://prices/").read()
        self.wfile.write(b"HTTP/1.0 200 OK\\r\\ncontent-length: %d\\r\\n\\r\\n" % len(text) + text)

http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Front).serve_forever()
"""


def test_run_governs_an_unchanged_program_in_both_directions(
    site: Site, registry: ssgovern.blocking.Registry, callees: list[HttpCallee]
) -> None:
    """Its calls find the service, and the registered port applies its limit."""
    registry.register("prices", host="127.0.0.1", port=callees[0].port)
    site.apply("{kind: limit, service: front, rules: [{rate: 2/h, burst: 2}]}")
    own, inbound = free_port(), free_port()
    options = ("--port", own, "--proxy", "--proxy-port", inbound, "--grace", 0)
    front = site.start("run", "front", *options, "--", sys.executable, "-c", _FRONT, own)
    front.says("takes calls")
    assert [instance.port for instance in registry.get("front")] == [inbound]
    assert [get(inbound)[0] for _ in range(3)] == [200, 200, 429]
    assert get(own) == (200, "v1")
    assert front.end() == 143
    assert get(inbound)[0] == 0


_DIALLER = """
import socket, sys, grpc

call = grpc.insecure_channel("xds:///ledger").unary_unary("/shop.Ledger/Get")
with socket.create_server(("127.0.0.1", int(sys.argv[1]))) as server:
    while True:
        with server.accept()[0] as asker:
            if asker.recv(1):
                asker.sendall(b" ".join(sorted({call(b"", timeout=60) for _ in range(60)})))
"""


def test_grpc_follows_a_split_without_a_proxy(
    site: Site, registry: ssgovern.blocking.Registry
) -> None:
    """Python's gRPC reads the agent's socket, also beside --proxy, and follows a change."""

    def versions() -> str:
        with socket.create_connection(("127.0.0.1", port), timeout=90) as asking:
            asking.sendall(b"?")
            seen = asking.recv(99)
            assert seen, program.said()
            return seen.decode()

    def split(**weights: int) -> None:
        sides = ", ".join(f"{{to: {{version: {k}}}, weight: {v}}}" for k, v in weights.items())
        site.apply(f"{{kind: route, service: ledger, rules: [{{split: [{sides}]}}]}}")

    with ExitStack() as stack:
        for version in ("v1", "v2", "v3"):
            stack.callback((callee := RpcCallee(version, 200)).stop)
            registry.register("ledger", host="127.0.0.1", port=callee.port, version=version)
        split(v1=50, v2=50)
        options = ("--port", (port := free_port()), "--xds", "--proxy", "--grace", 0)
        program = site.start("run", "cart", *options, "--", sys.executable, "-c", _DIALLER, port)
        stack.callback(program.says("takes calls").end)
        assert versions() == "v1 v2"
        split(v2=50, v3=50)
        wait_until(lambda: versions() == "v2 v3")


def test_proxy_registers_its_program_and_applies_a_shared_limit(
    site: Site, registry: ssgovern.blocking.Registry
) -> None:
    """gRPC passes the inbound port, under its limit, and SIGTERM deregisters."""
    site.apply("{kind: limit, service: tax, rules: [{rate: 2/h, burst: 2, shared: true}]}")
    with ExitStack() as stack:
        stack.callback((program := RpcCallee("tax", 200)).stop)
        ports = ("--port", program.port, "--proxy-port", inbound := free_port())
        proxy = site.start("proxy", "--service", "tax", "--listen-port", free_port(), *ports)
        proxy.says("takes calls")
        assert [instance.port for instance in registry.get("tax")] == [inbound]
        channel = stack.enter_context(grpc.insecure_channel(f"127.0.0.1:{inbound}"))
        ask = channel.unary_unary("/shop.Tax/Get")
        assert [ask(b"", timeout=60) for _ in range(2)] == [b"tax", b"tax"]
        with pytest.raises(grpc.RpcError, match="RESOURCE_EXHAUSTED"):
            ask(b"", timeout=60)
        assert proxy.end() == 0
    assert not registry.get("tax")
