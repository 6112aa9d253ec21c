"""How many clients may be connected to the native port, in all and from one address.

Knows addresses and no connection. Invariant: one address leaves room for others, also where the
configuration or the descriptors of the process allow fewer connections than one address may have;
whoever is refused is told the limit, and so is the log, once in `FULL_TOLD_MS`.
"""

from __future__ import annotations

import logging
import math

from ssgovern import limits
from ssgovern.errors import OverloadedError
from ssgovern.model.hosts import counted_as
from ssgovern.transport.shares import Shares

log = logging.getLogger("ssgovern.native")


class Places:
    """The connections of one port, counted."""

    def __init__(
        self, most: int, most_per_address: int, *, descriptors: int = 0, spare: int = 0
    ) -> None:
        """`descriptors`: as many as the process may have; 0: not known. They count for clients
        only: of who has said nothing yet, the oldest goes when they run out. `spare` more
        connections may be open until they say whose they are: another node's, perhaps."""
        self._most = most
        self._most_per_address = most_per_address
        self._spare = spare
        usable = descriptors - limits.DESCRIPTORS_SPARED
        self._room_of_clients = min(most, usable) if usable > 0 else most
        self._shares: Shares[str] = Shares(most)
        self._told_ms = -math.inf

    def __len__(self) -> int:
        return len(self._shares)

    def may_open(self, address: str) -> bool:
        """Tell whether one more from an address may say whose it is."""
        who = counted_as(address)
        return (
            len(self._shares) < self._most + self._spare
            and self._shares.of(who) < self._most_per_address + self._spare
            and self._shares.may_take(who, self._spare)
        )

    def open(self, address: str) -> None:
        """Count a connection."""
        self._shares.take(counted_as(address))

    def close(self, address: str) -> None:
        """Count it no longer."""
        self._shares.give_back(counted_as(address))

    def check(self, address: str, now_ms: float) -> None:
        """Raise OverloadedError if there are too many clients with one that is counted."""
        who = counted_as(address)
        if (
            len(self._shares) > self._most
            or self._shares.of(who) > self._most_per_address
            or not self._shares.is_fair(who, self._room_of_clients)
        ):
            raise self.refusal(address, now_ms)

    def refusal(self, address: str, now_ms: float) -> OverloadedError:
        """Return what a client is told that has to go, and tell the log."""
        who = counted_as(address)
        there = f"{self._shares.of(who)} of them from {who}"
        if now_ms - self._told_ms >= limits.FULL_TOLD_MS:
            self._told_ms = now_ms
            log.error(
                "The native port turns clients away: it has %d connections, %s. Raise "
                "limits.connections_max (%d), limits.connections_per_address_max (%d) or the limit"
                " of file descriptors",
                len(self._shares),
                there,
                self._most,
                self._most_per_address,
            )
        return OverloadedError(
            f"this node has as many connections as it may, {there}: ask another node",
            limit=self._most,
        )
