"""A process that has just started obeys its rules from the first request, also under gevent."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest
from support.callees import HttpCallee, publish_rules
from support.processes import NodeProcess

from ssgovern.blocking import Registry

FIRST_REQUEST = {
    "wsgi": """
import flask
app = ssgovern.wsgi.govern(flask.Flask("site"), service=SERVICE)
print(app.test_client().get("/").status_code)
""",
    "asgi": """
import asyncio, httpx
from starlette.responses import Response
app = ssgovern.asgi.govern(Response(), service=SERVICE)
client = httpx.AsyncClient(transport=httpx.ASGITransport(app=app))
print(asyncio.run(client.get("http://site/")).status_code)
""",
    "grpc": """
import grpc
from concurrent.futures import ThreadPoolExecutor
methods = {"Get": grpc.unary_unary_rpc_method_handler(lambda request, context: b"")}
server = grpc.server(
    ThreadPoolExecutor(1),
    [grpc.method_handlers_generic_handler("Site", methods)],
    [ssgovern.grpc.blocking_interceptor(service=SERVICE)],
)
channel = grpc.insecure_channel(f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}")
server.start()
code = channel.unary_unary("/Site/Get").future(b"").code()
print(429 if code is grpc.StatusCode.RESOURCE_EXHAUSTED else code)
""",
}


def output_of(program: str, node: NodeProcess) -> str:
    environ = {**os.environ, "SS_GOVERN_SERVER": node.address}
    command = [sys.executable, "-c", program]
    return subprocess.check_output(command, env=environ, text=True, timeout=60.0).strip()


@pytest.mark.parametrize("interface", FIRST_REQUEST)
def test_the_first_request_finds_a_closed_path_closed(
    rules_node: NodeProcess, registry: Registry, service: str, interface: str
) -> None:
    """A worker that replaces another gets requests before it has looked up its rules."""
    publish_rules(registry, f"kind: limit\nservice: {service}\nrules: [{{concurrency: 0}}]")
    program = f"import ssgovern\nSERVICE = {service!r}\n{FIRST_REQUEST[interface]}"
    assert output_of(program, rules_node) == "429"


def test_an_idle_program_under_gevent_gets_its_answers(
    rules_node: NodeProcess, registry: Registry, service: str
) -> None:
    """Nothing but the SDK's own thread wakes this program."""
    callee = HttpCallee("stock", 200)
    registry.register(service, host="127.0.0.1", port=callee.port)
    program = f"""
from gevent import monkey
monkey.patch_all()
import ssgovern
print(ssgovern.requests.session().get("http://{service}/").text)
"""
    try:
        assert output_of(program, rules_node) == "stock"
    finally:
        callee.stop()
