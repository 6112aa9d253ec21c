"""Outside users choose no lane and pose as no service, while the cluster's members keep both."""

from __future__ import annotations

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import pytest
from support.ingresses import CLAIMS, INGRESSES, ingress
from support.ports import free_port
from support.proxies import get, running_site
from support.waiting import wait_until

import ssgovern
from ssgovern.sdk.calls.governor import governor_of

FORWARDED = {"x-forwarded-for": "203.0.113.9"}
BELIEVED, IGNORED = ["gray", "admin", "a=1,ssg.lane=gray"], ["", "", "a=1"]

# Each answers with its lane, its caller, and the baggage that a tracing library would pass on.
_PROGRAM = """
import json, sys, ssgovern
kind, service, port = sys.argv[1], sys.argv[2], int(sys.argv[3])

def seen(baggage):
    return [ssgovern.current_lane(), ssgovern.current_caller(), baggage]

if kind == "asgi":
    import fastapi, uvicorn
    app = fastapi.FastAPI()
    @app.get("/")
    async def root(request: fastapi.Request):
        return seen(request.headers.get("baggage", ""))
    app = ssgovern.asgi.govern(app, service=service, port=port, version="v1")
    uvicorn.run(app, port=port, log_level="warning")
elif kind == "wsgi":
    import flask
    app = flask.Flask(service)
    app.get("/")(lambda: seen(flask.request.headers.get("baggage", "")))
    ssgovern.wsgi.govern(app, service=service, port=port, version="v1").run(port=port)
else:
    import http.server
    class Plain(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            names = "service-lane", "ssg-caller", "baggage"
            text = json.dumps([self.headers.get(name, "") for name in names]).encode()
            self.send_response(200)
            self.end_headers()
            self.wfile.write(text)
    http.server.HTTPServer(("127.0.0.1", port), Plain).serve_forever()
"""


@pytest.fixture(scope="module")
def site():
    with running_site() as running:
        running.apply("{kind: lane, name: gray, enter: [{at: [door], match: {query: {g: '1'}}}]}")
        yield running


def ask(port, headers, path="/"):
    status, text = get(port, path, **headers)
    assert status == 200, text
    return json.loads(text)


@pytest.fixture(scope="module")
def start(site):
    processes = []

    def started(kind, service, **variables):
        port = free_port()
        program = [sys.executable, "-c", _PROGRAM, kind, service, str(port)]
        env = site.env | variables
        if kind == "proxy":
            options = ["--port", port, "--proxy", "--proxy-port", port := free_port(), "--grace", 0]
            program = [
                Path(sys.executable).with_name("ss-govern"),
                "run",
                service,
                *options,
                "--",
                *program,
            ]
        processes.append(subprocess.Popen([*map(str, program)], env=env))
        wait_until(lambda: get(port)[0] == 200)
        return port, processes[-1]

    yield started
    for process in processes:
        process.terminate()
    for process in processes:
        process.wait()


@pytest.fixture(scope="module", params=["asgi", "wsgi", "proxy"])
def served(request, start):
    """The kind of a service with default settings, which is also its name, and its port."""
    return request.param, start(request.param, request.param)[0]


def call(site, service, **options):
    """Call as a service that copies X-Forwarded-For, as many do."""
    with ssgovern.blocking.connect(site.node.address, **options) as registry:
        governor_of(registry).identify("web")
        if not options:
            wait_until(lambda: bool(registry.get(service)))
        with ssgovern.httpx.blocking_client(registry) as client, ssgovern.lane("gray"):
            return client.get(f"http://{service}/", headers=FORWARDED).json()[:2]


@pytest.mark.parametrize("name", list(INGRESSES)[:-1])
def test_claims_through_an_ingress_are_removed(served, name, tmp_path):
    """Neither a guessed key nor another spelling of the lane helps."""
    with ingress(name, served[1], tmp_path) as port:
        assert ask(port, CLAIMS) == IGNORED
        assert ask(port, CLAIMS | {"ssg-member": "0" * 32}) == IGNORED
        assert ask(port, {"baggage": "SSG%2Elane=gray,a=1"}) == IGNORED


def test_direct_callers_need_no_key(served):
    """That is curl, an older SDK, or a foreign service with OpenTelemetry, also within a mesh."""
    assert ask(served[1], CLAIMS | {"x-forwarded-proto": "http"}) == BELIEVED


def test_members_are_believed_with_forwarding_headers(site, served):
    """The gateway adds X-Forwarded-For, and a proxy passes it on."""
    service, door, proxy = served[0], free_port(), free_port()
    assert call(site, service) == ["gray", "web"]
    site.apply(f"{{kind: entry, service: door, rules: [{{forward: {service}}}]}}")
    gateway = site.start("gateway", "--service", "door", "--port", door, "--concurrency", 1)
    wait_until(lambda: get(door)[0] == 200, gateway.said)
    assert ask(door, CLAIMS)[:2] == ["", "door"]
    assert ask(door, {}, "/?g=1")[:2] == ["gray", "door"]
    gateway.end()
    sidecar = site.start("proxy", "--service", "web", "--listen-port", proxy).says("can call")
    assert ask(proxy, CLAIMS | FORWARDED | {"host": service})[:2] == ["gray", "web"]
    sidecar.end()


@pytest.mark.parametrize("kind", ["asgi", "wsgi", "proxy"])
def test_an_edge_believes_only_members(site, start, kind, tmp_path):
    """This is the setting for a proxy that leaves no trace. Its opposite believes everybody."""
    with ingress(
        "haproxy", start(kind, f"edge-{kind}", SS_GOVERN_EDGE="true")[0], tmp_path
    ) as port:
        assert ask(port, CLAIMS) == IGNORED
    assert call(site, f"edge-{kind}") == ["gray", "web"]
    assert ask(start(kind, f"in-{kind}", SS_GOVERN_EDGE="false")[0], CLAIMS | FORWARDED) == BELIEVED


@pytest.mark.parametrize(("edge", "direct"), [(None, b"gray admin"), (True, b" ")])
def test_grpc_believes_as_http_does(site, edge, direct):
    """An ingress for gRPC adds X-Forwarded-For too."""

    def handle(_request, _context):
        return f"{ssgovern.current_lane()} {ssgovern.current_caller()}".encode()

    methods = {"Get": grpc.unary_unary_rpc_method_handler(handle)}
    with ssgovern.blocking.connect(site.node.address) as registry, ThreadPoolExecutor(1) as pool:
        gate = ssgovern.grpc.blocking_interceptor(registry, service=f"rpc-{edge}", edge=edge)
        server = grpc.server(pool, [grpc.method_handlers_generic_handler("a.B", methods)], [gate])
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        registry.register(f"rpc-{edge}", host="127.0.0.1", port=port)
        with grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) as plain:
            send = plain.unary_unary("/a.B/Get")
            assert send(b"", metadata=[*CLAIMS.items()]) == direct
            assert send(b"", metadata=[*(CLAIMS | FORWARDED).items()]) == b" "
        with ssgovern.grpc.blocking_channel(f"rpc-{edge}", registry) as own, ssgovern.lane("gray"):
            answer = own.unary_unary("/a.B/Get")(b"", metadata=[*FORWARDED.items()])
        server.stop(0).wait()
    assert answer.decode() == f"gray rpc-{edge}"


def test_members_that_start_while_no_node_answers_are_believed(site, start, tmp_path):
    """Caller and callee both find the cluster's id in their disk caches."""
    own, callers = tmp_path / "own", tmp_path / "callers"
    port, first = start("asgi", "cached", SS_GOVERN_CACHE_DIR=str(own))
    assert call(site, "cached") == call(site, "cached", cache_dir=str(callers)) == ["gray", "web"]
    wait_until(
        lambda: any(b"gray" in file.read_bytes() for file in own.rglob("*") if file.is_file())
    )
    site.node.kill()
    first.kill()
    first.wait()
    program = [sys.executable, "-c", _PROGRAM, "asgi", "cached", str(port)]
    with subprocess.Popen(program, env=site.env | {"SS_GOVERN_CACHE_DIR": str(own)}) as second:
        try:
            wait_until(lambda: get(port)[0] == 200)
            assert call(site, "cached", cache_dir=str(callers)) == ["gray", "web"]
            assert ask(port, CLAIMS | FORWARDED) == IGNORED
        finally:
            second.kill()
            site.node.start()
