"""Clients cannot occupy the event loop for long: their reads wait in line beyond a budget."""

from __future__ import annotations

import asyncio
from typing import cast

from support.nodes import run_world

from ssgovern import limits
from ssgovern.server.api.read_queue import ReadQueue

HALF = limits.CLIENT_READ_BUDGET_BYTES // 2


class Client:
    """A connection and its transport."""

    def __init__(self, handled: list[bytes]) -> None:
        self.transport: asyncio.Transport | None = cast("asyncio.Transport", self)
        self._handled = handled
        self.is_paused = False
        self.kept_alive = 0

    def handle(self, data: bytes) -> None:
        self._handled.append(data)

    def keep_alive(self) -> None:
        self.kept_alive += 1

    def is_closing(self) -> bool:
        return False

    def pause_reading(self) -> None:
        self.is_paused = True

    def resume_reading(self) -> None:
        self.is_paused = False


def test_an_iteration_handles_only_its_budget() -> None:
    """A flood is handled a budget at a time, oldest first, and waiting sessions stay alive."""

    async def main(_runtime: object) -> None:
        queue, handled = ReadQueue(lambda: False), list[bytes]()
        clients = [Client(handled) for _ in range(7)]
        for number, client in enumerate(clients):
            queue.offer(client, bytes([number]) * HALF)
        assert [client.is_paused for client in clients] == [False] * 2 + [True] * 5
        queue.offer(clients[2], b"more")
        clients[3].transport = None
        counts = []
        for _ in range(3):
            counts.append(len(handled))
            await asyncio.sleep(0)
        assert counts == [2, 4, 6]
        assert [data[0] for data in handled] == [0, 1, 2, 4, 5, 6]
        assert handled[2].endswith(b"\2more")
        assert not any(client.is_paused for client in clients if client.transport)
        assert clients[6].kept_alive

    run_world(0, main)


def test_the_line_stops_for_a_backlog_but_not_for_ever() -> None:
    """Reads wait until the backlog has committed, or for the longest pause if it never does."""

    async def main(_runtime: object) -> None:
        backlog = [True]
        queue, handled = ReadQueue(lambda: bool(backlog)), list[bytes]()
        for _ in range(8):
            queue.offer(Client(handled), bytes(HALF))
        pause_s = limits.CLIENT_READ_PAUSE_MS_MAX / 1000.0
        await asyncio.sleep(0.9 * pause_s)
        assert len(handled) == 2
        await asyncio.sleep(0.2 * pause_s)
        assert len(handled) == 4
        backlog.clear()
        await asyncio.sleep(0.1 * pause_s)
        assert len(handled) == 8

    run_world(0, main)


def test_a_stopped_line_expires_no_session() -> None:
    """The line may stop for as long as the shortest TTL, so sessions are extended meanwhile."""

    async def main(_runtime: object) -> None:
        queue, clients = ReadQueue(lambda: True), [Client([]) for _ in range(3)]
        for client in clients:
            queue.offer(client, bytes(HALF))
        for _ in range(3):
            before = clients[-1].kept_alive
            await asyncio.sleep(0.3)
            assert clients[-1].kept_alive > before
        assert clients[-1].is_paused

    run_world(0, main)


def test_a_long_line_serves_the_newest_input_and_marks_abandoned_input() -> None:
    """Regression: a slow node answered every request just after its client had timed out."""

    async def main(_runtime: object) -> None:
        backlog, handled = [True], list[tuple[bytes, bool]]()
        queue = ReadQueue(lambda: bool(backlog), budget_bytes=8, patience_s=0.3)

        def offer(*inputs: bytes) -> None:
            for chunk in inputs:
                client = Client([])
                client.handle = lambda data: handled.append((data, queue.is_input_abandoned))
                queue.offer(client, chunk)

        offer(b"12345678", b"old1", b"old2")
        await asyncio.sleep(0.5)
        offer(b"new1")
        backlog.clear()
        await asyncio.sleep(0.1)
        assert handled[1:] == [(b"old1", True), (b"new1", False), (b"old2", True)]
        assert (queue.is_input_abandoned, queue.delay_s()) == (False, 0.0)

    run_world(0, main)
