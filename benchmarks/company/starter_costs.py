"""Measure what applications with the Spring starter cost the nodes, against the targets.

The nodes run on the first core, and the load and the collector on the last. All parts together need
an idle machine for about 25 minutes. The exit code is 1 if a target is missed. For example:

    python -m benchmarks.company.starter_costs
    python -m benchmarks.company.starter_costs --parts node --scale 0.1
"""

import argparse
import asyncio
import gc
import logging
import os
import random
import resource
import statistics
import sys
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import psutil
import uvloop

from benchmarks.company.events import CLIENTS, CompanyRun
from benchmarks.company.fleet import Fleet
from benchmarks.company.plan import Company, CompanyProgram
from benchmarks.company.servers import WAIT_S_MAX, our_collector, our_nodes
from benchmarks.harness import report
from benchmarks.harness.bench import OURS
from benchmarks.harness.contender import Place, on_cores
from benchmarks.harness.cpu import describe_machine, exact_cpu_s, no_full_collections
from benchmarks.harness.report import Figure, Result
from ssgovern import Registry

NACOS = "our Nacos port"
_SIZE, _SIZE_MIN = 0.88, 0.02
_PER_S = 125.0
_FILES_PER_CLIENT = 4
_EMPTY_S, _SETTLING_S = 10.0, 5.0
_CONFIRMING_S = 1.5
"""The last programs confirm their lists after they are served, which belongs to their start."""
_REST_S = 30.0
_CHANGES, _ADDITIONS, _ADDITION_S, _ADDITION_S_MAX = 5, 40, 0.25, 0.1
_TIMES_MAX = {
    "CPU time at the start": 0.6,
    "CPU time a second at rest": 1.0,
    "memory": 0.75,
    "CPU time for a change": 0.2,
}
"""The most that a starter may cost, in Nacos clients."""


@dataclass(frozen=True, slots=True)
class _Setting:
    place: Place
    scale: float
    watch_s: float
    sends_reports: bool


@dataclass(frozen=True, slots=True)
class _RunningCompany:
    run: CompanyRun
    fleet: Fleet
    port: str
    programs: Sequence[CompanyProgram]
    sends_reports: bool

    @property
    def count(self) -> int:
        return len(self.programs)

    def _node(self) -> psutil.Process:
        """Leave out the node's helper process, which comes and goes with the set-up's publishes."""
        return self.fleet.installation.servers[0].processes()[0]

    async def _cpu_s(self, work: Awaitable[object], share: float = 0.0) -> float:
        """Return the node's CPU time during some work, less a share of a core."""
        pid = self._node().pid
        begun_s, cpu_s = time.monotonic(), exact_cpu_s(pid)
        await work
        return exact_cpu_s(pid) - cpu_s - share * (time.monotonic() - begun_s)

    async def _share(self, seconds: float) -> float:
        await asyncio.sleep(_SETTLING_S)
        return await self._cpu_s(asyncio.sleep(seconds)) / seconds

    async def arrive(self, per_s: float | None) -> None:
        await self.run.start_programs(CLIENTS[self.port], per_s)

    async def costs(self, per_s: float) -> list[Figure]:
        """Start the programs; return the costs of one, less those of the node without them."""
        empty_share = await self._share(_EMPTY_S)
        empty_bytes = self._node().memory_info().rss
        start_s = await self._cpu_s(_confirmed(self.arrive(per_s)), empty_share)
        self.fleet.failures.clear()
        self.fleet.reports_stored = 0
        # In any other phase, the load and the collector would not fit their one core.
        self.fleet.sends_reports = self.sends_reports
        share = await self._share(_REST_S)
        self.fleet.sends_reports = False
        print(f"at rest: {self.fleet.reports_stored:,} reports; {dict(self.fleet.failures)}")
        grown_bytes, reads = self._node().memory_info().rss - empty_bytes, self.fleet.items_read
        changes_s = [
            await self._cpu_s(_confirmed(self.run.change()), share) for _ in range(_CHANGES)
        ]
        figures = [
            Figure(start_s / self.count, "s"),
            Figure((share - empty_share) / self.count, "s"),
            Figure(grown_bytes / self.count, "bytes"),
            Figure(sum(changes_s) / (self.fleet.items_read - reads), "s"),
        ]
        costs = (f"{what} {figure}" for what, figure in zip(_TIMES_MAX, figures, strict=True))
        print(f"each program: {', '.join(costs)}", flush=True)
        return figures

    async def addition_delays_s(self, registry: Registry) -> list[float]:
        """Add an instance to some services; return the time from each request to each caller."""
        callers = Counter(callee for program in self.programs for callee in program.callees)
        called = [service for service in callers if service.namespace == registry.namespace]
        delays_s, grown_s = list[float](), self.fleet.grown_s
        for service in random.Random(1).sample(called, min(_ADDITIONS, len(called))):
            grown_s.clear()
            begun_s = time.monotonic()
            await registry.register(service.name, host="127.2.0.1", port=8080, version="v1")
            async with asyncio.timeout(WAIT_S_MAX):
                while len(grown_s) < callers[service]:
                    await asyncio.sleep(_ADDITION_S)
            delays_s += (at_s - begun_s for at_s in grown_s)
        return delays_s

    def losses(self) -> int:
        """Return how often a running instance was lost in the whole run, in any way."""
        return self.fleet.losses.total() + sum(result.losses.total() for result in self.run.results)


async def _confirmed(event: Awaitable[None]) -> None:
    await event
    await asyncio.sleep(_CONFIRMING_S)


@asynccontextmanager
async def _company(
    setting: _Setting, port: str, size: float, *, nodes: int = 1, has_tls: bool = False
) -> AsyncIterator[_RunningCompany]:
    """Run the nodes and a collector, with everything that the programs need before they start."""
    company = Company(max(size * setting.scale, _SIZE_MIN))
    count, started = len(company.programs), list[asyncio.Task[None]]()
    print(f"==> {count:,} × {port} on {nodes} × {OURS}", flush=True)
    folder = tempfile.mkdtemp(prefix=f"{port}-", dir=setting.place.directory)
    place = replace(setting.place, directory=Path(folder))
    async with (
        our_nodes(place, nodes, ["--telemetry-start=never"], has_tls=has_tls) as installation,
        our_collector(installation, place),
        asyncio.TaskGroup() as tasks,
    ):
        fleet = Fleet(installation)
        # Only the starters' losses have a target.
        watch_s = 0.0 if port == "nacos" else setting.watch_s
        run = CompanyRun(
            company, fleet, place, lambda work: started.append(tasks.create_task(work)), watch_s
        )
        await run.set_up()
        await run.get_credentials(port)
        yield _RunningCompany(run, fleet, port, company.programs, setting.sends_reports)
        for task in started:
            task.cancel()
    gc.collect()


def compared(what: str, ours: Figure, peer: str, theirs: Figure, times_max: float) -> Result:
    """Return a row that is met if our figure is at most so many times the peer's."""
    is_met = ours.value <= times_max * theirs.value
    return Result(what, {OURS: ours, peer: theirs}, f"at most {times_max:g} ×", is_met)


def _lossless(what: str, losses: int) -> Result:
    return Result(f"{what}: running instances lost", {OURS: Figure(losses, "")}, "0", not losses)


async def _node(setting: _Setting, *, has_tls: bool = False) -> list[Result]:
    """4,400 starters beside as many Nacos clients: their costs, and a restart of the only node."""
    costs, outages = {}, {}
    for port in "nacos", "starter":
        async with _company(setting, port, _SIZE, has_tls=has_tls) as company:
            costs[port] = await company.costs(_PER_S)
            await company.run.restart()
            outages[port] = company.run.figures["restart: outage"]
            losses = company.losses()
            if port == "starter":
                async with company.fleet.installation.connect() as registry:
                    delays_s = await company.addition_delays_s(registry)
    rows = zip(_TIMES_MAX.items(), costs["starter"], costs["nacos"], strict=True)
    delay_s = statistics.quantiles(delays_s, n=100)[-1]
    return [
        *(
            compared(f"starter: {what}", ours, NACOS, theirs, most)
            for (what, most), ours, theirs in rows
        ),
        _lossless("restart", losses),
        compared("restart: until all are served", outages["starter"], NACOS, outages["nacos"], 0.8),
        Result(
            "addition: 99th percentile",
            {OURS: Figure(delay_s, "s")},
            f"at most {_ADDITION_S_MAX:g} s",
            delay_s <= _ADDITION_S_MAX,
        ),
    ]


async def _node_with_tls(setting: _Setting) -> list[Result]:
    """The same with TLS."""
    return [replace(row, what=f"TLS, {row.what}") for row in await _node(setting, has_tls=True)]


async def _cluster(setting: _Setting) -> list[Result]:
    """One of three nodes with TLS is killed, under 4,400 starters or as many Nacos clients."""
    times = {}
    for port in "nacos", "starter":
        async with _company(setting, port, _SIZE, nodes=3) as company:
            await company.arrive(None)
            await asyncio.sleep(_SETTLING_S)
            await company.run.kill(returns=False)
            times[port] = company.run.figures["one node is killed: time"]
            losses = company.losses()
    return [
        _lossless("kill", losses),
        compared("kill: until all are served", times["starter"], NACOS, times["nacos"], 1),
    ]


async def _join(setting: _Setting) -> list[Result]:
    """One instance joins a service of 2,000 that 400 starters call, or a service of five."""
    async with _company(setting, "starter", _SIZE_MIN) as company:
        await company.arrive(_PER_S)
        await company.run.join()
    large, small = (
        company.run.figures[f"join of a {size} service: CPU time"] for size in ("large", "small")
    )
    return [compared("join: CPU time", large, "a service of five", small, 2)]


_PARTS: Mapping[str, Callable[[_Setting], Coroutine[None, None, list[Result]]]] = {
    "node": _node,
    "tls": _node_with_tls,
    "cluster": _cluster,
    "join": _join,
}


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.company.starter_costs",
        description=__doc__,
        epilog="parts:" + "".join(f"\n  {name:9} {part.__doc__}" for name, part in _PARTS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("--parts", nargs="+", choices=_PARTS, default=[*_PARTS], metavar="PART", help="see below")
    add("--scale", type=float, default=1.0, help="multiplies the number of programs, for a trial")
    add("--watch", type=float, default=65.0, help="seconds to watch for losses after a fault")
    add("--no-reports", action="store_true", help="the starters send nothing to the collector")
    add("--dir", type=Path, default=Path(".bench"), help="where the run leaves its data and logs")
    add("--json", type=Path, metavar="FILE", help="also write the figures here")
    asked = parser.parse_args()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    if most < (needed := _FILES_PER_CLIENT * len(Company(_SIZE * asked.scale).programs)):
        parser.error(f"raise `ulimit -Hn` from {most} to over {needed}, or lower --scale")
    return asked


def main() -> int:
    asked, cores = _arguments(), sorted(os.sched_getaffinity(0))
    asked.dir.mkdir(parents=True, exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix="starters-", dir=asked.dir)).resolve()
    print(f"data and logs are in {directory}", flush=True)
    # The watchers would report every restart.
    logging.getLogger("ssgovern.client").setLevel(logging.ERROR)
    place = Place(directory, cores[:1], cores[-1:])
    setting, rows = _Setting(place, asked.scale, asked.watch, not asked.no_reports), []
    machine = describe_machine(len(cores))
    try:
        with on_cores(place.load_cores), no_full_collections():
            for part in asked.parts:
                rows += uvloop.run(_PARTS[part](setting))
    finally:
        # A part that fails does not cost the rows of the earlier ones.
        print(f"\n{report.text(report.Report([machine], [], rows))}")
    if asked.json is not None:
        report.write_json(rows, [], asked.json)
    return int(not all(result.met for result in rows))


if __name__ == "__main__":
    sys.exit(main())
