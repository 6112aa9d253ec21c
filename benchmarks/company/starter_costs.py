"""Measure what applications with the Spring starter cost the nodes, against the targets.

The nodes run on the first core, and the load and the collector on the last. All parts together need
an idle machine for about 15 minutes. The exit code is 1 if a target is missed. For example:

    python -m benchmarks.company.starter_costs
    python -m benchmarks.company.starter_costs --parts node --scale 0.1
"""

import argparse
import asyncio
import gc
import logging
import os
import resource
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import uvloop

from benchmarks.company.events import CLIENTS, CompanyRun
from benchmarks.company.fleet import Fleet
from benchmarks.company.plan import Company
from benchmarks.company.servers import our_collector, our_nodes
from benchmarks.harness import report
from benchmarks.harness.bench import OURS
from benchmarks.harness.contender import Place, on_cores
from benchmarks.harness.cpu import describe_machine, no_full_collections
from benchmarks.harness.report import Figure, Result

NACOS = "our Nacos port"
_SIZE, _SIZE_MIN = 0.88, 0.02
_PER_S = 125.0
_FILES_PER_CLIENT = 4
_EMPTY_S, _SETTLING_S = 10.0, 5.0
_CONFIRMING_S = 1.0
"""The last programs confirm their lists after they are served, which belongs to their start."""
_REST_S = 30.0
_COSTS = ("CPU time at the start", "CPU time a second at rest", "memory")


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
    count: int
    sends_reports: bool

    async def _share(self, seconds: float) -> float:
        await asyncio.sleep(_SETTLING_S)
        begun_s, cpu_s = time.monotonic(), self.fleet.installation.cpu_s()
        await asyncio.sleep(seconds)
        return (self.fleet.installation.cpu_s() - cpu_s) / (time.monotonic() - begun_s)

    async def arrive(self, per_s: float | None) -> None:
        await self.run.start_programs(CLIENTS[self.port], per_s)

    async def costs(self, per_s: float) -> list[Figure]:
        """Start the programs; return the `_COSTS` of one, less those of the node without them."""
        nodes, empty_share = self.fleet.installation, await self._share(_EMPTY_S)
        begun_s, cpu_s, empty_bytes = time.monotonic(), nodes.cpu_s(), nodes.resident_bytes()
        await self.arrive(per_s)
        await asyncio.sleep(_CONFIRMING_S)
        start_s = nodes.cpu_s() - cpu_s - empty_share * (time.monotonic() - begun_s)
        self.fleet.failures.clear()
        self.fleet.reports_stored = 0
        # In any other phase, the load and the collector would not fit their one core.
        self.fleet.sends_reports = self.sends_reports
        rest_share = await self._share(_REST_S) - empty_share
        self.fleet.sends_reports = False
        figures = [
            Figure(start_s / self.count, "s"),
            Figure(rest_share / self.count, "s"),
            Figure((nodes.resident_bytes() - empty_bytes) / self.count, "bytes"),
        ]
        costs = (f"{what} {figure}" for what, figure in zip(_COSTS, figures, strict=True))
        print(f"each program: {', '.join(costs)}", flush=True)
        print(f"at rest: {self.fleet.reports_stored:,} reports; {dict(self.fleet.failures)}")
        return figures

    def losses(self) -> int:
        """Return how often a running instance was lost in the whole run, in any way."""
        return self.fleet.losses.total() + sum(each.losses.total() for each in self.run.results)


@asynccontextmanager
async def _company(
    setting: _Setting, port: str, size: float, *, nodes: int = 1
) -> AsyncIterator[_RunningCompany]:
    """Run the nodes and a collector, with everything that the programs need before they start."""
    company = Company(max(size * setting.scale, _SIZE_MIN))
    count, started = len(company.programs), list[asyncio.Task[None]]()
    print(f"==> {count:,} × {port} on {nodes} × {OURS}", flush=True)
    folder = tempfile.mkdtemp(prefix=f"{port}-", dir=setting.place.directory)
    place = replace(setting.place, directory=Path(folder))
    async with (
        our_nodes(place, nodes, ["--telemetry-start=never"]) as installation,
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
        yield _RunningCompany(run, fleet, port, count, setting.sends_reports)
        for task in started:
            task.cancel()
    gc.collect()


def compared(what: str, ours: Figure, peer: str, theirs: Figure, times_max: float) -> Result:
    """Return a row that is met if our figure is at most so many times the peer's."""
    is_met = ours.value <= times_max * theirs.value
    return Result(what, {OURS: ours, peer: theirs}, f"at most {times_max:g} ×", is_met)


def _lossless(what: str, losses: int) -> Result:
    return Result(f"{what}: running instances lost", {OURS: Figure(losses, "")}, "0", not losses)


def _cost_rows(
    whose: str, ours: list[Figure], peer: str, theirs: list[Figure], times_max: tuple[float, ...]
) -> list[Result]:
    rows = zip(_COSTS, ours, theirs, times_max, strict=True)
    return [compared(f"{whose}: {what}", one, peer, other, most) for what, one, other, most in rows]


async def _node(setting: _Setting) -> list[Result]:
    """4,400 starters beside as many Nacos clients: their costs, and a restart of the only node."""
    costs, outages = {}, {}
    for port in "nacos", "starter":
        async with _company(setting, port, _SIZE) as company:
            costs[port] = await company.costs(_PER_S)
            await company.run.restart()
            outages[port] = company.run.figures["restart: outage"]
            losses = company.losses()
    return [
        *_cost_rows("starter", costs["starter"], NACOS, costs["nacos"], (1.25, 3.0, 1.25)),
        _lossless("restart", losses),
        compared("restart: until all are served", outages["starter"], NACOS, outages["nacos"], 1),
    ]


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
        company.run.figures[f"join of a {e} service: CPU time"] for e in ("large", "small")
    )
    return [compared("join: CPU time", large, "a service of five", small, 2)]


_PARTS: Mapping[str, Callable[[_Setting], Coroutine[None, None, list[Result]]]] = {
    "node": _node,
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
    return int(not all(each.met for each in rows))


if __name__ == "__main__":
    sys.exit(main())
