"""Give clusters of several sizes the same company, and measure the busiest node of each.

Every cluster has three copies, TLS and access control. Its nodes share the first core, and the
clients run on the last. From each node's figures, its own use without clients is subtracted,
and from those of a change also the cost of the idle clients.

    python -m benchmarks.company.growth
    python -m benchmarks.company.growth --nodes 3 6 --size 0.2 --quota 0.15
"""

import argparse
import asyncio
import gc
import logging
import os
import resource
import tempfile
import time
from collections.abc import Awaitable
from contextlib import ExitStack
from itertools import product
from pathlib import Path
from statistics import median

import uvloop

from benchmarks.company.events import CompanyRun, ModelledClient
from benchmarks.company.fleet import Fleet
from benchmarks.company.grpc_clients import nacos_grpc, publish
from benchmarks.company.native_clients import native
from benchmarks.company.plan import COMMON_ITEM, Company
from benchmarks.company.servers import BUILT, RELEASES, our_nodes
from benchmarks.company.starter_clients import starter
from benchmarks.harness.bench import OURS
from benchmarks.harness.contender import HOST, Place, on_cores
from benchmarks.harness.cpu import exact_cpu_s, no_full_collections
from benchmarks.harness.load import LoadError
from benchmarks.harness.quota import cpu_quota
from benchmarks.harness.report import Figure, Result, Unit, humane, write_json
from benchmarks.loads.idlers import fetch_map

_CLIENTS: dict[str, ModelledClient] = {"native": native, "starter": starter, "nacos": nacos_grpc}
_WINDOW_S = 20.0
"""Every connection sends at least one heartbeat in this time."""
_CHANGES, _LOGINS_AT_ONCE = 5, 2
_SETTLING_S, _STEP_S_MAX = 5.0, 900.0


class _GrowthRun:
    """One cluster with one kind of client."""

    def __init__(self, company: Company, fleet: Fleet, run: CompanyRun, kind: str) -> None:
        self._company, self._fleet, self._run, self._kind = company, fleet, run, kind
        self._servers = fleet.installation.servers
        self._pids = [server.processes()[0].pid for server in self._servers]
        self._known_shares = [0.0] * len(self._pids)
        self.figures: dict[str, Figure] = {}

    async def _cpu_s(self, work: Awaitable[object]) -> list[float]:
        """Return each node's CPU time during some work, less what it would have used anyway."""
        begun_s, before = time.monotonic(), [exact_cpu_s(pid) for pid in self._pids]
        await work
        seconds = time.monotonic() - begun_s
        nodes = zip(self._pids, before, self._known_shares, strict=True)
        return [exact_cpu_s(pid) - was_s - share * seconds for pid, was_s, share in nodes]

    async def _shares(self) -> list[float]:
        return [cpu_s / _WINDOW_S for cpu_s in await self._cpu_s(asyncio.sleep(_WINDOW_S))]

    def _record(self, what: str, values: list[float], unit: Unit) -> None:
        title = f"{self._kind}, {len(self._pids)} nodes: {what}"
        self.figures[title] = Figure(max(values), unit)
        self.figures[f"{title}, all nodes"] = Figure(sum(values), unit)
        print(f"{title}: {self.figures[title]}; all nodes {humane(sum(values), unit)}", flush=True)

    async def _change(self) -> None:
        fleet, programs = self._fleet, self._company.programs
        for version in range(1, _CHANGES + 1):
            wanted = fleet.items_read + len(programs)
            for program in {
                company_program.service.namespace: company_program for company_program in programs
            }.values():
                await publish(fleet, program, [COMMON_ITEM], version)
            while fleet.items_read < wanted:
                await asyncio.sleep(0.01)
            # Native clients report the new version with their next heartbeat.
            await asyncio.sleep(1.0)

    async def measure_costs(self, per_s: float) -> None:
        """Measure the clients' arrival, their idling, and a change that reaches all of them."""
        self._known_shares = await self._shares()
        empty_bytes = [server.resident_bytes() for server in self._servers]
        self._record("without clients", self._known_shares, "share")
        if self._kind == "nacos":
            self._record("logins", await self._cpu_s(self._run.log_in(_LOGINS_AT_ONCE)), "s")
        arrival = self._run.start_programs(_CLIENTS[self._kind], per_s)
        self._record("arrival", await self._cpu_s(arrival), "s")
        await asyncio.sleep(_WINDOW_S)
        self._record("idle", idle := await self._shares(), "share")
        self._known_shares = [sum(shares) for shares in zip(self._known_shares, idle, strict=True)]
        sizes = zip(self._servers, empty_bytes, strict=True)
        self._record("memory", [process.resident_bytes() - was for process, was in sizes], "bytes")
        self._record(
            "change", [cpu_s / _CHANGES for cpu_s in await self._cpu_s(self._change())], "s"
        )

    async def measure_rate(self, share: float) -> None:
        """Start the clients as fast as nodes with a CPU quota serve them."""
        if self._kind == "nacos":
            await self._run.log_in(_LOGINS_AT_ONCE)
        with ExitStack() as quotas:
            for pid in self._pids:
                quotas.enter_context(cpu_quota(pid, share))
            await self._run.start_programs(_CLIENTS[self._kind], None)
        rate = len(self._company.programs) / self._run.results[-1].seconds
        title = f"{self._kind}, {len(self._pids)} nodes: arrivals under a quota"
        self.figures[title] = Figure(rate, "/s")
        print(f"{title}: {self.figures[title]}", flush=True)


async def _measure(
    asked: argparse.Namespace, place: Place, nodes: int, kind: str
) -> dict[str, Figure]:
    company, started = Company(asked.size), list[asyncio.Task[None]]()
    async with (
        our_nodes(place, nodes, ["--telemetry-start=never"], release=asked.release) as installation,
        asyncio.timeout(_STEP_S_MAX),
        asyncio.TaskGroup() as tasks,
    ):
        fleet = Fleet(installation)
        run = CompanyRun(
            company, fleet, place, lambda coroutine: started.append(tasks.create_task(coroutine)), 0
        )
        await run.set_up(with_rules=False)
        if kind == "starter":
            await run.get_credentials(kind)
        seed = HOST, fleet.port("listen", 0)
        fleet.shard_map = await fetch_map(seed, installation.admin_token)
        await asyncio.sleep(_SETTLING_S)
        growth = _GrowthRun(company, fleet, run, kind)
        if asked.quota:
            await growth.measure_rate(asked.quota)
        else:
            await growth.measure_costs(asked.arrivals)
        if losses := sum((result.losses for result in run.results), fleet.losses):
            raise LoadError(f"running instances were lost: {dict(losses)}")
        for server in installation.servers:
            server.processes()[0].kill()
        for task in started:
            task.cancel()
    return growth.figures


def _median(runs: list[Figure]) -> Figure:
    values = [figure.value for figure in runs]
    return Figure(median(values), runs[0].unit, min(values), max(values))


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.company.growth",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("--nodes", type=int, nargs="+", default=[3, 12], help="the sizes of the clusters")
    add("--clients", nargs="+", choices=_CLIENTS, default=[*_CLIENTS], help="their protocol")
    add("--size", type=float, default=0.4, help="1 is 1,000 services and 5,000 clients")
    add("--arrivals", type=float, default=20.0, help="clients that start in a second")
    add("--quota", type=float, help="give each node this share of a core, and count arrivals")
    add("--release", choices=RELEASES, default="", help="measure this release of ours instead")
    add("--runs", type=int, default=1, help="measure so many times, and report each median")
    add("--json", type=Path, metavar="FILE", help="also write the figures here")
    asked, cores = parser.parse_args(), sorted(os.sched_getaffinity(0))
    if min(asked.nodes) < 3:
        parser.error("three copies need at least three nodes")
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    logging.getLogger("ssgovern.client").setLevel(logging.ERROR)
    BUILT.mkdir(exist_ok=True)
    runs: dict[str, list[Figure]] = {}
    for _, kind, nodes in product(range(asked.runs), asked.clients, asked.nodes):
        directory = Path(tempfile.mkdtemp(prefix="growth-", dir=BUILT))
        print(f"starting {nodes} nodes; data and logs are in {directory}", flush=True)
        with on_cores(cores[-1:]), no_full_collections():
            place = Place(directory, cores[:1], cores[-1:])
            for what, figure in uvloop.run(_measure(asked, place, nodes, kind)).items():
                runs.setdefault(what, []).append(figure)
        gc.collect()
    figures = {what: _median(run) for what, run in runs.items()}
    for what, figure in figures.items() if asked.runs > 1 else ():
        print(f"median of {what}: {figure} ({figure.spread})")
    if asked.json is not None:
        rows = [
            Result(what, {asked.release or OURS: measured}) for what, measured in figures.items()
        ]
        write_json(rows, [], asked.json)


if __name__ == "__main__":
    main()
