"""Records client requests and responses per service, and checks them for linearizability.

Pure, except for the injected clock. A service is modelled as a table from instance id to a number.
Clients store the number as the weight of an instance. The instance is persistent, so the table
changes only through the clients' requests, and not when a session expires.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from ssgovern.model import ServiceKey
from ssgovern_sim.judges.linearizability import Conclusion, Judgement, TimedOperation, judge

Table = tuple[tuple[str, float], ...]
"""Sorted (instance id, number) pairs: the model's state and the result of a read."""

EMPTY: Table = ()


class RecordedRequest(NamedTuple):
    kind: str
    """One of "register", "deregister", "update" and "get"."""
    instance_id: str = ""
    number: float = 0.0


Answer = bool | Table
"""The table that a read returned, or whether a write found an instance to change."""


class RecordedCall:
    """One recorded request. It gets at most one outcome: an answer or a refusal."""

    def __init__(self, client: str, request: RecordedRequest, invoked: float) -> None:
        self.client = client
        self.request = request
        self.invoked = invoked
        self.returned = invoked
        self.answer: Answer | None = None
        self.had_no_effect = False

    def answered(self, answer: Answer, now: float) -> None:
        self.answer = answer
        self.returned = now

    def refused(self) -> None:
        """Record that the request definitely had no effect."""
        self.had_no_effect = True

    @property
    def counts(self) -> bool:
        """Whether the call belongs in the history.

        An unanswered write belongs in it, because the write may have taken effect.
        """
        if self.had_no_effect:
            return False
        return self.answer is not None or self.request.kind != "get"

    def operation(self) -> TimedOperation[RecordedRequest, Answer]:
        return TimedOperation(self.client, self.invoked, self.returned, self.request, self.answer)


class Histories:
    """Collects the calls of all recording clients, and checks them for linearizability."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._calls: dict[ServiceKey, list[RecordedCall]] = {}

    def __len__(self) -> int:
        return sum(len(calls) for calls in self._calls.values())

    def begin(self, client: str, key: ServiceKey, request: RecordedRequest) -> RecordedCall:
        call = RecordedCall(client, request, self._now())
        self._calls.setdefault(key, []).append(call)
        return call

    def answered(self, call: RecordedCall, *, answer: Answer) -> None:
        call.answered(answer, self._now())

    def judge(self) -> dict[ServiceKey, Judgement]:
        """Judge the history of every service."""
        return {
            key: judge([call.operation() for call in calls if call.counts], EMPTY, apply)
            for key, calls in self._calls.items()
        }


def apply(state: Table, request: RecordedRequest, answer: Answer | None) -> Table | None:
    """Return the table after a request, or None if `answer` is impossible in this state."""
    if request.kind == "get":
        return state if answer in (None, state) else None
    table = dict(state)
    was_there = request.instance_id in table
    if request.kind == "register":
        # A registration succeeds whether or not an instance with that id already exists.
        table[request.instance_id] = request.number
        return tuple(sorted(table.items()))
    if answer is not None and answer != was_there:
        return None
    if not was_there:
        return state
    if request.kind == "deregister":
        del table[request.instance_id]
    else:
        assert request.kind == "update", request
        table[request.instance_id] = request.number
    return tuple(sorted(table.items()))


def describe(key: ServiceKey, judgement: Judgement) -> str:
    """Describe where a history stops being linearizable, or return "" if no violation was found."""
    if judgement.conclusion is not Conclusion.IMPOSSIBLE:
        return ""
    stuck = "; ".join(judgement.stuck[:6])
    return (
        f"R2: {key}: no order of all calls explains the answers; after {judgement.placed}: {stuck}"
    )
