"""What a crowd of clients on a real gRPC library needs from a node that is busy."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from support.foreign import Served
from support.nacos_clients import NacosClient, connected, until_ports, with_nacos

from ssgovern import limits
from ssgovern.protocols.nacos import limits as nacos_limits
from ssgovern.protocols.nacos.grpc import server
from ssgovern.protocols.nacos.grpc.session import NacosSession
from ssgovern.server.api.read_queue import ReadQueue


class HeldQueue:
    """The port's read queue, which a test can stop."""

    queue: ReadQueue

    def __init__(self) -> None:
        self.is_held = False

    def make(self, _is_backlogged: object, budget_bytes: int, _patience_s: float) -> ReadQueue:
        self.queue = ReadQueue(lambda: self.is_held, budget_bytes)
        return self.queue

    async def hold(self, client: NacosClient) -> list[asyncio.Task[object]]:
        """Stop the queue with this client's input in it; return its requests."""
        self.is_held, asked = True, list[asyncio.Task[object]]()
        while not self.queue.waiting:
            asked.append(asyncio.create_task(client.ok("ServiceListRequest")))
            await asyncio.wait(asked[-1:], timeout=0.05)
        return asked


@pytest.fixture
def held(monkeypatch: pytest.MonkeyPatch) -> HeldQueue:
    held = HeldQueue()
    monkeypatch.setattr(server, "ReadQueue", held.make)
    monkeypatch.setattr(limits, "CLIENT_READ_PAUSE_MS_MAX", 600_000)
    return held


def test_a_list_that_overtook_a_response_is_pushed_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: a client that applied the response after the push kept an empty list."""
    monkeypatch.setattr(nacos_limits, "NACOS_APPLY_MS", 600_000)

    async def body(served: Served) -> None:
        async with connected(served.ports["nacos"]) as client:
            response = await client.ok("SubscribeServiceRequest", serviceName="s", subscribe=True)
            assert not response["serviceInfo"]["hosts"]
            await client.register("s", 1001)
            first = await client.until_pushed([1001])
            monkeypatch.setattr(nacos_limits, "NACOS_APPLY_MS", 0)
            assert (await client.until_pushed([1001]))["lastRefTime"] > first["lastRefTime"]

    with_nacos(tmp_path, body)


def test_a_change_that_clients_cannot_see_is_not_pushed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: each client that registered again caused a push to every subscriber."""
    monkeypatch.setattr(nacos_limits, "NACOS_APPLY_MS", 0)

    async def body(served: Served) -> None:
        port = served.ports["nacos"]
        async with connected(port) as old, connected(port) as new, connected(port) as reader:
            await old.register("s", 1001)
            await until_ports(served.http["nacos"], "s", [1001])
            await reader.ok("SubscribeServiceRequest", serviceName="s", subscribe=True)
            await reader.until_pushed([1001])
            await new.register("s", 1001)
            # A second subscriber's push shows that the node has handled the change.
            await new.ok("SubscribeServiceRequest", serviceName="s", subscribe=True)
            await new.until_pushed([1001])
            await new.register("s", 1002)
            assert 1002 in [
                host["port"] for host in (await reader.pushed())["serviceInfo"]["hosts"]
            ]

    with_nacos(tmp_path, body)


def test_a_health_check_skips_the_queue(tmp_path: Path, held: HeldQueue) -> None:
    """Regression: it waited behind the crowd's requests, until an idle client reconnected."""

    async def body(served: Served) -> None:
        port = served.ports["nacos"]
        async with connected(port) as idle, connected(port) as busy:
            await idle.ok("ServiceListRequest")
            asked = await held.hold(busy)
            await idle.ok("HealthCheckRequest")
            large = asyncio.create_task(idle.ok("HealthCheckRequest", padding="x" * 2_000))
            while len(held.queue.waiting) < 2:
                await asyncio.sleep(0.01)
            assert not large.done()
            held.is_held = False
            await asyncio.gather(large, *asked)

    with_nacos(tmp_path, body)


def test_no_push_is_repeated_while_its_acknowledgement_may_be_queued(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, held: HeldQueue
) -> None:
    """Regression: a node that was behind sent its pushes again, and fell further behind."""
    monkeypatch.setattr(nacos_limits, "NACOS_ACKNOWLEDGE_MS", 100)
    # Neither client has a push pending, so the timer would otherwise pass both over.
    monkeypatch.setattr(server.GrpcConnection, "needs_timer", lambda *_: True)
    swept: list[NacosSession] = []
    monkeypatch.setattr(NacosSession, "repeat_overdue", lambda self, _: swept.append(self))

    async def body(served: Served) -> None:
        port = served.ports["nacos"]
        async with connected(port) as busy, connected(port) as _idle:
            asked = await held.hold(busy)
            queued = [reader.session for reader in held.queue.waiting]  # type: ignore[attr-defined]
            swept.clear()
            while len(swept) < 6:
                await asyncio.sleep(0.01)
            assert not set(queued) & set(swept)
            held.is_held = False
            await asyncio.gather(*asked)

    with_nacos(tmp_path, body)
