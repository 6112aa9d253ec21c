"""The HTTP operation through which the Spring starter takes part in an election."""

from __future__ import annotations

from typing import ClassVar, Literal

from pydantic import Field

from ssgovern import limits
from ssgovern.capabilities.election.service import ELECTION, ElectionService
from ssgovern.sdk.election.limits import (
    ELECTION_LEASE_MS_MAX,
    ELECTION_LEASE_MS_MIN,
    ELECTION_WAIT_MS,
)
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.bodies import Body
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.endpoints import leases
from ssgovern.server.api.http.endpoints.reads import key_of
from ssgovern.server.api.http.operation import CHANGING, SERVICE, Operation
from ssgovern.server.api.http.parameters import RequestBody
from ssgovern.server.api.http.request import ApiRequest
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb.election_pb2 import ElectionRequest


class ElectionStepRequest(RequestBody):
    """One step of a candidate. `renew` and `resign` need the Lease header."""

    in_audit: ClassVar[bool] = False

    step: Literal["wait", "acquire", "renew", "resign"] = Field(
        description=f"wait: until there is no leader, for {ELECTION_WAIT_MS // 1000} s at most"
    )
    instance: str = Field(
        default="",
        max_length=limits.INSTANCE_ID_CHARS_MAX,
        description="the id of the candidate's instance, if it registers one",
    )
    process: str = Field(
        default="",
        max_length=limits.CLIENT_NAME_BYTES_MAX,
        description="the name to show for a leader without an instance",
    )
    lease_ms: int = Field(
        default=limits.LEASE_TTL_MS_DEFAULT,
        ge=ELECTION_LEASE_MS_MIN,
        le=ELECTION_LEASE_MS_MAX,
        description="the time within which a dead leader is replaced",
    )


class ElectionStepResult(Body):
    """The outcome of a step."""

    is_vacant: bool = Field(description="after wait: the service may have no leader, so acquire")
    valid_ms: int = Field(
        description="how long the candidate leads, from when it sent the request; 0: it does not"
    )
    token: int = Field(description="after a successful acquire: the fencing token")
    lease: str = Field(description="after a successful acquire: the value of the Lease header")
    obstacle: str = Field(description="why the instance must not lead; a leader then resigns")


async def _step(context: ApiContext, request: ApiRequest) -> Answer:
    body = request.body
    assert isinstance(body, ElectionStepRequest), "the operation declares this type"
    step = ElectionRequest(
        service=key_to_wire(key_of(request)),
        step=body.step.upper(),
        instance=body.instance,
        process=body.process,
        lease_ms=body.lease_ms,
        secret=leases.shown(request.headers),
    )
    request.give_time(ELECTION_WAIT_MS + limits.HTTP_FORWARD_MS)
    service: ElectionService = context.backend.services[ELECTION]
    response = await service.candidates.answer(step, request.caller)
    return Answer(
        ElectionStepResult(
            is_vacant=response.is_vacant,
            valid_ms=response.valid_ms,
            token=response.token,
            lease=leases.token_of(response.secret) if response.secret else "",
            obstacle=response.obstacle,
        )
    )


OPERATIONS = (
    Operation(
        "electLeader",
        f"{SERVICE}/election",
        "Wait until a service has no leader, become its leader, renew that lease, or resign",
        ElectionStepResult,
        _step,
        errors=CHANGING,
        method="POST",
        body=ElectionStepRequest,
        headers=("Lease",),
        action="register",
    ),
)
