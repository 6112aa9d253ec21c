"""Telemetry cases: spans into the store, queries of a full store, and the cost to the registry."""

import asyncio
import contextlib
import gzip
import json
import os
import re
import shutil
import signal
import statistics
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import get_args

from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import HOST, Place, free_port, on_cores, running
from benchmarks.harness.cpu import process_cpu_s
from benchmarks.harness.fsync import percentile
from benchmarks.harness.load import ClosedLoop, LoadError, Tally, connect
from benchmarks.harness.ours import OurServer, Registering
from benchmarks.harness.report import Figure, Result
from benchmarks.loads.span_sender import (
    SENDERS,
    SPANS,
    WANTED,
    Neighbour,
    SpanExporter,
    exchange,
    template,
)
from benchmarks.protocols.protocol_cases import figure_of
from benchmarks.registry.compare import LOADED
from benchmarks.registry.node_cases import node

_PAGE_BYTES_MAX = 300_000
_NEIGHBOURS: tuple[Neighbour, ...] = get_args(Neighbour)


class _Watched:
    """A node with an HTTP port, and a collector."""

    def __init__(self, server: OurServer, http_port: int) -> None:
        self.server, self.http_port, self.otlp_port = server, http_port, free_port()
        self.pid = self.sent = 0

    async def get(self, path: str) -> bytes:
        return await exchange(self.http_port, f"GET /api/v1/telemetry/{path} HTTP/1.1")

    async def probe(self) -> None:
        await self.get("status")

    async def send(self, pieces: list[bytes]) -> None:
        """Send spans until cancelled, as fast as they are acknowledged."""
        with contextlib.closing(SpanExporter(self.otlp_port)) as exporter:
            while True:
                await exporter.export(pieces)
                self.sent += SPANS

    async def confirm(self) -> None:
        """Raise LoadError unless the collector stored all spans that it acknowledged."""
        # The last requests may still be in the collector's journal.
        for _ in range(20):
            [state] = json.loads(await self.get("status"))["collectors"]
            if state["stored"]["spans"] >= self.sent:
                break
            await asyncio.sleep(0.5)
        if state["stored"]["spans"] < self.sent or state["losses"]:
            raise LoadError(f"{self.sent} spans were acknowledged, but the collector says {state}")


@contextlib.asynccontextmanager
async def watched_node(
    bench: Bench, cores: Sequence[int], kept: Path | None = None
) -> AsyncIterator[_Watched]:
    """Run a node, and a collector on `cores` with the directory `kept` or a new one."""
    http_port, new = free_port(), bench.directory / "telemetry"
    try:
        async with node(bench, ["--http-port", str(http_port)]) as server:
            watched = _Watched(server, http_port)
            argv = [sys.executable, "-m", "ssgovern.cli.main", "telemetry", "--grpc-port", "0"]
            argv += ["-s", f"{HOST}:{server.address[1]}", "--dir", str(kept or new)]
            argv += ["--http-port", str(watched.otlp_port)]
            place = Place(bench.directory / "collector", cores, bench.load_cores)
            async with running(argv, place) as process:
                await process.until_serving(watched.probe)
                watched.pid = process.pid
                yield watched
    finally:
        shutil.rmtree(new, ignore_errors=True)


async def spans(bench: Bench) -> list[Result]:
    """Client and server spans with 8 attributes over OTLP/HTTP, acknowledged when on disk."""
    rates = []
    async with watched_node(bench, bench.server_cores) as watched:
        async with asyncio.TaskGroup() as tasks:
            senders = [tasks.create_task(watched.send(template(n))) for n in range(SENDERS)]
            await asyncio.sleep(bench.timing.warm_up_s)
            first, used_s = watched.sent, process_cpu_s(watched.pid)
            for _ in range(bench.rounds):
                before, begun_s = watched.sent, time.perf_counter()
                await asyncio.sleep(bench.timing.measure_s)
                rates.append((watched.sent - before) / (time.perf_counter() - begun_s))
            each_us = 1e6 * (process_cpu_s(watched.pid) - used_s) / (watched.sent - first)
            for sender in senders:
                sender.cancel()
        await watched.confirm()
    figure = figure_of(rates, "/s")
    what = f"telemetry: spans from OTLP into the store, {SENDERS} senders, {SPANS} a request"
    notes = [f"The collector used {each_us:.1f} µs of processor time for each span."]
    return [Result(what, {OURS: figure}, f"≥ {WANTED:,} /s", figure.value >= WANTED, notes)]


# --- queries -------------------------------------------------------------------------------


async def queries(bench: Bench) -> list[Result]:
    """Queries through a node's HTTP API. The node and the collector share one core."""
    from benchmarks.loads import telemetry_store as store

    size = store.QUICK if bench.quick else store.FULL
    kept = (bench.directory if bench.quick else bench.directory.parent) / "telemetry-store"
    bench.say(f"filling {kept} with {size.hours} h of histograms and {size.spans:,} spans")
    await asyncio.to_thread(store.fill, kept, size)
    traces = size.spans // store.TRACE_SPANS
    system = f"{store.SERVICES} services, {store.CELLS:,} cells each 10 s"
    day = f"{size.hours}h"
    asked = [
        (f"topology with p99 over 15 minutes, {system}", ["topology?since=15m"] * 15, 100),
        (f"topology with p99 over {size.hours} h, {system}", [f"topology?since={day}"] * 15, 1000),
        (
            f"a trace by id among {size.spans:,} spans of {size.span_hours} h",
            [f"traces/{store.trace_id(n)}" for n in range(0, traces, traces // 15)],
            50,
        ),
    ]
    results = []
    async with watched_node(bench, bench.server_cores, kept) as watched:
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
            notes = [f"The first query after the collector's start took {1e3 * seconds[0]:.0f} ms."]
            results.append(
                Result(f"telemetry: {what}", {OURS: figure}, f"≤ {wanted_ms} ms", is_met, notes)
            )
        results.append(await _heaviest_page(watched, "24h"))
    return results


async def _heaviest_page(watched: _Watched, since: str) -> Result:
    """Weigh the pages that grow with the store, each with its scripts and styles."""
    sizes = []
    for path, content in (
        (f"?range={since}&top=1000", b"tm-node"),
        (f"/services/default/s1?range={since}", b"tm-plot-latency"),
        (f"/traces?range={since}", b"/api/things-"),
    ):
        page = await exchange(watched.http_port, f"GET /telemetry{path} HTTP/1.1")
        if content not in page:
            raise LoadError(f"/telemetry{path} does not show its data")
        links = set(re.findall(r'"(/static/[^"#]+)', page.decode()))
        files = [await exchange(watched.http_port, f"GET {link} HTTP/1.1") for link in links]
        sizes.append(sum(len(gzip.compress(body, 6)) for body in (page, *files)))
    what, figure = "telemetry: the heaviest page, compressed", Figure(max(sizes), "bytes")
    return Result(what, {OURS: figure}, "≤ 300 KB", figure.value <= _PAGE_BYTES_MAX)


# --- beside the registry -------------------------------------------------------------------


@dataclass(slots=True)
class _Slices:
    """The sums of one run's slices with the same neighbour."""

    seconds: float = 0.0
    node_s: float = 0.0
    registrations: int = 0
    spans: int = 0
    latencies: list[float] = field(default_factory=list)

    @property
    def rate(self) -> float:
        return self.registrations / self.seconds


@contextlib.asynccontextmanager
async def _neighbour(
    port: int, cores: Sequence[int]
) -> AsyncIterator[Callable[[Neighbour], Awaitable[int]]]:
    """Run `span_sender` on some cores; yield a function that runs one slice."""
    argv, pipe = (
        [sys.executable, "-m", "benchmarks.loads.span_sender", str(port)],
        asyncio.subprocess.PIPE,
    )
    with on_cores(cores):
        process = await asyncio.create_subprocess_exec(*argv, stdin=pipe, stdout=pipe)
    orders, answers = process.stdin, process.stdout
    assert orders is not None, "it is a pipe"
    assert answers is not None, "it is a pipe"

    async def run_slice(neighbour: Neighbour) -> int:
        orders.write(f"{neighbour}\n".encode())
        if not (line := await answers.readline()):
            raise LoadError("the sender of spans failed; see its error above")
        return int(line)

    try:
        yield run_slice
    finally:
        orders.close()
        await process.wait()


@contextlib.asynccontextmanager
async def _registering(server: OurServer) -> AsyncIterator[Tally]:
    """Keep the load of the case `registrations` on a node."""
    tally, clients = Tally(requests_max=1 << 62), list[ClosedLoop]()
    try:
        for index in range(LOADED.connections):
            make = partial(Registering, [index], tally, LOADED.in_flight)
            clients.append(await connect(*server.address, make))
        for client in clients:
            client.begin()
        yield tally
        tally.check()
    finally:
        tally.left = 0
        for client in clients:
            client.leave()


async def _run_beside(bench: Bench, first: int) -> dict[Neighbour, _Slices]:
    """Load a fresh node while its neighbours take turns, each once in every position."""
    bench.say(f"run {first + 1}")
    run, count = {name: _Slices() for name in _NEIGHBOURS}, len(_NEIGHBOURS)
    turns = range(first, first + (1 if bench.quick else count))
    order = [_NEIGHBOURS[(turn + place) % count] for turn in turns for place in range(count)]
    async with (
        watched_node(bench, bench.load_cores) as watched,
        _neighbour(watched.otlp_port, bench.load_cores) as run_slice,
    ):
        watched.sent += await run_slice("spans")
        with on_cores(bench.server_cores):
            async with _registering(watched.server) as tally:
                await asyncio.sleep(bench.timing.warm_up_s / 2)
                tally.sampling = True
                for neighbour in order:
                    slices, acked = run[neighbour], tally.acked
                    begun_s, node_s = time.perf_counter(), process_cpu_s(watched.server.pid)
                    slices.spans += await run_slice(neighbour)
                    slices.seconds += time.perf_counter() - begun_s
                    slices.node_s += process_cpu_s(watched.server.pid) - node_s
                    slices.registrations += tally.acked - acked
                    slices.latencies += tally.latencies
                    del tally.latencies[:]
                watched.sent += run["spans"].spans
                await watched.confirm()
        # An orderly stop would end the sessions of a million instances, which takes long.
        for pid in (watched.pid, watched.server.pid):
            os.kill(pid, signal.SIGKILL)
    return run


async def beside(bench: Bench) -> list[Result]:
    """Registrations on one core while spans, a busy loop or nothing occupy another.

    The node shares its core with its load generator, and the collector with the sender of spans,
    so two cores suffice. The busy loop is the baseline, because virtual cores slow each other
    whatever they run. A machine's speed drifts by more than 5 % within a minute, so the neighbours
    alternate within each run.
    """
    runs = [await _run_beside(bench, number) for number in range(1 if bench.quick else 5)]

    def median(measure: Callable[[_Slices], float], neighbour: Neighbour) -> float:
        return statistics.median(measure(run[neighbour]) for run in runs)

    def shares(baseline: Neighbour) -> Figure:
        return figure_of([run["spans"].rate / run[baseline].rate for run in runs], "share")

    arrived = median(lambda slices: slices.spans / slices.seconds, "spans")
    notes = [f"{arrived:,.0f} spans/s arrived. Against an idle core, it is {shares('idle')}."]
    for neighbour in _NEIGHBOURS:
        rate = median(lambda slices: slices.rate, neighbour)
        each_us = 1e6 * median(lambda slices: slices.node_s / slices.registrations, neighbour)
        p99_ms = 1e3 * median(lambda slices: percentile(sorted(slices.latencies), 0.99), neighbour)
        notes.append(f"{neighbour}: {rate:,.0f}/s, {each_us:.1f} µs each, p99 {p99_ms:.1f} ms.")
    what = "telemetry: registrations while spans arrive on another core, against a busy loop there"
    figure, is_valid = shares("loop"), arrived >= WANTED and not bench.is_shared
    is_met = figure.value >= 0.95 if is_valid else None
    return [Result(what, {OURS: figure}, "≥ 95 %", is_met, notes)]


CASES = [
    Case("telemetry-spans", spans),
    Case("telemetry-queries", queries),
    Case("telemetry-beside", beside),
]
