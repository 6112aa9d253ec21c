"""A Python service marks a failure, and a caller's own limit is no failure of its callee."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import httpx
import pytest
from fastapi import FastAPI
from fastapi.responses import JSONResponse
from flask import Flask
from support.call_cores import Ruled

from ssgovern.failures import mark_failed
from ssgovern.sdk.calls.records.counts import CallSpan
from ssgovern.sdk.hooks import asgi_middleware, wsgi_middleware
from ssgovern.sdk.hooks.header_trust import HeaderTrustPolicy
from ssgovern.sdk.telemetry import messages
from ssgovern.wire.pb import telemetry_pb2 as pb


def _act(action: str) -> dict[str, int]:
    if action == "fail":
        raise ConnectionError("secret")
    return {"code": 0}


def _flask(core: Ruled, path: str) -> httpx.Response:
    app = Flask("orders")
    app.get("/<action>")(_act)

    @app.errorhandler(ConnectionError)
    def on_error(error: Exception) -> dict[str, int]:
        mark_failed(error)
        return {"code": 500}

    transport = httpx.WSGITransport(lambda *call: wsgi_middleware.serve(core.guard, app, *call))
    return httpx.Client(transport=transport).get(f"http://orders{path}")


def _fastapi(core: Ruled, path: str) -> httpx.Response:
    app = FastAPI()
    app.get("/{action}")(_act)

    @app.exception_handler(ConnectionError)
    def on_error(_request: object, error: Exception) -> JSONResponse:
        mark_failed(error)
        return JSONResponse({"code": 500})

    async def load_guard(*_: object, **__: object) -> object:
        return core.guard

    served: Any = SimpleNamespace(
        governor=SimpleNamespace(load_guard=load_guard), name="", group=""
    )
    served.proxies, served.claims, served.has_other_spans = None, HeaderTrustPolicy(), False
    transport = httpx.ASGITransport(lambda *call: asgi_middleware.serve(served, app, *call))
    return asyncio.run(httpx.AsyncClient(transport=transport).get(f"http://orders{path}"))


def _reported(core: Ruled, spans: list[CallSpan]) -> pb.TelemetryReport:
    report = pb.TelemetryReport()
    for series in core.counts.drain():
        messages.add_calls(report, 0, messages.kind_of(series), series.cells)
    for span in spans:
        messages.add_span(report, span)
    return report


@pytest.mark.parametrize("get", [_flask, _fastapi])
def test_a_marked_request_fails_and_keeps_its_response(get: Any) -> None:
    """The header names neither class nor message, and the next request is not marked."""
    core, spans = Ruled(), list[CallSpan]()
    core.counts.span_sink, core.counts.sample_share = spans.append, 0
    failed, good = get(core, "/fail"), get(core, "/good")
    assert (failed.status_code, failed.json()) == (200, {"code": 500})
    assert (failed.headers["ssg-failed"], good.headers.get("ssg-failed")) == ("2", None)
    report = _reported(core, spans)
    assert [(calls.status_class, calls.is_marked) for calls in report.calls] == [
        (2, True),
        (2, False),
    ]
    assert [(span.failed, span.attributes["error.type"]) for span in report.spans] == [
        (True, "ConnectionError")
    ]


def test_a_mark_outside_a_request_does_nothing() -> None:
    """Requests copy nothing from the context that all code outside of them shares."""
    mark_failed()
    assert "ssg-failed" not in _flask(Ruled(), "/good").headers


def test_a_call_that_its_callers_limit_refuses_is_no_error() -> None:
    """Regression: a gateway's limit raised the error alarm of a healthy service."""
    core, spans = Ruled(limit="{at: caller, concurrency: 0}"), list[CallSpan]()
    core.counts.span_sink, core.counts.sample_share = spans.append, 1
    assert core.call() == "!limit"
    report = _reported(core, spans)
    assert ([calls.status_class for calls in report.calls], report.spans[0].failed) == ([4], False)
