"""The event `join`: what one more instance costs the nodes in a large service, and in a small one.

The same callers follow both kinds. One native client holds all their instances.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable

from benchmarks.company.fleet import Fleet
from benchmarks.company.plan import INSTANCES_PER_SERVICE, CompanyProgram, CompanyService
from benchmarks.harness.cpu import exact_cpu_s

LARGE_SIZE = 2_000
CALLERS = 400
_ROUNDS = 5
"""Each round has a small service of its own, so that every small service has five instances."""
_REGISTERING_MAX = 100
_REST_S = 10.0
_CONFIRMING_S = 1.0
"""The callers confirm a list with their next polls, which belong to the cost."""


class LargeService:
    """One large service, some small ones, and their callers, all in the namespace `default`."""

    def __init__(self, fleet: Fleet, first_service: int) -> None:
        """The services get numbers from `first_service` to just below `next_service`."""
        first = first_service + -first_service % 10
        self.next_service = first + 10 * (1 + _ROUNDS + CALLERS // INSTANCES_PER_SERVICE)
        services = [CompanyService(index) for index in range(first, self.next_service, 10)]
        called = tuple(services[: 1 + _ROUNDS])
        self.callers = [
            CompanyProgram(service.number * INSTANCES_PER_SERVICE + copy, service, called)
            for service in services[len(called) :]
            for copy in range(INSTANCES_PER_SERVICE)
        ]
        self._fleet, self._large, self._small = fleet, called[0], called[1:]
        self._registry = fleet.installation.connect()
        self.is_registered = asyncio.Event()
        fleet.sizes[self._large.name] = LARGE_SIZE

    async def hold(self) -> None:
        """Register the instances of the called services, and hold them until cancelled."""
        wanted = [(self._large, number) for number in range(LARGE_SIZE)]
        wanted += [(service, n) for service in self._small for n in range(INSTANCES_PER_SERVICE)]
        async with self._registry:
            for first in range(0, len(wanted), _REGISTERING_MAX):
                some = wanted[first : first + _REGISTERING_MAX]
                await asyncio.gather(*(self._register(*entry) for entry in some))
            self.is_registered.set()
            await asyncio.Future()

    async def measure_joins(
        self, until: Callable[[Callable[[], int]], Awaitable[None]]
    ) -> tuple[float, float]:
        """Return the mean CPU time of a join of each kind, less the nodes' cost at rest."""
        fleet, large_s, small_s = self._fleet, 0.0, 0.0

        async def join(service: CompanyService, number: int) -> float:
            wanted, begun_s, cpu_s = len(fleet.grown_s) + CALLERS, time.monotonic(), self._cpu_s()
            await self._register(service, number)
            await until(lambda: wanted - len(fleet.grown_s))
            await asyncio.sleep(_CONFIRMING_S)
            return self._cpu_s() - cpu_s - rest_share * (time.monotonic() - begun_s)

        await asyncio.sleep(_REST_S)
        cpu_s = self._cpu_s()
        await asyncio.sleep(_REST_S)
        rest_share = (self._cpu_s() - cpu_s) / _REST_S
        for turn, small in enumerate(self._small):
            small_s += await join(small, INSTANCES_PER_SERVICE)
            large_s += await join(self._large, LARGE_SIZE + turn)
        return large_s / _ROUNDS, small_s / _ROUNDS

    def _cpu_s(self) -> float:
        servers = self._fleet.installation.servers
        return sum(exact_cpu_s(process.pid) for server in servers for process in server.processes())

    async def _register(self, service: CompanyService, number: int) -> None:
        host = f"127.2.{number // 250}.{1 + number % 250}"
        await self._registry.register(service.name, host=host, port=8080, version="v1")
