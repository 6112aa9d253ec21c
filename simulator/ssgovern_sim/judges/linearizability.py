"""A linearizability checker for the history of one object.

It uses Wing and Gong's search with Lowe's memoization, which looks for an order of operations that
respects real time and makes every answer correct. The object's semantics come from a model
function.

An operation without an answer may have taken effect at any time after it began, or never. An
operation that is known to have had no effect must not be in the history at all.

Invariant: a conclusion other than UNDECIDED is exact; UNDECIDED means that the search was cut off.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Final, NamedTuple, TypeVar

StateT = TypeVar("StateT", bound=Hashable)
RequestT = TypeVar("RequestT")
AnswerT = TypeVar("AnswerT")

STEPS_MAX: Final = 300_000
"""Search steps before the conclusion is UNDECIDED."""


class Conclusion(Enum):
    LINEARIZABLE = "linearizable"
    IMPOSSIBLE = "impossible"
    UNDECIDED = "undecided"


@dataclass(frozen=True, slots=True)
class TimedOperation[RequestT, AnswerT]:
    """One request and its answer, which is None if the client never received it."""

    client: str
    invoked: float
    returned: float
    request: RequestT
    answer: AnswerT | None

    def __str__(self) -> str:
        end = "?" if self.answer is None else f"{self.returned:.6f}"
        return f"[{self.invoked:.6f}..{end}] {self.client}: {self.request} -> {self.answer}"


Model = Callable[[StateT, RequestT, AnswerT | None], StateT | None]
"""The object's behaviour: given a state, a request and its answer, returns the next state.

It returns None if that answer is impossible in that state. If the answer is None, meaning that the
client received none, it must return a state.
"""


class Judgement(NamedTuple):
    conclusion: Conclusion
    placed: int
    """Number of answered operations in the longest valid order found."""
    stuck: tuple[str, ...]
    """The operations that were tried after the longest valid order, but did not fit there."""


def judge[RequestT, AnswerT, StateT: Hashable](
    history: Sequence[TimedOperation[RequestT, AnswerT]],
    initial: StateT,
    model: Model[StateT, RequestT, AnswerT],
    *,
    steps_max: int = STEPS_MAX,
) -> Judgement:
    """Search for a valid sequential order of the operations.

    The order must include every answered operation, and may include any unanswered ones.
    """
    return _Search(history, model, steps_max).run(initial)


class _Search[StateT: Hashable, RequestT, AnswerT]:
    def __init__(
        self,
        history: Sequence[TimedOperation[RequestT, AnswerT]],
        model: Model[StateT, RequestT, AnswerT],
        steps_max: int,
    ) -> None:
        self._operations = sorted(history, key=lambda operation: operation.invoked)
        self._returns = [
            math.inf if operation.answer is None else operation.returned
            for operation in self._operations
        ]
        self._answered = sum(
            1 << index for index, end in enumerate(self._returns) if end < math.inf
        )
        self._model = model
        self._steps_left = steps_max
        self._best = -1
        self._stuck: tuple[str, ...] = ()

    def run(self, initial: StateT) -> Judgement:
        conclusion = self._conclusion(initial)
        stuck = () if conclusion is Conclusion.LINEARIZABLE else self._stuck
        return Judgement(conclusion, max(self._best, 0), stuck)

    def _conclusion(self, initial: StateT) -> Conclusion:
        answered = self._answered
        seen: dict[tuple[int, StateT], None] = {}
        # The stack of a depth-first search, so the last item pushed is tried first.
        waiting: list[tuple[int, StateT]] = [(0, initial)]
        while waiting:
            placed, state = waiting.pop()
            if (placed, state) in seen:
                continue
            seen[placed, state] = None
            if placed & answered == answered:
                self._best = answered.bit_count()
                return Conclusion.LINEARIZABLE
            self._steps_left -= 1
            if self._steps_left < 0:
                return Conclusion.UNDECIDED
            candidates = self._candidates(placed)
            self._note(placed, candidates)
            for index in candidates:
                operation = self._operations[index]
                after = self._model(state, operation.request, operation.answer)
                if after is None or (operation.answer is None and after == state):
                    # Skip an impossible answer, or an unanswered operation that has no effect.
                    continue
                waiting.append((placed | 1 << index, after))
        return Conclusion.IMPOSSIBLE

    def _candidates(self, placed: int) -> list[int]:
        """Return the operations that may come next without violating real-time order.

        Unanswered operations should be tried last, because a valid order usually needs few of them.
        They are listed first, because the search pushes this list onto a stack.
        """
        first_return = math.inf
        found: list[int] = []
        # Start at the first operation that is not in the order yet: the lowest unset bit of
        # `placed`.
        index = (~placed & (placed + 1)).bit_length() - 1
        operations, returns = self._operations, self._returns
        while index < len(operations) and operations[index].invoked <= first_return:
            if not placed >> index & 1:
                found.append(index)
                first_return = min(first_return, returns[index])
            index += 1
        found = [index for index in found if operations[index].invoked <= first_return]
        return sorted(found, key=lambda index: (-returns[index], -index))

    def _note(self, placed: int, candidates: Sequence[int]) -> None:
        count = (placed & self._answered).bit_count()
        if count > self._best:
            self._best = count
            self._stuck = tuple(str(self._operations[index]) for index in reversed(candidates))
