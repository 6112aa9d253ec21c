"""The exception and the outcome that programs see, and the encoding of payloads and results."""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Literal, NoReturn

from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.client import arguments
from ssgovern.sdk.transactions import validation
from ssgovern.wire.pb import transactions_pb2 as pb

type Steps = Iterable[tuple[str, object]]
"""Pairs of a resource's name and a payload: bytes, or any value that JSON can hold."""
OnFailedCall = Literal["undo", "commit"]
TransactionState = Literal["unknown", "open", "committing", "committed", "undoing", "undone"]

ENDED = (pb.COMMITTED, pb.UNDONE)
_to_json = json.JSONEncoder(sort_keys=True, separators=(",", ":"), allow_nan=False).encode


class Refused(Exception):  # noqa: N818 - it is an answer, and no fault
    """A final "no". A step raises it to undo its saga; any other exception is retried.

    The SDK raises it where a transaction has been undone, and so cannot go on.
    """

    __module__ = "ssgovern"


class StepResults(dict[str, Any]):
    """What steps have returned, by resource. A resource's second step is `NAME#2`, and so on."""

    def __missing__(self, resource: str) -> NoReturn:
        raise KeyError(
            f"no result of {resource!r} is known, only of {list(self)}: that step has not run or"
            " gave none (in a barrier block, set `step.result`), or the saga ended long ago"
        )


def results_from(results: Iterable[pb.StepResult]) -> StepResults:
    """Decode results."""
    return StepResults(
        (
            result.resource + f"#{result.occurrence}" * (result.occurrence > 1),
            json.loads(result.value),
        )
        for result in results
    )


def encode_result(result: object) -> bytes:
    """Return a result as JSON, and None as nothing. Raises unless it is small and fits JSON."""
    try:
        encoded = b"" if result is None else _to_json(result).encode()
    except (TypeError, ValueError) as error:
        raise InvalidArgumentError(
            f"a result is a value that JSON can hold: {error}", field="result"
        ) from None
    validation.check_result(encoded)
    return encoded


@dataclass(frozen=True, slots=True)
class TransactionOutcome:
    """How a transaction has ended, or how far it has come."""

    id: str
    state: TransactionState
    """`unknown` if it never began, or ended so long ago that it is forgotten."""
    reason: str = ""
    """Why it is undone. The nodes keep only the newest reasons."""
    refused_step: int = 0
    """The step that refused, counted from 1; else 0."""
    stuck: bool = False
    results: dict[str, Any] = field(default_factory=StepResults, compare=False)
    """What its steps have returned, by resource. The nodes keep only the newest results."""

    @property
    def committed(self) -> bool:
        """Whether the decision is to commit."""
        return self.state in ("committing", "committed")

    @property
    def undone(self) -> bool:
        """Whether the decision is to undo. In the states `open` and `unknown`, neither is true."""
        return self.state in ("undoing", "undone")


def encode_payload(payload: object) -> bytes:
    """Return bytes unchanged, and other values as JSON. Equal values give equal bytes."""
    if isinstance(payload, bytes | bytearray | memoryview):
        return bytes(payload)
    try:
        return _to_json(payload).encode()
    except (TypeError, ValueError) as error:
        raise InvalidArgumentError(
            f"a payload is bytes, or a value that JSON can hold: {error}", field="payload"
        ) from None


def encode_steps(steps: object) -> list[tuple[str, bytes]]:
    """Return steps as the coordinator stores them. Raises InvalidArgumentError."""
    listed: list[object] = list(steps) if isinstance(steps, Iterable) else [steps]
    encoded = []
    for step in listed:
        if not isinstance(step, tuple | list) or len(step) != 2:
            raise InvalidArgumentError(
                'steps are pairs of a resource and a payload: [("stock.reserve", {"sku": 7})]',
                field="steps",
            )
        encoded.append((arguments.text("resource", step[0]), encode_payload(step[1])))
    return encoded
