"""The network half of a simulated loop: servers, connections and readiness.

Only the kernel is simulated. Transports and servers are asyncio's own classes; this module
implements the selector-loop methods that they call, such as `_add_reader`.

Features that are not modelled (TLS, external sockets, datagrams) raise NotImplementedError.
"""

from __future__ import annotations

import asyncio
import socket
from asyncio import base_events
from collections.abc import Callable
from contextvars import Context
from typing import Final, Protocol, TypeVar, cast

from ssgovern_sim.world.handles import SimHandle
from ssgovern_sim.world.machine import Machine
from ssgovern_sim.world.network import Network
from ssgovern_sim.world.scheduler import Scheduler
from ssgovern_sim.world.sockets import Descriptor, DescriptorLoop, ListeningSocket, StreamSocket
from ssgovern_sim.world.transport import SimTransport

ProtocolT = TypeVar("ProtocolT", bound=asyncio.BaseProtocol)

# Options that are accepted and ignored; setting any other raises an error.
_HARMLESS_OPTIONS: Final = frozenset(
    {"family", "proto", "flags", "interleave", "happy_eyeballs_delay"}
    | {"reuse_address", "reuse_port", "keep_alive"}
)


class LoopProcess(Protocol):
    """The part of a process's interface that its event loop uses."""

    world: Scheduler
    network: Network
    machine: Machine
    name: str
    number: int
    incarnation: int
    clock_rate: float
    slowness: float
    paused: bool

    def next_descriptor(self) -> int: ...

    def on_exit(self, cause: BaseException | None) -> None: ...


class LoopNetwork(DescriptorLoop):
    """The part of a simulated loop that opens connections and watches sockets for readiness."""

    process: LoopProcess

    def __init__(self) -> None:
        self._descriptors: dict[int, Descriptor] = {}
        # asyncio's transports register themselves here.
        self._transports: dict[int, SimTransport] = {}

    async def _end_if_dead(self) -> None:
        """Block forever if the process is dead, so that its cleanup code cannot do any I/O."""
        if self.is_closed():
            await self.create_future()

    # Connections

    async def getaddrinfo(  # type: ignore[override]
        self, host: str, port: int, **_options: object
    ) -> list[tuple[int, int, int, str, tuple[str, int]]]:
        """Resolve a host name to itself: a simulated machine's name is its only address."""
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (host, port))]

    async def create_connection(
        self,
        protocol_factory: Callable[[], ProtocolT],
        host: str | None = None,
        port: int | None = None,
        **options: object,
    ) -> tuple[asyncio.Transport, ProtocolT]:
        """Connect to `port` of the machine named `host`."""
        _refuse(options)
        await self._end_if_dead()
        if host is None or port is None:
            raise ValueError("host and port was not specified and no sock specified")
        connection = await self._connect(host, port)
        protocol = protocol_factory()
        waiter = self.create_future()
        transport = SimTransport(self, connection, protocol, waiter)
        try:
            await waiter
        except BaseException:
            transport.close()
            raise
        return transport, protocol

    async def _connect(self, host: str, port: int) -> StreamSocket:
        network = self.process.network
        machine = network.resolve(self.process.machine, host)
        if machine is None:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        connected: asyncio.Future[None] = self.create_future()
        connection = StreamSocket(self, network.connect(self.process.machine, machine, port))
        connection.connected = connected
        try:
            await connected
        except BaseException:
            connection.close()
            raise
        return connection

    # Servers

    async def create_server(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        host: str | None = None,
        port: int | None = None,
        *,
        backlog: int = 100,
        start_serving: bool = True,
        **options: object,
    ) -> base_events.Server:
        """Listen on a port of this machine.

        If `host` is a loopback name, only local connections are accepted.
        """
        _refuse(options)
        if host is not None and not isinstance(host, str):
            raise NotImplementedError("the simulator binds one host name or all")
        await self._end_if_dead()
        listener = ListeningSocket(self, self.process.machine.bind(host, port or 0))
        server = base_events.Server(
            self, [cast("socket.socket", listener)], protocol_factory, None, backlog, None, None
        )
        if start_serving:
            server._start_serving()  # type: ignore[attr-defined]
            await asyncio.sleep(0)
        return server

    def _start_serving(
        self,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        listener: ListeningSocket,
        sslcontext: None = None,
        server: base_events.Server | None = None,
        *_timeouts: object,
        # asyncio passes this argument since Python 3.15.
        context: Context | None = None,
    ) -> None:
        self._add_reader(listener.fileno(), self._accept, protocol_factory, listener, server)

    def _stop_serving(self, listener: ListeningSocket) -> None:
        self._remove_reader(listener.fileno())
        listener.close()

    def _accept(
        self,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        listener: ListeningSocket,
        server: base_events.Server,
    ) -> None:
        connection = listener.accept()
        if connection is None:
            return
        try:
            SimTransport(self, connection, protocol_factory(), server=server)
        except BaseException:
            connection.close()
            raise

    # Readiness methods that asyncio's transports call

    def _add_reader(
        self,
        fd: int,
        callback: Callable[..., object],
        *args: object,
        context: Context | None = None,
    ) -> SimHandle:
        return self._descriptors[fd].watch_read(SimHandle(callback, args, self, context))

    def _remove_reader(self, fd: int) -> bool:
        descriptor = self._descriptors.get(fd)
        return descriptor is not None and descriptor.unwatch_read()

    def _add_writer(
        self,
        fd: int,
        callback: Callable[..., object],
        *args: object,
        context: Context | None = None,
    ) -> SimHandle:
        return self._descriptors[fd].watch_write(SimHandle(callback, args, self, context))

    def _remove_writer(self, fd: int) -> bool:
        descriptor = self._descriptors.get(fd)
        return descriptor is not None and descriptor.unwatch_write()

    @property
    def _selector(self) -> _NoSelector:
        """Return a dummy selector, which the `repr` of an asyncio transport reads."""
        return _NoSelector()

    # Descriptor table

    def adopt(self, descriptor: Descriptor) -> int:
        fd = self.process.next_descriptor()
        self._descriptors[fd] = descriptor
        return fd

    def forget(self, fd: int) -> None:
        self._descriptors.pop(fd, None)
        self._transports.pop(fd, None)

    def release_descriptors(self) -> None:
        """Close all descriptors, as the kernel does when a process dies."""
        for descriptor in list(self._descriptors.values()):
            descriptor.release()

    def _finalize_sockets(self) -> None:
        for transport in self._transports.values():
            transport.finalize()
        self._transports.clear()
        self._descriptors.clear()


class _NoSelector:
    """An empty selector, so that `repr` shows every transport as idle."""

    def get_key(self, fd: int) -> object:
        raise KeyError(fd)


def _refuse(options: dict[str, object]) -> None:
    for name, value in sorted(options.items()):
        if value is not None and name not in _HARMLESS_OPTIONS:
            raise NotImplementedError(f"the simulator has no {name}={value!r}")
