"""Start the reference company, and let events happen to it.

The servers run on the first core and the clients on the last. The exit code is 1 if a running
instance was lost. For example:

    python -m benchmarks.company idle restart half-core
    python -m benchmarks.company --nodes 3 kill rolling balance
    python -m benchmarks.company --port starter --reports idle change join
    python -m benchmarks.company --nodes 3 --size 0.1 --port sdk power-cut tenth-core
"""

import argparse
import asyncio
import logging
import os
import resource
import sys
import tempfile
from collections.abc import Coroutine
from contextlib import AsyncExitStack, nullcontext
from pathlib import Path

import uvloop

from benchmarks.company import outage
from benchmarks.company.events import CLIENTS, EVENTS, CompanyRun
from benchmarks.company.fleet import Fleet
from benchmarks.company.peer_servers import (
    RNACOS,
    RNACOS_VERSION,
    nacos_cluster,
    nacos_server,
    nacos_version,
    rnacos_server,
)
from benchmarks.company.plan import Company
from benchmarks.company.real_clients import RealClients
from benchmarks.company.real_starters import JAR, RealStarters
from benchmarks.company.servers import PROGRAM_ROLES, RELEASES, our_collector, our_nodes
from benchmarks.harness.bench import OURS
from benchmarks.harness.contender import Place, on_cores
from benchmarks.harness.cpu import no_full_collections
from benchmarks.harness.report import Result, write_json

_FILES_PER_CLIENT = 4
"""A Nacos client has two connections, and so has a starter while it starts. A port uses at most
half of a node's descriptors."""
_FILES_SPARED = 400
_PORTS_OF_EVENTS = {
    "change": ("nacos", "starter", "http-watch", "spring-config"),
    "balance": ("nacos", "starter"),
    "join": ("starter",),
}


def _arguments() -> argparse.Namespace:
    events = "".join(f"\n  {name:10} {play.__doc__}" for name, play in EVENTS.items())
    parser = argparse.ArgumentParser(
        prog="python -m benchmarks.company",
        description=__doc__,
        epilog=f"events:{events}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("events", nargs="+", choices=EVENTS, metavar="EVENT", help="see below; they may repeat")
    add("--size", type=float, default=1.0, help="1 is 1,000 services and 5,000 clients")
    add("--nodes", type=int, choices=(1, 3), default=1, help="three of our nodes also have TLS")
    add("--processes", type=int, default=1, help="of each server; they share its core")
    add("--port", choices=CLIENTS, default="nacos", help="the protocol of the clients")
    add("--arrivals", type=float, default=125.0, help="clients that start in a second")
    add("--arrive-on-half-core", action="store_true", help="a busy loop runs while they start")
    add("--logins", type=int, default=0, help="logins that run at once; by default all of them")
    add("--watch", type=float, default=65.0, help="seconds to watch for losses after a fault")
    add("--collector", action="store_true", help="add a collector, whose costs do not count")
    add("--reports", action="store_true", help="the same, and the starters report to it")
    peer = parser.add_mutually_exclusive_group().add_argument
    peer("--nacos-jar", type=Path, help="measure this nacos-server.jar of Nacos 2 instead")
    peer("--rnacos", action="store_true", help="measure r-nacos instead, which cargo builds once")
    peer("--release", choices=RELEASES, default="", help="measure this release of ours instead")
    add("--real", type=Path, metavar=".compat", help="add the real clients installed there")
    add("--dir", type=Path, default=Path(".bench"), help="where the run leaves its data and logs")
    add("--json", type=Path, metavar="FILE", help="also write the figures here")
    asked = parser.parse_args()
    if asked.size < 0.01:
        parser.error("the smallest --size is 0.01")
    if asked.nodes == 1 and "kill" in asked.events:
        parser.error("the event kill needs --nodes 3")
    if asked.processes == 1 and "kill-each" in asked.events:
        parser.error("the event kill-each needs --processes 2 or more")
    if "outage" in asked.events and (
        set(asked.events) - {"idle", "outage"} or not outage.is_isolated()
    ):
        parser.error(f"the event outage goes only with idle. {outage.__doc__}")
    is_peer = asked.nacos_jar or asked.rnacos
    if is_peer and (asked.port != "nacos" or asked.collector):
        parser.error("a peer runs with --port nacos, and without a collector")
    if is_peer and {"power-cut", "tenth-core"} & set(asked.events):
        parser.error("the events power-cut and tenth-core need our own nodes")
    for event in asked.events:
        if asked.port not in (ports := _PORTS_OF_EVENTS.get(event, CLIENTS)):
            parser.error(f"the event {event} needs one of these for --port: {', '.join(ports)}")
    if asked.reports and asked.port != "starter":
        parser.error("only starters send --reports")
    if is_peer and (asked.processes > 1 or asked.real):
        parser.error("a peer runs without --processes, and with modelled clients only")
    if asked.rnacos and asked.nodes > 1:
        parser.error("r-nacos runs as one server")
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    fitting = (most - _FILES_SPARED) / _FILES_PER_CLIENT / 5_000
    if asked.port in ("nacos", "starter") and asked.size > fitting:
        parser.error(f"raise `ulimit -Hn` from {most}, or use at most --size {fitting:g}")
    return asked


async def _play(asked: argparse.Namespace, place: Place) -> CompanyRun:
    if asked.nacos_jar and asked.nodes > 1:
        servers = nacos_cluster(place, asked.nacos_jar, Company(asked.size))
    elif asked.nacos_jar:
        servers = nacos_server(place, asked.nacos_jar)
    elif asked.rnacos:
        servers = rnacos_server(place)
    else:
        flags = ["--telemetry-start=never"]
        if asked.real and asked.port != "starter":
            flags.append(f"--nacos-anonymous-roles={','.join(PROGRAM_ROLES)}")
        servers = our_nodes(place, asked.nodes, flags, asked.processes, asked.release)
    started: list[asyncio.Task[None]] = []
    async with servers as installation, AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:

        def start(work: Coroutine[None, None, None]) -> None:
            started.append(tasks.create_task(work))

        fleet = Fleet(installation)
        run = CompanyRun(Company(asked.size), fleet, place, start, asked.watch)
        await run.set_up()
        if asked.collector or asked.reports:
            await stack.enter_async_context(our_collector(installation, place, asked.release))
        fleet.sends_reports = asked.reports
        if "outage" in asked.events:
            outage.mark_own_sockets()
        with run.with_half_core() if asked.arrive_on_half_core else nullcontext():
            await run.arrive(asked.port, asked.arrivals, asked.logins)
        # They join last, so that what they lose is due to the events.
        real: RealClients | RealStarters | None = None
        if asked.real and asked.port == "starter":
            real = RealStarters(fleet, asked.real.resolve() / JAR)
        elif asked.real:
            real = RealClients(fleet, asked.real.resolve())
        if real is not None:
            start(real.run())
            await real.until_current()
        for event in asked.events:
            await EVENTS[event](run)
            if real is not None:
                await real.change()
                print("  the real clients have whole lists, and got a new item", flush=True)
        for task in started:
            task.cancel()
    return run


def main() -> int:
    asked, cores = _arguments(), sorted(os.sched_getaffinity(0))
    asked.dir.mkdir(parents=True, exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix="company-", dir=asked.dir)).resolve()
    print(f"data and logs are in {directory}", flush=True)
    # The watchers would report every restart.
    logging.getLogger("ssgovern.client").setLevel(logging.ERROR)
    with on_cores(cores[-1:]), no_full_collections():
        run = uvloop.run(_play(asked, Place(directory, cores[:1], cores[-1:])))
    if asked.json is not None:
        name, versions = asked.release or OURS, []
        if asked.nacos_jar:
            name, versions = "Nacos", [nacos_version(asked.nacos_jar)]
        elif asked.rnacos:
            name, versions = RNACOS, [f"{RNACOS} {RNACOS_VERSION}"]
        rows = [Result(what, {name: figure}) for what, figure in run.figures.items()]
        write_json(rows, versions, asked.json)
    return int(any(result.losses for result in run.results))


if __name__ == "__main__":
    sys.exit(main())
