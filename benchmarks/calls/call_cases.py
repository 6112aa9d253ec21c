"""Governed calls: the processor time that three rules add to a client and to an ASGI application.

Clients send real requests to a server in another process. Short batches with and without the hook
alternate, and the figure is the median of their differences. OpenTelemetry is measured afterwards,
because a governed call looks for its current span once it has been imported.
"""

import asyncio
import statistics
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from functools import partial
from typing import Any

import ssgovern
from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import HOST, free_port, running
from benchmarks.harness.load import LoadError
from benchmarks.harness.ours import OurServer
from benchmarks.harness.report import Figure, Result
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.sdk.calls.governor import governor_of

Once = Callable[[], Awaitable[object]]

_BATCH = 20
_RATIO_MAX = 0.5
"""The target: our cost as a share of that of OpenTelemetry's instrumentation in the same run."""
_PATH, _HEADERS = "/orders/17", {"x-user": "42"}
_CALLER_RULES = {
    "route": "{match: {headers: {x-user: '*'}}, to: {version: v1}}",
    "call": "{timeout: 800ms}",
    "limit": "{at: caller, rate: 1000000/s}",
}
_CALLEE_RULES = {
    "limit": "{rate: 1000000/s}, {concurrency: 1000},"
    "{match: {method: POST, path: /orders}, by: ['header:x-user'], rate: 5/s}"
}
_SCOPE = {
    "type": "http",
    "http_version": "1.1",
    "method": "GET",
    "scheme": "http",
    "path": _PATH,
    "root_path": "",
    "query_string": b"",
    "client": (HOST, 1),
    "server": (HOST, 2),
    "headers": [
        (b"host", b"stock"),
        (b"accept", b"*/*"),
        (b"user-agent", b"python-httpx"),
        (b"x-user", b"42"),
        (b"traceparent", b"00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00"),
        (b"ssg-caller", b"web"),
        (b"ssg-timeout", b"800"),
    ],
}


async def calls(bench: Bench) -> list[Result]:
    """One call at a time, on one connection."""
    port, callee_port = free_port(), free_port()
    node = [sys.executable, "-m", "ssgovern.cli.main", "server", "--data-dir", "data"]
    callee = [sys.executable, "-c", _CALLEE, HOST, str(callee_port)]
    async with (
        running([*node, "--listen-port", str(port)], bench.place(OURS)) as process,
        running(callee, bench.place("callee")),
        AsyncExitStack() as stack,
    ):
        await process.until_serving(OurServer(process, port).open)
        registry = await stack.enter_async_context(ssgovern.connect(f"{HOST}:{port}"))
        await registry.register("orders", host=HOST, port=callee_port, version="v1")
        for service, rules in (("orders", _CALLER_RULES), ("stock", _CALLEE_RULES)):
            for kind, listed in rules.items():
                text = f"kind: {kind}\nservice: {service}\nrules: [{listed}]"
                await registry.configuration.publish(check_text(text).name.item, text)

        batches = 150 if bench.quick else 500 * bench.rounds
        direct = f"http://localhost:{callee_port}{_PATH}"
        subjects = partial(_subjects, stack)
        plain = await subjects(direct, lambda _, make: make())
        governed = await subjects(f"http://orders{_PATH}", _governing(registry))
        governor = governor_of(registry)
        await governor.load_guard("stock")
        ours = {name: await _added(plain[name], governed[name], batches) for name in plain}
        if len(governor.state().limits) != 4 or any(x.rejected for x in governor.state().limits):
            raise LoadError(f"the rules were not in force as intended: {governor.state()}")
        traced = await subjects(direct, _tracing())
        theirs = {name: await _added(plain[name], traced[name], batches // 5) for name in plain}
    return [
        Result(
            f"processor time that a governed call with three rules adds to {name}",
            {OURS: Figure(ours[name][0], "s"), "OpenTelemetry": Figure(theirs[name][0], "s")},
            wanted=f"≤ {_RATIO_MAX} × OpenTelemetry",
            met=ours[name][0] <= _RATIO_MAX * theirs[name][0],
            notes=[
                f"{ours[name][0] * 1e6:+.1f} µs on {ours[name][1] * 1e6:.1f} µs",
                "OpenTelemetry records metrics, samples 1 % and exports nothing",
            ],
        )
        for name in plain
    ]


async def _added(plain: Once, hooked: Once, batches: int) -> tuple[float, float]:
    """Return the seconds that the hook adds to a call, and those of a call without it."""
    taken: dict[Once, list[float]] = {plain: [], hooked: []}
    for number in range(batches):
        # Calls that never wait would keep the loop from sending the session's heartbeats.
        await asyncio.sleep(0)
        for once in (plain, hooked) if number % 2 else (hooked, plain):
            began_s = time.process_time()
            for _ in range(_BATCH):
                await once()
            taken[once].append((time.process_time() - began_s) / _BATCH)
    differences = [after - before for before, after in zip(*taken.values(), strict=True)]
    return statistics.median(differences), statistics.median(taken[plain])


async def _subjects(stack: AsyncExitStack, url: str, hook: Callable[..., Any]) -> dict[str, Once]:
    """Return one call for each row. `hook` makes the client or application, given its class."""
    import aiohttp
    import httpx
    import requests

    client = await stack.enter_async_context(hook("httpx", httpx.AsyncClient))
    blocking = stack.enter_context(hook("blocking httpx", httpx.Client))
    session = await stack.enter_async_context(hook("aiohttp", aiohttp.ClientSession))
    of_requests = stack.enter_context(hook("requests", requests.Session))
    # Reading the environment costs more than a call, and more for some hosts than for others.
    of_requests.trust_env = False
    app = hook("ASGI", lambda: _application)

    async def with_httpx() -> None:
        (await client.get(url, headers=_HEADERS)).raise_for_status()

    async def with_blocking(client: Any, **options: float) -> None:
        client.get(url, headers=_HEADERS, **options).raise_for_status()

    async def with_aiohttp() -> None:
        async with session.get(url, headers=_HEADERS, raise_for_status=True) as response:
            await response.read()

    return {
        "httpx": with_httpx,
        "blocking httpx": partial(with_blocking, blocking),
        "aiohttp": with_aiohttp,
        # The other libraries have a default time-out. Without one, a socket is cheaper.
        "requests": partial(with_blocking, of_requests, timeout=5.0),
        "ASGI": lambda: app(dict(_SCOPE), _ignore, _ignore),
    }


def _governing(registry: ssgovern.Registry) -> Callable[..., Any]:
    def hook(name: str, make: Any) -> Any:
        if name == "ASGI":
            return ssgovern.asgi.govern(make(), registry, service="stock", port=1)
        clients: dict[str, Callable[..., Any]] = {
            "httpx": ssgovern.httpx.client,
            "blocking httpx": ssgovern.httpx.blocking_client,
            "aiohttp": ssgovern.aiohttp.session,
            "requests": ssgovern.requests.session,
        }
        return clients[name](registry)

    return hook


def _tracing() -> Callable[..., Any]:
    from opentelemetry.instrumentation.aiohttp_client import create_trace_config
    from opentelemetry.instrumentation.asgi import OpenTelemetryMiddleware
    from opentelemetry.instrumentation.httpx import HTTPXClientInstrumentor
    from opentelemetry.instrumentation.requests import RequestsInstrumentor
    from opentelemetry.sdk.metrics import MeterProvider
    from opentelemetry.sdk.metrics.export import InMemoryMetricReader
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.sampling import ParentBasedTraceIdRatio

    providers: dict[str, Any] = {
        "tracer_provider": TracerProvider(ParentBasedTraceIdRatio(0.01)),
        "meter_provider": MeterProvider([InMemoryMetricReader()]),
    }

    def hook(name: str, make: Any) -> Any:
        if name == "ASGI":
            return OpenTelemetryMiddleware(make(), exclude_spans=["receive", "send"], **providers)
        if name == "aiohttp":
            return make(trace_configs=[create_trace_config(**providers)])
        if name == "requests":
            # This instrumentor changes the class, so keep its method for this session alone.
            RequestsInstrumentor().instrument(**providers)
            traced = type("Traced", (make,), {"send": make.send})
            RequestsInstrumentor().uninstrument()
            return traced()
        client = make()
        HTTPXClientInstrumentor.instrument_client(client, **providers)
        return client

    return hook


async def _application(_scope: Any, _receive: Any, send: Any) -> None:
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": b"ok"})


async def _ignore(*_: object) -> None:
    return None


_CALLEE = """
import socket, sys, threading

def serve(connection):
    while connection.recv(65536):
        connection.sendall(b"HTTP/1.1 200 OK\\r\\ncontent-length: 2\\r\\n\\r\\nok")

server = socket.create_server((sys.argv[1], int(sys.argv[2])))
while True:
    threading.Thread(target=serve, args=server.accept()[:1], daemon=True).start()
"""

CASES = [Case("calls", calls)]
