"""Governed clients beside OpenTelemetry's instrumentation and the usual test doubles."""

from __future__ import annotations

import gc
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest
import requests_mock
import responses
import respx
import vcr
from opentelemetry.instrumentation.aiohttp_client import AioHttpClientInstrumentor
from opentelemetry.instrumentation.grpc import GrpcAioInstrumentorClient, GrpcInstrumentorClient
from opentelemetry.instrumentation.httpx import HTTPX2ClientInstrumentor, HTTPXClientInstrumentor
from opentelemetry.instrumentation.requests import RequestsInstrumentor
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind
from support.callees import FACES, Scene
from support.waiting import wait_until

import ssgovern
from ssgovern.sdk.calls.call import FAIR_ATTEMPT_S

INSTRUMENTORS: dict[str, Any] = {
    "httpx": HTTPXClientInstrumentor,
    "httpx-blocking": HTTPXClientInstrumentor,
    "httpx2": HTTPX2ClientInstrumentor,
    "httpx2-blocking": HTTPX2ClientInstrumentor,
    "aiohttp": AioHttpClientInstrumentor,
    "requests": RequestsInstrumentor,
    "grpc": GrpcAioInstrumentorClient,
    "grpc-blocking": GrpcInstrumentorClient,
}
Instrument = Callable[[str], InMemorySpanExporter]


@pytest.fixture
def scene(registry: ssgovern.blocking.Registry, service: str) -> Iterator[Scene]:
    scene = Scene(registry, service, FACES["requests"](registry))
    yield scene
    scene.close()
    if scene.face.is_rpc:
        # The library's thread runs until its last object is collected.
        gc.collect()


@pytest.fixture
def instrument(monkeypatch: pytest.MonkeyPatch) -> Iterator[Instrument]:
    """Return a function that instruments a library in the whole process, and returns the spans."""
    provider, spans = TracerProvider(shutdown_on_exit=False), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(spans))
    # The instrumentor of blocking channels uses only the global provider, which is set for good.
    monkeypatch.setattr("opentelemetry.trace.get_tracer_provider", lambda: provider)
    started = []

    def start(name: str) -> InMemorySpanExporter:
        started.append(INSTRUMENTORS[name]())
        started[-1].instrument(tracer_provider=provider)
        return spans

    yield start
    for instrumentor in started:
        instrumentor.uninstrument()


def traceparent_of(span: Any) -> str:
    context = span.get_span_context()
    return f"00-{context.trace_id:032x}-{context.span_id:016x}-{context.trace_flags:02x}"


@pytest.mark.parametrize(
    ("name", "when"),
    # aiohttp's instrumentor does not reach any session that already exists.
    [(name, when) for name in FACES for when in ("before", "after") if name != "aiohttp"]
    + [("aiohttp", "before")],
)
def test_the_client_span_is_the_callees_parent(
    scene: Scene, instrument: Instrument, name: str, when: str
) -> None:
    """Each call or attempt has one client span, whose ids and flags the callee receives."""
    spans = instrument(name) if when == "before" else None
    scene.reopen(name, **({"idempotent": ["*"]} if "grpc" in name else {}))
    spans = spans or instrument(name)
    callee, own_spans = scene.callee("a", 503), []
    scene.governor.counts.span_sink = own_spans.append
    with ssgovern.lane("gray"):
        assert scene.call("/shop/get")[0] == 503
    assert [observation.headers["service-lane"] for observation in callee.seen] == ["gray"] * 2
    received = {observation.headers["traceparent"] for observation in callee.seen}
    wait_until(lambda: len(spans.get_finished_spans()) >= len(received))
    finished = spans.get_finished_spans()
    assert sorted(map(traceparent_of, finished)) == sorted(received)
    assert {span.kind for span in finished} == {SpanKind.CLIENT}
    assert not own_spans
    if not scene.face.is_rpc:
        assert finished[0].attributes["http.url"] == f"http://{scene.service}/shop/get"


@pytest.mark.parametrize("name", ["grpc", "grpc-blocking"])
def test_an_instrumented_stream_holds_its_place(
    scene: Scene, instrument: Instrument, name: str
) -> None:
    """A stream that instrumentation has wrapped fills a bulkhead until it ends, and has a span."""
    spans, channel, face = instrument(name), scene.reopen(name), scene.face
    callee = scene.callee("a")
    scene.rules(limit="{at: caller, concurrency: 1}")
    start = channel.unary_stream("/shop/stream")
    rpc = start(b"") if face.loop is None else face.loop.call_sync(lambda: start(b""))

    def read() -> bytes:
        return next(rpc, b"") if face.loop is None else face.run(rpc.read()) or b""

    assert (read(), scene.in_flight()) == (b"a", 1)
    callee.go.set()
    assert (read(), read()) == (b"b", b"")
    wait_until(lambda: scene.in_flight() == 0)
    [span] = spans.get_finished_spans()
    assert callee.seen[0].headers["traceparent"] == traceparent_of(span)


def test_a_cancelled_instrumented_rpc_is_no_answer(scene: Scene, instrument: Instrument) -> None:
    """Under interceptors too, an RPC that its caller cancels counts against a hung instance."""
    instrument("grpc")
    get = scene.reopen("grpc").unary_unary("/shop/get")
    callees, loop = (scene.callee("a", "hang"), scene.callee("b", "hang")), scene.face.loop
    scene.rules(breaker="{open-when: {in-a-row: 1}}")
    rpc = loop.call_sync(lambda: get(b""))
    wait_until(lambda: any(callee.seen for callee in callees))
    threading.Timer(2 * FAIR_ATTEMPT_S, loop.call_sync, [rpc.cancel]).start()
    wait_until(lambda: len(scene.governor.state().ejected) == 1)


def test_an_instrumented_future_answers(scene: Scene, instrument: Instrument) -> None:
    """Futures and streamed requests work on an instrumented blocking channel."""
    instrument("grpc-blocking")
    channel = scene.reopen("grpc-blocking")
    scene.callee("a")
    assert channel.unary_unary("/shop/get").future(b"").result() == b"a"
    assert channel.stream_unary("/shop/put")(iter([b"1", b"7"])) == b"a"
    both = channel.stream_stream("/shop/both")(iter([b"17"]))
    assert (list(both), both.code()) == ([b"a"], grpc.StatusCode.OK)


@pytest.mark.parametrize("name", ["httpx", "httpx-blocking"])
@pytest.mark.parametrize("using", ["httpcore", "httpx"])
def test_respx_gets_the_call(scene: Scene, name: str, using: str) -> None:
    """A route for the service's URL answers, also once a connection to an instance is open."""
    real = scene.callee("real")
    scene.reopen(name)
    scene.call()
    with respx.mock(using=using) as router:
        router.post(f"http://{scene.service}/post", content=b"17").respond(201, text="mock")
        assert scene.call("/post", body=b"17") == (201, b"mock")
    assert len(real.seen) == 1


@pytest.mark.parametrize("stream", [False, True])
def test_mocks_of_requests_get_the_call(scene: Scene, stream: bool) -> None:
    """`responses` and requests-mock answer for the service's URL, patched in or mounted."""
    real, session, url = scene.callee("real"), scene.face.client, f"http://{scene.service}/17"
    with responses.RequestsMock() as mock:
        mock.delete(url, body="responses")
        assert session.delete(url, stream=stream, timeout=50.0).text == "responses"
    with requests_mock.Mocker() as mocker:
        mocker.delete(url, text="patched")
        assert session.delete(url, stream=stream).text == "patched"
    session.mount("http://", adapter := requests_mock.Adapter())
    adapter.register_uri("DELETE", url, text="mounted")
    assert session.delete(url, stream=stream, timeout=50.0).text == "mounted"
    assert not real.seen


@pytest.mark.parametrize("name", ["httpx", "httpx2-blocking", "aiohttp", "requests"])
def test_a_cassette_is_recorded_and_played(scene: Scene, name: str, tmp_path: Path) -> None:
    """vcrpy records a call to one instance, and plays it when another instance has replaced it."""
    first, cassette = scene.callee("first"), str(tmp_path / "calls.yaml")
    scene.reopen(name)
    # With requests, vcrpy works below the choice of the instance, and sees its address.
    matching = {"match_on": ["method", "path"]} if name == "requests" else {}
    with vcr.use_cassette(cassette, **matching):
        assert scene.call() == (200, b"first")
    second = scene.callee("second")
    first.registration.deregister(wait=True)
    with vcr.use_cassette(cassette, record_mode="none", **matching):
        assert scene.call() == (200, b"first")
    assert (len(first.seen), second.seen) == (1, [])
