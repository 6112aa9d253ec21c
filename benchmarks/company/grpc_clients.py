"""Programs that use the Nacos gRPC port as the Java client 2.5.1 does (its class `RpcClient`).

A program has one connection for naming and one for configuration. A new connection must answer
within 3 s. After a failure the client tries the next address, and each round of addresses adds
100 ms to its pause, up to 5 s. A request has 3 s in total, and is not cancelled afterwards. A task
that runs every 3 s repeats registrations and subscriptions. After a reset, the client keeps its old
connection until it has a new one, and does not pause between attempts.

The client applies the response to a first subscription even if a newer push came before it (its
class `ServiceInfoHolder`), and ignores the response when it subscribes again.
"""

import asyncio
import itertools
import json
import random
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from contextlib import closing
from functools import partial
from typing import Any, cast

from benchmarks.company.fleet import FAILURES, LOST_FROM_LIST, Fleet
from benchmarks.company.plan import INSTANCES_PER_SERVICE, CompanyProgram, item_content
from benchmarks.peers.nacos import JAVA_WAITS_S, NacosConnection, text_in
from ssgovern.protocols.nacos.settings import GRPC_PORT_OFFSET

STALE_RESPONSE = "responses replaced a newer list"
_REDO_S = 3.0


def hosts_in(message: bytes) -> list[dict[str, Any]]:
    """Return the instances in a push, or in the response to a subscription."""
    text = message[message.index(b'"hosts":') + len(b'"hosts":') :].decode(errors="replace")
    return cast("list[dict[str, Any]]", json.JSONDecoder().raw_decode(text)[0])


def _count_healthy(message: bytes) -> int:
    if b"ssg-origin" not in message:
        return message.count(b'"healthy":true')
    # A bridge's copy may stand beside its original.
    return len({host["ip"] for host in hosts_in(message) if host["healthy"] and host["enabled"]})


class _RpcClient(ABC):
    """One of a program's two connections, across its reconnections."""

    module: bytes

    def __init__(self, fleet: Fleet, program: CompanyProgram) -> None:
        self._fleet = fleet
        self._program = program
        self._token = fleet.tickets.get(program.number, "")
        self._turn = random.randrange(1_000)
        self._connection: NacosConnection | None = None

    @abstractmethod
    async def _work(self, connection: NacosConnection, *, is_first: bool) -> None:
        """Send the requests of a new connection."""

    @abstractmethod
    def _on_push(self, type_: bytes, message: bytes) -> None:
        """Handle a request from the server."""

    async def run(self) -> None:
        """Stay connected until cancelled."""
        fleet = self._fleet
        try:
            while True:
                fleet.unserved.add(self)
                connection, old = await self._connect(), self._connection
                self._connection = connection
                if old is not None:
                    old.close()
                server = self._turn % len(fleet.installation.servers)
                fleet.connections[server] += 1
                async with asyncio.TaskGroup() as tasks:
                    working = tasks.create_task(self._work(connection, is_first=old is None))
                    await connection.must_move.wait()
                    working.cancel()
                fleet.connections[server] -= 1
        finally:
            if self._connection is not None:
                self._connection.close()

    async def _connect(self) -> NacosConnection:
        fleet, attempts = self._fleet, itertools.count()
        while True:
            self._turn += 1
            await fleet.until_turn()
            try:
                async with asyncio.timeout(JAVA_WAITS_S):
                    connection = await _dial(
                        fleet, self._program, self._turn, self._token, self._on_push
                    )
                    await connection.check()
                await connection.set_up(self.module, self._program.service.name.encode())
            except FAILURES as error:
                fleet.count_failure("connections", error)
            else:
                return connection
            rounds = next(attempts) // len(fleet.installation.servers)
            is_connected = self._connection is not None and not self._connection.lost.is_set()
            await asyncio.sleep(0.0 if is_connected else 0.1 * min(rounds + 1, 50))

    async def _redo(self, request: Callable[[], Awaitable[bytes]]) -> bytes:
        while True:
            try:
                async with asyncio.timeout(JAVA_WAITS_S):
                    return await request()
            except FAILURES as error:
                self._fleet.count_failure("requests", error)
            await asyncio.sleep(_REDO_S)


class _NamingClient(_RpcClient):
    module = b"naming"

    def __init__(self, fleet: Fleet, program: CompanyProgram) -> None:
        super().__init__(fleet, program)
        self._sizes = {callee.name.encode(): 0 for callee in program.callees}
        self._awaited: set[bytes] = set()
        """The services whose whole list this connection has yet to receive as a push."""

    async def _work(self, connection: NacosConnection, *, is_first: bool) -> None:
        self._awaited = set(self._sizes)
        if not is_first:
            await asyncio.sleep(random.uniform(0.0, _REDO_S))
        own, host = self._program.service.name.encode(), self._program.host.encode()
        await self._redo(partial(connection.register, own, host))
        for service in self._sizes:
            response = await self._redo(partial(connection.subscribe, service))
            if is_first:
                self._on_response(service, response)
        self._fleet.subscribed.add(self._program.number)
        if not self._awaited:
            self._fleet.unserved.discard(self)

    def _on_response(self, service: bytes, response: bytes) -> None:
        size = _count_healthy(response)
        if size < self._sizes[service]:
            # The client is not served until the server pushes the list again.
            self._fleet.failures[STALE_RESPONSE] += 1
            self._awaited.add(service)
            self._fleet.unserved.add(self)
        self._sizes[service] = size

    def _on_push(self, type_: bytes, message: bytes) -> None:
        if type_ != b"NotifySubscriber":
            return
        service = text_in(message, b"name").rpartition(b"@@")[2]
        size = _count_healthy(message)
        if size < self._sizes[service]:
            self._fleet.losses[LOST_FROM_LIST] += 1
        self._sizes[service] = size
        if size == INSTANCES_PER_SERVICE and service in self._awaited:
            self._awaited.remove(service)
            if not self._awaited:
                self._fleet.unserved.discard(self)


class _ConfigClient(_RpcClient):
    module = b"config"

    def __init__(self, fleet: Fleet, program: CompanyProgram) -> None:
        super().__init__(fleet, program)
        self._md5s = {item.encode(): b"" for item in program.items}
        self._notified = asyncio.Event()

    async def _work(self, connection: NacosConnection, *, is_first: bool) -> None:
        changed = list(self._md5s) if is_first else []
        while True:
            for item in changed:
                self._md5s[item] = text_in(await self._redo(partial(connection.read, item)), b"md5")
                self._fleet.items_read += 1
            self._notified.clear()
            response = await self._redo(partial(connection.listen, self._md5s))
            changed = [md5 for md5 in self._md5s if md5 in response]
            if not changed:
                self._fleet.unserved.discard(self)
                await self._notified.wait()

    def _on_push(self, type_: bytes, message: bytes) -> None:
        if type_ == b"ConfigChangeNotify":
            self._notified.set()


async def _dial(
    fleet: Fleet,
    program: CompanyProgram,
    turn: int,
    token: str,
    on_push: Callable[[bytes, bytes], None],
) -> NacosConnection:
    namespace = program.service.namespace.removeprefix("default").encode()
    make = partial(NacosConnection, on_push, token.encode(), namespace)
    return await fleet.dial(
        program, fleet.port("nacos", turn) + GRPC_PORT_OFFSET, make, is_grpc=True
    )


async def nacos_grpc(fleet: Fleet, program: CompanyProgram) -> None:
    """Play one program until cancelled."""
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(_ConfigClient(fleet, program).run())
        tasks.create_task(_NamingClient(fleet, program).run())


async def publish(fleet: Fleet, program: CompanyProgram, items: list[str], version: int) -> None:
    """Publish items in a program's namespace, as an admin."""
    content = json.dumps(item_content(version))[1:-1].encode()
    token = fleet.installation.admin_token
    with closing(await _dial(fleet, program, 0, token, lambda *_: None)) as connection:
        await connection.check()
        await connection.set_up(b"config")
        for item in items:
            await connection.publish(item.encode(), content, b"yaml")
