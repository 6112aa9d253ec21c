"""Measure how the reference company is monitored: the collector, alarms, pages and planted faults.

The node and its collector share the first core, and the agents have the last. The exit code is 1
if a planted fault or a call was missed. For example:

    python -m benchmarks.company.monitoring --victorialogs PROGRAM
"""

import argparse
import asyncio
import json
import os
import random
import re
import resource
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import httpx
import psutil
import uvloop

from benchmarks.company.agents import METRICS_PERIOD_S, PERIOD_S, AgentLoad, Agents
from benchmarks.company.history import write_history
from benchmarks.company.plan import NAMESPACES, RECEIVER, Company, CompanyProgram, CompanyService
from benchmarks.company.servers import COMMAND, Installation, ServerProcess, our_nodes
from benchmarks.harness.bench import OURS
from benchmarks.harness.contender import HOST, Place, StartError, free_port, on_cores
from benchmarks.harness.cpu import no_full_collections
from benchmarks.harness.report import Figure, Result, write_json
from ssgovern.capabilities.rollouts.deployments.ledger import DEPLOYMENTS
from ssgovern.capabilities.rollouts.deployments.model import Deployments
from ssgovern.capabilities.telemetry.limits import ALARMS_LAG_MS
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.server.api.http.console.query_cache import STILL_WAITING

_PARTS = ("tenth", "http", "grpc", "peer", "two")
_FAULTS = ("errors", "heap", "latency", "busy")
_FOR_ALL = """
kind: alarm
service: "*"
rules:
- {name: errors, when: {metric: error-ratio, above: 5%, of-at-least: 20}, level: critical, TELL}
- {name: down, when: {metric: instances, below: 1}, level: critical, TELL}
- {name: refused, when: {metric: refused-ratio, above: 10%, of-at-least: 20}, TELL}
- {name: slow, when: {metric: p99, above: 800ms, on: route, only: /checkout}, TELL}
- {name: gc-time, when: {metric: gc-time, above: 10%}, for: 2m, TELL}
- {name: disk, when: {metric: disk, above: 85%, on: machine}, TELL}
- {name: busy, when: {metric: cpu, above: 75%}, for: 10s, TELL}
- {name: heap, when: {metric: heap, above: 1GiB}, for: 10s, TELL}
- {name: latency, when: {metric: p99, above: 500ms}, TELL}
""".replace("TELL", f"tell: [{RECEIVER}]")
"""The manual's starter alarms, and one for each further kind of planted fault."""
_PAGES = {
    "Overview": "/overview",
    "Topology": "/telemetry",
    "A service": f"/telemetry/services/default/{CompanyService(0).name}",
    "Machines": "/telemetry/machines",
    "Alarms": "/telemetry/alarms",
}
_OF_A_DAY = {
    "A service, 24 hours": f"/telemetry/services/default/{CompanyService(0).name}?range=24h",
    "Topology, 24 hours": "/telemetry?range=24h",
}
_UNFINISHED = re.compile('still waiting|did not answer in time|id="tm-fault"')
_FAULTS_S_MAX = 150


class MonitoredCompany:
    """A node with its collector, the company's rules and instances, and a webhook."""

    def __init__(self, company: Company, place: Place) -> None:
        self.company, self.place = company, place
        self.started_s = time.time()
        self.agents = Agents(company, self.started_s - 1)
        self.ports = {"http": free_port(3), "grpc": free_port()}
        self.late_s: dict[tuple[str, str], float] = {}
        """For each service and alarm that fired, how long after it was due its message came."""
        self.results: list[Result] = []
        """What `benchmarks.figures` publishes."""
        self.nodes: Installation
        self.web: httpx.AsyncClient

    async def start(
        self, stack: AsyncExitStack, hours: int, cores: Sequence[int], disk_bytes: int = 8 << 30
    ) -> None:
        directory, receivers = (
            self.place.directory / "telemetry",
            self.place.directory / "hook.toml",
        )
        directory.mkdir(parents=True)
        stack.callback(shutil.rmtree, directory)
        hook = await stack.enter_async_context(await asyncio.start_server(self._on_hook, HOST, 0))
        url = f"http://{HOST}:{hook.sockets[0].getsockname()[1]}/"
        receivers.touch(0o600)
        receivers.write_text(f'[{RECEIVER}]\ntype = "webhook"\nurl = "{url}"\n')
        nodes = our_nodes(self.place, 1, ["--telemetry-start=never"])
        self.nodes = await stack.enter_async_context(nodes)
        console = f"http://{self.nodes.addresses('http')}"
        web = httpx.AsyncClient(base_url=console, trust_env=False, timeout=60)
        self.web = await stack.enter_async_context(web)

        def write() -> int:
            with on_cores(cores):
                return write_history(directory, self.company, hours)

        async def prepare() -> None:
            await self._populate(stack)
            form = {"user": "admin", "password": self.nodes.password}
            await self.web.post("/login", data=form, headers={"origin": console})
            # A node compiles its templates when a page is first opened.
            await self.web.get("/overview")

        rows, _ = await asyncio.gather(asyncio.to_thread(write), prepare())
        self._flags = f"--receivers-file={receivers}", f"--disk-bytes={disk_bytes}"
        await self._start_collector(stack, self.place, 1)
        took_s = time.time() - self.started_s
        print(f"{len(self.company.services)} services, {rows:,} rows of history ({took_s:.0f} s)")

    async def _populate(self, stack: AsyncExitStack) -> None:
        await self.nodes.add_users(self.company)
        for namespace in NAMESPACES:
            folder = self.nodes.directory / "rules" / namespace
            folder.mkdir(parents=True)
            (folder / "all.yaml").write_text(_FOR_ALL)
        await self.nodes.apply_rules(self.company)
        self._clients = {
            namespace: await stack.enter_async_context(self.nodes.connect(namespace))
            for namespace in NAMESPACES
        }
        await self.deploy(self.agents.programs, "v2")

    async def deploy(self, programs: Sequence[CompanyProgram], version: str) -> None:
        """Register programs with a version, which their agents then report."""
        for first in range(0, len(programs), 100):
            await asyncio.gather(
                *(
                    self._clients[program.service.namespace].register(
                        program.service.name,
                        host=program.host,
                        port=80,
                        version=version,
                        ephemeral=False,
                    )
                    for program in programs[first : first + 100]
                )
            )
            for program in programs[first : first + 100]:
                self.agents.deploy(program, version)

    async def _start_collector(self, stack: AsyncExitStack, place: Place, processes: int) -> None:
        """Start the collector, and wait until all its processes answer."""
        token = await self.nodes.create_collector_token()
        argv = ["env", f"SS_GOVERN_TOKEN={token}", *COMMAND, "telemetry"]
        argv += [*self._flags, "--dir=telemetry", f"--server={self.nodes.addresses('listen')}"]
        argv += [f"--processes={processes}", *(f"--{k}-port={n}" for k, n in self.ports.items())]
        self._server = _started(stack, argv, place)
        while self._server.processes():
            if len((await self._query("status")).get("collectors", ())) == processes:
                self.collector = self._server.processes()[0]
                return
            await asyncio.sleep(0.3)
        raise StartError(f"a collector exited: see {self._server.log}")

    async def restart(self, stack: AsyncExitStack, processes: int, cores: Sequence[int]) -> None:
        """Restart the collector with so many processes on these cores."""
        await self._server.end(signal.SIGTERM)
        await self._start_collector(stack, replace(self.place, server_cores=cores), processes)
        # The first process sends its senders away within a second of the other's start.
        await asyncio.sleep(2)

    async def _query(self, path: str) -> Any:
        headers = {"authorization": f"Bearer {self.nodes.admin_token}"}
        return (await self.web.get(f"/api/v1/telemetry/{path}", headers=headers)).json()

    async def counted_calls(self) -> int:
        """Return the served calls that the collector has committed since its start."""
        answers = [await self._query(f"metrics?namespace={namespace}") for namespace in NAMESPACES]
        return sum(
            call["buckets"][-1]
            for answer in answers
            for call in answer["calls"]
            if call["side"] == "callee"
        )

    async def _on_hook(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = (await reader.readuntil(b"\r\n\r\n")).lower()
        body = await reader.readexactly(int(head.partition(b"content-length:")[2].split()[0]))
        for event in (event for event in json.loads(body)["events"] if event["change"] == "firing"):
            due_s = (event["time_ms"] + ALARMS_LAG_MS) / 1000
            self.late_s.setdefault((event["service"], event["name"]), time.time() - due_s)
        writer.write(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")
        writer.close()

    @asynccontextmanager
    async def sending(self, ports: Sequence[int], **options: Any) -> AsyncIterator[AgentLoad]:
        """Let the agents send. The block begins once each has connected."""
        load = AgentLoad(self.agents, ports, self.nodes.program_token, **options)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(load.run(stop := asyncio.Event()))
            await asyncio.sleep(PERIOD_S)
            yield load
            stop.set()
        sent, accepted = load.counts["sent"], load.counts["accepted"]
        print(
            f"  {sent - accepted:,} of {sent:,} requests were not accepted whole,"
            f" and {load.counts['refused']:,} of them were refused;"
            f" the load itself was up to {load.behind_s:.1f} s late"
        )

    def plant_faults(self, rng: random.Random) -> set[tuple[str, str]]:
        """Make ten services faulty, among them the two quietest and the two last by name."""
        # The alarm of a service that was faulty before may still be firing.
        services = [
            service for service in self.company.services if service.number not in self.agents.faults
        ]
        callers = Counter(callee for program in self.agents.programs for callee in program.callees)
        largest = [service for service in services if service.namespace == NAMESPACES[0]]
        chosen = sorted(largest, key=lambda service: callers[service])[:2]
        chosen += sorted(largest, key=lambda service: service.name)[-2:]
        chosen = list(dict.fromkeys([*chosen, *rng.sample(services, 10)]))[:10]
        faults = dict(zip(chosen, [*_FAULTS[:2], *_FAULTS, *_FAULTS], strict=True))
        self.agents.faults = {service.number: fault for service, fault in faults.items()}
        return {(service.name, fault) for service, fault in faults.items()}

    async def page(self, path: str) -> tuple[str, str]:
        """Load a page as a browser does; return it, and the time until it had its data."""
        began_s = time.monotonic()
        text = (await self.web.get(path)).raise_for_status().text.partition("<main")[2]
        if STILL_WAITING in text:
            async with self.web.stream("GET", f"/live{path}") as updates:
                async for text in updates.aiter_lines():
                    if "tm-" in text:
                        break
        took = f"{time.monotonic() - began_s:.2f} s"
        text = (await self.web.get(path)).text.partition("<main")[2]
        return text, f"incomplete after {took}" if _UNFINISHED.search(text) else took

    async def time_pages(self, paths: dict[str, str] = _PAGES) -> dict[str, str]:
        pages = {}
        for name, path in paths.items():
            pages[name], took = await self.page(path)
            (self.place.directory / f"{name}.html").write_text(pages[name])
            print(f"  {name}: {took}")
            await asyncio.sleep(self.company.size)
        return pages


def _started(stack: AsyncExitStack, argv: Sequence[str], place: Place) -> ServerProcess:
    server = ServerProcess(argv, place, {})
    server.start()
    stack.push_async_callback(server.end, signal.SIGKILL)
    return server


async def _cost(
    what: str, load: AgentLoad, seconds: float, *servers: psutil.Process
) -> dict[str, Figure]:
    """Print what the load costs some processes together, and the peak memory of each."""

    def totals() -> tuple[float, float, float]:
        cpu_s = sum(sum(server.cpu_times()[:2]) for server in servers)
        return time.monotonic(), cpu_s, load.counts["accepted"] + load.counts["counted"]

    before = totals()
    await asyncio.sleep(seconds)
    seconds, cpu_s, requests = (new - old for new, old in zip(totals(), before, strict=True))
    share, rate = cpu_s / seconds, requests / seconds
    print(
        f"{what}: {rate:,.0f} requests a second, {share:.0%} of a core,"
        f" {1e6 * share / max(rate, 1):.0f} µs a request,"
        f" at most {' and '.join(f'{_peak_mb(server):,}' for server in servers)} MB so far"
    )
    return {
        "share of a core": Figure(share, "share"),
        "CPU time for a request": Figure(share / max(rate, 1), "s"),
    }


def _peak_mb(process: psutil.Process) -> int:
    status = Path(f"/proc/{process.pid}/status").read_text("utf-8")
    return int(status.partition("VmHWM:")[2].split()[0]) >> 10


async def _with_faults(run: MonitoredCompany, asked: argparse.Namespace, *, is_grpc: bool) -> int:
    """Measure the collector while ten services are faulty; count the missed faults and calls.

    The pages are measured only over HTTP.
    """
    what, earlier = "gRPC" if is_grpc else "HTTP", set(run.late_s)
    planted, until_s = run.plant_faults(random.Random(asked.seed)), time.time() + _FAULTS_S_MAX
    calls_before, shown = await run.counted_calls(), planted
    async with run.sending([run.ports[what.lower()]], is_grpc=is_grpc) as load:
        await asyncio.sleep(METRICS_PERIOD_S - PERIOD_S)
        costs = await _cost(what, load, (1 if is_grpc else 2) * asked.seconds, run.collector)
        if not is_grpc:
            run.results += [
                Result(f"HTTP: {query}", {OURS: figure}) for query, figure in costs.items()
            ]
        while not planted <= run.late_s.keys() and time.time() < until_s:
            await asyncio.sleep(1)
        if not is_grpc:
            overview = (await run.time_pages())["Overview"]
            shown = {fault for fault in planted if f"{fault[1]} · {fault[0]}" in overview}
            print(f"  {len(shown)} of 10 faults are on the Overview")
    late_s = {alarm: delay_s for alarm, delay_s in run.late_s.items() if alarm not in earlier}
    sent = planted & late_s.keys()
    print(
        f"  {len(sent)} of 10 faults (seed {asked.seed}) reached the webhook, at most"
        f" {max(late_s.values(), default=0):.1f} s late;"
        f" {len(late_s.keys() - planted)} other alarms fired"
    )
    return len(planted - (shown & sent)) + await _miscounted(run, load, calls_before)


async def _miscounted(run: MonitoredCompany, load: AgentLoad, calls_before: int) -> int:
    """Print whether the collector has counted every call of a finished load; return the gap."""
    # The last requests may still be in the collector's journal.
    await asyncio.sleep(5)
    sent, counted = load.counts["calls"], await run.counted_calls() - calls_before
    verdict = "every call was counted" if counted == sent else "THE COUNTS ARE WRONG"
    print(f"  {verdict}: {counted:,} of {sent:,}")
    return abs(sent - counted)


async def _on_two_processes(
    run: MonitoredCompany, stack: AsyncExitStack, seconds: float, cores: Sequence[int]
) -> int:
    """Send the same load to one process, and then to two behind one address, on equal cores."""
    run.agents.faults, shares, miscounted = {}, list[float](), 0
    for count, what in enumerate(("One process", "Two processes"), start=1):
        await run.restart(stack, count, cores)
        processes = [run.collector, *run.collector.children()]
        calls_before = await run.counted_calls()
        async with run.sending([run.ports["http"]]) as load:
            await asyncio.sleep(METRICS_PERIOD_S - PERIOD_S)
            shares.append((await _cost(what, load, seconds, *processes))["share of a core"].value)
        miscounted += await _miscounted(run, load, calls_before)
    print(f"Two processes take {shares[1] / shares[0]:.2f} times the CPU time of one")
    return miscounted


async def _wave(run: MonitoredCompany, asked: argparse.Namespace) -> int:
    """Deploy 100 sound services at once, and plant ten faults in others; count the missed ones."""
    async with run.sending([run.ports["http"]]) as load:
        await _cost("Before the wave", load, METRICS_PERIOD_S, run.collector)
        planted = run.plant_faults(random.Random(asked.seed))
        sound = [
            service for service in run.company.services if service.number not in run.agents.faults
        ][:100]
        await run.deploy(
            [program for program in run.agents.programs if program.service in sound], "v3"
        )
        began_s, verdicts = time.monotonic(), Counter[str]()
        await _cost("During the wave", load, _FAULTS_S_MAX, run.collector)
        sent, late_s = planted & run.late_s.keys(), max(run.late_s.values(), default=0)
        print(f"  {len(sent)} of 10 faults reached the webhook, at most {late_s:.1f} s late")
        async with run.nodes.connect(SYSTEM_NAMESPACE) as system:
            while not verdicts or verdicts["judging"]:
                await asyncio.sleep(15)
                items = system.configuration
                stored = [await items.get(item.name) for item in await items.items(DEPLOYMENTS)]
                records = (
                    Deployments.model_validate_json(version.content or b"") for version in stored
                )
                verdicts = Counter(deployments.deployments[-1].verdict for deployments in records)
                print(f"  after {time.monotonic() - began_s:.0f} s: {dict(verdicts)}")
    return len(planted - sent)


async def _beside_peer(run: MonitoredCompany, program: Path, seconds: float) -> None:
    """VictoriaLogs accepts only logs, so both servers receive only those."""
    async with run.sending([run.ports["http"]], signals=["logs"]) as load:
        ours = await _cost("Only logs", load, seconds, run.collector)
    async with AsyncExitStack() as stack:
        argv = [str(program), f"-httpListenAddr={HOST}:{(port := free_port())}"]
        peer = _started(stack, argv, run.place.member(3))
        await asyncio.sleep(1)
        async with run.sending([port], signals=["logs"], prefix="/insert/opentelemetry") as load:
            theirs = await _cost("Only logs, VictoriaLogs", load, seconds, *peer.processes())
    run.results += [
        Result(f"logs: {measure}", {OURS: ours[measure], "VictoriaLogs": theirs[measure]})
        for measure in ours
    ]


async def _measure(asked: argparse.Namespace, directory: Path, cores: list[int]) -> int:
    missed = 0
    if "tenth" in asked.parts:
        async with AsyncExitStack() as stack:
            place = Place(directory / "tenth", cores[:1], cores[-1:])
            run = MonitoredCompany(Company(asked.size / 10), place)
            await run.start(stack, asked.hours, cores)
            async with run.sending([run.ports["http"]]) as load:
                await _cost("HTTP", load, asked.seconds / 2, run.collector)
                await run.time_pages()
    async with AsyncExitStack() as stack:
        run = MonitoredCompany(Company(asked.size), Place(directory, cores[:1], cores[-1:]))
        await run.start(stack, asked.hours, cores)
        if "day" in asked.parts:
            await run.time_pages(_OF_A_DAY)
        if "peer" in asked.parts and asked.victorialogs:
            await _beside_peer(run, asked.victorialogs, asked.seconds / 2)
        if "http" in asked.parts:
            missed = await _with_faults(run, asked, is_grpc=False)
        elif "wave" in asked.parts:
            missed = await _wave(run, asked)
        if "grpc" in asked.parts:
            missed += await _with_faults(run, asked, is_grpc=True)
        if "two" in asked.parts:
            missed += await _on_two_processes(run, stack, 3 * asked.seconds, cores[:2])
    if asked.json is not None:
        write_json(run.results, [], asked.json)
    return missed


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add(
        "--parts",
        nargs="+",
        choices=(*_PARTS, "day", "wave"),
        default=_PARTS,
        help="http includes pages and faults; wave deploys 100 services, in place of http",
    )
    add("--size", type=float, default=1.0, help="1 is 1,000 services and 5,000 agents")
    add("--hours", type=int, default=24, help="the length of the history")
    add("--seconds", type=float, default=20.0, help="the length of a measurement")
    add("--seed", type=int, default=random.randrange(10_000), help="chooses the faulty services")
    add("--victorialogs", type=lambda text: Path(text).resolve(), help="the program victoria-logs")
    add("--dir", type=Path, default=Path(".bench"), help="where the run leaves its logs and pages")
    add("--json", type=Path, metavar="FILE", help="also write the figures here")
    asked, cores = parser.parse_args(), sorted(os.sched_getaffinity(0))
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    asked.dir.mkdir(parents=True, exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix="monitoring-", dir=asked.dir)).resolve()
    print(f"logs and pages are in {directory}")
    with on_cores(cores[-1:]), no_full_collections():
        return int(uvloop.run(_measure(asked, directory, cores)) > 0)


if __name__ == "__main__":
    sys.exit(main())
