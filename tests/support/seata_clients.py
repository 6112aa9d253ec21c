"""A client of the Seata port that reads responses as Seata's own clients do."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing, suppress
from itertools import count
from typing import Any, NamedTuple

from ssgovern.protocols.seata import wire
from ssgovern.protocols.seata.wire import BranchStatus, FrameKind, Status, Type

DATABASE = "jdbc:mysql://db/shop"
_RESULTS = {2: "ss", 8: "b", 10: "b", 12: "q", 14: "", 16: "b", 18: "b", 22: "h"}


class Response(NamedTuple):
    type: int
    code: int
    message: str
    fields: list[Any]


class Order(NamedTuple):
    type: int
    xid: str
    number: int
    mode: int
    resource: str
    payload: bytes


def obey(order: Order) -> int | None:
    return BranchStatus.CONFIRMED if order.type == Type.CONFIRM else BranchStatus.UNDONE


def request(type_: int, *fields: Any) -> bytes:
    return wire.pack(f"h{wire.REQUEST_SHAPES[type_]}", type_, *fields)


def read_response(reader: wire.Reader) -> Response:
    type_, is_ok = reader.read("hb")
    message = "" if is_ok else reader.read("s")[0]
    return Response(type_, reader.read("b")[0], message, reader.read(_RESULTS[type_]))


class Client:
    """One connection. Its methods raise ConnectionError once that has closed."""

    def __init__(self, writer: asyncio.StreamWriter, hello: tuple[str, str, str]) -> None:
        self.writer, self._hello = writer, hello
        self.handle: Callable[[Order], int | None] = obey
        """Returns the status to answer an order with, or None for no answer."""
        self.orders: list[Order] = []
        self.others: asyncio.Queue[wire.Frame] = asyncio.Queue()
        """The frames that `exchange` did not wait for."""
        self.closed = asyncio.Event()
        self._numbers = count(1)
        self._waiting: dict[int, asyncio.Future[bytes | None]] = {}

    async def read(self, reader: asyncio.StreamReader) -> None:
        parser = wire.FrameParser()
        with suppress(OSError):
            while data := await reader.read(1 << 16):
                parser.receive_data(data)
                while (frame := parser.next_frame()) is not None:
                    self._on_frame(frame)
        self.closed.set()
        for future in self._waiting.values():
            if not future.done():
                future.set_result(None)

    def _on_frame(self, frame: wire.Frame) -> None:
        if frame.kind == FrameKind.REQUEST:
            self.orders.append(order := Order(*wire.Reader(frame.body).read("hsqbsS")))
            if (status := self.handle(order)) is not None:
                body = wire.success(order.type, order.xid, order.number, status)
                self.writer.write(wire.frame(FrameKind.RESPONSE, frame.number, body))
        elif (waiting := self._waiting.pop(frame.number, None)) and not waiting.done():
            waiting.set_result(frame.body)
        else:
            self.others.put_nowait(frame)

    async def exchange(self, body: bytes, kind: FrameKind = FrameKind.REQUEST) -> wire.Reader:
        if not self.closed.is_set():
            number = next(self._numbers)
            waiting = self._waiting[number] = asyncio.get_running_loop().create_future()
            self.writer.write(wire.frame(kind, number, body))
            if (response := await waiting) is not None:
                return wire.Reader(response)
        raise ConnectionError("the port closed the connection")

    async def announce(self, *resources: str) -> bool:
        hello = request(Type.PARTICIPANT_HELLO, *self._hello, "", ",".join(resources).encode())
        return bool((await self.exchange(hello, FrameKind.ONE_WAY)).read("hb")[1])

    async def ask(self, type_: int, *fields: Any) -> Response:
        return read_response(await self.exchange(request(type_, *fields)))

    async def begin(self, timeout_ms: int = 600_000, name: str = "order") -> str:
        return str((await self.ask(Type.BEGIN, timeout_ms, name)).fields[0])

    async def join(
        self, xid: str, locks: str = "", resource: str = DATABASE, mode: int = wire.AT, **more: Any
    ) -> Response:
        payload = more.get("payload", b"")
        return await self.ask(Type.JOIN, xid, mode, resource, locks.encode(), payload)

    async def status(self, xid: str, type_: int = Type.STATUS) -> int:
        return int((await self.ask(type_, xid, "")).fields[0])

    async def commits(self, xid: str) -> bool:
        """Commit once; return whether Seata's client of this version would see a success."""
        response = await self.ask(Type.COMMIT, xid, "")
        throws = (Status.TIMED_OUT_UNDOING, 7, Status.TIMED_OUT_UNDONE, 14, Status.FORGOTTEN)
        reads_status = wire.version_of(self._hello[0]) >= (1, 7)
        return response.type == 8 and not (reads_status and response.fields[0] in throws)


@asynccontextmanager
async def connected(
    port: int,
    *resources: str,
    version: str = "2.6.0",
    application: str = "shop",
    group: str = "shop_group",
    host: str = "127.0.0.1",
) -> AsyncIterator[Client]:
    """Yield a client that has announced resources. Raises ConnectionError if that is refused."""
    reader, writer = await asyncio.open_connection(host, port)
    client = Client(writer, (version, application, group))
    reading = asyncio.create_task(client.read(reader))
    try:
        with closing(writer):
            if not await client.announce(*resources):
                raise ConnectionError("the hello was refused")
            yield client
    finally:
        reading.cancel()
        await asyncio.wait([reading])
