"""Finds the instances that a failing switch back has stranded: registered on neither side. Pure.

A Nacos that is overwhelmed may list a client and then lose it, so arrivals stay under watch too.

Invariant: no instance counts as stranded for longer than `keep_s` after it was last expected.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterable, Sequence

from ssgovern.bridges.migrate.copies import ServiceAddress
from ssgovern.bridges.migrate.nacos.values import PlacedInstance

_STRANDED_SHARE = 0.1
"""If fewer processes are missing, or only one, they have more probably stopped."""
_MOVE_S = 40.0
"""The slowest clients register again within this time, and a node forgets those that have left."""
_WATCH_S = 180.0
_Lists = Callable[[ServiceAddress], bool]


class WayBack:
    """Watches the clients of a switch back until none has been stranded for `_WATCH_S`."""

    def __init__(self, keep_s: float) -> None:
        self._keep_s = keep_s
        self._expected: dict[ServiceAddress, PlacedInstance] = {}
        self._stranded_min = math.inf
        self._expected_at_s = self._stranded_at_s = -math.inf
        self._missed_at_s: dict[ServiceAddress, float] = {}
        self._known: set[ServiceAddress] = set()
        """The addresses that were listed when the watch began."""
        self.stranded: list[PlacedInstance] = []
        self.remaining_s = 0.0
        """How much longer they are kept; 0 while they may simply be on their way."""

    def expect(self, clients: Sequence[PlacedInstance], now_s: float) -> None:
        """Start to watch instances whose clients seem to leave for Nacos."""
        if clients:
            self._expected |= {placed.key: placed for placed in clients}
            self._expected_at_s = self._stranded_at_s = now_s
            self._stranded_min = max(2, _STRANDED_SHARE * count_processes(self._expected.values()))

    def find_stranded(
        self, is_here: _Lists, is_there: _Lists, now_s: float, listed: Iterable[ServiceAddress] = ()
    ) -> list[PlacedInstance]:
        """Update `stranded` from what the two sides list now, and return it.

        `listed` has the addresses of both sides.
        """
        end_s = self._expected_at_s + self._keep_s
        if now_s >= min(end_s, self._stranded_at_s + _WATCH_S):
            self._expected = {}
        away = {key: placed for key, placed in self._expected.items() if not is_here(key)}
        if now_s - self._expected_at_s > _MOVE_S:
            # The others have stayed with us, or have come back.
            self._expected = away
        missing = [placed for key, placed in away.items() if not is_there(key)]
        missing = self._unreplaced(
            missing, (key for key in listed if is_here(key) or is_there(key))
        )
        if count_processes(missing) >= self._stranded_min:
            self.stranded, self._stranded_at_s = missing, now_s
        else:
            self.stranded, self._missed_at_s = [], {}
        # In a gradual switch, some clients are always on their way, but none of them for long.
        times_s = [self._missed_at_s.setdefault(placed.key, now_s) for placed in self.stranded]
        is_failing = sum(now_s - time_s > _MOVE_S for time_s in times_s) >= self._stranded_min
        self.remaining_s = end_s - now_s if is_failing else 0.0
        return self.stranded

    def _unreplaced(
        self, missing: list[PlacedInstance], healthy: Iterable[ServiceAddress]
    ) -> list[PlacedInstance]:
        """Leave out each service that has gained as many instances as it lacks.

        Its clients have been killed and started again, at other addresses.
        """
        if not self._expected:
            self._known = set()
            return missing
        listed = set(healthy)
        self._known = self._known or listed | self._expected.keys()
        gained = Counter(key.service for key in listed - self._known)
        lacking = Counter(placed.service for placed in missing)
        return [placed for placed in missing if gained[placed.service] < lacking[placed.service]]


def count_processes(instances: Iterable[PlacedInstance]) -> int:
    """Count the addresses, because one process of Dubbo registers many services."""
    return len({(instance.instance.host, instance.instance.port) for instance in instances})
