"""The native protocol's operations on rollouts, which serve the command line."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from pydantic import BaseModel

from ssgovern.capabilities.rollouts import bodies, wording
from ssgovern.capabilities.rollouts.model import Rollout
from ssgovern.capabilities.rollouts.operations import RolloutOperations
from ssgovern.errors import PermissionDeniedError
from ssgovern.model import ServiceKey
from ssgovern.server.api.native.capabilities import NativeOperation, NativeRequest
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.pb import rollouts_pb2 as pb

_Call = NativeRequest[pb.RolloutRequest]
_Run = Callable[[RolloutOperations, ServiceKey, _Call], Awaitable[BaseModel]]


async def _audited(
    call: _Call, key: ServiceKey, action: str, change: Awaitable[Rollout]
) -> Rollout:
    try:
        rollout = await change
    except PermissionDeniedError as error:
        call.note("/".join(key), action=action, error=error)
        raise
    detail = rollout.admitted[-1] if action == "admit" else wording.title(rollout)
    call.note("/".join(key), action=action, detail=detail)
    return rollout


def _start(do: RolloutOperations, key: ServiceKey, call: _Call) -> Awaitable[Rollout]:
    return _audited(
        call, key, "start", do.start(key, bodies.parsed(bodies.RolloutAsk, call.request.body_json))
    )


def _command(do: RolloutOperations, key: ServiceKey, call: _Call) -> Awaitable[Rollout]:
    asked = bodies.parsed(bodies.RolloutCommandAsk, call.request.body_json)
    return _audited(call, key, asked.command.removesuffix("-all"), do.command(key, asked))


def _operation(run: _Run) -> NativeOperation[pb.RolloutRequest]:
    def handle(call: _Call) -> None:
        operations = RolloutOperations(call.service, call.name, call.check)

        def reply(answer: BaseModel) -> None:
            call.reply(pb.RolloutResponse(body_json=answer.model_dump_json().encode()))

        call.wait(lambda: run(operations, key_from_wire(call.request.service), call), then=reply)

    return NativeOperation(pb.RolloutRequest, handle, "read")


OPERATIONS: dict[str, NativeOperation[Any]] = {
    "start": _operation(_start),
    "command": _operation(_command),
    "newest": _operation(lambda do, key, _: do.newest(key)),
    "history": _operation(lambda do, key, _: do.history(key)),
    "recent": _operation(lambda do, key, call: do.recent(key.namespace, call.reach_of("read"))),
}
