"""The positions at which this client's own changes were committed, by service.

Pure. A lagging replica may send a list that predates this client's own write. Comparing the list's
position with the write's position detects that.
"""

from __future__ import annotations

from collections.abc import Iterator

from ssgovern.model import ORIGIN, LogPosition, Pattern, ServiceKey

KEPT_S = 600.0
"""How long a position is kept; longer than the lag of any replica that clients read from."""


class WritePositions:
    """The latest acknowledged position of each service that this client changed lately."""

    __slots__ = ("_positions",)

    def __init__(self) -> None:
        self._positions: dict[ServiceKey, tuple[LogPosition, float]] = {}
        """Per service, the position and the time it was acknowledged; oldest first."""

    def __repr__(self) -> str:
        return f"<WritePositions services={len(self._positions)}>"

    def note(self, key: ServiceKey, position: LogPosition, now_s: float) -> None:
        """Note that a change of a service was committed at a position."""
        positions = self._positions
        # Responses to concurrent requests may arrive in any order.
        position = max(position, self.of(key))
        positions.pop(key, None)
        positions[key] = (position, now_s)
        while now_s - positions[oldest := next(iter(positions))][1] > KEPT_S:
            del positions[oldest]

    def of(self, key: ServiceKey) -> LogPosition:
        """Return the position of this client's last change to a service, or ORIGIN if none is
        known.

        An instance list is up to date only if it has reached this position.
        """
        noted = self._positions.get(key)
        return ORIGIN if noted is None else noted[0]

    def within(self, pattern: Pattern) -> Iterator[ServiceKey]:
        """Yield the services that this client has changed and that match `pattern`."""
        return filter(pattern.matches, list(self._positions))

    def clear(self) -> None:
        """Forget all positions, after switching to another cluster."""
        self._positions.clear()
