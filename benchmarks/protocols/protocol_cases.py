"""Eureka and Consul registrations beside the original servers, and Consul's blocking queries.

An original is measured if `consul` is on the PATH, or if EUREKA_SERVER is a command that starts a
Spring Cloud Eureka server and accepts `--server.port=`. Every registration adds an instance.
"""

import asyncio
import itertools
import json
import os
import resource
import shlex
import shutil
import statistics
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import NamedTuple

import httptools

from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import HOST, Process, free_port, running
from benchmarks.harness.cpu import Observer, resident_bytes
from benchmarks.harness.load import ClosedLoop, LoadError, Shape, Tally, Timing, drive
from benchmarks.harness.report import Figure, NotMeasured, Result, Unit

_SHAPE = Shape(64, 1)
_SERVICES = 200
_METADATA = {"lane": "base", "region": "eu-1", "protocol": "http", "owner": "orders-team"}
_JVM_WARM_UP_S = 20.0
_WAITERS, _IDLE_WAITERS = 1_000, 10_000
_AGENTS = 100
_WAVES = 3
_CONSUL_SETTINGS = """
server = true
bootstrap_expect = 1
bind_addr = "127.0.0.1"
disable_update_check = true
log_level = "warn"
limits {{ http_max_conns_per_client = 0 }}
ports {{ http = {}, server = {}, serf_lan = {}, serf_wan = -1, dns = -1, grpc = -1 }}
"""


def http_request(method: str, target: str, body: object = None) -> bytes:
    content = b"" if body is None else json.dumps(body).encode()
    head = f"{method} {target} HTTP/1.1\r\nhost: {HOST}\r\ncontent-type: application/json\r\n"
    return f"{head}content-length: {len(content)}\r\n\r\n".encode() + content


def to_eureka(number: int, services: int = _SERVICES, **more: object) -> bytes:
    app = f"orders-{number % services}"
    instance = {
        "instanceId": f"i-{number}",
        "app": app.upper(),
        "vipAddress": app,
        "hostName": HOST,
        "ipAddr": HOST,
        "status": "UP",
        "port": {"$": 8080, "@enabled": "true"},
        "dataCenterInfo": {
            "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo",
            "name": "MyOwn",
        },
        "metadata": _METADATA,
    }
    return http_request("POST", f"/eureka/apps/{app.upper()}", {"instance": instance | more})


def to_consul(number: int, service: str = "", **more: object) -> bytes:
    name = service or f"orders-{number % _SERVICES}"
    body = {"ID": f"i-{number}", "Name": name, "Address": HOST, "Port": 8080, "Meta": _METADATA}
    return http_request("PUT", "/v1/agent/service/register", body | more)


class _HttpLoop(ClosedLoop):
    """A keep-alive connection that sends the next request as soon as it has a response."""

    def __init__(self, requests: Iterator[bytes], _index: int, tally: Tally) -> None:
        super().__init__(tally, 1)
        self._requests = requests
        self._parser = httptools.HttpResponseParser(self)
        self._sent_at = 0.0
        self.ready.set_result(None)

    def issue(self, count: int) -> None:
        assert self.transport is not None
        self._sent_at = time.perf_counter()
        self.transport.write(next(self._requests))

    def data_received(self, data: bytes) -> None:
        self._parser.feed_data(data)

    def on_message_complete(self) -> None:
        if (status := self._parser.get_status_code()) not in (200, 204):
            self.refuse(f"a registration was answered with {status}")
            return
        if self.tally.sampling:
            self.tally.latencies.append(time.perf_counter() - self._sent_at)
        self.answered(1)


class Exchange(asyncio.Protocol):
    """A connection for single requests. It records when each response is complete."""

    def __init__(self) -> None:
        self._parser = httptools.HttpResponseParser(self)
        self._done: asyncio.Future[float]
        self.transport: asyncio.WriteTransport
        self.index = b"0"

    @classmethod
    async def to(cls, port: int, source: str = HOST) -> Exchange:
        loop = asyncio.get_running_loop()
        transport, exchange = await loop.create_connection(cls, HOST, port, local_addr=(source, 0))
        exchange.transport = transport
        return exchange

    def send(self, request: bytes) -> asyncio.Future[float]:
        self._done = asyncio.get_running_loop().create_future()
        self.transport.write(request)
        return self._done

    def data_received(self, data: bytes) -> None:
        self._parser.feed_data(data)

    def on_header(self, name: bytes, value: bytes) -> None:
        if name.lower() == b"x-consul-index":
            self.index = value

    def on_message_complete(self) -> None:
        if self._done.cancelled():
            return
        if (status := self._parser.get_status_code()) in (200, 204):
            self._done.set_result(time.perf_counter())
        else:
            self._done.set_exception(LoadError(f"a request was answered with {status}"))


class _Command(NamedTuple):
    argv: Sequence[str]
    files: dict[str, str]
    warm_up_s: float = 0.0


def our_command(protocol: str, port: int) -> list[str]:
    """Return the command for a node that serves one protocol."""
    argv = [sys.executable, "-m", "ssgovern.cli.main", "server", "--data-dir", "data"]
    return [*argv, "--listen-port", str(free_port()), f"--{protocol}-port", str(port)]


def _command(name: str, protocol: str, port: int) -> _Command | NotMeasured:
    if name == OURS:
        return _Command(our_command(protocol, port), {})
    if protocol == "eureka":
        if not (command := os.environ.get("EUREKA_SERVER")):
            return NotMeasured("EUREKA_SERVER is not set")
        # Tomcat would close a connection after 100 requests.
        options = [f"--server.port={port}", "--server.tomcat.max-keep-alive-requests=-1"]
        return _Command([*shlex.split(command), *options], {}, _JVM_WARM_UP_S)
    if not shutil.which("consul"):
        return NotMeasured("consul is not on the PATH")
    settings = _CONSUL_SETTINGS.format(port, free_port(), free_port())
    return _Command(
        ["consul", "agent", "-config-file=a.hcl", "-data-dir=data"], {"a.hcl": settings}
    )


@asynccontextmanager
async def _serving(
    bench: Bench, name: str, protocol: str, command: _Command, port: int
) -> AsyncIterator[Process]:
    target = "/eureka/apps" if protocol == "eureka" else "/v1/catalog/services"

    async def probe() -> None:
        exchange = await Exchange.to(port)
        try:
            await exchange.send(http_request("GET", target))
        finally:
            exchange.transport.abort()

    async with running(command.argv, bench.place(name), files=command.files) as process:
        await process.until_serving(probe, within_s=120.0)
        yield process


def figure_of(values: Sequence[float], unit: Unit) -> Figure:
    """Return the median and the extremes."""
    return Figure(statistics.median(values), unit, min(values), max(values))


async def _registrations(
    bench: Bench, protocol: str, encode: Callable[[int], bytes]
) -> list[Result]:
    rates: dict[str, list[float]] = {}
    cpu_rates: dict[str, list[float]] = {}
    figures: dict[str, Figure | NotMeasured] = {}
    for _, name in itertools.product(range(bench.rounds), (OURS, "original")):
        port = free_port()
        command = _command(name, protocol, port)
        if isinstance(command, NotMeasured):
            figures[name] = command
            continue
        warm_up_s = max(bench.timing.warm_up_s, 0.0 if bench.quick else command.warm_up_s)
        requests = map(encode, itertools.count())
        async with _serving(bench, name, protocol, command, port) as process:
            observer = Observer(
                server_pids=[process.pid],
                server_cores=bench.server_cores,
                load_cores=bench.load_cores,
                directory=bench.directory,
            )
            measured = await drive(
                [(HOST, port)],
                partial(_HttpLoop, requests),
                _SHAPE,
                Timing(warm_up_s, bench.timing.measure_s),
                observer,
            )
        bench.say(f"  {name}: {measured.rate:,.0f}/s")
        rates.setdefault(name, []).append(measured.rate)
        cpu_rates.setdefault(name, []).append(measured.rate / measured.shares.server)
        figures[name] = figure_of(rates[name], "/s")
    result = Result(f"{protocol.title()} registrations, {_SHAPE.connections} connections", figures)
    ratio = result.ratios().get("original")
    met = None if ratio is None else ratio >= 1.5
    by_cpu = figures | {name: figure_of(rate, "/s") for name, rate in cpu_rates.items()}
    return [
        Result(result.what, figures, wanted="≥ 1.5 × original", met=met),
        Result(f"{result.what}, by the server's CPU time", by_cpu),
    ]


async def eureka(bench: Bench) -> list[Result]:
    """64 connections, each with one registration at a time."""
    return await _registrations(bench, "eureka", to_eureka)


async def consul(bench: Bench) -> list[Result]:
    """64 connections, each with one registration at a time."""
    return await _registrations(bench, "consul", to_consul)


async def blocking_queries(bench: Bench) -> list[Result]:
    """One registration wakes 1,000 blocking queries; the time runs from its acknowledgement."""
    port, delays = free_port(), []
    async with _serving(bench, OURS, "consul", _Command(our_command("consul", port), {}), port):
        writer = await Exchange.to(port)
        waiters = [await Exchange.to(port) for _ in range(_WAITERS)]
        for number in range(5 * bench.rounds):
            await writer.send(http_request("GET", "/v1/health/service/web"))
            query = http_request("GET", f"/v1/health/service/web?index={writer.index.decode()}")
            woken = [waiter.send(query) for waiter in waiters]
            # The node gives no sign that a query waits.
            await asyncio.sleep(0.5)
            if any(future.done() for future in woken):
                raise LoadError("a blocking query returned without a change")
            written_at = await writer.send(to_consul(number, "web"))
            delays.append(max([await future for future in woken]) - written_at)
        for exchange in (writer, *waiters):
            exchange.transport.abort()
    figure = figure_of(delays, "s")
    what = f"Consul: one change to {_WAITERS:,} blocking queries, last one answered"
    return [Result(what, {OURS: figure}, wanted="≤ 50 ms", met=figure.value <= 0.05)]


async def idle_queries(bench: Bench) -> list[Result]:
    """Waves of blocking queries on new connections, each wave woken at its end."""
    _, descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
    # A port gets half of the node's descriptors, and keeps some for new addresses.
    count = min(_IDLE_WAITERS // (10 if bench.quick else 1), descriptors // 2 - _AGENTS)
    port, grown = free_port(), []
    command = _Command(our_command("consul", port), {})
    async with _serving(bench, OURS, "consul", command, port) as node:
        before = resident_bytes(node.pid)
        for wave in range(_WAVES):
            writer = await Exchange.to(port)
            await writer.send(http_request("GET", "/v1/health/service/web"))
            query = http_request("GET", f"/v1/health/service/web?index={writer.index.decode()}")
            waiters, woken = [], []
            for number in range(count):
                waiters.append(await Exchange.to(port, f"127.0.0.{2 + number % _AGENTS}"))
                woken.append(waiters[-1].send(query))
            # The node gives no sign that a query waits.
            await asyncio.sleep(2.0)
            if any(future.done() for future in woken):
                raise LoadError("a blocking query returned without a change")
            grown.append(resident_bytes(node.pid) - before)
            await writer.send(to_consul(wave, "web"))
            await asyncio.gather(*woken)
            for exchange in (writer, *waiters):
                exchange.transport.abort()
    what = f"Consul: {count:,} idle blocking queries, growth of resident memory"
    note = "in each wave: " + ", ".join(f"{size_bytes / 1e6:.0f} MB" for size_bytes in grown)
    return [Result(what, {OURS: Figure(max(grown), "bytes")}, notes=[note])]


CASES = [
    Case("eureka", eureka),
    Case("consul", consul),
    Case("consul-blocking", blocking_queries),
    Case("consul-idle", idle_queries),
]
