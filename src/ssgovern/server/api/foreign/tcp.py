"""A TCP port for a protocol that keeps its connections open (`ProtocolContext.serving_tcp`).

The port admits connections and owns their tasks; the protocol reads and writes the bytes.

Invariants: no client takes more than its share of the connections; a connection that has lost a
right is closed; no connection or task outlives the port.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager
from functools import partial
from itertools import islice
from typing import cast

from ssgovern import limits
from ssgovern.errors import PermissionDeniedError, UnauthenticatedError
from ssgovern.model.hosts import counted_as
from ssgovern.server.api.foreign.port_clients import SeenClient
from ssgovern.server.service.access import Access
from ssgovern.server.service.serving_status import ClientEvictions, ServingStatus
from ssgovern.transport.descriptors import Descriptors
from ssgovern.transport.overload import OverloadReport, Shortage
from ssgovern.transport.shares import Shares


class TcpConnection(asyncio.Protocol, ABC):
    """One client's connection. `on_opened` and `on_closed` run only if the port admits it."""

    def __init__(self, port: TcpPort) -> None:
        self.port = port
        self.address = "?"
        self.is_tls = False
        self.seen: SeenClient | None = None
        """A protocol sets this, so that `ss-govern clients` lists the client."""
        self.opened_s = asyncio.get_running_loop().time()
        self.transport: asyncio.Transport | None = None
        """None unless the connection is open."""

    @abstractmethod
    def on_opened(self, transport: asyncio.Transport) -> None:
        """Start the conversation."""

    @abstractmethod
    def on_closed(self) -> None:
        """Release the connection's state. Called once, whichever side closed it.

        It must leave no reference cycle, because a node never scans its old objects.
        """

    @abstractmethod
    def check_rights(self) -> None:
        """Raise if the client has lost the right to something that it holds or follows."""

    @abstractmethod
    def close(self, reason: str = "") -> None:
        """Send the protocol's last message and call `disconnect`. `reason` is for the log."""

    def send_away(self) -> None:
        """Make the client try another node, because this one is unfit. It may come back."""
        self.close()

    def disconnect(self) -> None:
        """Close the connection, without waiting for a client that does not read."""
        transport = self.transport
        if transport is None:
            return
        self.connection_lost(None)
        if transport.get_write_buffer_size():
            transport.abort()
        else:
            transport.close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports do not derive from asyncio.Transport, hence the cast.
        opened = cast("asyncio.Transport", transport)
        self.address = (transport.get_extra_info("peername") or ("?",))[0]
        self.is_tls = transport.get_extra_info("sslcontext") is not None
        if self.port.admit(self, opened):
            self.transport = opened
            self.on_opened(opened)
        else:
            opened.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        if self.transport is not None:
            self.transport = None
            self.port.release(self)
            self.on_closed()


class TcpPort:
    """The connections and tasks of one port."""

    def __init__(
        self,
        name: str,
        connections_max: int,
        descriptors: Descriptors,
        overload: OverloadReport,
        count: Callable[[str], None],
    ) -> None:
        self.stop_accepting: Callable[[], None] = lambda: None
        """Closes the port's listener. Open connections stay."""
        self._name = name
        self._overload = overload
        self._descriptors = descriptors
        self._count = count
        self._connections: dict[TcpConnection, None] = {}
        self._shares: Shares[str] = Shares(connections_max)
        self._tasks: asyncio.TaskGroup | None = None
        """None while the port is not serving."""
        self._running: dict[asyncio.Task[None], None] = {}

    def connection_count(self) -> int:
        """Return the number of open connections."""
        return len(self._connections)

    def clients(self) -> Iterator[SeenClient]:
        """Yield the clients that the protocol has described."""
        return (connection.seen for connection in self._connections if connection.seen is not None)

    @asynccontextmanager
    async def serving(self, access: Access, serving_status: ServingStatus) -> AsyncIterator[None]:
        """Admit connections during the block; then close them and cancel all tasks."""
        access.listeners.append(self._check_rights)
        send_away = partial(self._send_away, ClientEvictions(serving_status))
        serving_status.listeners[send_away] = None
        async with asyncio.TaskGroup() as self._tasks:
            try:
                yield
            finally:
                self._tasks = None
                access.listeners.remove(self._check_rights)
                del serving_status.listeners[send_away]
                for connection in list(self._connections):
                    connection.close()
                for task in self._running:
                    task.cancel()

    def start(self, work: Coroutine[None, None, None]) -> None:
        """Run a task until it ends or the port closes. If it raises, the node stops."""
        assert self._tasks is not None, "the port closes its connections first"
        task = self._tasks.create_task(work)
        self._running[task] = None
        task.add_done_callback(self._running.pop)

    def admit(self, connection: TcpConnection, transport: asyncio.BaseTransport) -> bool:
        """Count a new connection; return False if there is no room for it."""
        client = counted_as(connection.address)
        if self._descriptors.are_short(transport):
            self._descriptors.on_turned_away(f"the {self._name} port")
            return False
        if self._tasks is None or not self._shares.may_acquire(client):
            self._count("refused")
            if self._tasks is not None:
                self._overload.on_turned_away(f"the {self._name} port", Shortage.CONNECTIONS)
            return False
        self._shares.acquire(client)
        self._connections[connection] = None
        return True

    def release(self, connection: TcpConnection) -> None:
        """Forget an admitted connection."""
        del self._connections[connection]
        self._shares.release(counted_as(connection.address))

    def _send_away(self, evictions: ClientEvictions) -> None:
        before_s = evictions.serving_status.now_s() - limits.EVICTION_AGE_MS / 1000.0
        settled = [
            tcp_connection
            for tcp_connection in self._connections
            if tcp_connection.opened_s < before_s
        ]
        due = (
            tcp_connection
            for tcp_connection in settled
            if evictions.is_due(tcp_connection.address, tcp_connection.opened_s)
        )
        for connection in islice(due, limits.EVICTIONS_PER_CHECK_MAX):
            connection.send_away()

    def _check_rights(self, _changed: object) -> None:
        # The client reconnects and repeats its requests, of which only the permitted ones succeed.
        for connection in list(self._connections):
            try:
                # A connection ends with its credential, even if it holds and follows nothing.
                if connection.seen is not None:
                    connection.seen.caller.check_valid()
                connection.check_rights()
            except (UnauthenticatedError, PermissionDeniedError) as error:
                connection.close(error.message)
