"""The DNS port, over UDP and TCP.

Invariants: there are limits on the number of queries that wait for a service's instance list, on
the number of connections, and on their buffers. A connection is closed after some seconds without a
query (RFC 7766, 6.2.3).
"""

from __future__ import annotations

import asyncio
import math
import socket
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from typing import Any, cast

from ssgovern.protocols.dns.messages import STALE_ANSWER, DnsQuery, Rcode, read_query
from ssgovern.protocols.dns.resolver import Resolver
from ssgovern.protocols.dns.settings import DnsSettings
from ssgovern.protocols.dns.silence import Silence
from ssgovern.server.node.lifecycle import RunContext
from ssgovern.server.service.serving_status import ServingStatus
from ssgovern.transport.listening import listen

_WAITING_MAX = 1_024
"""How many queries may wait for a group to load. Further queries get SERVFAIL."""
_WORKERS = 16
_LATE_S = 0.1
"""The delay of an answer that may be outdated, for resolvers that prefer their fastest server."""
_LATE_MAX = 4_096
"""How many answers may be delayed. Further ones are sent at once."""
_CONNECTIONS_MAX = 512
"""The most TCP connections. At the limit, a new one evicts the one that has been idle longest."""
_IDLE_S = 10.0
_UNSENT_BYTES_MAX = 256 << 10
"""Send buffer limit: above it, UDP responses are dropped and a TCP connection is closed."""

_Send = Callable[[bytes], None]


class _Queries:
    """Answers each query at once if possible, and otherwise queues it for the workers."""

    def __init__(
        self, resolver: Resolver, serving_status: ServingStatus, silence: Silence | None
    ) -> None:
        self._serving_status, self._silence = serving_status, silence
        self._late = 0
        self._resolver = resolver
        self._waiting: asyncio.Queue[tuple[DnsQuery, bool, _Send]] = asyncio.Queue(_WAITING_MAX)

    def on_packet(self, packet: bytes, send: _Send, address: str, *, over_tcp: bool) -> None:
        query = read_query(packet)
        if query is None:
            return
        if self._serving_status.may_miss_changes:
            if self._silence is not None and self._silence.ignores(query, address):
                return
            query, send = query._replace(options=STALE_ANSWER), partial(self._send_late, send)
        found = self._resolver.answer_now(query, over_tcp=over_tcp, address=address)
        if found is not None:
            send(found)
        elif self._waiting.full():
            send(self._resolver.failure(query, Rcode.SERVFAIL, over_tcp=over_tcp))
        else:
            self._waiting.put_nowait((query, over_tcp, send))

    def _send_late(self, send: _Send, response: bytes) -> None:
        def on_due() -> None:
            self._late -= 1
            send(response)

        self._late += 1
        asyncio.get_running_loop().call_later(_LATE_S if self._late <= _LATE_MAX else 0, on_due)

    async def work(self) -> None:
        while True:
            query, over_tcp, send = await self._waiting.get()
            send(await self._resolver.answer_later(query, over_tcp=over_tcp))


class _Datagrams(asyncio.DatagramProtocol):
    def __init__(self, queries: _Queries) -> None:
        self._queries = queries
        self._transport: Any = None
        """Untyped, because uvloop's transports do not inherit from asyncio's."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def datagram_received(self, data: bytes, addr: tuple[str | Any, int]) -> None:
        transport = self._transport

        def send(response: bytes) -> None:
            if not transport.is_closing() and transport.get_write_buffer_size() < _UNSENT_BYTES_MAX:
                transport.sendto(response, addr)

        self._queries.on_packet(data, send, addr[0], over_tcp=False)


class _DnsConnection(asyncio.Protocol):
    def __init__(self, queries: _Queries, all_: OrderedDict[_DnsConnection, float]) -> None:
        """`all_` holds each connection and the time of its last query, the oldest first."""
        self._queries = queries
        self._all = all_
        self._received = bytearray()
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        if len(self._all) >= _CONNECTIONS_MAX:
            next(iter(self._all)).close()
        self._all[self] = asyncio.get_running_loop().time()

    def connection_lost(self, exc: Exception | None) -> None:
        self._all.pop(self, None)

    def close(self) -> None:
        self._all.pop(self, None)
        self._transport.abort()

    def data_received(self, data: bytes) -> None:
        received = self._received
        received += data
        while self in self._all and len(received) >= (end := 2 + int.from_bytes(received[:2])):
            packet = bytes(received[2:end])
            del received[:end]
            self._all[self] = asyncio.get_running_loop().time()
            self._all.move_to_end(self)
            address = (self._transport.get_extra_info("peername") or ("?",))[0]
            self._queries.on_packet(packet, self._send, address, over_tcp=True)

    def _send(self, response: bytes) -> None:
        if self._transport.is_closing():
            return
        if self._transport.get_write_buffer_size() > _UNSENT_BYTES_MAX:
            self.close()
        else:
            self._transport.write(len(response).to_bytes(2) + response)


async def _close_idle(connections: OrderedDict[_DnsConnection, float]) -> None:
    while True:
        await asyncio.sleep(1.0)
        _close_before(connections, asyncio.get_running_loop().time() - _IDLE_S)


def _close_before(connections: OrderedDict[_DnsConnection, float], time_s: float) -> None:
    while connections and next(iter(connections.values())) < time_s:
        next(iter(connections)).close()


@asynccontextmanager
async def run(node: RunContext[None, DnsSettings]) -> AsyncIterator[None]:
    """Answer DNS queries during the block."""
    context, settings = await node.protocol(), node.settings
    loop = asyncio.get_running_loop()
    resolver = Resolver(context, settings, node.config.section("consul").datacenter)
    serving_status = context.backend.serving_status
    silence = Silence(serving_status) if settings.silent_when_cut_off else None
    queries = _Queries(resolver, serving_status, silence)
    connections: OrderedDict[_DnsConnection, float] = OrderedDict()
    context.start(resolver.run(), "dns groups")
    context.start(_close_idle(connections), "dns connections")
    for _ in range(_WORKERS):
        context.start(queries.work(), "dns queries")
    with ExitStack() as sockets:
        sockets.callback(_close_before, connections, math.inf)
        with context.binding(settings.host, settings.port):
            listening = await listen(
                lambda: _DnsConnection(queries, connections),
                settings.host,
                settings.port,
                backlog=_CONNECTIONS_MAX,
                gate=context.gate,
            )
            sockets.callback(listening.close)
            for host in listening.hosts:
                transport, _ = await loop.create_datagram_endpoint(
                    lambda: _Datagrams(queries), sock=_udp_socket(host, settings.port)
                )
                sockets.callback(transport.close)
        yield


def _udp_socket(host: str, port: int) -> socket.socket:
    is_v6 = ":" in host
    bound = socket.socket(socket.AF_INET6 if is_v6 else socket.AF_INET, socket.SOCK_DGRAM)
    try:
        if is_v6:
            # Accept only IPv6 on this socket. IPv4 gets a socket of its own, as it does for TCP.
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        bound.bind((host, port))
    except OSError:
        bound.close()
        raise
    return bound
