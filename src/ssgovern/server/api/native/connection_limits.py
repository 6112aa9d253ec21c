"""Connection limits of the native port, in total and per address.

Invariants: one address cannot use up all connections, even if the configured total or the file
descriptor limit is below the per-address limit; the error sent to a rejected client includes the
configured total; rejections are logged at most once per `REJECTIONS_LOG_MS`.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable

from ssgovern import limits
from ssgovern.errors import OverloadedError
from ssgovern.model.hosts import counted_as
from ssgovern.transport.shares import Shares

log = logging.getLogger("ssgovern.native")


class ConnectionLimits:
    """Counts one port's connections by address."""

    def __init__(
        self, most: int, most_per_address: int, *, descriptors: int = 0, spare: int = 0
    ) -> None:
        """Allow `most` connections in total, and `most_per_address` from one address.

        `descriptors` is the process's file descriptor limit, or 0 if unknown.

        The descriptor limit is used only to compute each client address's fair share. Other nodes
        can still connect when descriptors run out, because the server then evicts the oldest
        connection that has not sent a hello.

        Up to `spare` connections beyond the limits may start a handshake, because they may come
        from other nodes.
        """
        self._most = most
        self._most_per_address = most_per_address
        self._spare = spare
        usable = descriptors - limits.DESCRIPTORS_SPARED
        self._room_of_clients = min(most, usable) if usable > 0 else most
        self._shares: Shares[str] = Shares(most)
        self._logged_ms = -math.inf
        self.on_refusal: Callable[[float], None] = lambda _now_ms: None

    def __len__(self) -> int:
        return len(self._shares)

    def may_open(self, address: str) -> bool:
        """Whether another connection from this address may start a handshake."""
        client = counted_as(address)
        return (
            len(self._shares) < self._most + self._spare
            and self._shares.of(client) < self._most_per_address + self._spare
            and self._shares.may_acquire(client, self._spare)
        )

    def open(self, address: str) -> None:
        """Count a connection."""
        self._shares.acquire(counted_as(address))

    def close(self, address: str) -> None:
        """Stop counting a connection."""
        self._shares.release(counted_as(address))

    def check(self, address: str, now_ms: float) -> None:
        """Raise OverloadedError if a connection that `open` has already counted exceeds a limit."""
        client = counted_as(address)
        if (
            len(self._shares) > self._most
            or self._shares.of(client) > self._most_per_address
            or not self._shares.is_fair(client, self._room_of_clients)
        ):
            raise self.refusal(address, now_ms)

    def refusal(self, address: str, now_ms: float) -> OverloadedError:
        """Log a rejection and return the error for the client."""
        self.on_refusal(now_ms)
        client = counted_as(address)
        share = f"{self._shares.of(client)} of them from {client}"
        if now_ms - self._logged_ms >= limits.REJECTIONS_LOG_MS:
            self._logged_ms = now_ms
            log.error(
                "The native port is rejecting clients: it has %d connections, %s. Raise "
                "limits.connections_max (%d), limits.connections_per_address_max (%d) or the "
                "limit of file descriptors",
                len(self._shares),
                share,
                self._most,
                self._most_per_address,
            )
        return OverloadedError(
            f"this node is at its limit of connections, {share}: try another node",
            limit=self._most,
        )
