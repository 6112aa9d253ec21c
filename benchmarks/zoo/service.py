"""One instance in the zoo: `python -m benchmarks.zoo.service SERVICE RELEASE VERSION PORT`.

The version `v1` is sound. A call that is served as it should be gets the body `right`.
"""

from __future__ import annotations

import asyncio
import logging
import os
import random
import sqlite3
import sys
import time
from pathlib import Path
from typing import Any

import uvicorn

import ssgovern

_logger = logging.getLogger("zoo")
_RIGHT, _HIDDEN = (200, b"right"), (200, b'{"code":500}')
_LATE = 200, b"late"


class Instance:
    """An ASGI application that behaves as its release does."""

    def __init__(self, service: str, release: str, version: str) -> None:
        self._service = service
        self._change = "" if version == "v1" else release
        self._database = sqlite3.connect(":memory:")
        self._calls, self._first_s = 0, 0.0
        self._script, self._item = f"/{version}.js", None
        self._release, self._cached = release, set[int]()
        self._http: Any = None
        if release == "shared-item":
            registry = ssgovern.blocking.connect(client_name=service)
            registry.open()
            self._item = registry.config("shared.json")

    async def __call__(self, scope: Any, _receive: Any, send: Any) -> None:
        if scope["type"] != "http":
            return
        status, body = await self._answer(scope["method"], scope["path"])
        length = len(body) + 100 * (self._change == "cut-off")
        headers = [(b"content-length", b"%d" % length)]
        await send({"type": "http.response.start", "status": status, "headers": headers})
        await send({"type": "http.response.body", "body": body})

    async def _answer(self, method: str, path: str) -> tuple[int, bytes]:
        if self._service.endswith("-caller"):
            return await self._as_caller(path)
        if self._release == "cold-cache":
            if self._change and (key := hash(path) % 50) not in self._cached:
                self._cached.add(key)
                await asyncio.sleep(0.15)
            return _RIGHT
        if method == "POST":
            return (403, b"") if self._change else _RIGHT
        if path == "/page":
            return 200, self._script.encode()
        if path.endswith(".js"):
            return _RIGHT if path == self._script else (404, b"")
        if self._item and self._item.value["breaks"] == self._service and random.random() < 0.5:
            return 500, b""
        if path == "/export":
            await asyncio.sleep(0.1 if self._change == "slow-route" else 0.02)
            answers = {"rare-route": (500, b""), "lost-route": (404, b""), "slow-route": _LATE}
            return answers.get(self._change, _RIGHT)
        if path == "/poll":
            await asyncio.sleep(30)
        if path in ("/poll", "/new"):
            return _RIGHT if self._change else (404, b"right")
        if not path.startswith("/items/"):
            return 404, b"right"
        self._calls += 1
        self._first_s = self._first_s or time.monotonic()
        await asyncio.sleep(random.uniform(0.02, 0.2))
        try:
            async with ssgovern.guard("database", "SELECT"):
                is_down = Path(f"{self._service}.outage").exists() or self._change == "hides-sql"
                self._database.execute("select * from missing" if is_down else "select 1")
        except sqlite3.OperationalError:
            if self._change == "hides-sql":
                return _HIDDEN
            _logger.exception("the query failed")
            return 500, b"right"
        cache = Path(f"{self._service}.cache")
        if self._change == "spoils":
            cache.touch()
        if cache.exists() and time.time() < cache.stat().st_mtime + 5 and random.random() < 0.4:
            return 500, b""
        return await self._changed(int(path.removeprefix("/items/"))) or _RIGHT

    async def _as_caller(self, path: str) -> tuple[int, bytes]:
        """Call the released service, and fail if its answer has changed."""
        callee = self._service.removesuffix("-caller")
        self._http = self._http or ssgovern.aiohttp.session()
        async with self._http.get(f"http://{callee}{path}") as answer:
            if await answer.read() != b"right":
                return 500, b""
        failing = 0.5 if self._change or Path(f"{self._service}.outage").exists() else 0.0
        if self._release == "caller-noisy":
            failing = 0.3 if time.time() % 130 < 20 else 0.03
        return (500, b"right") if random.random() < failing else _RIGHT

    async def _changed(self, item: int) -> tuple[int, bytes] | None:
        """Do what the new version does differently."""
        change = self._change
        pauses_s = {"slow": 0.15, "trips-breaker": 1.2, "hangs": 3600, "deadlocks": 3600}
        if change in pauses_s:
            await asyncio.sleep(pauses_s[change])
            return _LATE
        if change == "cold-start" and time.monotonic() < self._first_s + 10:
            await asyncio.sleep(0.5)
        elif change == "chatty":
            for step in range(5):
                _logger.info("step %d of item %d went without error", step, item)
        elif change == "logs-error":
            _logger.error("cannot serve item %d", item)
        elif change == "marks-span":
            from opentelemetry import trace

            trace.get_current_span().set_status(trace.StatusCode.ERROR)
        elif change == "crashes" and self._calls > 20:
            os._exit(1)
        answers = {
            "fails": (500, b""),
            "one-route": (500, b"") if item % 5 == 0 else None,
            "wears-out": (503, b"") if self._calls >= 60 else None,
            **dict.fromkeys(
                ("in-place-bad", "deployed-bad", "unrolled-bad", "otel-bad"),
                (500, b"") if item % 2 else None,
            ),
            **dict.fromkeys(
                ("caller-broken", "caller-unrolled"), None if item % 3 else (200, b"renamed")
            ),
            "wrong-path": (404, b""),
            "wrong-key": (401, b"") if item % 2 else None,
            "logs-error": _HIDDEN,
            "marks-span": _HIDDEN,
            "wrong-price": (200, b"0.00"),
            "redirects": (302, b""),
            "logs-out": (302, b"") if item % 5 < 2 else None,
            "caches": (304, b"") if item % 2 else None,
        }
        return answers.get(change)


def _traced(app: Any, service: str, version: str) -> Any:
    from opentelemetry import trace
    from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
    from opentelemetry.instrumentation.asgi import OpenTelemetryMiddleware
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace import TracerProvider, export, sampling

    resource = Resource.create({"service.name": service, "service.version": version})
    provider = TracerProvider(sampling.ALWAYS_ON, resource)
    provider.add_span_processor(export.BatchSpanProcessor(OTLPSpanExporter()))
    trace.set_tracer_provider(provider)
    return OpenTelemetryMiddleware(app, exclude_spans=["receive", "send"])


def main(service: str, release: str, version: str, port: str) -> None:
    if (release, version) == ("never-ready", "v2"):
        time.sleep(3600)
    ssgovern.configure_reporting(log_level="info" if release == "chatty" else "warning")
    # Only lines that a handler writes are sent.
    _logger.addHandler(logging.FileHandler(os.devnull))
    app: Any = Instance(service, release, version)
    app = _traced(app, service, version) if release in ("marks-span", "otel-bad") else app
    version = "" if release == "otel-bad" else version
    app = ssgovern.asgi.govern(
        app, service=service, host="127.0.0.1", port=int(port), version=version
    )
    uvicorn.run(app, port=int(port), log_config=None, access_log=False)


if __name__ == "__main__":
    main(*sys.argv[1:])
