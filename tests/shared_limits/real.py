"""Real nodes and real processes of the SDK with one shared limit."""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import NamedTuple

from support.clusters import Cluster, is_whole, until_status
from support.processes import NodeProcess

from shared_limits import instance
from shared_limits.trace import Trace
from ssgovern.model import ServiceKey
from ssgovern.sdk.rules import limits

_COMMAND = (sys.executable, "-P", instance.__file__)


class InstanceProcess:
    """A process of `instance.py`, whose calls go into a trace."""

    def __init__(self, process: asyncio.subprocess.Process, trace: Trace) -> None:
        self.is_ready = asyncio.Event()
        self.is_shared_again = asyncio.Event()
        self._process, self._trace = process, trace
        self._reading = asyncio.create_task(self._read())

    async def _read(self) -> None:
        assert self._process.stdout is not None
        async for line in self._process.stdout:
            match line.decode().split():
                case ["call", arrived, decided, admitted]:
                    self._trace.add(float(arrived), float(decided), admitted == "True")
                case ["ready"]:
                    self.is_ready.set()
                case ["ssgovern.rules", *_, "shared", "again"]:
                    self.is_shared_again.set()

    def begin(self) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(b"\n")

    async def kill(self) -> None:
        with suppress(ProcessLookupError):
            self._process.kill()
        await self._reading
        await self._process.communicate()


class RealService(NamedTuple):
    """A service whose instances receive calls since the monotonic time `began`."""

    trace: Trace
    instances: list[InstanceProcess]
    primary: NodeProcess
    began: float


@asynccontextmanager
async def real(
    cluster: Cluster,
    rate: int,
    demands: Sequence[float],
) -> AsyncIterator[RealService]:
    """Run an instance for each demand on a started cluster. The trace is complete afterwards."""
    async with cluster.connect() as registry, AsyncExitStack() as stack:
        await until_status(registry, is_whole(len(cluster.nodes)))
        await registry.configuration.publish(instance.ITEM, instance.document(f"rate: {rate}/s"))
        # The shard may have changed its primary while the cluster formed.
        recovered = time.monotonic() + limits.QUOTA_RECOVERY_MS / 1000
        trace, instances, pipe = Trace(rate), [], asyncio.subprocess.PIPE
        for demand in demands:
            process = await asyncio.create_subprocess_exec(
                *_COMMAND, ",".join(cluster.addresses), str(demand), stdin=pipe, stdout=pipe
            )
            instances.append(InstanceProcess(process, trace))
            stack.push_async_callback(instances[-1].kill)
        async with asyncio.timeout(120):
            for instance_process in instances:
                await instance_process.is_ready.wait()
        await asyncio.sleep(recovered - time.monotonic())
        primary = registry._session.primary_of(ServiceKey("test", "default", "orders"))
        began = time.monotonic()
        for instance_process in instances:
            instance_process.begin()
        yield RealService(trace, instances, cluster.nodes[primary], began)
