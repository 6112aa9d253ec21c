"""Dubbo providers that use the ZooKeeper port, with a session of 30 s and a password.

As ZooKeeper's Java client does, each waits for up to a second before it tries the next address,
resumes its session, and drops a connection that is silent for two thirds of the session's timeout.
"""

import asyncio
import itertools
import random
import struct
from typing import cast

from benchmarks.company.fleet import FAILURES, Fleet
from benchmarks.company.plan import CompanyProgram
from benchmarks.harness.load import LoadError
from benchmarks.peers import jute
from benchmarks.protocols.zookeeper_cases import folder_of, provider_of, watch_of

_SESSION_S = 30
_AUTH, _AUTH_XID, _WATCH_XID = 100, -4, -1
_NO_SESSION = bytes(8) + jute.text(bytes(16))


class _JuteConnection(asyncio.Protocol):
    def __init__(self) -> None:
        self.transport: asyncio.Transport
        self.lost = asyncio.get_running_loop().create_future()
        self._reader = asyncio.StreamReader()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._reader.feed_eof()
        self.lost.set_result(None)

    def data_received(self, data: bytes) -> None:
        self._reader.feed_data(data)

    async def exchange(self, request: bytes) -> bytes:
        if not self.transport.is_closing():
            self.transport.write(request)
        async with asyncio.timeout(_SESSION_S * 2 / 3):
            while True:
                size = int.from_bytes(await self._reader.readexactly(4))
                response = await self._reader.readexactly(size)
                if int.from_bytes(response[:4], signed=True) != _WATCH_XID:
                    return response

    async def ask(self, request: bytes) -> None:
        (error,) = struct.unpack_from(">i", await self.exchange(request), 12)
        if error not in (0, jute.NODE_EXISTS, jute.NO_NODE):
            raise LoadError(f"a request was answered with {error}")


class _Provider:
    def __init__(self, fleet: Fleet, program: CompanyProgram) -> None:
        self._fleet = fleet
        self._program = program
        self._session = _NO_SESSION
        self._is_registered = False

    async def converse(self, connection: _JuteConnection) -> None:
        fleet, program = self._fleet, self._program
        hello = struct.pack(">iqi", 0, 0, _SESSION_S * 1000) + self._session + b"\0"
        granted = await connection.exchange(jute.packet(hello))
        if not int.from_bytes(granted[4:8]):
            if self._is_registered:
                fleet.losses["expired sessions"] += 1
            self._session, self._is_registered = _NO_SESSION, False
            return
        self._session = granted[8 : 8 + len(_NO_SESSION)]
        secret = jute.text(f"{program.service.team}:{fleet.installation.password}".encode())
        login = struct.pack(">iii", _AUTH_XID, _AUTH, 0) + jute.text(b"digest") + secret
        await connection.ask(jute.packet(login))
        if not self._is_registered:
            await connection.ask(provider_of(program.service.number, program.number))
            self._is_registered = True
        for callee in program.callees:
            await connection.ask(watch_of(folder_of(callee.number)))
        fleet.unserved.discard(self)
        while not (await asyncio.wait([connection.lost], timeout=_SESSION_S / 3))[0]:
            await connection.ask(jute.PING)


async def zookeeper(fleet: Fleet, program: CompanyProgram) -> None:
    """Play one provider until cancelled."""
    provider = _Provider(fleet, program)
    for turn in itertools.count(program.number):
        fleet.unserved.add(provider)
        await asyncio.sleep(random.random())
        await fleet.until_turn()
        try:
            connection = await fleet.dial(program, fleet.port("zookeeper", turn), _JuteConnection)
            try:
                await provider.converse(connection)
            finally:
                connection.transport.abort()
        except FAILURES as error:
            fleet.count_failure("connections", error)
