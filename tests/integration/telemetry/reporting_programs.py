"""The programs of `test_reporter.py`: `python reporting_programs.py NAME NODE ARGUMENT...`."""

from __future__ import annotations

import asyncio
import json
import logging
import multiprocessing
import random
import sys
import threading
import time
from pathlib import Path
from typing import Any
from wsgiref.util import setup_testing_defaults

import ssgovern
from ssgovern.sdk.calls.records.counts import CallCounts


def hop(node: str, service: str, port: str, callee: str, otlp: str = "") -> None:
    """Serve `/MODE` by logging and calling `callee`. The last hop fails or blocks if asked to."""
    import uvicorn

    logging.basicConfig()
    log, http = logging.getLogger(service), ssgovern.httpx.client()

    async def app(scope: Any, _receive: Any, send: Any) -> None:
        if scope["type"] != "http":
            return
        path = scope["path"]
        log.info("%s begins %s", service, path)
        log.warning("%s serves %s", service, path)
        if callee:
            await http.get(f"http://{callee}/ok")
            if path != "/ok":
                await http.post(f"http://ann:hunter2@{callee}{path}?key=hunter2")
        elif path == "/fail":
            raise LookupError("out of stock")
        elif path == "/slow":
            time.sleep(1.1)  # Blocks the loop, to cause lag.
        trace_id = ssgovern.current_trace_id().encode()
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": trace_id})

    served = _instrumented(app, http, service, otlp) if otlp else app
    served = ssgovern.asgi.govern(
        served, service=service, port=int(port), addresses=node, version="v1"
    )
    uvicorn.run(served, port=int(port), log_level="warning")


def _instrumented(app: Any, http: Any, service: str, otlp: str) -> Any:
    from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
    from opentelemetry.instrumentation.asgi import OpenTelemetryMiddleware
    from opentelemetry.instrumentation.httpx import HTTPXClientInstrumentor
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import SimpleSpanProcessor

    provider = TracerProvider(resource=Resource.create({"service.name": service}))
    provider.add_span_processor(SimpleSpanProcessor(OTLPSpanExporter(f"{otlp}/v1/traces")))
    HTTPXClientInstrumentor.instrument_client(http, tracer_provider=provider)
    return OpenTelemetryMiddleware(app, tracer_provider=provider, exclude_spans=["send", "receive"])


def busy(node: str, service: str, folder: str) -> None:
    """Serve requests in this process and a forked one until `stop` exists; log each duration."""
    durations: list[float] = []
    add = CallCounts.add

    def logged(counts: CallCounts, key: Any, duration_s: float) -> None:
        durations.append(duration_s)
        add(counts, key, duration_s)

    CallCounts.add = logged  # type: ignore[assignment,method-assign]
    request = _requester(node, service)

    def work(name: str, calls: int) -> None:
        del durations[calls:]
        while not Path(folder, "stop").exists():
            request()
            calls += 1
        Path(folder, name).write_text(json.dumps({"calls": calls, "durations": durations}))

    for _ in range(20):
        request()
    child = multiprocessing.get_context("fork").Process(target=work, args=("child", 0))
    child.start()
    work("parent", 20)
    child.join()


def brief(node: str, service: str, ca: str = "") -> None:
    """Serve a request for each line of input, then exit at once. Print the names of its threads."""
    request = _requester(node, service, tls=ca or False)
    for _ in sys.stdin:
        request()
    print([thread.name for thread in threading.enumerate()])


def closing(node: str) -> None:
    """Close its own client, then wait until the reporter's thread has ended."""

    async def run() -> None:
        async with (
            ssgovern.connect(node, client_name="job") as registry,
            ssgovern.httpx.client(registry) as http,
        ):
            await http.get("http://stock/ok")

    asyncio.run(run())
    for thread in threading.enumerate():
        if thread.name == "ssgovern reporter":
            thread.join()


def _requester(node: str, service: str, **options: Any) -> Any:
    def app(_environ: Any, start_response: Any) -> list[bytes]:
        time.sleep(random.lognormvariate(-5.5, 0.8))
        start_response("200 OK", [])
        return [b""]

    governed = ssgovern.wsgi.govern(app, service=service, addresses=node, **options)

    def request() -> None:
        environ: dict[str, Any] = {}
        setup_testing_defaults(environ)
        body = governed(environ, lambda *_: None)
        list(body)
        getattr(body, "close", lambda: None)()

    return request


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
