"""The capability's life on a node, and its native operation."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from typing import Any, NamedTuple

from ssgovern.capabilities.election.candidates import Candidates
from ssgovern.errors import UnavailableError
from ssgovern.runtime import Runtime
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.native.capabilities import NativeOperation, NativeRequest
from ssgovern.server.node.lifecycle import RunContext
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.pb.election_pb2 import ElectionRequest

ELECTION = "election"


class _Node(NamedTuple):
    services: Mapping[str, Any]
    runtime: Runtime
    cluster_client: ClusterClient


class ElectionService:
    """The elections at one node. Its tasks start with the first candidate."""

    def __init__(self, _registry: RegistryService) -> None:
        self._context: RunContext[ElectionService, None] | None = None
        self._candidates: Candidates | None = None

    @property
    def candidates(self) -> Candidates:
        """The candidates that ask this node. Raises UnavailableError."""
        if (context := self._context) is None:
            raise UnavailableError("this node is starting or stopping: ask another")
        if self._candidates is None:
            node = _Node(context.services, context.runtime, context.cluster)
            self._candidates = Candidates(node, context.topics)
            context.start(self._candidates.notice_outages(), "outages")
        return self._candidates

    @asynccontextmanager
    async def running(self, context: RunContext[ElectionService, None]) -> AsyncIterator[None]:
        """Serve candidates during the block, and then end their waits."""
        self._context = context
        try:
            yield
        finally:
            self._context = None
            if self._candidates is not None:
                self._candidates.waiting.stop()


def run(context: RunContext[ElectionService, None]) -> AbstractAsyncContextManager[None]:
    """Serve candidates while the node runs."""
    return context.service.running(context)


def _step(call: NativeRequest[ElectionRequest]) -> None:
    service: ElectionService = call.service
    caller = call.address if call.principal is None else call.principal.credential
    call.wait(partial(service.candidates.answer, call.request, caller), then=call.reply)


OPERATIONS: dict[str, NativeOperation[Any]] = {
    "step": NativeOperation(ElectionRequest, _step, "register", lambda request: request.service)
}
