"""Linearizable reads at the leader (ReadIndex, thesis 6.4).

A read records the commit index and waits until a majority acknowledges a heartbeat round that
started *after the read arrived*. Those acknowledgements show that no newer leader had been elected
when the read arrived. The read is served once the recorded index is applied. Concurrent reads share
a round.

Invariant: waiting reads are ordered by round.
"""

from __future__ import annotations

from collections import deque


class Reads:
    __slots__ = ("_confirming", "_new", "round")

    def __init__(self) -> None:
        self.round = 0
        """The number of the most recently started heartbeat round."""
        self._new: list[tuple[int, object]] = []
        self._confirming: deque[tuple[int, int, object]] = deque()

    @property
    def want_round(self) -> bool:
        return bool(self._new)

    def ask(self, commit: int, context: object) -> None:
        self._new.append((commit, context))

    def begin_round(self) -> int:
        """Start a heartbeat round that will confirm all reads requested so far."""
        self.round += 1
        self._confirming.extend((self.round, index, context) for index, context in self._new)
        self._new.clear()
        return self.round

    def take_confirmed(self, answered_round: int) -> list[tuple[int, object]]:
        found: list[tuple[int, object]] = []
        while self._confirming and self._confirming[0][0] <= answered_round:
            _, index, context = self._confirming.popleft()
            found.append((index, context))
        return found

    def take_all(self) -> list[object]:
        """Remove all pending reads and return their contexts."""
        found = [context for _, _, context in self._confirming]
        found += [context for _, context in self._new]
        self._confirming.clear()
        self._new.clear()
        return found

    def validate(self) -> None:
        rounds = [round_ for round_, _, _ in self._confirming]
        assert rounds == sorted(rounds), f"rounds are out of order: {rounds}"
        assert all(round_ <= self.round for round_ in rounds), f"{rounds} > {self.round}"
