"""What happens to the company in a run, and what each event costs.

No program ever ends, so every instance that is removed or marked unhealthy is a loss.
"""

import asyncio
import random
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from typing import NamedTuple

from benchmarks.company import (
    grpc_clients,
    http_clients,
    outage,
    sdk_clients,
    starter_clients,
    watching_clients,
    zookeeper_clients,
)
from benchmarks.company.fleet import LOST_FROM_LIST, Fleet
from benchmarks.company.large_service import CALLERS, LARGE_SIZE, LargeService
from benchmarks.company.plan import (
    COMMON_ITEM,
    INSTANCES_PER_SERVICE,
    NAMESPACES,
    Company,
    CompanyProgram,
)
from benchmarks.company.servers import ServerProcess
from benchmarks.harness.contender import Place, dying_with_us, on_cores
from benchmarks.harness.load import LoadError
from benchmarks.harness.report import Figure
from benchmarks.harness.throttle import throttled

ModelledClient = Callable[[Fleet, CompanyProgram], Coroutine[None, None, None]]
CLIENTS: dict[str, ModelledClient] = {
    "nacos": grpc_clients.nacos_grpc,
    "nacos-http": http_clients.nacos_http,
    "eureka": http_clients.eureka,
    "consul": http_clients.consul,
    "zookeeper": zookeeper_clients.zookeeper,
    "sdk": sdk_clients.sdk,
    "starter": starter_clients.starter,
    "http-watch": watching_clients.http_watch,
    "spring-config": watching_clients.spring_config,
}
_SERVED_S_MAX = 600.0
_POLL_S = 0.1
_IDLE_S = 10.0
_BALANCE_S = 300.0
_BUSY_LOAD = 0.9
_STARTING_MAX = 100
_CALLERS_PER_S = 40.0
_DOWN_S, _OUTAGE_S = 4.0, 25.0


class EventResult(NamedTuple):
    event: str
    seconds: float
    server_cpu_s: float
    load_share: float
    """The share of the time in which the load was running or waiting for its core."""
    failures: Counter[str]
    losses: Counter[str]
    note: str

    def __str__(self) -> str:
        parts = [f"{self.seconds:.1f} s", f"servers {self.server_cpu_s:.1f} CPU s"]
        parts.append(f"load {self.load_share:.0%} busy")
        if self.load_share > _BUSY_LOAD:
            parts.append("THE LOAD WAS THE BOTTLENECK")
        parts += [f"{count:,} {what}" for what, count in sorted(self.failures.items())]
        parts += [f"LOST: {n:,} {what}" for what, n in sorted(self.losses.items())] or ["no loss"]
        return f"{self.event}: {'; '.join(filter(None, [*parts, self.note]))}"


def _load_busy_s() -> float:
    with open("/proc/thread-self/schedstat") as times:
        return sum(map(int, times.read().split()[:2])) / 1e9


class CompanyRun:
    """Plays events, and prints the result of each."""

    def __init__(
        self,
        company: Company,
        fleet: Fleet,
        place: Place,
        start: Callable[[Coroutine[None, None, None]], None],
        watch_s: float,
    ) -> None:
        """`start` runs a task until the run ends. Losses count until `watch_s` after a fault."""
        self.results: list[EventResult] = []
        self.figures: dict[str, Figure] = {}
        """What `benchmarks.figures` publishes. A repeated event replaces its figures."""
        self._company = company
        self._programs = company.programs
        self._fleet = fleet
        self._installation = fleet.installation
        self._place = place
        self._start = start
        self._watch_s = watch_s
        self._client: ModelledClient | None = None
        self._next_service = len(company.services)

    @asynccontextmanager
    async def _measured(self, event: str, watch_s: float = 0.0) -> AsyncIterator[list[str]]:
        """Time the block. Losses since the previous event count too."""
        fleet, notes = self._fleet, list[str]()
        fleet.failures.clear()
        fleet.reports_stored = 0
        begun_s, cpu_s, load_s = time.monotonic(), self._installation.cpu_s(), _load_busy_s()
        yield notes
        seconds, cpu_s = time.monotonic() - begun_s, self._installation.cpu_s() - cpu_s
        load_share = (_load_busy_s() - load_s) / seconds
        await asyncio.sleep(watch_s)
        if fleet.sends_reports:
            notes.append(f"{fleet.reports_stored:,} reports stored")
        counts = fleet.failures.copy(), fleet.losses.copy()
        fleet.losses.clear()
        self.results.append(
            EventResult(event, seconds, cpu_s, load_share, *counts, "; ".join(notes))
        )
        print(self.results[-1], flush=True)
        self.figures |= {
            f"{event}: time": Figure(seconds, "s"),
            f"{event}: CPU time": Figure(cpu_s, "s"),
            f"{event}: share of a core": Figure(cpu_s / seconds, "share"),
            f"{event}: lists": Figure(self.results[-1].losses[LOST_FROM_LIST], ""),
        }

    async def _until(self, missing: Callable[[], int]) -> None:
        fleet, begun_s, shown_s = self._fleet, time.monotonic(), 0.0
        while True:
            await asyncio.sleep(_POLL_S)
            if (count := missing()) <= 0:
                return
            if (waited_s := time.monotonic() - begun_s) > shown_s + 15:
                shown_s = waited_s
                state = f"{count:,} are not served after {waited_s:.0f} s"
                print(f"  {state}: {dict(fleet.failures + fleet.losses)}", flush=True)
                if waited_s > _SERVED_S_MAX:
                    raise LoadError(f"{state}; the last failure was {fleet.last_failure}")

    async def _until_served(self) -> None:
        self._fleet.unserved.update(self._fleet.pollers)
        await self._until(self._fleet.unserved.__len__)

    async def _watch(self, namespace: str) -> None:
        """Count losses as a native subscriber sees them, also while clients are disconnected."""
        async with (
            self._installation.connect(namespace) as registry,
            registry.subscribe_prefix("") as services,
        ):
            async for change in services:
                unhealthy = [instance for instance in change.changed if not instance.healthy]
                if lost := len(change.removed) + len(unhealthy):
                    self._fleet.losses["instances removed or unhealthy"] += lost

    async def set_up(self, *, with_rules: bool = True) -> None:
        """Add the users, items, rules, routes and alarms."""
        installation, firsts = self._installation, self._programs[::INSTANCES_PER_SERVICE]
        async with self._measured("set-up"):
            if installation.is_ours:
                await installation.add_users(self._company)
                if with_rules:
                    await installation.apply_rules(self._company)
                for namespace in NAMESPACES:
                    self._start(self._watch(namespace))
            # Nacos's database fails concurrent inserts while its tables are empty.
            await grpc_clients.publish(self._fleet, firsts[0], [COMMON_ITEM], 0)
            async with asyncio.TaskGroup() as tasks:
                for namespace in NAMESPACES:
                    own = [program for program in firsts if program.service.namespace == namespace]
                    items = [
                        COMMON_ITEM,
                        *(item for program in own for item in program.service.items),
                    ]
                    for part in range(4):
                        tasks.create_task(
                            grpc_clients.publish(self._fleet, own[0], items[part::4], 0)
                        )

    async def log_in(self, at_once: int = 0) -> None:
        """Log all programs in at the Nacos port; by default, all at once."""
        fleet, count = self._fleet, len(self._programs)
        programs = iter(random.Random(1).sample(self._programs, count))

        async def work() -> None:
            for program in programs:
                await http_clients.log_in(fleet, program)

        async with self._measured(f"all log in, {at_once or count:,} at once"):
            for _ in range(at_once or count):
                self._start(work())
            await self._until(lambda: count - len(fleet.tickets))

    async def get_credentials(self, port: str, logins: int = 0) -> None:
        """Log the programs in, or create their tokens, if their protocol needs that."""
        if port.startswith("nacos") and self._installation.admin_token:
            await self.log_in(logins)
        elif port.startswith("starter"):
            await self._installation.add_team_tokens()

    async def arrive(self, port: str, per_s: float, logins: int = 0) -> None:
        """Give the programs their credentials, and start them."""
        before_s = self._installation.cpu_s()
        await self.get_credentials(port, logins)
        await self.start_programs(CLIENTS[port], per_s)
        used_s = self._installation.cpu_s() - before_s
        self.figures["logins and arrival: CPU time"] = Figure(used_s, "s")

    async def start_programs(self, client: ModelledClient, per_s: float | None) -> None:
        """Start all programs in a random order. Without a rate, the servers set the pace."""
        self._client = client
        await self._start_some(self._programs, per_s)

    async def _start_some(self, some: list[CompanyProgram], per_s: float | None) -> None:
        fleet, client = self._fleet, self._client
        programs = random.Random(1).sample(some, len(some))
        assert client is not None, "the company arrives before any event"
        pace = f"{per_s:,.0f} a second" if per_s else f"{_STARTING_MAX} at once"
        async with self._measured(f"{len(programs):,} clients arrive, {pace}"):
            begun_s = time.monotonic()
            for number, program in enumerate(programs):
                if per_s is None:
                    while number - len(fleet.subscribed) >= _STARTING_MAX:
                        await asyncio.sleep(0.01)
                elif (early_s := begun_s + number / per_s - time.monotonic()) > 0:
                    await asyncio.sleep(early_s)
                self._start(client(fleet, program))
            await self._until(fleet.unserved.__len__)

    async def idle(self) -> None:
        """Nothing changes for 10 s."""
        await asyncio.sleep(_IDLE_S)
        async with self._measured("idle") as notes:
            await asyncio.sleep(_IDLE_S)
            resident_bytes = self._installation.resident_bytes()
            notes.append(f"{resident_bytes / 1e6:.0f} MB")
        self.figures["idle: memory"] = Figure(resident_bytes, "bytes")

    async def change(self) -> None:
        """An item changes that 70 % of the clients follow."""
        readers = [
            program for program in self._programs if program.service.namespace == NAMESPACES[0]
        ]
        wanted = self._fleet.items_read + len(readers)
        async with self._measured(f"{len(readers):,} clients read a changed item"):
            await grpc_clients.publish(self._fleet, readers[0], [COMMON_ITEM], len(self.results))
            await self._until(lambda: wanted - self._fleet.items_read)

    async def restart(self, event: str = "restart") -> None:
        """All servers restart; timed from when their ports are open again."""
        begun_s = time.monotonic()
        await asyncio.gather(*map(_restart, self._installation.servers))
        down_s = time.monotonic() - begun_s
        async with self._measured(event, self._watch_s) as notes:
            await self._until_served()
            notes.append(f"stopping and starting took {down_s:.1f} s more")
        self.figures[f"{event}: outage"] = Figure(down_s + self.results[-1].seconds, "s")

    async def half_core(self) -> None:
        """The same, while a busy loop competes for the servers' core."""
        with self.with_half_core():
            await self.restart("restart with half a core")

    @contextmanager
    def with_half_core(self) -> Iterator[None]:
        """Run a busy loop on the servers' core during the block."""
        with on_cores(self._place.server_cores):
            rival = subprocess.Popen([*dying_with_us(), sys.executable, "-c", "while True: pass"])
        try:
            yield
        finally:
            rival.kill()
            rival.wait()

    async def power_cut(self, share: float = 1.0) -> None:
        """All servers are killed, and start again; timed from when their native ports are open."""
        servers = self._installation.servers
        await asyncio.gather(*(server.end(signal.SIGKILL) for server in servers))
        await asyncio.sleep(_DOWN_S)
        with ExitStack() as limits:
            for server in servers:
                server.start()
                if share < 1.0:
                    pid = server.processes()[0].pid
                    limits.enter_context(throttled(pid, share, server.ports["listen"]))
            for server in servers:
                await server.until_open(server.ports["listen"])
            event = "power cut" if share == 1.0 else f"power cut with {share:g} of a core"
            async with self._measured(event, self._watch_s):
                await self._until_served()

    async def tenth_core(self) -> None:
        """The same, while each server may use a tenth of a core."""
        await self.power_cut(0.1)

    async def outage(self) -> None:
        """The network between all clients and the servers fails for 25 s; timed from its return."""
        with outage.cut_off():
            await asyncio.sleep(_OUTAGE_S)
        async with self._measured("network outage", self._watch_s):
            await self._until_served()

    async def kill(self, *, returns: bool = True) -> None:
        """The node with the most clients is killed, and returns after the watch."""
        servers = self._installation.servers
        victim = servers[max(range(len(servers)), key=self._fleet.connections.__getitem__)]
        async with self._measured("one node is killed", self._watch_s):
            await victim.end(signal.SIGKILL)
            await self._until_served()
        if returns:
            victim.start()
            await self._installation.until_whole()

    async def kill_each(self) -> None:
        """The first server's processes are killed in turn, and its supervisor restarts them."""
        for number in reversed(range(self._installation.processes)):
            if (victim := self._installation.servers[0].node_process(number)) is None:
                raise LoadError(f"process {number} does not listen")
            async with self._measured(f"process {number} is killed", self._watch_s):
                victim.kill()
                # The kernel needs a moment to close thousands of connections.
                await asyncio.sleep(1.0)
                await self._until_served()
            await self._installation.until_whole()

    async def rolling(self) -> None:
        """The nodes restart in turn, each as soon as all copies are in sync."""
        async with self._measured("rolling restart", self._watch_s) as notes:
            stops_s = []
            for server in self._installation.servers:
                stops_s.append(await _restart(server))
                await self._installation.until_whole()
            await self._until_served()
            notes.append(f"the longest stop took {max(stops_s):.1f} s")

    async def balance(self) -> None:
        """The clients get until five minutes after the last start to spread out."""
        servers, connections = self._installation.servers, self._fleet.connections
        end_s = max(server.started_s for server in servers) + _BALANCE_S
        async with self._measured("five minutes after the last start") as notes:
            await asyncio.sleep(end_s - time.monotonic())
            counts = [connections[index] for index in range(len(servers))]
            times = max(counts) * len(counts) / sum(counts)
            notes.append(f"connections {counts}, so the busiest has {times:.2f} times its share")

    async def join(self) -> None:
        """One instance joins a service of 2,000 that 400 more starters call, or one of five."""
        services = LargeService(self._fleet, self._next_service)
        self._next_service = services.next_service
        self._start(services.hold())
        await services.is_registered.wait()
        await self._start_some(services.callers, _CALLERS_PER_S)
        async with self._measured("instances join") as notes:
            large_s, small_s = await services.measure_joins(self._until)
            notes.append(
                f"with {CALLERS} callers, one costs {large_s * 1e3:.0f} CPU ms in a service of "
                f"{LARGE_SIZE:,} and {small_s * 1e3:.0f} in one of {INSTANCES_PER_SERVICE}"
            )
        self.figures["join of a large service: CPU time"] = Figure(large_s, "s")
        self.figures["join of a small service: CPU time"] = Figure(small_s, "s")


async def _restart(server: ServerProcess) -> float:
    """Restart a server; return the seconds that it needed to stop."""
    begun_s = time.monotonic()
    await server.end(signal.SIGTERM)
    server.start()
    await server.until_open()
    return server.started_s - begun_s


EVENTS: dict[str, Callable[[CompanyRun], Coroutine[None, None, None]]] = {
    "idle": CompanyRun.idle,
    "change": CompanyRun.change,
    "restart": CompanyRun.restart,
    "half-core": CompanyRun.half_core,
    "power-cut": CompanyRun.power_cut,
    "tenth-core": CompanyRun.tenth_core,
    "outage": CompanyRun.outage,
    "kill": CompanyRun.kill,
    "kill-each": CompanyRun.kill_each,
    "rolling": CompanyRun.rolling,
    "balance": CompanyRun.balance,
    "join": CompanyRun.join,
}
