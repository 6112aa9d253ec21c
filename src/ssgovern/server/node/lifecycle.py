"""The life of a capability on a node: `Capability.run`, an asynchronous context manager.

    @asynccontextmanager
    async def run(context: RunContext[MyService, MySettings]) -> AsyncIterator[None]:
        ...                       # the data is recovered; no request has arrived yet
        await context.joined()    # optional
        ...                       # the node is in its cluster, but not reported as ready
        yield                     # the node serves
        ...                       # the node is stopping, and still has its shards

Invariants: the node moves on only once every `run` has reached its next step. Capabilities take
each step one after another, in a fixed order, and stop in the reverse order. An error in a `run`
stops the node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ssgovern.errors import ConfigError
from ssgovern.runtime import Runtime
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.topics.cache import TopicCache
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.config.topology import Address
from ssgovern.server.service.access import Access
from ssgovern.server.service.audit import Audit

if TYPE_CHECKING:
    from ssgovern.server.api.foreign.context import ProtocolContext
    from ssgovern.server.api.foreign.port_loads import PortLoads
    from ssgovern.server.node.health.monitor import HealthMonitor
    from ssgovern.server.node.tls.ports import NodeTls
    from ssgovern.server.service.applied import AppliedPositions
    from ssgovern.transport.admission import Admission
    from ssgovern.transport.descriptors import Descriptors


@dataclass(frozen=True, slots=True)
class RunContext[Service, Settings]:
    """The parts of a node that one capability may use."""

    name: str
    service: Service
    """The object that `Capability.service` has built on this node; None without one."""
    settings: Settings
    """The capability's section of the configuration; None without `Capability.settings`."""
    config: ServerConfig
    runtime: Runtime
    """The source of time and randomness. A `run` must use no other, because it is simulated."""
    access: Access
    cluster: ClusterClient
    """The node's client of its own cluster."""
    tls: NodeTls | None
    may_start_processes: bool
    """False in the simulator."""
    audit: Audit
    services: Mapping[str, Any]
    """The services of all capabilities, by name."""
    health: HealthMonitor
    applied: AppliedPositions
    """The positions that the node's subscribers have applied, and the waits for them."""
    admission: Admission
    """The queue of new clients. It runs while another product's port is open, or programs poll."""
    loads: PortLoads
    descriptors: Descriptors
    topics: TopicCache
    _lifecycle: Lifecycle

    def start(self, work: Coroutine[None, None, None], name: str) -> None:
        """Run a task until the node has answered its last request. If it raises, the node stops."""
        self._lifecycle.start(work, f"{name} of {self.name}")

    async def joined(self) -> Address:
        """Wait until the node has joined its cluster; return the address of its native port.

        Call this in `run` itself, before it yields. If the node stops first, `run` is cancelled.
        """
        return await self._lifecycle.joined(self.name)

    async def protocol(self) -> ProtocolContext:
        """Wait as `joined` does; return the means to serve the port that the settings name."""
        await self.joined()
        if self.name not in self._lifecycle.protocols:
            raise ConfigError(f"{self.name} has no port: its settings must be a ProtocolSection")
        return self._lifecycle.protocols[self.name]

    async def protocols(self) -> Mapping[str, ProtocolContext]:
        """Wait as `joined` does; return the contexts of all protocols that are on, by name."""
        await self.joined()
        return self._lifecycle.protocols


Run = Callable[[RunContext[Any, Any]], AbstractAsyncContextManager[None]]


class Lifecycle:
    """Takes the capabilities of one node through their `run`, each in a task of its own."""

    def __init__(self, group: asyncio.TaskGroup) -> None:
        self._group = group
        self._runs: dict[str, _SteppedRun] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self._address: Address | None = None
        self.protocols: Mapping[str, ProtocolContext] = {}

    async def begin(self, run: Run, context: RunContext[Any, Any]) -> None:
        """Advance a `run` until it yields or waits for the node to join."""
        stepped = self._runs[context.name] = _SteppedRun()
        self.start(stepped.drive(run(context)), f"run of {context.name}")
        await stepped.paused.wait()

    async def serve(self, address: Address, protocols: Mapping[str, ProtocolContext]) -> None:
        """Advance every `run` until it yields."""
        self._address, self.protocols = address, protocols
        for stepped in self._runs.values():
            if not stepped.has_yielded:
                await stepped.step()

    async def end(self) -> None:
        """Advance every `run` that has yielded to its end."""
        for stepped in reversed(self._runs.values()):
            if stepped.has_yielded:
                await stepped.step()

    def cancel(self) -> None:
        """Cancel the capabilities' tasks, and every `run` that still waits for the node to join."""
        for task in self._tasks:
            task.cancel()

    def start(self, work: Coroutine[None, None, None], name: str) -> None:
        """Run a task until `cancel`."""
        self._tasks = [task for task in self._tasks if not task.done()]
        self._tasks.append(self._group.create_task(work, name=name))

    async def joined(self, name: str) -> Address:
        """Pause the `run` of a capability until `serve`."""
        if self._address is None:
            await self._runs[name].pause()
        assert self._address is not None, "only `serve` resumes a `run` that has not yielded"
        return self._address


class _SteppedRun:
    """One `run`, which takes turns with the node's main task."""

    def __init__(self) -> None:
        self.has_yielded = False
        self.paused = asyncio.Event()
        self._resumed = asyncio.Event()

    async def drive(self, run: AbstractAsyncContextManager[None]) -> None:
        async with run:
            self.has_yielded = True
            await self.pause()
        self.paused.set()

    async def pause(self) -> None:
        self._resumed.clear()
        self.paused.set()
        await self._resumed.wait()

    async def step(self) -> None:
        self.paused.clear()
        self._resumed.set()
        await self.paused.wait()
