"""Draining instances without losing a request, on a real cluster."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest
from support.clusters import Cluster, is_whole, until_status
from support.processes import pause

import ssgovern


@pytest.fixture
def watcher(three: Cluster) -> Iterator[subprocess.Popen[bytes]]:
    """Start a process that subscribes to `orders` and then prints `watching`."""
    command = [sys.executable, "-m", "ssgovern.cli.main", "watch", "orders", "-n", "test"]
    process = subprocess.Popen(
        [*command, "--server", ",".join(three.addresses), "--timeout", "60"],
        stdout=subprocess.PIPE,
    )
    yield process
    process.kill()
    process.wait()
    assert process.stdout is not None
    process.stdout.close()


async def until_follows(registry: ssgovern.Registry) -> ssgovern.Subscriber:
    """Wait until a subscriber of the service has reported its applied revision."""
    async with asyncio.timeout(60.0):
        while True:
            for subscriber in (await registry.subscribers("orders")).subscribers:
                if subscriber.position is not None:
                    return subscriber
            await asyncio.sleep(0.1)


@pytest.mark.timeout(120)
def test_drain_names_a_paused_subscriber(three: Cluster, watcher: subprocess.Popen[bytes]) -> None:
    """A drain names the subscriber that lags, and completes once it catches up."""

    async def program() -> None:
        async with three.connect() as registry:
            await until_status(registry, is_whole(3))
            registration = await registry.register("orders", host="10.0.0.1", port=1)
            follower = await until_follows(registry)

            pause(watcher.pid)
            drained = await registry.drain("orders", "10.0.0.1:1", any_owner=True, timeout=3.0)
            assert drained.drained is not None
            assert not drained.complete
            assert [subscriber.session_id for subscriber in drained.drained.lacking] == [
                follower.session_id
            ]
            assert drained.drained.lacking_total == 1

            loop = asyncio.get_running_loop()
            loop.call_later(0.5, watcher.send_signal, signal.SIGCONT)
            released = await registration.drain(timeout=60.0)
            assert released.complete
            assert released.removed
            assert registry.connection.connected

    asyncio.run(program())
