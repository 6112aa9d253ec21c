"""Nodes with links between them on a simulated network, for tests that cut, pause and kill."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from support.peers import Post, identity_of

from ssgovern.model import NodeId
from ssgovern.transport.handshake import PeerIdentity
from ssgovern_sim.world.process import Process
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

T = TypeVar("T")
PORT = 7420
ONE, TWO, THREE = NodeId(1), NodeId(2), NodeId(3)


class Nodes:
    """Nodes on machines `n1`, `n2`, ... Each dials the others that are given."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.posts: dict[int, Post] = {}
        self.processes: dict[int, Process] = {}

    def add(
        self,
        number: int,
        dials: dict[int, str],
        *,
        me: PeerIdentity | None = None,
        machine: str = "",
        **options: Any,
    ) -> Process:
        async def main(runtime: SimRuntime) -> None:
            post = Post(me or identity_of(number), runtime, **options)
            self.posts[number] = post
            post.links.set_peers({NodeId(node): address for node, address in dials.items()})
            await post.run("0.0.0.0", PORT)

        name = machine or f"n{number}"
        process = self.world.process(name, main)
        self.processes[number] = process
        process.start()
        return process

    def listen(self, machine: str, protocol: Callable[[], asyncio.BaseProtocol]) -> None:
        """Start a server that is not a node at a node's address."""

        async def main(runtime: SimRuntime) -> None:
            loop = asyncio.get_running_loop()
            await loop.create_server(protocol, None, PORT)
            await loop.create_future()

        self.world.process(machine, main).start()

    def pair(self) -> tuple[Post, Post]:
        """Two nodes that dial each other, with both links open."""
        for number, other in ((1, 2), (2, 1)):
            self.add(number, {other: f"n{other}:{PORT}"})
        self.until(lambda: len(self.posts) == 2 and self.both_open(), 3)
        return self.posts[1], self.posts[2]

    def both_open(self) -> bool:
        return self.posts[1].links.is_open(TWO) and self.posts[2].links.is_open(ONE)

    def until(self, condition: Callable[[], bool], seconds: float) -> float:
        """Run until a condition holds; return how long that took."""
        began = self.world.now
        assert self.world.run_until(condition, began + seconds), (
            f"not within {seconds} s: {[post.links for post in self.posts.values()]}"
        )
        return self.world.now - began

    def run(self, seconds: float) -> None:
        self.world.run(self.world.now + seconds)

    def spawn(self, number: int, body: Awaitable[T]) -> asyncio.Future[T]:
        """Start work on a node; return a handle to its outcome."""
        loop = self.processes[number].loop
        assert loop is not None
        return asyncio.ensure_future(body, loop=loop)

    def result(self, number: int, body: Awaitable[T], seconds: float = 60.0) -> T:
        """Run work on a node to completion; return its result or raise its error."""
        task = self.spawn(number, body)
        assert self.world.run_until(task.done, self.world.now + seconds), "no end to it"
        return task.result()

    def now(self, number: int) -> float:
        """Return a node's `loop.time()`."""
        loop = self.processes[number].loop
        assert loop is not None
        return loop.time()
