"""Limits the connections of a port, and chooses which one to evict for a new one.

Pure. A connection is `idle` between requests, `receiving` while request headers arrive, `busy`
while its request is handled, and `leaving` while it closes. Leaving connections do not count
against the limit.

Busy connections are never evicted, and each address may have only a fair share of the busy
connections (`transport.shares`). Idle connections are evicted first, then `receiving` ones. If the
new connection's address holds most of the idle connections, one of that address's idle connections
is evicted.
"""

from __future__ import annotations

from itertools import islice

from ssgovern.transport.shares import Shares


class ConnectionTable[T, U = object]:
    """Tracks the state of each connection of one port, and selects connections to evict."""

    def __init__(self, connections_max: int, spare: int) -> None:
        """Up to `spare` connections may be open beyond the limit, for health checks."""
        self.connections_max = connections_max
        self._spare = spare
        self.idle: dict[T, None] = {}
        """Idle connections, oldest first. The dicts for the other states have the same order."""
        self.receiving: dict[T, None] = {}
        self.busy: dict[T, str] = {}
        """Maps each busy connection to the client address that it counts against."""
        self.leaving: dict[T, None] = {}
        self.upgraded: dict[U, str] = {}
        """Like `busy`, for the connections that have become WebSockets."""
        self._addresses: dict[T, str] = {}
        self._idle_at: dict[str, dict[T, None]] = {}
        self._shares: Shares[str] = Shares(connections_max)

    def __len__(self) -> int:
        return self._staying + len(self.leaving)

    def __repr__(self) -> str:
        return (
            f"<ConnectionTable idle={len(self.idle)} receiving={len(self.receiving)} "
            f"busy={len(self.busy)} leaving={len(self.leaving)}>"
        )

    @property
    def _staying(self) -> int:
        return len(self.idle) + len(self.receiving) + len(self.busy) + len(self.upgraded)

    def all(self) -> list[T]:
        """Return every connection but the upgraded ones."""
        return [*self.idle, *self.receiving, *self.busy, *self.leaving]

    def is_at_work(self, connection: T) -> bool:
        """Return whether a connection is receiving or handling a request."""
        return connection in self.busy or connection in self.receiving

    def on_opened(self, connection: T, address: str) -> None:
        """Add a new connection as idle."""
        self._addresses[connection] = address
        self._rest(connection)

    def on_request(self, connection: T) -> None:
        """Record that a request has begun to arrive on a connection."""
        if connection in self.idle:
            self._unlist(connection)
            self.receiving[connection] = None

    def check(self, address: str) -> None:
        """Raise OverloadedError if an address has used up its share of busy connections."""
        self._shares.check(address, "HTTP requests are under way at this node")

    def busy_for(self, address: str) -> int:
        """Return the number of busy connections of an address."""
        return self._shares.of(address)

    def on_busy(self, connection: T, address: str) -> None:
        """Mark a connection as busy for a client address, which may be behind a proxy."""
        if connection in self.receiving:
            del self.receiving[connection]
            self.busy[connection] = address
            self._shares.acquire(address)

    def on_answered(self, connection: T) -> None:
        """Mark a connection as idle again."""
        if self.is_at_work(connection):
            self._unlist(connection)
            self._rest(connection)

    def on_upgraded(self, connection: T, successor: U) -> None:
        """Let another object take the place of a busy connection."""
        self.upgraded[successor] = self.busy.pop(connection)
        del self._addresses[connection]

    def on_upgraded_closed(self, successor: U) -> None:
        """Remove a closed connection that was upgraded."""
        self._shares.release(self.upgraded.pop(successor))

    def on_closed(self, connection: T) -> None:
        """Remove a closed connection."""
        self._unlist(connection)
        self.leaving.pop(connection, None)
        self._addresses.pop(connection, None)

    def on_closing(self, connection: T) -> None:
        """Stop counting a connection that is being closed."""
        self._unlist(connection)
        self.leaving[connection] = None

    def _rest(self, connection: T) -> None:
        self.idle[connection] = None
        self._idle_at.setdefault(self._addresses[connection], {})[connection] = None

    def _unlist(self, connection: T) -> None:
        self.receiving.pop(connection, None)
        if connection in self.busy:
            self._shares.release(self.busy.pop(connection))
        elif connection in self.idle:
            del self.idle[connection]
            address = self._addresses[connection]
            there = self._idle_at[address]
            del there[connection]
            if not there:
                del self._idle_at[address]

    @property
    def is_full(self) -> bool:
        """Whether the connection limit is exceeded."""
        return self._staying > self.connections_max

    @property
    def is_crowded(self) -> bool:
        """Whether the connections exceed the limit plus the spare slots for health checks."""
        return self._staying > self.connections_max + self._spare

    def first_to_go(self, connection: T) -> T | None:
        """Choose another connection to close, to make room for `connection`.

        Return None if there is no other connection that may be closed.
        """
        own = self._idle_at.get(self._addresses[connection], {})
        has_most = 2 * len(own) > len(self.idle)
        for waiting in (own if has_most else self.idle, self.idle, self.receiving):
            for other in islice(waiting, 2):
                if other is not connection:
                    return other
        return None
