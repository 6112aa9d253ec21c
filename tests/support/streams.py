"""A site served on a real HTTP socket, and a client for its event streams."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from ssgovern.server.api.http.port.server import HttpServer
from support.waiting import until
from support.web import Site

SERVICE = "/api/v1/namespaces/prod/services/default/orders"


class Port:
    """A port that serves a site, in a loop."""

    def __init__(self, site: Site, port: int) -> None:
        self.site = site
        self.port = port
        self._writers: list[asyncio.StreamWriter] = []

    async def ask(self, target: str, *headers: str) -> asyncio.StreamReader:
        """Send a request; return the reader, positioned after the response headers."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        self._writers.append(writer)
        lines = [f"GET {target} HTTP/1.1", "host: 127.0.0.1", "connection: close", *headers]
        writer.write("\r\n".join([*lines, "", ""]).encode())
        head = await reader.readuntil(b"\r\n\r\n")
        self.status = int(head.split(b" ", 2)[1])
        return reader

    async def stream(self, *headers: str, target: str = SERVICE) -> Events:
        return Events(await self.ask(target, "accept: text/event-stream", *headers))

    def hang_up(self) -> None:
        for writer in self._writers:
            writer.close()

    def change(self, *ids: str, **fields: Any) -> None:
        """Register instances and notify subscribers."""
        self.site.register(*ids, **fields)
        self.site.rig.tell()


class Events:
    """The events of a stream."""

    def __init__(self, reader: asyncio.StreamReader) -> None:
        self._reader = reader
        self._text = b""

    async def next(self) -> tuple[str, str, dict[str, Any]]:
        """Return the next event's name, id and data, skipping comments."""
        while True:
            while b"\n\n" not in self._text:
                size = int(await self._reader.readline(), 16)
                assert size, "the stream ended"
                self._text += await self._reader.readexactly(size)
                await self._reader.readline()
            event, _, self._text = self._text.partition(b"\n\n")
            if not event.startswith(b":"):
                break
        lines = dict(line.split(": ", 1) for line in event.decode().split("\n"))
        return lines["event"], lines.get("id", ""), json.loads(lines["data"])

    async def ended(self) -> bool:
        """Return whether the stream has ended."""
        return int(await self._reader.readline(), 16) == 0


@asynccontextmanager
async def serving(site: Site) -> AsyncIterator[Port]:
    """Serve a site, and check on exit that no subscriber has leaked."""
    server = HttpServer(
        site.front, lambda: 1_700_000_000_000, body_bytes_max=site.front.body_bytes_max
    )
    _, number = await server.start("127.0.0.1", 0)
    port = Port(site, number)
    try:
        yield port
    finally:
        site.front.stop()
        port.hang_up()
        await server.stop()
        # All subscribers must have been removed.
        pools = site.front.context.watches, site.front.context.prefix_watches
        await until(lambda: site.rig.push.subscriptions.count == sum(map(len, pools)) == 0)
