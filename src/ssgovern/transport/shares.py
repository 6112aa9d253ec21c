"""Fair sharing of a bounded resource, so that no client can exhaust it. Pure.

The resource is counted in slots. A client gets another slot only while it holds fewer than 8 slots
(`limits.SHARE_TIMES_LEFT`) for each slot that is still free. One client alone can thus take eight
ninths of the total, and two clients nearly half each.

This rule leaves slots for newcomers, needs no configuration, and limits no client while there is
enough capacity. Memory is proportional to the slots in use.
"""

from __future__ import annotations

from ssgovern import limits
from ssgovern.errors import OverloadedError


class Shares[K]:
    """Counts the slots that each client holds of one resource."""

    def __init__(self, room: int) -> None:
        self.room = room
        self._taken = 0
        self._of: dict[K, int] = {}

    def __repr__(self) -> str:
        return f"<Shares {self._taken} of {self.room} by {len(self._of)}>"

    def __len__(self) -> int:
        return self._taken

    def of(self, client: K) -> int:
        """Return the number of slots that a client holds."""
        return self._of.get(client, 0)

    def may_acquire(self, client: K, spare: int = 0) -> bool:
        """Whether a client may acquire another slot. `spare` adds extra slots to the capacity."""
        held = self._of.get(client, 0)
        return held < limits.SHARE_TIMES_LEFT * (self.room + spare - self._taken)

    def is_fair(self, client: K, room: int) -> bool:
        """Whether a client that has just acquired a slot is still within its fair share.

        This applies the test of `may_acquire` after the fact, and to a total of `room` slots.
        """
        return self.of(client) - 1 < limits.SHARE_TIMES_LEFT * (room - self._taken + 1)

    def check(self, client: K, what: str) -> None:
        """Raise OverloadedError unless a client may acquire another slot.

        `what` is the text that follows the number of slots in the error message, for example
        "requests wait for events".
        """
        if self.may_acquire(client):
            return
        mine = self.of(client)
        whose = f", {mine} of them yours: let some of these end" if mine else ": try again later"
        raise OverloadedError(
            f"{self._taken} {what}, and there is room for {self.room}{whose}, or ask another node",
            limit=self.room,
        )

    def acquire(self, client: K) -> None:
        """Acquire a slot for a client."""
        self._of[client] = self._of.get(client, 0) + 1
        self._taken += 1

    def release(self, client: K) -> None:
        """Release one of a client's slots."""
        held = self._of.pop(client)
        self._taken -= 1
        if held > 1:
            self._of[client] = held - 1
