"""What busy JVMs cost a collector, what reporting costs them, and whether they lose spans."""

import asyncio
import contextlib
import json
import statistics
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

import httpx

import ssgovern
from benchmarks.calls.gateway_cases import _get, _missing
from benchmarks.calls.spring_cases import maven
from benchmarks.calls.spring_guard_cases import _build
from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import HOST, free_port, running
from benchmarks.harness.cpu import process_cpu_s
from benchmarks.harness.load import LoadError
from benchmarks.harness.report import Figure, Result
from benchmarks.loads.span_sender import SPANS, SpanExporter, exchange, template
from benchmarks.loads.telemetry_relay import RELAY_HOST, RecordedRequest, Relay, fleet_of, replay
from benchmarks.peers.gateways import nginx_with

RATE = 100
"""The requests that one JVM serves in a second."""
_AGENT = "io.opentelemetry.javaagent:opentelemetry-javaagent:2.34.0"
_OFF, _WITH_AGENT, _WITH_STARTER = "no reporting", "the agent", "the starter"
_FLEETS = {_WITH_AGENT: 10, _WITH_STARTER: 200}
"""The JVMs whose requests each collector receives in the replay."""
_CONNECTIONS = 4
_QUERIES, _ROUNDS, _ROUND_REQUESTS = 30, 5, 300
_KINDS = {"bound": "with parameters", "literal": "with changing literals"}
_SPANS_PER_S, _SMALL_PER_S, _QUEUE_SPANS = 5_000, 150, 2_048


class _Site(NamedTuple):
    """A node, and the process and the port of its collector."""

    native_port: int
    http_port: int
    pid: int
    port: int

    async def served(self) -> int:
        """Return the calls that the service `shop` has received, by the collector's count."""
        answer = await exchange(self.http_port, "GET /api/v1/telemetry/services HTTP/1.1")
        return sum(
            service["calls"]
            for service in json.loads(answer)["services"]
            if service["service"] == "shop"
        )


async def _site(bench: Bench, stack: contextlib.AsyncExitStack, name: str, *flags: str) -> _Site:
    """Start a node, and a collector on the server's core."""
    command = [sys.executable, "-m", "ssgovern.cli.main"]
    native, http, port = free_port(), free_port(), free_port()
    node = [*command, "server", f"--listen-port={native}", f"--http-port={http}"]
    await stack.enter_async_context(running([*node, "--telemetry-start=never"], bench.place(name)))
    argv = [*command, "telemetry", f"--server={HOST}:{native}", f"--http-port={port}", *flags]
    place = bench.place(f"collector of {name}")
    collector = await stack.enter_async_context(running([*argv, "--grpc-port=0"], place))

    async def is_ready() -> None:
        await exchange(port, "GET /healthz/ready HTTP/1.1")

    await collector.until_serving(is_ready)
    if "ssgovern/compiled" not in Path(f"/proc/{collector.pid}/maps").read_text():
        raise LoadError("the collector does not run the compiled hot path")
    return _Site(native, http, collector.pid, port)


def _working_s(pid: int) -> float:
    """Return a JVM's CPU time without that of its compilers, which go on for many minutes."""
    total_s = process_cpu_s(pid)
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if "CompilerThre" in (task / "comm").read_text():
                total_s -= int((task / "schedstat").read_text().split()[0]) / 1e9
    return total_s


async def _requests(port: int, count: int, rate: float, path: str = "/orders") -> None:
    """Send requests at `rate`, or as fast as a few connections get their answers."""
    numbers, began_s = iter(range(count)), time.monotonic()

    async def send() -> None:
        reader, writer = await asyncio.open_connection(HOST, port)
        with contextlib.closing(writer):
            for number in numbers:
                await asyncio.sleep(began_s + number / rate - time.monotonic())
                writer.write(f"GET {path}/{number} HTTP/1.1\r\nhost: shop\r\n\r\n".encode())
                head = await reader.readuntil(b"\r\n\r\n")
                if not head.startswith(b"HTTP/1.1 200") or await reader.readexactly(1) != b"1":
                    raise LoadError(f"the application answered {head[:40]!r}")

    await asyncio.gather(*(send() for _ in range(_CONNECTIONS)))


async def _jvm(
    bench: Bench,
    stack: contextlib.AsyncExitStack,
    name: str,
    site: _Site,
    options: Sequence[str],
    first_path: str = "/orders/1",
) -> tuple[int, int]:
    """Start the application on all cores; return its process id and port."""
    port, place = free_port(), bench.place(f"shop with {name}")
    settings = {
        "spring.application.name": "shop",
        "server.address": HOST,
        "server.port": port,
        "server.tomcat.max-keep-alive-requests": -1,
        "ssgovern.server": f"{HOST}:{site.http_port}",
        "ssgovern.report.enabled": str(name == _WITH_STARTER).lower(),
    }
    # A compiler's thread that ends would take its CPU time out of `_working_s`.
    argv = ["java", "-Xmx512m", "-XX:-UseDynamicNumberOfCompilerThreads", "-Duser.home=."]
    argv += [*options, "bench.Busy", *(f"--{key}={value}" for key, value in settings.items())]
    cores = [*{*bench.server_cores, *bench.load_cores}]
    process = await stack.enter_async_context(running(argv, replace(place, server_cores=cores)))

    async def answers() -> None:
        if not await _get(port, first_path):
            raise ConnectionError("the answer is not 200")

    await process.until_serving(answers, within_s=300.0)
    return process.pid, port


async def _relay(stack: contextlib.AsyncExitStack, site: _Site) -> Relay:
    http = await stack.enter_async_context(httpx.AsyncClient(trust_env=False, timeout=30))
    relay = Relay(http, site.port)
    stack.callback((await asyncio.start_server(relay.serve, RELAY_HOST, site.port)).close)
    return relay


def _used_s(sites: Mapping[str, _Site]) -> dict[str, float]:
    return {name: process_cpu_s(site.pid) for name, site in sites.items()}


class _Measured(NamedTuple):
    """The CPU time of each collector and JVM in `seconds`, and what the JVMs sent meanwhile."""

    began_s: float
    seconds: float
    requests: int
    collectors_s: dict[str, float]
    jvms_s: dict[str, float]
    recorded: dict[str, list[RecordedRequest]]


async def _built(bench: Bench) -> tuple[str, Path]:
    """Return the application's class path, and the agent's jar."""
    path = (await _build(bench, "Busy"))["Busy"]
    await maven(bench.directory, "dependency:copy", f"-Dartifact={_AGENT}", "-DoutputDirectory=.")
    [jar] = bench.directory.glob("opentelemetry-javaagent*.jar")
    return path, jar


async def _with_jvms(bench: Bench, sites: Mapping[str, _Site], starter: Relay) -> _Measured:
    """Run the three JVMs side by side, so that a drift of the machine's speed affects all alike."""
    path, jar = await _built(bench)
    async with contextlib.AsyncExitStack() as stack:
        stock = nginx_with(f"server {{ listen {HOST}:{(port := free_port())}; return 200 1; }}")
        await stack.enter_async_context(running(stock.argv, bench.place("s"), files=stock.files))
        for site in sites.values():
            async with ssgovern.connect(f"{HOST}:{site.native_port}") as registry:
                await registry.register("stock", host=HOST, port=port, ephemeral=False)
        agent = await _relay(stack, sites[_WITH_AGENT])
        endpoint = f"-Dotel.exporter.otlp.endpoint=http://{RELAY_HOST}:{sites[_WITH_AGENT].port}"
        start, own = partial(_jvm, bench, stack), sites[_WITH_AGENT]
        bench.say("starting three JVMs")
        started = await asyncio.gather(
            start(_OFF, own, ["-cp", path]),
            start(_WITH_AGENT, own, ["-cp", path, f"-javaagent:{jar}", endpoint]),
            start(_WITH_STARTER, sites[_WITH_STARTER], ["-cp", path]),
        )
        pids = dict(
            zip((_OFF, _WITH_AGENT, _WITH_STARTER), (pair[0] for pair in started), strict=True)
        )
        warming, count = (500, 2_000) if bench.quick else (15_000, 60 * RATE)
        bench.say("warming them up")
        await asyncio.gather(*(_requests(app_port, warming, 3 * RATE) for _, app_port in started))
        await asyncio.gather(*(_requests(app_port, 10 * RATE, RATE) for _, app_port in started))
        bench.say(f"measuring at {RATE} requests a second")
        began_s, before = time.monotonic(), _used_s(sites)
        jvms_s = {name: -_working_s(pid) for name, pid in pids.items()}
        await asyncio.gather(*(_requests(app_port, count, RATE) for _, app_port in started))
        measured = _Measured(
            began_s,
            time.monotonic() - began_s,
            count,
            {name: used_s - before[name] for name, used_s in _used_s(sites).items()},
            {name: jvms_s[name] + _working_s(pid) for name, pid in pids.items()},
            {
                name: [request for request in relay.recorded if request.at_s >= began_s]
                for name, relay in ((_WITH_AGENT, agent), (_WITH_STARTER, starter))
            },
        )
        await asyncio.sleep(15)
    sent = 1 + warming + 10 * RATE + count
    counted = {name: await place.served() for name, place in sites.items()}
    if {counted[_WITH_AGENT], counted[_WITH_STARTER]} != {sent}:
        raise LoadError(f"of {sent:,} requests, the collectors counted {counted}")
    return measured


def _compared(what: str, each_s: Mapping[str, float], note: str) -> Result:
    starter_s, agent_s = each_s[_WITH_STARTER], each_s[_WITH_AGENT]
    return Result(
        f"telemetry: the collector's CPU time for a request, {what}",
        {OURS: Figure(starter_s, "s"), _WITH_AGENT: Figure(agent_s, "s")},
        "≤ a twelfth of the agent's",
        starter_s <= agent_s / 12,
        [
            f"with {name}: " + note.format(jvms=jvms, rate=1 / max(each_s[name], 1e-9))
            for name, jvms in _FLEETS.items()
        ],
    )


async def busy_jvms(bench: Bench) -> list[Result]:
    """One application without reporting, with the agent's defaults, and with only the starter."""
    if missing := _missing("mvn", "javac", "nginx"):
        return [Result("telemetry: busy JVMs", {OURS: missing})]
    async with contextlib.AsyncExitStack() as stack:
        sites = {_WITH_AGENT: await _site(bench, stack, _WITH_AGENT)}
        sites[_WITH_STARTER] = await _site(bench, stack, _WITH_STARTER, f"--advertise={RELAY_HOST}")
        run = await _with_jvms(bench, sites, await _relay(stack, sites[_WITH_STARTER]))
        bench.say("measuring the idle collectors")
        before = _used_s(sites)
        await asyncio.sleep(seconds := run.seconds / 2)
        idle = {name: (used_s - before[name]) / seconds for name, used_s in _used_s(sites).items()}
        requests, rate = run.requests, run.requests / run.seconds
        alone = {
            site: (run.collectors_s[site] - idle[site] * run.seconds) / requests for site in sites
        }
        in_fleet = {}
        for name, site in sites.items():
            bench.say(f"replaying {_FLEETS[name]} JVMs with {name}")
            fleet = fleet_of(run.recorded[name], run.began_s, seconds, _FLEETS[name])
            before_s = process_cpu_s(site.pid)
            await replay(fleet, site.port)
            used_s = process_cpu_s(site.pid) - before_s - idle[name] * seconds
            in_fleet[name] = used_s / (_FLEETS[name] * rate * seconds)
    added = {name: (each_s - run.jvms_s[_OFF]) / requests for name, each_s in run.jvms_s.items()}
    shares = ", ".join(f"{share:.1%}" for share in idle.values())
    return [
        _compared(
            "one JVM", alone, f"at {rate:.0f} requests/s, less the idle collectors' {shares}"
        ),
        _compared("a fleet", in_fleet, "{jvms} copies; a core carries {rate:,.0f} requests/s"),
        Result(
            "telemetry: CPU time that reporting adds to a request of the application",
            {OURS: Figure(added[_WITH_STARTER], "s"), "the agent": Figure(added[_WITH_AGENT], "s")},
            "≤ a third of the agent's",
            added[_WITH_STARTER] <= added[_WITH_AGENT] / 3,
            [f"without reporting, a request takes {Figure(run.jvms_s[_OFF] / requests, 's')}"],
        ),
    ]


async def _query_costs_s(
    bench: Bench, jvms: Mapping[str, tuple[int, int]], kind: str
) -> dict[str, float]:
    """Return each JVM's CPU time for a query: that of requests with queries, less those without."""
    costs_s: dict[str, list[float]] = {name: [] for name in jvms}
    for _ in range(2 if bench.quick else _ROUNDS):
        used_s = dict.fromkeys(jvms, 0.0)
        for sign, queries in ((1, _QUERIES), (-1, 0)):
            before_s = {name: _working_s(pid) for name, (pid, _) in jvms.items()}
            path = f"/{kind}/{queries}"
            await asyncio.gather(
                *(_requests(port, _ROUND_REQUESTS, RATE, path) for _, port in jvms.values())
            )
            for name, (pid, _) in jvms.items():
                used_s[name] += sign * (_working_s(pid) - before_s[name])
        for name in jvms:
            costs_s[name].append(used_s[name] / (_ROUND_REQUESTS * _QUERIES))
    return {name: statistics.median(rounds) for name, rounds in costs_s.items()}


async def query_cost(bench: Bench) -> list[Result]:
    """What recording adds to a query of H2 through HikariCP, with everyone's default settings."""
    what = "telemetry: CPU time that recording adds to a query"
    if missing := _missing("mvn", "javac"):
        return [Result(what, {OURS: missing})]
    path, jar = await _built(bench)
    async with contextlib.AsyncExitStack() as stack:
        site = await _site(bench, stack, OURS)
        agent = [f"-javaagent:{jar}", f"-Dotel.exporter.otlp.endpoint=http://{HOST}:{site.port}"]
        options = {_OFF: [], _WITH_AGENT: agent, _WITH_STARTER: []}
        bench.say("starting three JVMs")
        started = await asyncio.gather(
            *(
                _jvm(bench, stack, name, site, ["-cp", path, *own], "/bound/1/1")
                for name, own in options.items()
            )
        )
        jvms = dict(zip(options, started, strict=True))
        bench.say("warming them up")
        for kind in _KINDS:
            warming = 200 if bench.quick else 6_000, 3 * RATE, f"/{kind}/{_QUERIES}"
            await asyncio.gather(*(_requests(port, *warming) for _, port in started))
        results = []
        for kind, words in _KINDS.items():
            bench.say(f"measuring statements {words}")
            cost_s = await _query_costs_s(bench, jvms, kind)
            starter_s, agent_s = (
                cost_s[name] - cost_s[_OFF] for name in (_WITH_STARTER, _WITH_AGENT)
            )
            results.append(
                Result(
                    f"{what} {words}",
                    {OURS: Figure(starter_s, "s"), _WITH_AGENT: Figure(agent_s, "s")},
                    "< half of the agent's",
                    starter_s < agent_s / 2,
                    [f"without reporting, a query takes {Figure(cost_s[_OFF], 's')}"],
                )
            )
        answer = await exchange(site.http_port, "GET /api/v1/telemetry/statements HTTP/1.1")
        if {bool(row["route"]) for row in json.loads(answer)["statements"]} != {True, False}:
            raise LoadError("the collector lacks the statements of the starter or of the agent")
    return results


async def _send_small(exporter: SpanExporter, number: int) -> None:
    pieces, due_s = template(number % 20, 3), time.monotonic() + number / _SMALL_PER_S
    while True:
        await asyncio.sleep(due_s - time.monotonic())
        await exporter.export(pieces)
        due_s += 1


async def _lost_share(port: int, seconds: float) -> float:
    """Export as OpenTelemetry's SDKs do: one batch at a time, from a queue that drops."""
    pieces, made, queued, dropped = template(20), 0, 0, 0
    with contextlib.closing(SpanExporter(port)) as exporter:
        async with asyncio.TaskGroup() as tasks:
            others = [tasks.create_task(_send_small(exporter, n)) for n in range(_SMALL_PER_S)]
            await asyncio.sleep(4)
            began_s = time.monotonic()
            while (passed_s := time.monotonic() - began_s) < seconds:
                new = int(_SPANS_PER_S * passed_s) - made
                made, dropped = made + new, dropped + max(0, queued + new - _QUEUE_SPANS)
                queued = min(queued + new, _QUEUE_SPANS)
                if queued < SPANS:
                    await asyncio.sleep(0.005)
                else:
                    queued -= SPANS
                    await exporter.export(pieces)
            for task in others:
                task.cancel()
    return dropped / made


async def busy_sender(bench: Bench) -> list[Result]:
    """One sender with full batches, beside many with small ones."""
    async with contextlib.AsyncExitStack() as stack:
        port = (await _site(bench, stack, OURS)).port
        lost = Figure(await _lost_share(port, 5 if bench.quick else 30), "share")
    what = f"spans lost by a sender of {_SPANS_PER_S:,}/s, beside {_SMALL_PER_S} small requests/s"
    return [Result(f"telemetry: {what}", {OURS: lost}, "none", not lost.value)]


CASES = (
    Case("telemetry-jvms", busy_jvms),
    Case("telemetry-busy-sender", busy_sender),
    Case("telemetry-query-cost", query_cost),
)
