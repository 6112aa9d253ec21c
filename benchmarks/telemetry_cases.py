"""Telemetry cases: spans into the store, queries of a full store, and the cost to the registry."""

import asyncio
import contextlib
import json
import os
import shutil
import statistics
import sys
import time
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

from benchmarks.bench import OURS, Bench, Case
from benchmarks.cases import node
from benchmarks.compare import LOADED
from benchmarks.contender import HOST, Place, free_port, running
from benchmarks.cpu import Observer, process_cpu_s
from benchmarks.load import LoadError, drive
from benchmarks.ours import OurServer
from benchmarks.protocol_cases import figure_of
from benchmarks.report import Figure, Result

_SPANS, _SENDERS, _WANTED = 512, 16, 50_000
"""A request has OpenTelemetry's default batch size."""
_SERVICES, _CELLS, _CELLS_PER_NAME = 60, 3_000, 12
_MIX = 0x9E3779B97F4A7C15


async def _exchange(port: int, head: str, body: bytes = b"") -> bytes:
    reader, writer = await asyncio.open_connection(HOST, port)
    try:
        lines = (
            f"{head}\r\nhost: {HOST}\r\nconnection: close\r\ncontent-length: {len(body)}\r\n\r\n"
        )
        writer.write(lines.encode() + body)
        status, _, answer = (await reader.read()).partition(b"\r\n\r\n")
    finally:
        writer.close()
    if not status.startswith(b"HTTP/1.1 200"):
        raise LoadError(f"{head}: {status[:40]!r} {answer[:300]!r}")
    return answer


class _Watched:
    """A node with an HTTP port, and a collector."""

    def __init__(self, server: OurServer, http_port: int) -> None:
        self.server, self.http_port, self.otlp_port = server, http_port, free_port()
        self.pid = self.sent = 0

    async def get(self, path: str) -> bytes:
        return await _exchange(self.http_port, f"GET /api/v1/telemetry/{path} HTTP/1.1")

    async def probe(self) -> None:
        await self.get("status")

    async def send(self, templates: Sequence[list[bytes]], rate: float = 0.0) -> None:
        """Send spans until cancelled, at a rate or as fast as they are acknowledged."""
        head = "POST /v1/traces HTTP/1.1\r\ncontent-type: application/x-protobuf"
        begun_s, first = time.perf_counter(), self.sent

        async def sender(pieces: list[bytes]) -> None:
            while True:
                await _exchange(self.otlp_port, head, os.urandom(8).join(pieces))
                self.sent += _SPANS
                if rate:
                    await asyncio.sleep(begun_s + (self.sent - first) / rate - time.perf_counter())

        async with asyncio.TaskGroup() as senders:
            for pieces in templates:
                senders.create_task(sender(pieces))


@contextlib.asynccontextmanager
async def _watched(bench: Bench, cores: Sequence[int]) -> AsyncIterator[_Watched]:
    """Run a node, and a collector on `cores` with its data in `_data`."""
    http_port = free_port()
    try:
        async with node(bench, ["--http-port", str(http_port)]) as server:
            watched = _Watched(server, http_port)
            argv = [sys.executable, "-m", "ssgovern.cli.main", "telemetry", "--grpc-port", "0"]
            argv += ["-s", f"{HOST}:{server.address[1]}", "--dir", str(_data(bench))]
            argv += ["--http-port", str(watched.otlp_port)]
            place = Place(bench.directory / "collector", cores, bench.load_cores)
            async with running(argv, place) as process:
                await process.until_serving(watched.probe)
                watched.pid = process.pid
                yield watched
    finally:
        shutil.rmtree(_data(bench), ignore_errors=True)


def _data(bench: Bench) -> Path:
    return bench.directory / "telemetry"


def _template(number: int) -> list[bytes]:
    """Return a request, cut wherever half of an id belongs, so that each use has new traces."""
    from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

    from ssgovern.capabilities.telemetry.ingest.attributes import attributes_of

    gap, now_ns = os.urandom(8), time.time_ns()
    request = ExportTraceServiceRequest()
    resource = request.resource_spans.add()
    resource.resource.attributes.extend(attributes_of({"service.name": f"service-{number}"}))
    spans = resource.scope_spans.add().spans
    for index in range(_SPANS):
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


@contextlib.asynccontextmanager
async def _sending(watched: _Watched, rate: float = 0.0) -> AsyncIterator[None]:
    templates = [_template(number) for number in range(_SENDERS)]
    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(watched.send(templates, rate))
        yield
        task.cancel()


async def spans(bench: Bench) -> list[Result]:
    """Client and server spans with 8 attributes over OTLP/HTTP, acknowledged when on disk."""
    rates = []
    async with _watched(bench, bench.server_cores) as watched:
        async with _sending(watched):
            await asyncio.sleep(bench.timing.warm_up_s)
            first, used_s = watched.sent, process_cpu_s(watched.pid)
            for _ in range(bench.rounds):
                before, begun_s = watched.sent, time.perf_counter()
                await asyncio.sleep(bench.timing.measure_s)
                rates.append((watched.sent - before) / (time.perf_counter() - begun_s))
            each_us = 1e6 * (process_cpu_s(watched.pid) - used_s) / (watched.sent - first)
        [state] = json.loads(await watched.get("status"))["collectors"]
    if state["stored"]["spans"] < watched.sent or state["losses"]:
        raise LoadError(f"{watched.sent} spans were acknowledged, but the collector says {state}")
    figure = figure_of(rates, "/s")
    what = f"telemetry: spans from OTLP into the store, {_SENDERS} senders, {_SPANS} a request"
    notes = [f"The collector used {each_us:.1f} µs of processor time for each span."]
    return [Result(what, {OURS: figure}, f"≥ {_WANTED:,} /s", figure.value >= _WANTED, notes)]


def _fill(directory: Path, hours: int, span_count: int) -> None:
    """Write histograms and spans as the stores would, generating the rows inside DuckDB."""
    from ssgovern.capabilities.telemetry.ingest.addresses import AddressBook
    from ssgovern.capabilities.telemetry.ingest.deliveries import TelemetryDelivery, batch_of
    from ssgovern.capabilities.telemetry.store.counts import CountStore
    from ssgovern.capabilities.telemetry.store.segments import DuckRecords

    directory.mkdir(parents=True)
    now_s = int(time.time()) // 10 * 10
    counts, names = CountStore(directory, 2 << 30), _CELLS // _CELLS_PER_NAME
    with counts.database.writing() as connection:
        connection.execute(
            f"insert into call_names select range + 1, {now_s}, 'default',"
            f" 's' || range % {_SERVICES}, 's' || (range * 7 + range // {_SERVICES} + 1) %"
            f" {_SERVICES}, '/r', 'GET', 2, '', '', 1"
            f" from range({names})"
        )
    # The last five minutes stay without their roll-up, as just before it is due.
    for first, last in ((0, hours * 360 - 30), (hours * 360 - 30, hours * 360)):
        with counts.database.writing() as connection:
            connection.execute(
                f"insert into calls_10s select range // {_CELLS} + 1,"
                f" {now_s - hours * 3600} + range // {_CELLS} * 10, range % {names} + 1,"
                f" -130 + range % {_CELLS} // {names} * 4 + (hash(range) % 4)::integer,"
                f" 1 + hash(range) % 20 from range({first * _CELLS}, {last * _CELLS})"
            )
        counts.database.close()
        if not first:
            counts.maintain(now_s, 90 * 86_400, 1 << 40)
    records = DuckRecords(directory / "records", 2 << 30)
    body = os.urandom(8).join(_template(0))
    batch = batch_of(TelemetryDelivery("traces", body), body, AddressBook(), now_s * 1000)
    records.write([batch], now_s)
    with records.database.writing() as connection:
        connection.execute(
            f"insert into spans select s.* replace ({now_s - 3600}000000 + range * 3600000000 //"
            f" {span_count} as time_us, 0 as trace_hi, range + 1 as span,"
            f" ((range // 10 + 1)::hugeint * {_MIX} % {1 << 63})::bigint as trace_lo)"
            f" from range({span_count}), (select * from spans limit 1) s"
        )
    records.close()


async def queries(bench: Bench) -> list[Result]:
    """Queries through a node's HTTP API. The node and the collector share one core."""
    hours, span_count = (2, 200_000) if bench.quick else (24, 10_000_000)
    bench.say(f"writing {hours} h of histograms and {span_count:,} spans")
    await asyncio.to_thread(_fill, _data(bench), hours, span_count)
    traces = range(1, span_count // 10, span_count // 150)
    size = f"{_SERVICES} services, {_CELLS:,} cells each 10 s"
    asked = [
        (f"topology with p99 over 15 minutes, {size}", ["topology?since=15m"] * 15, 100),
        (f"topology with p99 over {hours} h, {size}", [f"topology?since={hours}h"] * 15, 1000),
        (
            f"a trace by id among {span_count:,} spans",
            [f"traces/{each * _MIX % (1 << 63):032x}" for each in traces],
            50,
        ),
    ]
    results = []
    async with _watched(bench, bench.server_cores) as watched:
        for what, paths, wanted_ms in asked:
            seconds = []
            for path in paths:
                begun_s = time.perf_counter()
                answer = await watched.get(path)
                seconds.append(time.perf_counter() - begun_s)
                found = json.loads(answer)
                if len(found.get("edges", ())) != 100 and len(found.get("spans", ())) != 10:
                    raise LoadError(f"{path} answered {answer[:300]!r}")
            figure = figure_of(seconds, "s")
            is_met = None if bench.quick else figure.value <= wanted_ms / 1000
            results.append(
                Result(f"telemetry: {what}", {OURS: figure}, f"≤ {wanted_ms} ms", is_met)
            )
    return results


async def _registrations(bench: Bench, server: OurServer) -> float:
    place = bench.place(OURS)
    observer = Observer(
        server_pids=server.pids,
        server_cores=place.server_cores,
        load_cores=place.load_cores,
        directory=place.directory,
    )
    measurement = await drive(
        server.addresses,
        lambda index, tally: server.client(
            server.address, index, tally, LOADED.in_flight, bench.value
        ),
        LOADED,
        bench.timing,
        observer,
    )
    return measurement.rate


async def beside(bench: Bench) -> list[Result]:
    """Registrations with and without spans arriving, in alternating runs of a fresh node."""
    spare = sorted(set(range(os.cpu_count() or 1)) - {*bench.server_cores, *bench.load_cores})
    rates: dict[bool, list[float]] = {False: [], True: []}
    arrived = []
    for _ in range(1 if bench.quick else 5):
        for has_spans in rates:
            async with contextlib.AsyncExitStack() as stack:
                cores = spare[:1] or bench.load_cores
                watched = await stack.enter_async_context(_watched(bench, cores))
                if has_spans:
                    await stack.enter_async_context(_sending(watched, _WANTED))
                begun_s = time.perf_counter()
                rates[has_spans].append(await _registrations(bench, watched.server))
                if has_spans:
                    arrived.append(watched.sent / (time.perf_counter() - begun_s))
    share = statistics.median(rates[True]) / statistics.median(rates[False])
    notes = [f"{statistics.median(arrived):,.0f} spans/s arrived."]
    if not spare:
        notes.append("Without a third core, the collector slows the load generator.")
    what = "telemetry: registrations while spans arrive on another core, against none"
    is_met = share >= 0.95 if spare or share >= 0.95 else None
    return [Result(what, {OURS: Figure(share, "share")}, "≥ 95 %", is_met, notes)]


CASES = [
    Case("telemetry-spans", spans),
    Case("telemetry-queries", queries),
    Case("telemetry-beside", beside),
]
