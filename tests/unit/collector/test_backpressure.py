"""An overloaded collector's ports, writer and pages take turns, so that none of them starves."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.telemetry import NOW_MS, Stores, report

from ssgovern.capabilities.telemetry import limits
from ssgovern.collector.backpressure import HELD_S_MAX, Backpressure
from ssgovern.collector.ingest.deliveries import TelemetryDelivery
from ssgovern.collector.intake import Intake
from ssgovern.collector.priority import QueryPriority
from ssgovern.runtime.tasks import cancelled
from ssgovern_sim.world.world import World


class Connection(asyncio.Protocol):
    """`send` plays the sender, and `received` is the input that has reached the port."""

    def __init__(self, backpressure: Backpressure) -> None:
        self.received, self.is_closed = b"", False
        transport: Any = SimpleNamespace(is_closing=lambda: self.is_closed)
        self.outer = backpressure.wrap(self)
        self.outer.connection_made(transport)
        self.send = self.outer.data_received

    def data_received(self, data: bytes) -> None:
        self.received += data


def in_virtual_time(test: Callable[[], Awaitable[None]]) -> None:
    tasks: list[asyncio.Future[None]] = []

    async def main(_runtime: object) -> None:
        tasks.append(asyncio.ensure_future(test()))
        await asyncio.wait(tasks)

    with World(1) as world:
        world.process("collector", main).start()
        world.run(3_600)
        tasks[0].result()


def test_held_input_arrives_whole_and_in_order() -> None:
    async def run() -> None:
        backpressure = Backpressure()
        connections = [Connection(backpressure) for _ in range(200)]
        with backpressure.held():
            for connection in connections:
                connection.send(b"a")
            await asyncio.sleep(1)
            assert {connection.received for connection in connections} == {b""}
        for connection in connections:
            connection.send(b"b")
        await asyncio.sleep(1)
        assert {connection.received for connection in connections} == {b"ab"}

    in_virtual_time(run)


@pytest.mark.parametrize(
    "line", [b"POST /ssg/v1/query HTTP/1.1", b"POST /ssg/v1/part HTTP/1.1", b"GET /healthz/ready"]
)
def test_queries_and_health_checks_are_not_held(line: bytes) -> None:
    async def run() -> None:
        connection = Connection(backpressure := Backpressure())
        with backpressure.held():
            connection.send(line)
            connection.send(b"more")
            assert connection.received == line + b"more"

    in_virtual_time(run)


@pytest.mark.parametrize("end", ["time", "size", "end of file", "lost"])
def test_input_does_not_wait_for_a_writer_that_hangs(end: str) -> None:
    async def run() -> None:
        connection = Connection(backpressure := Backpressure())
        with backpressure.held():
            connection.send(b"a")
            if end == "time":
                await asyncio.sleep(HELD_S_MAX + 1)
            elif end == "size":
                connection.send(bytes(limits.TELEMETRY_BODY_BYTES_MAX))
            elif end == "end of file":
                connection.outer.eof_received()
            else:
                connection.is_closed = True
                connection.outer.connection_lost(None)
            assert connection.received[:1] == (b"" if end == "lost" else b"a")
            await asyncio.wait_for(backpressure.released(), 1)

    in_virtual_time(run)


@pytest.mark.parametrize(("is_overloaded", "share"), [(False, 0), (True, 1 / 3)])
def test_endless_pages_pause_senders_for_a_bounded_share(is_overloaded: bool, share: float) -> None:
    async def run() -> None:
        connection, held = Connection((priority := QueryPriority()).senders), 0
        priority.is_overloaded = is_overloaded
        for sent in range(rounds := 4_000):
            with priority.query():
                await asyncio.sleep(0.05)
                connection.send(b"a")
                held += len(connection.received) <= sent
                await asyncio.sleep(0.05)
        await priority.resumed()
        await asyncio.sleep(0.01)
        assert share / 2 <= held / rounds <= 1.1 * share
        assert len(connection.received) == rounds

    in_virtual_time(run)


def test_the_writer_and_other_queries_wait_for_a_page() -> None:
    async def run() -> None:
        priority = QueryPriority()
        priority.is_overloaded = True
        with priority.query():
            others = asyncio.to_thread(priority.let_pass), priority.resumed()
            ended, waiting = await asyncio.wait(map(asyncio.create_task, others), timeout=0.05)
            assert not ended
        await asyncio.wait_for(asyncio.gather(*waiting), 60)

    asyncio.run(run())


@pytest.mark.parametrize("is_crowded", [False, True])
def test_refused_senders_cannot_starve_the_writer(tmp_path: Path, is_crowded: bool) -> None:
    """The ports parse nothing while the writer works on a crowded queue, and go on afterwards."""
    may_work = threading.Event()

    async def run(intake: Intake) -> None:
        connection = Connection(intake.backpressure)
        with intake.room("report") as reserve:
            reserve(limits.TELEMETRY_QUEUE_BYTES_MAX if is_crowded else 0)
            writing = asyncio.create_task(intake.run())
            await asyncio.sleep(0)
            connection.send(b"a")
            may_work.set()
            assert connection.received == (b"" if is_crowded else b"a")
            await intake.store(TelemetryDelivery("report", report("a")))
            assert connection.received == b"a"
        await cancelled(writing)

    with closing(Stores(tmp_path)) as stores, ThreadPoolExecutor(1) as thread:
        thread.submit(may_work.wait, 60)
        asyncio.run(run(Intake(stores.writer, thread, lambda: NOW_MS)))
