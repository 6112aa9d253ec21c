"""SDK clients that write continuously, and record gaps, errors and losses during faults.

Each writer owns one service, so the gaps between its acknowledgements describe one shard. It keeps
re-registering a few instances with an increasing counter; a later read must not return a lower
value than was acknowledged. Every SDK error is counted.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Iterable, Sequence
from dataclasses import dataclass, field

from benchmarks.harness import security
from benchmarks.harness.fsync import percentile
from benchmarks.harness.nodes import GROUP, NAMESPACE, Names, Nodes
from ssgovern import connect
from ssgovern.errors import SsGovernError
from ssgovern.model import ShardId, shard_of
from ssgovern.sdk.client.registry import Registry

CLIENTS = 4
_IDS = 6
_PAUSE_S = 0.02
_ERRORS_KEPT = 5


class Writer:
    """One service, written one request at a time."""

    def __init__(self, registry: Registry, number: int) -> None:
        self._registry = registry
        self.service = f"orders-{number}"
        self.shard: ShardId = shard_of(NAMESPACE, GROUP, self.service)
        self._number = 0
        self.acked: dict[str, int] = {}
        self.errors: list[str] = []
        self.acks = 0
        self.latencies: list[float] = []
        self._last_ack = time.monotonic()
        self._gap = 0.0

    async def run(self) -> None:
        """Write until cancelled."""
        while True:
            self._number += 1
            instance_id = f"i-{self._number % _IDS}"
            began = time.monotonic()
            try:
                await self._registry.register(
                    self.service,
                    port=8080,
                    host="10.1.2.3",
                    instance_id=instance_id,
                    group=GROUP,
                    metadata={"n": str(self._number)},
                )
            except SsGovernError as error:
                self.errors.append(f"{self.service}: {error.code.name}: {error}"[:200])
            else:
                self._note_ack(instance_id, began)
            await asyncio.sleep(_PAUSE_S)

    def _note_ack(self, instance_id: str, began: float) -> None:
        now = time.monotonic()
        self._gap = max(self._gap, now - self._last_ack)
        self._last_ack = now
        self.latencies.append(now - began)
        self.acked[instance_id] = self._number
        self.acks += 1

    def begin(self) -> None:
        """Reset the statistics, but keep the record of acknowledged writes."""
        self._gap = 0.0
        self.errors.clear()
        self.latencies.clear()

    def acked_since(self, moment: float) -> bool:
        """Return whether an acknowledgement arrived after `moment`."""
        return self._last_ack > moment

    @property
    def gap_s(self) -> float:
        """Longest time without an acknowledged write since `begin`, up to now."""
        return max(self._gap, time.monotonic() - self._last_ack)

    async def lost(self) -> list[str]:
        """Read the service back; describe each acknowledged write that is missing."""
        found = {
            instance.id: int(instance.metadata.get("n", 0))
            for instance in await self._registry.get(self.service, group=GROUP, timeout=20.0)
        }
        return [
            f"{self.service}/{key}: {number} acknowledged, {found.get(key, 'nothing')} found"
            for key, number in dict(self.acked).items()
            # Concurrent writes can make the value newer, but never older.
            if found.get(key, -1) < number
        ]


@dataclass(slots=True)
class WriteStats:
    """Combined statistics of some writers over one interval."""

    gap_s: float = 0.0
    writes: int = 0
    errors: list[str] = field(default_factory=list)
    latencies: list[float] = field(default_factory=list)

    @property
    def p99_s(self) -> float:
        """The p99 latency of the acknowledged writes."""
        return percentile(sorted(self.latencies), 0.99) if self.latencies else 0.0


class Writers:
    """All writers of a case."""

    def __init__(self, every: Sequence[Writer]) -> None:
        self.every = every

    def begin(self) -> None:
        """Start a new measurement interval."""
        for writer in self.every:
            writer.begin()

    def of_shards(self, shards: Iterable[int]) -> list[Writer]:
        """Return the writers of these shards."""
        wanted = dict.fromkeys(shards)
        return [writer for writer in self.every if writer.shard in wanted]

    def seen(self, some: Sequence[Writer] | None = None) -> WriteStats:
        """Return the statistics since `begin`, for the given writers or all."""
        seen = WriteStats()
        for writer in self.every if some is None else some:
            seen.gap_s = max(seen.gap_s, writer.gap_s)
            seen.writes += len(writer.latencies)
            seen.errors += writer.errors
            seen.latencies += writer.latencies
        return seen

    async def until_acked(self, some: Sequence[Writer], *, within_s: float) -> bool:
        """Wait until each writer receives a new acknowledgement; return False on timeout."""
        moment = time.monotonic()
        while not all(writer.acked_since(moment) for writer in some):
            if time.monotonic() - moment > within_s:
                return False
            await asyncio.sleep(0.02)
        return True

    async def lost(self) -> list[str]:
        """Return the lost writes of all writers."""
        return [loss for writer in self.every for loss in await writer.lost()]


@contextlib.asynccontextmanager
async def writing(nodes: Nodes, *, per_node: int) -> AsyncIterator[Writers]:
    """Keep writing to `per_node` services on each node, from several clients."""
    names = Names(await nodes.primaries())
    numbers = [n for node in nodes.all() for n in names.take(node.number, per_node)]
    async with contextlib.AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(
                connect(
                    nodes.seeds,
                    namespace=NAMESPACE,
                    client_name=f"writer-{n}",
                    **security.sdk_options(),
                )
            )
            for n in range(CLIENTS)
        ]
        every = [Writer(clients[i % CLIENTS], number) for i, number in enumerate(numbers)]
        async with asyncio.TaskGroup() as tasks:
            running = [tasks.create_task(writer.run()) for writer in every]
            writers = Writers(every)
            try:
                await writers.until_acked(every, within_s=20.0)
                writers.begin()
                yield writers
            finally:
                for task in running:
                    task.cancel()


def some_errors(errors: Sequence[str]) -> str:
    """Format the number of errors and the first few messages."""
    if not errors:
        return "0 errors"
    return f"{len(errors)} errors ({'; '.join(errors[:_ERRORS_KEPT])})"
