"""Links between nodes, over real sockets and simulated ones."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from places import Run
from support.peers import ASK, TELL, Answering, Post, identity_of
from support.waiting import until

from ssgovern import limits
from ssgovern.errors import DeadlineExceededError, FencedError, UnavailableError
from ssgovern.model import NodeId
from ssgovern.runtime import Runtime
from ssgovern.runtime.real import RealRuntime
from ssgovern.wire.frames import Frame, MessageType
from ssgovern_sim.world.loop import SimLoop

HOST = "127.0.0.1"
ONE, TWO = NodeId(1), NodeId(2)


def runtime_here() -> Runtime:
    loop = asyncio.get_running_loop()
    if isinstance(loop, SimLoop):
        assert loop.process.runtime is not None
        return loop.process.runtime
    return RealRuntime()


@asynccontextmanager
async def posts(*secrets: bytes) -> AsyncIterator[list[Post]]:
    """Nodes 1, 2, ... that all dial each other."""
    runtime = runtime_here()
    made = [
        Post(identity_of(number, secret=secret), runtime)
        for number, secret in enumerate(secrets, start=1)
    ]
    ports = [(await post.server.listen(HOST, 0))[1] for post in made]
    addresses = {NodeId(n): f"{HOST}:{port}" for n, port in enumerate(ports, start=1)}
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(post.keep()) for post in made]
            for post in made:
                post.links.set_peers(addresses)
            yield made
            for task in tasks:
                task.cancel()
    finally:
        for post in made:
            post.server.stop_accepting()
            post.server.close_all()
        await asyncio.sleep(0.05)


def both_open(one: Post, two: Post) -> bool:
    return one.links.is_open(TWO) and two.links.is_open(ONE)


def test_pushes_and_requests_arrive(run: Run) -> None:
    """Pushes arrive intact and in order; a request ends in a reply, an error or a timeout."""

    async def body() -> Any:
        async with posts(b"s", b"s") as (one, two):
            await until(lambda: both_open(one, two))
            sizes = [0, 1, 1000, limits.FRAME_BODY_BYTES_MAX, 3_000_000, 5]
            for size in sizes:
                assert one.links.send(TWO, TELL, b"x" * size)
            await until(lambda: len(two.told) == len(sizes))
            loop = asyncio.get_running_loop()
            answer = await one.links.request(TWO, ASK, b"y" * 1_000_000, loop.time() + 5)

            async def refuse(source: NodeId, type_: int, body: bytes) -> bytes:
                raise FencedError("no", epoch=3)

            async def wait(source: NodeId, type_: int, body: bytes) -> bytes:
                await asyncio.sleep(1.0)
                return b""

            two.answer = refuse
            with pytest.raises(FencedError) as refused:
                await one.links.request(TWO, ASK, b"", loop.time() + 5)
            two.answer = wait
            with pytest.raises(DeadlineExceededError):
                await one.links.request(TWO, ASK, b"", loop.time() + 0.05)
            paced = await one.links.send_paced(TWO, TELL, [b"z" * 250_000] * 20)
            return (
                [len(body) for _, _, body in two.told[: len(sizes)]] == sizes,
                len(answer),
                refused.value.fields,
                paced,
                len(two.told) - len(sizes),
            )

    assert run(body) == (True, 1_000_000, {"epoch": "3"}, True, 20)


def test_a_link_that_was_closed_is_made_again(run: Run) -> None:
    """Links reconnect soon after the peer closes them."""

    async def body() -> Any:
        async with posts(b"s", b"s") as (one, two):
            await until(lambda: both_open(one, two))
            for connection in list(two.acceptor._connections):
                connection.abort()
            await until(lambda: one.story == ["link 2", "lost 2", "link 2"], 5)
            assert one.links.send(TWO, TELL, b"again")
            await until(lambda: bool(two.told))
            return two.told, len(two.acceptor)

    assert run(body) == ([(ONE, TELL, b"again")], 1)


def test_a_node_that_does_not_listen_is_refused(run: Run) -> None:
    """A node that refuses connections counts as down, unless it has a link to this node."""

    async def body() -> Any:
        async with posts(b"s", b"s") as (one, two):
            await until(lambda: both_open(one, two))
            before = one.links.is_refused(TWO)
            two.server.stop_accepting()
            two.acceptor.close_all()
            await until(lambda: "refused" in one.links.failure(TWO))
            assert not one.links.is_refused(TWO)
            two.links.set_peers({})
            await until(lambda: one.links.is_refused(TWO))
            loop = asyncio.get_running_loop()
            with pytest.raises(UnavailableError, match="no link to node 2"):
                await one.links.request(TWO, ASK, b"", loop.time() + 5)
            return before, one.links.is_open(TWO), "refused" in one.links.failure(TWO)

    assert run(body) == (False, False, True)


def test_nodes_with_different_secrets_have_no_links(run: Run) -> None:
    """With different secrets, both nodes report the reason and neither receives a message."""

    async def body() -> Any:
        async with posts(b"s", b"t", b"") as (one, two, three):
            trio = (one, two, three)
            await until(
                lambda: all(
                    post.links.refusal(NodeId(other))
                    for post in trio
                    for other in (1, 2, 3)
                    if other != post.me.node_id
                )
            )
            return (
                one.links.refusal(TWO).partition(":")[0],
                three.links.refusal(TWO).partition(":")[0],
                one.hellos + two.hellos + three.hellos,
            )

    assert run(body) == (
        "node 1 has another cluster secret than node 2",
        "node 3 has no cluster secret and node 2 has one",
        [],
    )


def test_a_node_that_does_not_read_loses_messages_and_its_link(run: Run) -> None:
    """The queue to a node that does not read is bounded, and its link is eventually aborted."""

    class Deaf(Answering):
        """Authenticates, then stops reading."""

        me = identity_of(2, secret=b"s")

        def on_frame(self, frame: Frame) -> None:
            super().on_frame(frame)
            if frame[2] == MessageType.PEER_PROOF:
                assert self.transport is not None
                self.transport.pause_reading()
                deaf.append(self)

    deaf: list[Deaf] = []

    async def body() -> Any:
        deaf.clear()
        loop = asyncio.get_running_loop()
        server = await loop.create_server(Deaf, HOST, 0)
        port = server.sockets[0].getsockname()[1]
        try:
            async with posts(b"s") as (one,):
                one.links.set_peers({TWO: f"{HOST}:{port}"})
                await until(lambda: one.links.is_open(TWO))
                taken = 0
                while one.links.send(TWO, TELL, b"x" * 1_000_000):
                    taken += 1
                    assert taken < 1000
                began = loop.time()
                await until(lambda: not one.links.is_open(TWO))
                lasted = loop.time() - began
                return 32 < taken < 80, lasted > 1.4, one.links.pushes_dropped
        finally:
            server.close()
            for line in deaf:
                line.abort()
            await asyncio.sleep(0.05)

    assert run(body) == (True, True, 1)
