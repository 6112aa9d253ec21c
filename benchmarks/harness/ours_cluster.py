"""Our own cluster as a contender: three nodes, every write acknowledged by all of them.

Each connection writes to services whose primary is the connected node, like a client that follows
the shard map. Every node has every shard, so each node's instance count is verified.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence

from benchmarks.harness.contender import Address, Place
from benchmarks.harness.load import ClosedLoop, LoadError, Tally
from benchmarks.harness.nodes import NODES, Names, Nodes, cluster
from benchmarks.harness.ours import Registering, status, until_quiet
from ssgovern.compiled import HOT_PATH
from ssgovern.version import __version__

_SESSIONS_END_S_MAX = 90.0
_OUR_OWN_SESSIONS = 6


class OurCluster:
    """Nodes of this checkout. `services` is how many each connection writes to, in turn."""

    name = "ss-govern"
    operation = "register"
    warm_up_s = 2.0

    def __init__(self, services: int = 1) -> None:
        self._services = services
        self.settings = f"{NODES} nodes, {NODES} copies, acks = all, defaults (durability = sync)"

    def absent(self) -> str | None:
        return None

    def version(self) -> str:
        return f"{__version__} ({HOT_PATH})"

    @contextlib.asynccontextmanager
    async def start(self, place: Place) -> AsyncIterator[OurClusterServer]:
        async with cluster(place) as nodes:
            server = OurClusterServer(nodes, self._services)
            await server.open()
            yield server


class OurClusterServer:
    """A running cluster."""

    def __init__(self, nodes: Nodes, services: int) -> None:
        self._nodes = nodes
        self._services = services
        self._numbers = {node.address: node.number for node in nodes.all()}
        self._names: Names
        self._held = 0
        self.pids = [node.pid for node in nodes.all()]
        self.addresses = [node.address for node in nodes.all()]

    async def open(self) -> None:
        self._names = Names(await self._nodes.primaries())

    async def prepare(self, _services: Sequence[int]) -> None:
        """Nothing: services need no parents."""

    def client(
        self, address: Address, _service: int, tally: Tally, in_flight: int, value: bytes
    ) -> ClosedLoop:
        del value  # the instance itself is registered; `value` is the same, encoded
        services = self._names.take(self._numbers[address], self._services)
        return Registering(services, tally, in_flight)

    async def confirm(self, _services: Sequence[int], acked: int) -> None:
        wanted = self._held + acked
        try:
            # Wait for the run's sessions to end. That changes each of their instances, and the cost
            # must not fall into the next run.
            async with asyncio.timeout(_SESSIONS_END_S_MAX):
                for address in self.addresses:
                    reported = await status(address)
                    while reported.sessions > _OUR_OWN_SESSIONS or reported.instances != wanted:
                        await asyncio.sleep(0.5)
                        reported = await status(address)
                    await until_quiet(address)
        except TimeoutError:
            raise LoadError(
                f"{acked} registrations were acknowledged; the node at {address[1]} holds"
                f" {reported.instances - self._held}, with {reported.sessions} sessions"
            ) from None
        self._held = wanted
