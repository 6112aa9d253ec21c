"""Sends spans over OTLP/HTTP.

As a program, `span_sender PORT` keeps one core occupied. It reads a `Neighbour` from each line of
its input, acts as that for `SLICE_S`, and prints the number of spans that were acknowledged.
"""

import asyncio
import os
import sys
import time
from contextlib import closing
from functools import partial
from typing import Literal

import uvloop

from benchmarks.harness.contender import HOST
from benchmarks.harness.load import LoadError

SPANS, SENDERS, WANTED = 512, 16, 50_000
"""A request has OpenTelemetry's default batch size."""
SLICE_S = 1.5
_PACE = 1.18 * WANTED
"""Higher than the wanted rate, because a slice also waits for its last answers."""
_EXPORT = (
    f"POST %b HTTP/1.1\r\nhost: {HOST}\r\ncontent-type: application/x-protobuf\r\n"
    "content-length: %d\r\n\r\n"
).encode()

Neighbour = Literal["idle", "loop", "spans"]


async def exchange(port: int, head: str) -> bytes:
    """Send one HTTP request and return the body of its answer, which must be a 200."""
    reader, writer = await asyncio.open_connection(HOST, port)
    try:
        writer.write(f"{head}\r\nhost: {HOST}\r\nconnection: close\r\n\r\n".encode())
        status, _, answer = (await reader.read()).partition(b"\r\n\r\n")
    finally:
        writer.close()
    if not status.startswith(b"HTTP/1.1 200"):
        raise LoadError(f"{head}: {status[:40]!r} {answer[:300]!r}")
    return answer


def template(number: int, count: int = SPANS) -> list[bytes]:
    """Return a request, cut wherever half of an id belongs, so that each use has new traces."""
    from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

    from ssgovern.collector.ingest.attributes import attributes_of

    gap, now_ns = os.urandom(8), time.time_ns()
    request = ExportTraceServiceRequest()
    resource = request.resource_spans.add()
    resource.resource.attributes.extend(attributes_of({"service.name": f"service-{number}"}))
    spans = resource.scope_spans.add().spans
    for index in range(count):
        route = f"/api/things-{index % 20}/{{id}}"
        attributes = {
            "http.request.method": "GET",
            "http.route": route,
            "http.response.status_code": "200" if index % 50 else "500",
            "server.address": f"service-{index % 7}",
            "url.path": f"/api/things/{os.urandom(4).hex()}",
            "url.scheme": "http",
            "client.address": f"10.0.{index % 200}.{index % 251}",
            "user_agent.original": "python-httpx/0.28.1",
        }
        spans.add(
            trace_id=os.urandom(8) + gap,
            span_id=os.urandom(8),
            parent_span_id=os.urandom(8),
            name=f"GET {route}",
            kind="SPAN_KIND_CLIENT" if index % 2 else "SPAN_KIND_SERVER",
            start_time_unix_nano=now_ns,
            end_time_unix_nano=now_ns + 1_000_000 + index * 40_000,
            attributes=attributes_of(attributes),
        )
    return request.SerializeToString().split(gap)


class SpanExporter:
    """Sends requests over connections that stay open, as OpenTelemetry's exporters do."""

    def __init__(self, port: int, host: str = HOST) -> None:
        """`host` is the sender's own loopback address."""
        self._port, self._host = port, host
        self._idle: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []

    async def export(self, pieces: list[bytes]) -> None:
        """Send a template's spans as new traces, and wait until they are stored."""
        await self.post("/v1/traces", os.urandom(8).join(pieces))

    async def post(self, path: str, body: bytes) -> None:
        """Send a request. Raises LoadError unless the collector stored all of it."""
        connect = partial(asyncio.open_connection, HOST, self._port, local_addr=(self._host, 0))
        reader, writer = self._idle.pop() if self._idle else await connect()
        try:
            writer.writelines((_EXPORT % (path.encode(), len(body)), body))
            head = await reader.readuntil(b"\r\n\r\n")
            # The response has a body only if the collector rejected some spans.
            if not (head.startswith(b"HTTP/1.1 200") and b"content-length: 0\r\n" in head):
                raise LoadError(f"the collector did not store all spans: {head!r}")
        except BaseException:
            writer.close()
            raise
        self._idle.append((reader, writer))

    def close(self) -> None:
        """Close the idle connections."""
        for _, writer in self._idle:
            writer.close()


async def _send_slice(port: int, templates: list[list[bytes]]) -> int:
    requests, begun_s = round(SLICE_S * _PACE / SPANS), time.perf_counter()
    with closing(SpanExporter(port)) as exporter:
        async with asyncio.TaskGroup() as exports:
            for number in range(requests):
                await asyncio.sleep(begun_s + number * SPANS / _PACE - time.perf_counter())
                exports.create_task(exporter.export(templates[number % SENDERS]))
    return requests * SPANS


def main() -> None:
    templates = [template(number) for number in range(SENDERS)]
    for neighbour in map(str.strip, sys.stdin):
        sent, end_s = 0, time.perf_counter() + SLICE_S
        if neighbour == "spans":
            sent = uvloop.run(_send_slice(int(sys.argv[1]), templates))
        elif neighbour == "idle":
            time.sleep(SLICE_S)
        while time.perf_counter() < end_s:
            pass
        print(sent, flush=True)


if __name__ == "__main__":
    main()
