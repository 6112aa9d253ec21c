"""A governed application remains the application that it was, and knows its client."""

from __future__ import annotations

import copy
import inspect
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from typing import Any
from unittest import mock

import flask
import pytest
from fastapi import Depends, FastAPI
from fastapi.testclient import TestClient
from support.callees import publish_rules
from support.waiting import wait_until

import ssgovern
from ssgovern.sdk.calls.governor import governor_of
from ssgovern.sdk.client.registrations.listening_sockets import listening_sockets
from ssgovern.sdk.hooks.forwarded import TrustedProxies

GRAY = {"baggage": "ssg.lane=gray"}


@pytest.fixture(autouse=True)
def _offline(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("SS_GOVERN_OFFLINE", "1")
    yield
    governor_of().close()
    governor_of().counts.drain()


def test_a_governed_fastapi_is_the_original() -> None:
    """Assignments, patches, decorators and mounts after the line reach the application."""

    def user() -> str:
        return "real"

    original = FastAPI()
    app = ssgovern.asgi.govern(original, service="web", port=8000)
    dependency = Depends(user)
    app.get("/me")(lambda name=dependency: name)
    app.get("/lane")(ssgovern.current_lane)
    assert isinstance(app, FastAPI)
    assert isinstance(app, ssgovern.asgi.Governed)
    assert {app, copy.copy(app)} == {original}
    assert (vars(app), dir(app)) == (vars(original), dir(original))
    with TestClient(app) as client:
        with mock.patch.object(app, "dependency_overrides", {user: lambda: "fake"}):
            assert client.get("/me").json() == "fake"
        assert client.get("/me").json() == "real"
        app.openapi = lambda: {"own": True}
        assert client.get("/openapi.json").json() == {"own": True}
    del app.openapi
    assert "openapi" not in vars(original)
    parent = FastAPI()
    parent.mount("/web", app)
    assert TestClient(parent).get("/web/lane", headers=GRAY).json() == "gray"
    assert parent.url_path_for("current_lane") == "/web/lane"


def test_servers_see_how_to_call_a_governed_function() -> None:
    """A plain function that returns an awaitable is not mistaken for an ASGI 2 application."""
    app = ssgovern.asgi.govern(lambda *arguments: FastAPI()(*arguments), service="web")
    assert not inspect.isfunction(app)
    assert inspect.iscoroutinefunction(app.__call__)


def test_a_flask_is_governed_in_place() -> None:
    """Flask's own ways to serve itself, such as its test client, are governed too."""
    original = flask.Flask(__name__)
    app = ssgovern.wsgi.govern(original, service="web", port=8000)
    app.get("/")(ssgovern.current_lane)
    assert app is original
    assert app.test_client().get("/", headers=GRAY).text == "gray"


def test_a_written_body_ends_the_deadline() -> None:
    """WSGI's `write` sends the head, after which the caller's time-out no longer applies."""
    left = []

    def stream(_environ: Any, start_response: Any) -> list[bytes]:
        write = start_response("200 OK", [])
        left.append(ssgovern.time_left() is not None)
        write(b"first")
        left.append(ssgovern.time_left() is not None)
        return []

    app = ssgovern.wsgi.govern(stream, service="web")
    app({"REQUEST_METHOD": "GET", "HTTP_SSG_TIMEOUT": "50000"}, lambda *_: len)
    assert left == [True, False]


INSTRUMENTED = """
import sys, flask, fastapi, ssgovern
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path
from fastapi.testclient import TestClient
from opentelemetry import trace
from opentelemetry.instrumentation.django import DjangoInstrumentor
from opentelemetry.instrumentation.fastapi import FastAPIInstrumentor
from opentelemetry.instrumentation.flask import FlaskInstrumentor
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from ssgovern.sdk.calls.governor import governor_of
from werkzeug.test import Client

theirs, ours, provider = InMemorySpanExporter(), [], TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(theirs))
trace.set_tracer_provider(provider)
governor_of().counts.span_sink = ours.append
governor_of().counts.sample_share = 1.0

def answer():
    return f"{ssgovern.current_lane()} {ssgovern.current_trace_id()}"

def check(name, client):
    response = client.get("/", headers={"baggage": "ssg.lane=gray"})
    text = response.text.strip('"')
    response.close()
    spans = [each for each in theirs.get_finished_spans() if each.kind is trace.SpanKind.SERVER]
    assert [f"gray {each.context.trace_id:032x}" for each in spans] == [text], (name, spans, text)
    assert not ours, (name, ours)
    theirs.clear()

for make, instrument, govern, client in [
    (fastapi.FastAPI, FastAPIInstrumentor.instrument_app, ssgovern.asgi.govern, TestClient),
    (lambda: flask.Flask("web"), FlaskInstrumentor().instrument_app, ssgovern.wsgi.govern, Client),
]:
    for is_before in (True, False):
        app = make()
        app.get("/")(answer)
        if is_before:
            instrument(app)
        app = govern(app, service="web")
        if not is_before:
            instrument(app)
        check((app, is_before), client(app))

urlpatterns = [path("", lambda request: HttpResponse(answer()))]
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], MIDDLEWARE=[])
DjangoInstrumentor().instrument()
check("Django", Client(ssgovern.wsgi.govern(get_wsgi_application(), service="web")))
from django.core.asgi import get_asgi_application
check("Django, ASGI", TestClient(ssgovern.asgi.govern(get_asgi_application(), service="web")))
"""


def test_opentelemetry_instruments_a_governed_application() -> None:
    """Instrumented before or after the line, a request has one server span, and its context."""
    done = subprocess.run(
        [sys.executable, "-c", INSTRUMENTED], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize(
    ("peer", "header", "client"),
    [
        ("10.0.0.1", "192.0.2.7", "192.0.2.7"),
        ("10.0.0.1", "forged, 192.0.2.7, 10.0.0.2", "192.0.2.7"),
        ("192.0.2.9", "forged", "192.0.2.9"),
        ("::ffff:10.0.0.1", "192.0.2.7:5123", "192.0.2.7"),
        ("", "[2001:db8::1]:443", "2001:db8::1"),
        ("10.0.0.1", "2001:db8::1", "2001:db8::1"),
        ("10.0.0.1", "forged,", "10.0.0.1"),
        ("10.0.0.1", None, "10.0.0.1"),
    ],
)
def test_only_trusted_proxies_name_the_client(peer: str, header: str | None, client: str) -> None:
    """The client is the nearest address that no trusted proxy has."""
    assert TrustedProxies(["10.0.0.0/8"]).client(peer, header) == client


def test_a_mistyped_proxy_is_rejected() -> None:
    """A proxy that is no address fails at the line, not silently at each request."""
    with pytest.raises(ssgovern.InvalidArgumentError, match="proxies: 'nginx'"):
        ssgovern.wsgi.govern(flask.Flask(__name__), service="web", proxies=["nginx"])


@pytest.mark.parametrize("interface", ["asgi", "wsgi"])
def test_a_limit_by_ip_tells_clients_behind_a_proxy_apart(
    rules_node: Any,
    registry: ssgovern.blocking.Registry,
    service: str,
    interface: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """With `proxies`, each forwarded address has a rate of its own."""
    monkeypatch.delenv("SS_GOVERN_OFFLINE")
    publish_rules(registry, f"kind: limit\nservice: {service}\nrules: [{{rate: 1/h, by: ip}}]")
    app: Any = FastAPI() if interface == "asgi" else flask.Flask(__name__)
    app.get("/")(lambda: "ok")
    govern = getattr(ssgovern, interface).govern
    app = govern(app, service=service, addresses=rules_node.address, proxies=["127.0.0.1"])
    client = TestClient(app, client=("127.0.0.1", 1)) if interface == "asgi" else app.test_client()
    governor_of().guard(service)
    wait_until(lambda: bool(governor_of().state().limits))
    statuses = [
        client.get("/", headers={"x-forwarded-for": forwarded_for}).status_code
        for forwarded_for in ("192.0.2.1", "192.0.2.2", "192.0.2.3, 192.0.2.1")
    ]
    assert statuses == [200, 200, 429]


def test_looking_for_the_port_leaves_sockets_blocking() -> None:
    """A default time-out does not make the search turn the program's sockets non-blocking."""
    with socket.socket() as own:
        socket.setdefaulttimeout(5.0)
        try:
            listening_sockets()
        finally:
            socket.setdefaulttimeout(None)
        assert os.get_blocking(own.fileno())


CHUNKED = """
import ssgovern
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from werkzeug.test import Client

urlpatterns = []
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], MIDDLEWARE=[])
for service in ("sized", "chunked"):
    client = Client(ssgovern.wsgi.govern(get_wsgi_application(), service=service))
    lost = {"HTTP_TRANSFER_ENCODING": "chunked", "CONTENT_LENGTH": ""}
    for _ in range(2):
        client.post("/", data="a=1", environ_overrides=lost if service == "chunked" else {})
"""


def test_a_body_that_django_reads_as_empty_is_reported_once() -> None:
    """Django ignores a chunked body under WSGI, and the view answers as if none was sent."""
    done = subprocess.run(
        [sys.executable, "-c", CHUNKED], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    warnings = [line for line in done.stderr.splitlines() if "without Content-Length" in line]
    assert [warning.split()[0] for warning in warnings] == ["chunked"]


@pytest.mark.parametrize("interface", ["asgi", "wsgi"])
@pytest.mark.parametrize("options", [{}, {"edge": True}, {"edge": False}], ids=str)
def test_an_edge_ignores_the_claims_of_a_direct_request(
    rules_node: Any,
    interface: str,
    options: dict[str, bool],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Other services believe a request from a private address that no proxy has forwarded."""
    monkeypatch.delenv("SS_GOVERN_OFFLINE")
    app: Any = FastAPI() if interface == "asgi" else flask.Flask(__name__)
    app.get("/")(lambda: ssgovern.current_lane() + ssgovern.current_caller())
    govern = getattr(ssgovern, interface).govern
    app = govern(app, service="web", addresses=rules_node.address, **options)
    client = TestClient(app) if interface == "asgi" else app.test_client()
    for headers, claimed in (
        ({"baggage": "a=b"}, ""),
        (GRAY | {"ssg-caller": "shop"}, "grayshop"),
        (GRAY, "gray"),
        ({"service-lane": "gray"}, "gray"),
    ):
        believed = client.get("/", headers=headers).text.strip('"')
        assert believed == ("" if options.get("edge") else claimed)
