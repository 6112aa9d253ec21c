"""The kinds of step in a rollout's plan, and their JSON: a percentage, or `confirm`. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Annotated, Literal, assert_never

from pydantic import ConfigDict, Field, PlainSerializer, PlainValidator, TypeAdapter

ALL = 100.0


@dataclass(frozen=True, slots=True)
class Share:
    """A step that gives the new version a percentage of the traffic, and judges it there."""

    percent: float


@dataclass(frozen=True, slots=True)
class Confirmation:
    """A step at which the rollout keeps its share until a person promotes it."""


Step = Share | Confirmation
LAST = Share(ALL)
"""Every accepted plan ends with this step."""

_Json = Annotated[float, Field(ge=0.01, le=ALL)] | Literal["confirm"]
_JSON = TypeAdapter[_Json](_Json, config=ConfigDict(defer_build=True))


def _from_json(value: object) -> Step:
    if isinstance(value, Step):
        return value
    checked = _JSON.validate_python(value)
    return Confirmation() if checked == "confirm" else Share(checked)


def to_json(step: Step) -> _Json:
    """Return a step as the API and the stored plan have it."""
    match step:
        case Share(percent):
            return percent
        case Confirmation():
            return "confirm"
        case _:
            assert_never(step)


StepField = Annotated[
    Step,
    PlainValidator(_from_json, json_schema_input_type=_Json),
    PlainSerializer(to_json, return_type=_Json),
]


def percentages(steps: Iterable[Step]) -> list[float]:
    """Return the percentages of the steps that have one."""
    return [step.percent for step in steps if isinstance(step, Share)]


def splits_traffic(steps: Iterable[Step]) -> bool:
    """Whether both versions receive calls in one of these steps."""
    return any(percent < ALL for percent in percentages(steps))
