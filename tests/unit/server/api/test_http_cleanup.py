"""HTTP connections leave nothing for the garbage collector, which a node hardly runs."""

from __future__ import annotations

import asyncio
import gc
import weakref

import uvloop
from support.waiting import until

from ssgovern.server.api.http.cancellation import left
from ssgovern.server.api.http.port.server import HttpServer


def test_a_client_that_leaves_while_it_waits_is_freed() -> None:
    """Reference counting alone frees the connection of an abandoned long poll."""

    async def app(scope: object, receive: object, send: object) -> None:
        await left(receive)

    async def main() -> None:
        server = HttpServer(app, lambda: 0)
        _, writer = await asyncio.open_connection(*await server.start("127.0.0.1", 0))
        writer.write(b"GET /wait HTTP/1.1\r\nhost: here\r\n\r\n")
        await until(lambda: bool(server.room.busy))
        connection = weakref.ref(next(iter(server.room.busy)))
        writer.close()
        try:
            await until(lambda: connection() is None, 5.0)
        finally:
            await server.stop()

    gc.disable()
    try:
        uvloop.run(main())
    finally:
        gc.enable()
