"""The native protocol's operations on rollouts, which serve the command line."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from ssgovern.capabilities.rollouts import bodies, view
from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.rollouts.operations import RolloutOperations
from ssgovern.model import ServiceKey
from ssgovern.server.api.native.capabilities import NativeOperation, NativeRequest
from ssgovern.server.service.guards import GUARDED
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.pb import rollouts_pb2 as pb

_Call = NativeRequest[pb.RolloutRequest]
_Run = Callable[[RolloutOperations, ServiceKey, _Call], Awaitable[Rollout | list[Rollout]]]


def _start(do: RolloutOperations, key: ServiceKey, call: _Call) -> Awaitable[Rollout]:
    return do.start(key, bodies.parsed(bodies.StartRolloutRequest, call.request.body_json))


def _command(do: RolloutOperations, key: ServiceKey, call: _Call) -> Awaitable[Rollout]:
    return do.command(key, bodies.parsed(bodies.RolloutCommandRequest, call.request.body_json))


def _operation(run: _Run, action: str = "read") -> NativeOperation[pb.RolloutRequest]:
    def handle(call: _Call) -> None:
        operations = RolloutOperations(call.service, call.actor)

        def reply(found: Rollout | list[Rollout]) -> None:
            answer = view.list_of(found) if isinstance(found, list) else view.view_of(found)
            call.reply(pb.RolloutResponse(body_json=answer.model_dump_json().encode()))

        call.wait(lambda: run(operations, key_from_wire(call.request.service), call), then=reply)

    return NativeOperation(pb.RolloutRequest, handle, action)


OPERATIONS: dict[str, NativeOperation[Any]] = {
    "start": _operation(_start, GUARDED),
    "command": _operation(_command, GUARDED),
    "newest": _operation(lambda do, key, _: do.newest(key)),
    "history": _operation(lambda do, key, _: do.history(key)),
    "to_approve": _operation(lambda do, _, call: do.to_approve(call.reach_of("read"))),
    "recent": _operation(lambda do, key, call: do.recent(key.namespace, call.reach_of("read"))),
}
