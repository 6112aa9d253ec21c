"""A shared limit of real processes, on a real cluster whose primary is killed."""

from __future__ import annotations

import asyncio
import sys
import time
from bisect import bisect_left
from contextlib import AsyncExitStack, suppress
from itertools import pairwise
from pathlib import Path

from clusters import Cluster, is_whole, until_status

from ssgovern import limits
from ssgovern.model import ServiceKey

LIMIT = 1000
RULE = f"{{kind: limit, service: orders, rules: [{{rate: {LIMIT}/s, shared: true}}]}}"
INSTANCE = """
import logging, sys, time
from ssgovern import blocking
from ssgovern.capabilities.rules.language.request import PlainRequest
from ssgovern.capabilities.rules.sdk.governor import governor_of

logging.basicConfig(level="INFO", stream=sys.stdout, format="%(name)s %(message)s")
guard = governor_of(blocking.connect(sys.argv[1], namespace="test")).load_guard_blocking("orders")
while not guard.limits:
    time.sleep(0.05)
offered, began = 0, time.monotonic()
while True:
    time.sleep(0.01)
    now = time.monotonic()
    calls = int((now - began) * float(sys.argv[2])) - offered
    offered += calls
    admitted = sum(guard.admit(PlainRequest(), {}).refusal is None for _ in range(calls))
    sys.stdout.write(f"admitted {now} {admitted}\\n")
    sys.stdout.flush()
"""


class Instance:
    """A process that receives calls at a steady rate, and reports the admitted ones."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self.admitted: list[float] = []
        self.is_running = asyncio.Event()
        self.is_shared_again = asyncio.Event()
        self._process = process
        self._reading = asyncio.create_task(self._read())

    async def _read(self) -> None:
        assert self._process.stdout is not None
        async for line in self._process.stdout:
            if line.startswith(b"admitted "):
                _, at, count = line.split()
                self.admitted += [float(at)] * int(count)
                self.is_running.set()
                continue
            print(line.decode(), end="")
            if b"shared again" in line:
                self.is_shared_again.set()

    async def kill(self) -> None:
        with suppress(ProcessLookupError):
            self._process.kill()
        await self._process.wait()
        await self._reading


async def _seconds_around_a_kill(cluster: Cluster) -> list[int]:
    async with asyncio.timeout(200), cluster.connect() as registry, AsyncExitStack() as stack:
        await until_status(registry, is_whole(3))
        await registry.configuration.publish("@orders/ssg-rules.limit.yaml", RULE)
        instances = []
        for rate in (500, 1000, 1500):
            arguments = ("-c", INSTANCE, ",".join(cluster.addresses), str(rate))
            process = await asyncio.create_subprocess_exec(
                sys.executable, *arguments, stdout=asyncio.subprocess.PIPE
            )
            instances.append(Instance(process))
            stack.push_async_callback(instances[-1].kill)
        for each in instances:
            await each.is_running.wait()
        # The shard may have changed its primary while the cluster formed.
        await asyncio.sleep(limits.QUOTA_RECOVERY_MS / 1000)
        since = time.monotonic()
        await asyncio.sleep(1.0)
        for each in instances:
            each.is_shared_again.clear()
        cluster.nodes[registry._session.primary_of(ServiceKey("test", "default", "orders"))].kill()
        for each in instances:
            await each.is_shared_again.wait()
        await asyncio.sleep(2.0)
        until = time.monotonic()
    admitted = sorted(at for each in instances for at in each.admitted)
    edges = [bisect_left(admitted, since + second) for second in range(int(until - since) + 1)]
    return [after - before for before, after in pairwise(edges)]


def test_three_processes_share_a_limit_through_a_failover(tmp_path: Path) -> None:
    """Together they admit the limit, not three times as much, and all find the new primary.

    The bounds allow for a loaded machine; the simulator checks the exact ones.
    """
    cluster = Cluster(tmp_path, 3)
    try:
        cluster.start()
        seconds = asyncio.run(_seconds_around_a_kill(cluster))
    finally:
        cluster.kill()
    print("admitted in each second:", seconds)
    assert 0.6 * LIMIT <= sum(seconds) / len(seconds) <= 1.3 * LIMIT, seconds
