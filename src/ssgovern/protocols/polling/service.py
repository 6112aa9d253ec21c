"""The stand-ins of one node. They are soft state: a program's next poll rebuilds its own."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Generic, NamedTuple, TypeVar

from ssgovern import limits
from ssgovern.errors import UnavailableError
from ssgovern.runtime.tasks import TaskGroup
from ssgovern.server.node.lifecycle import RunContext
from ssgovern.server.service.fitness import Dismissals
from ssgovern.server.service.registry import RegistryService
from ssgovern.transport.shares import Shares

if TYPE_CHECKING:
    from ssgovern.protocols.polling.items.stand_in import ItemStandIn
    from ssgovern.protocols.polling.stand_in import StandIn

S = TypeVar("S", "StandIn", "ItemStandIn")


class PollerKey(NamedTuple):
    """Identifies a polling program. With `caller`, no other credential can acknowledge for it."""

    caller: str
    namespace: str
    group: str
    id: str


class _Pollers(Generic[S]):
    """Starts a stand-in for each polling program, and bounds their number."""

    def __init__(self) -> None:
        self.dismissals: Dismissals | None = None
        self.stand_ins: dict[PollerKey, S] = {}
        self.start: Callable[[Coroutine[None, None, None]], object] | None = None
        """Runs a task for as long as the node serves."""
        self._shares: Shares[str] = Shares(limits.HTTP_WATCHES_MAX)

    def stand_in(self, key: PollerKey, create: Callable[[], S]) -> S:
        """Return a program's stand-in. Raises OverloadedError and UnavailableError."""
        found = self.stand_ins.get(key)
        if found is None or found.is_over:
            if self.start is None:
                raise UnavailableError("this node is starting or stopping: ask another")
            self._shares.check(key.caller, "programs poll this node")
            found = self.stand_ins[key] = create()
            self._shares.acquire(key.caller)
            self.start(self._keep(key, found))
        return found

    async def _keep(self, key: PollerKey, stand_in: S) -> None:
        try:
            await stand_in.run()
        finally:
            self._shares.release(key.caller)
            if self.stand_ins.get(key) is stand_in:
                del self.stand_ins[key]


class PollingService(_Pollers["StandIn"]):
    """The programs that follow services. Those that follow items have a bound of their own."""

    def __init__(self, _registry: RegistryService) -> None:
        super().__init__()
        self.of_items: _Pollers[ItemStandIn] = _Pollers()


@asynccontextmanager
async def run(context: RunContext[PollingService, None]) -> AsyncIterator[None]:
    """Own the stand-ins' tasks."""
    service = context.service
    async with TaskGroup() as tasks:
        service.start = service.of_items.start = tasks.create_task
        try:
            yield
        finally:
            service.start = service.of_items.start = None
            for each in service.stand_ins.values():
                each.end()
            for other in service.of_items.stand_ins.values():
                other.end()
