"""Passes a real sender's requests on to collectors, records them, and replays them as a fleet."""

import asyncio
import contextlib
import gzip
import os
import time
import uuid
from collections.abc import Sequence
from typing import Any, NamedTuple

import httpx
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from benchmarks.harness.contender import HOST
from benchmarks.loads.span_sender import SpanExporter
from ssgovern.sdk.telemetry.collectors import REPORT_PATH
from ssgovern.wire.pb.telemetry_pb2 import TelemetryReport

RELAY_HOST = "127.0.0.2"
"""A collector advertises this address, so that the starter finds the relay in its place."""
_OTLP: dict[str, tuple[Any, str, str]] = {
    "/v1/traces": (ExportTraceServiceRequest, "spans", "spans"),
    "/v1/logs": (ExportLogsServiceRequest, "logs", "log_records"),
    "/v1/metrics": (ExportMetricsServiceRequest, "metrics", ""),
}
_INSTANCES_PER_SERVICE = 5


class RecordedRequest(NamedTuple):
    at_s: float
    path: str
    body: bytes
    jvm: int = 0


class Relay:
    """Records each request, and passes it on to a collector's `port`."""

    def __init__(self, http: httpx.AsyncClient, port: int) -> None:
        self._http, self._port = http, port
        self.recorded: list[RecordedRequest] = []

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one connection. Its requests must state their length."""
        gone = asyncio.IncompleteReadError, ConnectionError, httpx.TransportError
        with contextlib.closing(writer), contextlib.suppress(*gone):
            while True:
                first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
                headers = httpx.Headers(
                    [(k, v) for k, v in (line.split(": ", 1) for line in lines)]
                )
                path = first.split()[1]
                body = await reader.readexactly(int(headers["content-length"]))
                if path in (*_OTLP, REPORT_PATH):
                    plain = gzip.decompress(body) if "content-encoding" in headers else body
                    self.recorded.append(RecordedRequest(time.monotonic(), path, plain))
                url = f"http://{HOST}:{self._port}{path}"
                answer = await self._http.post(url, content=body, headers=headers)
                head = f"HTTP/1.1 {answer.status_code} -\r\ncontent-length: {len(answer.content)}"
                head += f"\r\ncontent-type: {answer.headers['content-type']}\r\n\r\n"
                writer.write(head.encode() + answer.content)


def _copied(request: RecordedRequest, number: int) -> bytes:
    """Return a request as the JVM `number` of a fleet would send it, with ids of its own."""
    service, instance = f"shop-{number // _INSTANCES_PER_SERVICE}", f"10.0.0.{number}:8080"
    if request.path == REPORT_PATH:
        report = TelemetryReport.FromString(request.body)
        report.reporter, report.sent_ms = number.to_bytes(16), 0
        report.service, report.instance, report.machine = service, instance, f"pod-{number}"
        return report.SerializeToString()
    kind, signal, items = _OTLP[request.path]
    message, shift = kind.FromString(request.body), bytes(os.urandom(256))
    names = {"service.name": service, "host.name": f"pod-{number}"}
    names["service.instance.id"] = str(uuid.UUID(int=number))
    for resource in getattr(message, f"resource_{signal}"):
        for attribute in resource.resource.attributes:
            if attribute.key in names:
                attribute.value.string_value = names[attribute.key]
        for scope in getattr(resource, f"scope_{signal}") if items else ():
            for record in getattr(scope, items):
                record.trace_id = record.trace_id.translate(shift)
                record.span_id = record.span_id.translate(shift)
    return bytes(message.SerializeToString())


def fleet_of(
    recorded: Sequence[RecordedRequest], began_s: float, seconds: float, jvms: int
) -> list[RecordedRequest]:
    """Return `seconds` of the requests of `jvms` senders, whose clocks are spread evenly.

    Each begins at another place of the recording, so rare requests keep their share.
    """
    length_s = recorded[-1].at_s - began_s
    return sorted(
        RecordedRequest(at_s, request.path, _copied(request, number), number)
        for number in range(jvms)
        for request in recorded
        if (at_s := request.at_s - began_s - number * (length_s - seconds) / jvms) >= 0
        and at_s < seconds
    )


async def replay(requests: Sequence[RecordedRequest], port: int) -> None:
    """Send requests at their times, from an address for each JVM. Raises if one is not stored."""
    with contextlib.ExitStack() as stack:
        exporters = {
            jvm: stack.enter_context(contextlib.closing(SpanExporter(port, f"127.1.0.{1 + jvm}")))
            for jvm in {request.jvm for request in requests}
        }
        began_s = time.monotonic()
        async with asyncio.TaskGroup() as tasks:
            for at_s, path, body, jvm in requests:
                await asyncio.sleep(began_s + at_s - time.monotonic())
                tasks.create_task(exporters[jvm].post(path, body))
