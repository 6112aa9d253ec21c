"""The capability's life on a node, and its native operation."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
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
    """Holds the node's candidates while it serves."""

    def __init__(self, _registry: RegistryService) -> None:
        self.running: Candidates | None = None

    @property
    def candidates(self) -> Candidates:
        """The candidates. Raises UnavailableError."""
        if self.running is None:
            raise UnavailableError("this node is starting or stopping: ask another")
        return self.running


@asynccontextmanager
async def run(context: RunContext[ElectionService, None]) -> AsyncIterator[None]:
    """Serve candidates, and end their waits when the node stops."""
    candidates = Candidates(_Node(context.services, context.runtime, context.cluster))
    context.start(candidates.sessions.run(), "sessions")
    context.start(candidates.notice_outages(), "outages")
    context.service.running = candidates
    try:
        yield
    finally:
        candidates.waiting.stop()


def _step(call: NativeRequest[ElectionRequest]) -> None:
    service: ElectionService = call.service
    caller = call.address if call.principal is None else call.principal.credential
    call.wait(partial(service.candidates.answer, call.request, caller), then=call.reply)


OPERATIONS: dict[str, NativeOperation[Any]] = {
    "step": NativeOperation(ElectionRequest, _step, "register", lambda request: request.service)
}
