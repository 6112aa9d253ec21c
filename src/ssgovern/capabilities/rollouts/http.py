"""The HTTP API's operations on rollouts."""

from __future__ import annotations

from starlette.types import Scope

from ssgovern import limits as core_limits
from ssgovern.capabilities.rollouts import bodies, guards, limits, view, wording
from ssgovern.capabilities.rollouts.operations import RolloutOperations
from ssgovern.errors import ErrorCode
from ssgovern.model import ServiceKey
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.context import ApiContext, HttpPort
from ssgovern.server.api.http.operation import CHANGING, FORWARDED, PREFIX, SERVICE, Operation
from ssgovern.server.api.http.request import ApiRequest, actor_of, note_changed

_GROUP = f"{PREFIX}/namespaces/{{namespace}}/rollouts/{{group}}"
_STEERING = (*CHANGING, ErrorCode.NOT_FOUND, ErrorCode.REVISION_CONFLICT)
_ANSWER_MS = limits.ROLLOUT_START_MS + core_limits.HTTP_REQUEST_MS


def operations_for(port: HttpPort, scope: Scope) -> RolloutOperations:
    """Return the operations of the caller of the HTTP API or the console."""
    return RolloutOperations(port.backend.services["rollouts"], actor_of(port.access, scope))


def _key(request: ApiRequest) -> ServiceKey:
    return ServiceKey(*(request.path[field] for field in ServiceKey._fields))


def _named(request: ApiRequest, service: str) -> ServiceKey:
    request.give_time(_ANSWER_MS)
    return ServiceKey(request.path["namespace"], request.path["group"], service)


async def _start(context: ApiContext, request: ApiRequest) -> Answer:
    body = request.body
    assert isinstance(body, bodies.ServiceRolloutRequest), "parsed as the operation declares"
    rollout = await operations_for(context, request.scope).start(
        _named(request, body.service), body
    )
    note_changed(request.scope, [(rollout.service, "", wording.title(rollout))])
    return Answer(view.view_of(rollout))


async def _command(context: ApiContext, request: ApiRequest) -> Answer:
    body = request.body
    if isinstance(body, bodies.RolloutApprovalRequest):
        body = bodies.ServiceCommandRequest(**body.model_dump(), command="approve")
    assert isinstance(body, bodies.ServiceCommandRequest), "parsed as the operation declares"
    operations = operations_for(context, request.scope)
    rollout = await operations.command(_named(request, body.service), body)
    note_changed(request.scope, [(rollout.service, wording.title(rollout), body.command)])
    return Answer(view.view_of(rollout))


async def _newest(context: ApiContext, request: ApiRequest) -> Answer:
    operations = operations_for(context, request.scope)
    return Answer(view.view_of(await operations.newest(_key(request))))


async def _history(context: ApiContext, request: ApiRequest) -> Answer:
    operations = operations_for(context, request.scope)
    return Answer(view.list_of(await operations.history(_key(request))))


async def _recent(context: ApiContext, request: ApiRequest) -> Answer:
    operations = operations_for(context, request.scope)
    return Answer(view.list_of(await operations.recent(request.path["namespace"], request.reach)))


OPERATIONS = (
    Operation(
        "startRollout",
        _GROUP,
        "Move a service's traffic to a new version, or its instances to an item's trial version",
        view.RolloutView,
        _start,
        errors=(*_STEERING, ErrorCode.UNSUPPORTED_TYPE),
        method="POST",
        guards=(guards.START,),
        body=bodies.ServiceRolloutRequest,
        anywhere=True,
    ),
    Operation(
        "listServiceRollouts",
        f"{SERVICE}/rollouts",
        "The rollouts of a service, newest first",
        view.RolloutList,
        _history,
        errors=FORWARDED,
        action="read",
    ),
    Operation(
        "getRollout",
        f"{SERVICE}/rollout",
        "A service's newest rollout: its state, the counts, and the instances that should run",
        view.RolloutView,
        _newest,
        errors=(*FORWARDED, ErrorCode.NOT_FOUND),
        action="read",
    ),
    Operation(
        "steerRollout",
        f"{_GROUP}/commands",
        "Promote, hold, resume or abort a service's rollout, or admit a version that it keeps out",
        view.RolloutView,
        _command,
        errors=_STEERING,
        method="POST",
        guards=tuple(guards.OF_COMMANDS.values()),
        body=bodies.ServiceCommandRequest,
        anywhere=True,
    ),
    Operation(
        "approveRollout",
        f"{_GROUP}/approvals",
        "Approve another person's rollout, with all of its steps",
        view.RolloutView,
        _command,
        errors=_STEERING,
        method="POST",
        guards=(guards.OF_COMMANDS["approve"],),
        body=bodies.RolloutApprovalRequest,
        anywhere=True,
    ),
    Operation(
        "listRollouts",
        f"{PREFIX}/namespaces/{{namespace}}/rollouts",
        "The newest rollout of each service that had one in the last day",
        view.RolloutList,
        _recent,
        errors=FORWARDED,
        anywhere=True,
        action="read",
    ),
)
