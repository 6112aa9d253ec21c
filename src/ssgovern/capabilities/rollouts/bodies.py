"""The requests about rollouts, in the HTTP API and the native protocol."""

from __future__ import annotations

from typing import Literal

from pydantic import ConfigDict, Field, ValidationError

from ssgovern.capabilities.rollouts.model import RolloutPlan, Text
from ssgovern.capabilities.rollouts.states.machine import Command
from ssgovern.errors import InvalidArgumentError
from ssgovern.server.api.http.parameters import Name, RequestBody


class StartRolloutRequest(RequestBody, RolloutPlan):
    """A new rollout. Give `to` or `config`."""

    model_config = ConfigDict(extra="forbid")

    comment: Text = ""


class RolloutCommandRequest(RequestBody):
    """A command to a service's newest rollout."""

    command: Command | Literal["admit"] = Field(
        description="`resume` ends a hold, and never passes a step; `promote` ends a hold, or "
        "else passes the step; `promote-all` skips all judging; "
        "`admit` lets in a version that is kept out"
    )
    version: Text = Field(default="", description="for `admit`; empty: the only one")
    number: int = Field(default=0, ge=0, description="only if this is still the rollout; 0: any")
    step: int | None = Field(default=None, ge=0, description="only if it is still at this step")
    stopped: bool | None = Field(
        default=None,
        description="only if it is undecided, and is (or is not) stopped as `resume` needs",
    )


class ServiceRolloutRequest(StartRolloutRequest):
    """A new rollout of a service. Give `to` or `config`."""

    service: Name


class ServiceCommandRequest(RolloutCommandRequest):
    """A command to a service's running rollout."""

    service: Name


class RolloutApprovalRequest(RequestBody):
    """The approval of another person's rollout."""

    service: Name
    number: int = Field(ge=1, description="the rollout that you have looked at")


def parsed[A: RequestBody](kind: type[A], given: bytes | dict[str, object]) -> A:
    """Read a request from JSON or from a form's fields. Raises InvalidArgumentError."""
    try:
        if isinstance(given, bytes):
            return kind.model_validate_json(given)
        return kind.model_validate(given)
    except ValidationError as error:
        fault = error.errors(include_input=False)[0]
        name = str(fault["loc"][0])[:100] if fault["loc"] else "body"
        raise InvalidArgumentError(f"{name}: {fault['msg']}", field=name) from None
