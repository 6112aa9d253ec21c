"""A client that outlives its event loop, or is used from another loop."""

from __future__ import annotations

import asyncio
import logging
import os
import socket
from contextlib import closing

import pytest
from fake_cluster import ClusterStage, led_by
from fake_node import FakeConnection, FakeNode

import ssgovern
from ssgovern.errors import ClosedError
from ssgovern_sim.world.runtime import SimRuntime


@pytest.mark.parametrize("is_reversed", [False, True])
def test_a_client_that_was_not_closed_ends_quietly_with_its_loop(
    is_reversed: bool, caplog: pytest.LogCaptureFixture
) -> None:
    """An unclosed client ends with its loop, with one ResourceWarning and nothing on stderr."""
    stage = ClusterStage()

    async def program(runtime: SimRuntime) -> None:
        registry = stage.connect(runtime)
        await registry.open()
        for node in (1, 2, 3):
            await registry.register(led_by(stage, node)[0].service, port=80)
        await registry.subscribe_prefix("").open()
        stage.kill(1)
        stage.cluster.fail_over(1)
        await asyncio.sleep(10.0)
        caplog.clear()
        tasks = sorted(asyncio.all_tasks(), key=asyncio.Task.get_name, reverse=is_reversed)
        for task in tasks:
            if task is not asyncio.current_task():
                task.cancel()
        await asyncio.sleep(1.0)
        with pytest.raises(ClosedError, match="not closed"):
            await registry.get("orders")

    with pytest.warns(ResourceWarning, match="was not closed"):
        stage.play(program)
    assert not [record for record in caplog.records if record.levelno >= logging.WARNING]


async def serve(node: FakeNode) -> tuple[asyncio.Server, int]:
    """Let a fake node listen on this machine."""
    loop = asyncio.get_running_loop()
    server = await loop.create_server(lambda: FakeConnection(node), "127.0.0.1", 0)
    return server, server.sockets[0].getsockname()[1]


@pytest.mark.filterwarnings("ignore:.*was not closed:ResourceWarning")
def test_a_client_says_that_it_belongs_to_another_loop() -> None:
    """Using a client from another loop raises a clear error, but closing it does not."""

    async def first() -> ssgovern.Registry:
        server, port = await serve(FakeNode())
        # `async with` would wait for the client to disconnect.
        with closing(server):
            client = ssgovern.connect(f"127.0.0.1:{port}")
            await client.open()
            await client.register("orders", port=80)
            return client

    async def second() -> None:
        with pytest.raises(ClosedError, match="another event loop"):
            await client.get("orders")
        with pytest.raises(ClosedError, match="another event loop"):
            client.subscribe("orders")
        with pytest.raises(ClosedError, match="opened only once"):
            await client.open()
        await client.close()

    # Like `asyncio.run`, but without the test suite's check for leaked tasks.
    loop = asyncio.new_event_loop()
    client = loop.run_until_complete(first())
    left = asyncio.all_tasks(loop)
    for task in left:
        task.cancel()
    loop.run_until_complete(asyncio.wait(left))
    loop.close()
    asyncio.run(second())


@pytest.mark.filterwarnings("ignore:.*multi-threaded.*:DeprecationWarning")
def test_a_forked_child_keeps_no_connection() -> None:
    """A forked child neither keeps the parent's connection open nor disturbs it."""

    async def body() -> None:
        node = FakeNode()
        server, port = await serve(node)
        async with server, ssgovern.connect(f"127.0.0.1:{port}") as client:
            await client.register("orders", port=80)
            [channel] = client._session._links.open_channels()
            assert channel.transport is not None
            descriptor = channel.transport.get_extra_info("socket").fileno()
            child = os.fork()
            if not child:
                # The child must never return into the test run.
                is_kept = True
                try:
                    is_kept = os.fstat(descriptor).st_mode & 0o170000 == 0o140000
                    socket.socket(fileno=os.dup(descriptor)).getpeername()
                except OSError:
                    os._exit(int(is_kept))
                os._exit(1)
            _, status = await asyncio.to_thread(os.waitpid, child, 0)
            assert os.waitstatus_to_exitcode(status) == 0
            assert len(await client.get("orders")) == 1
            assert channel.is_open

    asyncio.run(body())
