"""A pipe behaves like a socket towards both of its protocols."""

import asyncio

from support.waiting import until

from ssgovern.transport.pipe import connect_pipe


class End(asyncio.Protocol):
    def __init__(self):
        self.received, self.events = b"", []

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.received += data

    def pause_writing(self):
        self.events.append("paused")

    def resume_writing(self):
        self.events.append("resumed")

    def connection_lost(self, exc):
        self.events.append("lost")


def with_pipe(body):
    async def main():
        client, server = End(), End()
        connect_pipe(client, server, ("127.0.0.1", 1))
        await body(client, server)

    asyncio.run(main())


def test_a_writer_is_paused_until_its_reader_continues():
    async def body(client, server):
        sent = bytes(range(256)) * 4_000
        server.transport.pause_reading()
        client.transport.write(sent)
        await asyncio.sleep(0)
        assert (server.received, client.events) == (b"", ["paused"])
        server.transport.resume_reading()
        await until(lambda: server.received == sent)
        assert client.events == ["paused", "resumed"]

    with_pipe(body)


def test_a_close_delivers_the_rest_and_ends_each_side_once():
    async def body(client, server):
        client.transport.write(b"bye")
        client.transport.close()
        server.transport.write(b"too late")
        assert not server.received, "a write never calls the reader at once"
        await until(lambda: server.events)
        server.transport.close()
        await asyncio.sleep(0)
        assert (server.received, client.received) == (b"bye", b"")
        assert client.events == server.events == ["lost"]

    with_pipe(body)


def test_an_abort_needs_no_reader():
    async def body(client, server):
        server.transport.pause_reading()
        client.transport.write(b"unread")
        client.transport.abort()
        await until(lambda: server.events)
        assert (server.received, client.events) == (b"", ["lost"])

    with_pipe(body)
