"""The capability's life on a node. Its programs, and the SDK's rules, load with the first poll."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Coroutine, Iterator
from contextlib import asynccontextmanager
from contextvars import Context
from importlib import import_module
from typing import TYPE_CHECKING, Any

from ssgovern.capabilities.polling.capacity import Capacity
from ssgovern.errors import PermissionDeniedError, UnavailableError
from ssgovern.model import SessionId
from ssgovern.server.api.foreign.port_loads import POLLING
from ssgovern.server.api.native.capabilities import NativeOperation, NativeRequest
from ssgovern.server.node.lifecycle import RunContext
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.pb.health_pb2 import NodeFacts
from ssgovern.wire.pb.polling_pb2 import ProgramsMoved, ProgramsMovedResponse

if TYPE_CHECKING:
    from prometheus_client import Metric

    from ssgovern.capabilities.polling.programs import Programs
    from ssgovern.server.api.http.backend import Backend


class PollingService:
    """The polling programs of one node."""

    def __init__(self, _registry: RegistryService) -> None:
        self._running: tuple[RunContext[Any, None], Capacity, asyncio.TaskGroup] | None = None
        self._programs: Programs | None = None
        self._tasks: dict[asyncio.Task[None], None] = {}

    def programs(self, backend: Backend) -> Programs:
        """Return the programs. Raises UnavailableError."""
        if self._running is None:
            raise UnavailableError("this node is starting or stopping: ask another")
        if self._programs is None:
            kind: type[Programs] = import_module("ssgovern.capabilities.polling.programs").Programs
            self._programs = kind(self._running[0], backend, self._running[1], self._start)
        return self._programs

    @asynccontextmanager
    async def running(self, context: RunContext[Any, None]) -> AsyncIterator[None]:
        """Serve programs during the block, and own their tasks."""
        capacity = Capacity(context.config, context.descriptors, context.admission)
        context.loads.connections[POLLING] = capacity.__len__
        async with asyncio.TaskGroup() as tasks:
            self._running = context, capacity, tasks
            try:
                yield
            finally:
                self._running = None
                if self._programs is not None:
                    self._programs.close()
                for task in list(self._tasks):
                    task.cancel()

    def add_facts(self, facts: NodeFacts) -> None:
        """Add how full the node is."""
        if self._running is not None:
            facts.polling.CopyFrom(self._running[1].facts())

    def families(self) -> Iterator[Metric]:
        """Yield the metric families."""
        from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily

        if self._running is None:
            return
        capacity, name = self._running[1], "ssgovern_polling"
        copies = 0 if self._programs is None else len(self._programs.copies)
        yield GaugeMetricFamily(
            f"{name}_programs", "Starters and other polling programs", len(capacity)
        )
        yield GaugeMetricFamily(
            f"{name}_programs_max", "Room for them", capacity.facts().programs_max
        )
        yield GaugeMetricFamily(f"{name}_topics", "Services and items that they follow", copies)
        yield CounterMetricFamily(
            f"{name}_refused", "Polls refused for lack of room", capacity.refused
        )

    def on_moved(self, moved: ProgramsMoved) -> None:
        """Forget the programs that another node has taken over."""
        if self._programs is not None:
            self._programs.on_moved(
                [(SessionId(program.session_id), program.serial) for program in moved.programs]
            )

    def _start(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        if self._running is None:
            work.close()
            raise UnavailableError("this node is stopping: ask another")
        # The task outlives the request that causes it.
        task = self._running[2].create_task(work, context=Context())
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        return task


@asynccontextmanager
async def run(context: RunContext[PollingService, None]) -> AsyncIterator[None]:
    """Serve programs if the node has an HTTP port."""
    if not context.config.http.port:
        yield
        return
    async with context.service.running(context):
        yield


def _moved(call: NativeRequest[ProgramsMoved]) -> None:
    if not call.is_node:
        raise PermissionDeniedError("only a node can report that programs have moved")
    service: PollingService = call.service
    service.on_moved(call.request)
    call.reply(ProgramsMovedResponse())


OPERATIONS: dict[str, NativeOperation[Any]] = {"moved": NativeOperation(ProgramsMoved, _moved, "")}
