"""The instances that a probe of a rule calls, and what they have received."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from typing import Any, NamedTuple

import grpc
from aiohttp import web
from support.ports import free_port

RESET = 0
"""In place of a status: the instance closes the connection."""
MARKED = 299
"""In place of a status: the instance answers 200 with the mark of a failure."""
CODES = {
    403: grpc.StatusCode.PERMISSION_DENIED,
    500: grpc.StatusCode.INTERNAL,
    503: grpc.StatusCode.UNAVAILABLE,
}


class Arrival(NamedTuple):
    instance: str
    call: str
    """Empty for a health probe."""
    peer: object
    time_s: float


class Reply(NamedTuple):
    status: int
    text: str
    """The instance's name, if one has answered."""


class Trial:
    """One service with one rule. Its instances `a` and `b` have those names as their versions."""

    send: Callable[[Trial, dict[str, str]], Awaitable[Reply]]
    add_instance: Callable[[str], Awaitable[object]]
    call_elsewhere: Callable[[], Awaitable[object]]
    """Calls the service from another client."""
    peers: set[object]
    """The connections of all trials so far, because a caller may have one pool for them all."""

    def __init__(self, service: str) -> None:
        self.service, self.lane = service, ""
        self.script: Callable[[str, int], tuple[int, float]] = lambda _instance, _count: (200, 0)
        """The status and the delay of an instance's nth request."""
        self.instances: list[str] = []
        self.arrivals: list[Arrival] = []
        self.running = self.peak = 0
        self._numbers = itertools.count()

    async def call(self) -> Reply:
        headers = {"x-trial": self.service, "x-call": str(next(self._numbers)), "x-user": "ann"}
        lane = {"baggage": f"ssg.lane={self.lane}"} if self.lane else {}
        return await self.send(self, {**headers, **lane, "cookie": "c=a"})

    async def in_turn(self, calls: int) -> list[str]:
        return [(await self.call()).text for _ in range(calls)]

    async def at_once(self, calls: int, delay_s: float | None = None) -> list[int]:
        if delay_s is not None:
            self.script, self.peak = lambda *_: (200, delay_s), 0
        return [
            reply.status for reply in await asyncio.gather(*(self.call() for _ in range(calls)))
        ]

    async def steadily(self, seconds: int) -> list[Reply]:
        """Make 20 calls a second."""
        calls = []
        for _ in range(20 * seconds):
            calls.append(asyncio.create_task(self.call()))
            await asyncio.sleep(0.05)
        return await asyncio.gather(*calls)

    async def longest_pause(self, seconds: int, instances: str = "ab") -> float:
        """Return the longest time in which an instance got none of the calls; 0 if it is chance."""
        first = next(self._numbers)
        await self.steadily(seconds)
        last, gaps = next(self._numbers), []
        # A retry goes even to an ejected instance.
        chosen = {
            int(arrival.call): arrival.instance
            for arrival in reversed(self.arrivals)
            if arrival.call
        }
        for instance in instances:
            own = sorted(call for call, name in chosen.items() if name == instance)
            gaps += (later - earlier for earlier, later in itertools.pairwise([first, *own, last]))
        return max(gaps) / 20 if max(gaps) > 24 else 0

    async def receive(self, instance: str, call: str, peer: object) -> int:
        status, delay_s = self.script(
            instance, sum(arrival.instance == instance for arrival in self.arrivals)
        )
        self.arrivals.append(Arrival(instance, call, peer, time.monotonic()))
        self.peers.add(peer)
        self.running += 1
        self.peak = max(self.peak, self.running)
        try:
            await asyncio.sleep(delay_s)
        finally:
            self.running -= 1
        return status


@asynccontextmanager
async def instances(trials: Mapping[str, Trial], *, is_grpc: bool) -> AsyncIterator[dict[str, int]]:
    """Serve all trials on three ports, and yield those by the instances' names."""

    async def over_http(instance: str, request: web.BaseRequest) -> web.Response:
        assert request.transport is not None
        connection = request.transport
        trial = trials[request.headers.get("x-trial") or request.path[1:]]
        # The caller's address would not identify the connection, because the kernel reuses ports.
        status = await trial.receive(instance, request.headers.get("x-call", ""), connection)
        if status == RESET:
            connection.abort()
        if status == MARKED:
            return web.Response(text=instance, headers={"ssg-failed": "1"})
        return web.Response(status=status or 500, text=instance)

    async def over_grpc(instance: str, _request: bytes, context: Any) -> bytes:
        sent = dict(context.invocation_metadata())
        status = await trials[sent["x-trial"]].receive(instance, sent["x-call"], context.peer())
        if status not in (200, MARKED):
            await context.abort(CODES[status or 503], instance)
        return instance.encode()

    peers = set[object]()
    for trial in trials.values():
        trial.peers = peers
    ports = {name: free_port() for name in "abc"}
    async with AsyncExitStack() as stack:
        for name, port in ports.items():
            if is_grpc:
                methods = {"Get": grpc.unary_unary_rpc_method_handler(partial(over_grpc, name))}
                server = grpc.aio.server(
                    handlers=[grpc.method_handlers_generic_handler("p.S", methods)]
                )
                server.add_insecure_port(f"127.0.0.1:{port}")
                await server.start()
                stack.push_async_callback(server.stop, 0)
            else:
                runner = web.ServerRunner(web.Server(partial(over_http, name)), shutdown_timeout=1)
                await runner.setup()
                await web.TCPSite(runner, "127.0.0.1", port).start()
                stack.push_async_callback(runner.cleanup)
        yield ports
