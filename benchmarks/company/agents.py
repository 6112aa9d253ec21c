"""The company's OpenTelemetry agents, each of which sends for itself.

Every 5 s, a program begins a trace of four spans and writes a log line, and its agent sends one
request of spans and one of logs. Every minute it sends the metrics of a JVM with 20 routes. A
program of a busy service does the same 100 times a second, so it sends full batches of spans, and
its lines every second.
"""

import asyncio
import random
import re
import struct
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from typing import Any, cast

from opentelemetry.proto.metrics.v1.metrics_pb2 import ScopeMetrics
from opentelemetry.proto.resource.v1.resource_pb2 import Resource
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from benchmarks.company.plan import BUSY_RATE, INSTANCES_PER_SERVICE, Company, CompanyProgram
from benchmarks.harness.contender import HOST
from ssgovern.transport import http2
from ssgovern.transport.hpack import HeaderDecoder
from ssgovern.wire.handmade import varint

PERIOD_S, METRICS_PERIOD_S = 5, 60
SIGNALS = ("traces", "logs", "metrics")
_OUTCOMES = ("accepted", "counted", "refused")
_ONLY_COUNTED = re.compile(rb"dropped: \d+ (counted-only \(|overload$)")
"""Finds the answers to requests whose calls and samples were kept."""
_ROUTES = 20
_BUSY_PERIODS_S = {"traces": 2.56, "logs": 1.0}
"""A busy program's own two spans of each trace fill a batch of 512 in the first of these times."""
_TICK_S = 0.002
_SERVICES = {"traces": "trace.v1.Trace", "logs": "logs.v1.Logs", "metrics": "metrics.v1.Metrics"}
_SPAN = struct.Struct("<2s16s2s8scQcQ")
_TIME, _COUNT, _CPU, _AGE = 0x0101010101010101, 0x0202020202020202, 1234.5678, 8765.4321
"""Stand for the values that change from one export of metrics to the next."""
_POOLS = ("G1 Eden Space", "G1 Survivor Space", "G1 Old Gen", *(f"Code {n}" for n in range(5)))
_BOUNDS_S = (0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10)


def field(number: int, content: bytes) -> bytes:
    """Encode a protobuf field of bytes."""
    return b"%c%b%b" % (number << 3 | 2, varint(len(content)), content)


def _pairs(attributes: Mapping[str, object]) -> list[Any]:
    return [
        {"key": key, "value": {"int_value" if isinstance(value, int) else "string_value": value}}
        for key, value in attributes.items()
    ]


def _route(number: int) -> str:
    return f"/api/thing{number:02}/{{id}}" if number else "/checkout"


@cache
def _described(kind: str, name: str, *, failed: bool) -> bytes:
    """Return the fields of a span other than its ids and times."""
    http = {"http.request.method": "GET", "http.response.status_code": 500 if failed else 200}
    query: dict[str, object] = {
        "db.system": "mysql",
        "db.statement": "select * from things where id = ?",
    }
    kinds: dict[str, tuple[str, Mapping[str, object]]] = {
        "server": (f"GET {name}", http | {"http.route": name, "url.path": name}),
        "client": ("GET", http | {"server.address": name, "peer.service": name}),
        "query": ("SELECT things", query | {"db.operation": "SELECT", "server.address": name}),
    }
    title, attributes = kinds[kind]
    fields: Any = {"kind": 2 if kind == "server" else 3, "status": {"code": 2 if failed else 0}}
    return Span(name=title, attributes=_pairs(attributes), **fields).SerializeToString()


@cache
def _jvm_metrics(start_ns: int, fault: str) -> bytes:
    times = {"start_time_unix_nano": start_ns, "time_unix_nano": _TIME}
    metrics: list[Any] = []

    def add(name: str, form: str, labels: Sequence[Mapping[str, object]], **values: Any) -> None:
        points = [{**times, **values, "attributes": _pairs(label)} for label in labels]
        kind = {"data_points": points, "aggregation_temporality": 2}
        if form == "histogram":
            metrics.append({"name": name, "unit": "s", "histogram": kind})
        else:
            metrics.append({"name": name, "sum": kind | {"is_monotonic": form == "counter"}})

    pools = [
        {"jvm.memory.pool.name": pool, "jvm.memory.type": "heap" if "G1" in pool else "non_heap"}
        for pool in _POOLS
    ]
    add("jvm.memory.used", "level", pools, as_double=1e9 if fault == "heap" else 25e6)
    for name, some in ("committed", pools), ("limit", pools[3:]), ("used_after_last_gc", pools[:3]):
        add(f"jvm.memory.{name}", "level", some, as_double=256e6)
    threads = [{"jvm.thread.daemon": str(n < 3), "jvm.thread.state": n % 3} for n in range(6)]
    add("jvm.thread.count", "level", threads, as_double=8)
    share = 0.95 if fault == "busy" else 0.1
    for name, value in ("class.count", 18e3), ("cpu.count", 1), ("cpu.recent_utilization", share):
        add(f"jvm.{name}", "level", [{}], as_double=value)
    for name in "jvm.class.loaded", "jvm.class.unloaded", "orders.placed":
        add(name, "counter", [{}], as_double=_AGE)
    add("jvm.cpu.time", "counter", [{}], as_double=_CPU)
    counts = {"count": _COUNT, "sum": _CPU, "explicit_bounds": _BOUNDS_S}
    counts["bucket_counts"] = [0, 0, _COUNT] + [0] * 12
    add("jvm.gc.duration", "histogram", [{"jvm.gc.name": "G1 Young Generation"}], **counts)
    http = {"http.request.method": "GET", "http.response.status_code": 200, "url.scheme": "http"}
    routes = [http | {"http.route": _route(number)} for number in range(_ROUTES)]
    add("http.server.request.duration", "histogram", routes, **counts)
    return ScopeMetrics(metrics=metrics).SerializeToString()


class Agents:
    """Builds the requests. `faults` gives services `errors`, `latency`, `heap` or `busy`."""

    def __init__(self, company: Company, start_s: float) -> None:
        self.programs = company.programs
        self.faults: dict[int, str] = {}
        self._start_s, self._rng = start_s, random.Random()
        self._resources = [field(1, self._resource(program)) for program in self.programs]
        self._spans = [bytearray() for _ in self.programs]
        self._busy = [program.number for program in self.programs if program.service.is_busy]
        self._served = [0] * len(self.programs)
        self.calls = 0
        """The calls that programs served, in the requests built so far: their server spans."""

    def deploy(self, program: CompanyProgram, version: str) -> None:
        """Let a program report another version from now on."""
        self._resources[program.number] = field(1, self._resource(program, version))

    @staticmethod
    def _resource(program: CompanyProgram, version: str = "v2") -> bytes:
        service, pod = program.service, f"{program.service.name}-{program.number}"
        named = {"service.name": service.name, "ssg.namespace": service.namespace}
        named |= {"service.version": version, "service.instance.id": pod, "host.name": pod}
        named |= {"telemetry.sdk.language": "java", "telemetry.sdk.name": "opentelemetry"}
        named |= {"process.pid": "1", "process.runtime.name": "OpenJDK Runtime Environment"}
        return Resource(attributes=_pairs(named)).SerializeToString()

    def body(self, signal: str, number: int, now_s: float) -> bytes:
        """Return a program's next request."""
        now = struct.pack("<Q", int(now_s * 1e9))
        is_busy = self.programs[number].service.is_busy
        count = round(BUSY_RATE * _BUSY_PERIODS_S.get(signal, 0)) if is_busy else 1
        if signal == "traces":
            for _ in range(count):
                self.add_trace(self.programs[number], now_s)
            content = self.take_spans(number)
        elif signal == "logs":
            content = b"".join(self._line(now) for _ in range(count))
        else:
            fault = self.faults.get(self.programs[number].service.number, "")
            age_s, share = now_s - self._start_s, 0.95 if fault == "busy" else 0.1
            content = _jvm_metrics(int(self._start_s * 1e9), fault)
            for form, mark, value in (
                ("<Q", _COUNT, int(age_s)),
                ("<d", _AGE, age_s),
                ("<d", _CPU, age_s * share),
            ):
                content = content.replace(struct.pack(form, mark), struct.pack(form, value))
            content = content.replace(struct.pack("<Q", _TIME), now)
        return self.request(number, content)

    def _line(self, now: bytes) -> bytes:
        line = field(1, b"handled order_id=%d for a customer" % self._rng.getrandbits(23))
        ids = field(9, self._rng.randbytes(16))
        return field(2, b"\x09%b\x10\x09%b%b" % (now, field(5, line), ids))

    def request(self, number: int, content: bytes) -> bytes:
        """Return a program's request with the content of one scope."""
        return field(1, self._resources[number] + field(2, content))

    def take_spans(self, number: int) -> bytes:
        """Return the spans that a program has yet to send."""
        content, self._spans[number] = bytes(self._spans[number]), bytearray()
        self.calls, self._served[number] = self.calls + self._served[number], 0
        return content

    def add_trace(self, own: CompanyProgram, now_s: float) -> bytes:
        """Let a program serve a request; return the id of its trace."""
        rng = self._rng
        route, trace, parent = rng.randrange(_ROUTES), rng.randbytes(16), b""
        callee = own.callees[route % len(own.callees)]
        other = callee.number * INSTANCES_PER_SERVICE + rng.randrange(INSTANCES_PER_SERVICE)
        end_ns, took_ns = int(now_s * 1e9), rng.randrange(10**7, 5 * 10**7)
        for sender, kind, name, called in (
            (own.number, "server", _route(route), own.service.number),
            (own.number, "client", callee.name, callee.number),
            (other, "server", _route((route + own.service.number) % _ROUTES), callee.number),
            (other, "query", f"db-{callee.team}", -1),
        ):
            fault, id_ = self.faults.get(called), rng.randbytes(8)
            start_ns = end_ns - took_ns - (600_000_000 if fault == "latency" else 0)
            head = _SPAN.pack(b"\n\x10", trace, b"\x12\x08", id_, b"9", start_ns, b"A", end_ns)
            rest = _described(kind, name, failed=fault == "errors")
            self._spans[sender] += field(2, head + parent + rest)
            self._served[sender] += kind == "server"
            parent, took_ns = field(4, id_), took_ns * 6 // 10
        return trace

    def due(self, turn: int) -> Iterator[tuple[str, int]]:
        """Yield the signals and programs of a turn. Each period has a turn for each program."""
        count = len(self.programs)
        for signal, number in ("traces", turn % count), ("logs", (turn + count // 3) % count):
            if not self.programs[number].service.is_busy:
                yield signal, number
        for signal, period_s in _BUSY_PERIODS_S.items() if self._busy else ():
            per_turn = len(self._busy) * PERIOD_S / period_s / count
            for index in range(int(turn * per_turn), int((turn + 1) * per_turn)):
                yield signal, self._busy[index % len(self._busy)]
        if (turn // count + turn % count) % (METRICS_PERIOD_S // PERIOD_S) == 0:
            yield "metrics", (turn + 2 * count // 3) % count


class _HttpExporter(asyncio.Protocol):
    """One connection of an agent. It is in `idle` whenever it can send."""

    def __init__(self, load: AgentLoad, number: int, idle: list[_HttpExporter]) -> None:
        self._load, self._number, self._idle, self._input = load, number, idle, b""
        self.transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)

    def connection_lost(self, _error: Exception | None) -> None:
        self._load.connections[self._number] -= 1
        if self in self._idle:
            self._idle.remove(self)

    def send(self, signal: str, body: bytes) -> None:
        head = (
            f"POST {self._load.prefix}/v1/{signal} HTTP/1.1\r\nHost: {HOST}\r\n"
            f"Authorization: Bearer {self._load.token}\r\nUser-Agent: OTel-OTLP-Exporter-Java\r\n"
            f"Content-Type: application/x-protobuf\r\nContent-Length: {len(body)}\r\n\r\n"
        )
        self.transport.write(head.encode() + body)

    def data_received(self, data: bytes) -> None:
        self._input += data
        head, is_whole, body = self._input.partition(b"\r\n\r\n")
        if is_whole and len(body) >= int(head.lower().partition(b"content-length:")[2].split()[0]):
            self._input = b""
            self._load.on_answer(body, is_ok=head[9:12] == b"200")
            self._idle.append(self)


class _GrpcExporter(_HttpExporter):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._stream, self._decoder, self._partly = -1, HeaderDecoder(), dict[int, bytes]()
        self._indexed: list[tuple[str, str]] = []
        self.transport.write(http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0, b""))

    def _header(self, pair: tuple[str, str]) -> bytes:
        """Encode a header as real clients do: whole at first, and then by its index."""
        if pair in self._indexed:
            return b"%c" % (0x80 | 62 + self._indexed.index(pair))
        self._indexed.insert(0, pair)
        return b"\x40" + b"".join(b"%c%b" % (len(text), text.encode()) for text in pair)

    def send(self, signal: str, body: bytes) -> None:
        self._stream += 2
        headers = {":path": f"/opentelemetry.proto.collector.{_SERVICES[signal]}Service/Export"}
        headers |= {":authority": HOST, "content-type": "application/grpc", "te": "trailers"}
        headers["authorization"] = f"Bearer {self._load.token}"
        block, message = (
            b"\x83\x86" + b"".join(map(self._header, headers.items())),
            http2.framed(body),
        )
        frames = [http2.frame(http2.HEADERS, http2.END_HEADERS, self._stream, block)]
        for at in range(0, len(message), size := 16_384):
            flags = http2.END_STREAM if at + size >= len(message) else 0
            frames.append(http2.frame(http2.DATA, flags, self._stream, message[at : at + size]))
        self.transport.write(b"".join(frames))
        self._idle.append(self)

    def data_received(self, data: bytes) -> None:
        rest = self._input + data
        while len(rest) >= (end := 9 + int.from_bytes(rest[:3])):
            kind, flags, stream, payload = rest[3], rest[4], int.from_bytes(rest[5:9]), rest[9:end]
            rest = rest[end:]
            if kind == http2.DATA and len(payload) > 5:
                self._partly[stream] = payload[5:]
            elif kind == http2.HEADERS:
                if status := self._decoder.decode(payload).get(b"grpc-status"):
                    self._load.on_answer(self._partly.pop(stream, b""), is_ok=status == b"0")
            elif kind in (http2.SETTINGS, ping := 6) and not flags:
                self.transport.write(http2.frame(kind, 1, 0, payload if kind == ping else b""))
        self._input = rest


class AgentLoad:
    """Sends on time, to the ports in turn.

    Like a real agent, each has at most three connections. If all of them wait for an answer, its
    request is left out, and counts as refused.

    `counts` has the requests that were `sent`. Of these, some were `accepted` whole, some were
    `counted` but not all stored, and some `refused`. It also has the `calls` that all of them held.
    """

    def __init__(
        self,
        agents: Agents,
        ports: Sequence[int],
        token: str,
        *,
        is_grpc: bool = False,
        signals: Sequence[str] = SIGNALS,
        prefix: str = "",
    ) -> None:
        self.token, self.prefix, self.counts = token, prefix, Counter[str]()
        self.behind_s = 0.0
        """The most that this program has been late. If it is large, the load was the bottleneck."""
        self._agents, self._ports, self._signals = agents, ports, signals
        self._kind = _GrpcExporter if is_grpc else _HttpExporter
        self._idle: list[list[_HttpExporter]] = [[] for _ in agents.programs]
        self._opened: list[_HttpExporter] = []
        self.connections = Counter[int]()

    async def run(self, stop: asyncio.Event) -> None:
        """Send until `stop` is set, and wait for the last answers as long as an agent would."""
        began_s, turn, step_s = time.time(), 0, PERIOD_S / len(self._agents.programs)
        async with asyncio.TaskGroup() as tasks:
            while not stop.is_set():
                now_s = time.time()
                self.behind_s = max(self.behind_s, now_s - began_s - turn * step_s)
                while began_s + turn * step_s < now_s:
                    for signal, number in self._agents.due(turn):
                        if signal in self._signals:
                            self._send(tasks, signal, number, now_s)
                    turn += 1
                await asyncio.sleep(_TICK_S)
        counts, until_s = self.counts, time.time() + 10
        while (
            sum(counts[outcome] for outcome in _OUTCOMES) < counts["sent"] and time.time() < until_s
        ):
            await asyncio.sleep(0.1)
        for exporter in self._opened:
            exporter.transport.abort()

    def on_answer(self, body: bytes, *, is_ok: bool) -> None:
        """Count an answer. The body of a success is empty, or says why items were rejected."""
        if is_ok and _ONLY_COUNTED.search(body):
            self.counts["counted"] += 1
        else:
            self.counts["accepted" if is_ok and not body else "refused"] += 1

    def _send(self, tasks: asyncio.TaskGroup, signal: str, number: int, now_s: float) -> None:
        self.counts["sent"] += 1
        calls, body = self._agents.calls, self._agents.body(signal, number, now_s)
        self.counts["calls"] += self._agents.calls - calls
        if self._idle[number]:
            self._idle[number].pop().send(signal, body)
        elif self.connections[number] == len(SIGNALS):
            self.counts["refused"] += 1
        else:
            self.connections[number] += 1
            tasks.create_task(self._connect(signal, number, body))

    async def _connect(self, signal: str, number: int, body: bytes) -> None:
        try:
            _, exporter = await asyncio.get_running_loop().create_connection(
                lambda: self._kind(self, number, self._idle[number]),
                HOST,
                self._ports[number % len(self._ports)],
                local_addr=(self._agents.programs[number].host, 0),
            )
        except OSError:
            self.connections[number] -= 1
            self.counts["refused"] += 1
        else:
            self._opened.append(exporter)
            exporter.send(signal, body)
