"""Slow jobs run outside the event loop, round-robin among callers."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from ssgovern import limits
from ssgovern.errors import OverloadedError
from ssgovern.runtime.real import RealRuntime
from ssgovern.transport.worker_queue import WorkerQueue


class Held(RealRuntime):
    """A runtime whose worker jobs run only when the test starts them."""

    def __init__(self) -> None:
        super().__init__()
        self.begun: list[Callable[[], None]] = []

    def run_in_worker(self, function: Any, *args: Any) -> asyncio.Future[Any]:
        done: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self.begun.append(lambda: done.set_result(function(*args)))
        return done


def test_callers_are_served_round_robin() -> None:
    async def main() -> None:
        runtime, order = Held(), []
        worker_queue = WorkerQueue(runtime)
        asked = [worker_queue.do("many", order.append, f"many {n}") for n in range(3)]
        asked.append(worker_queue.do("one", order.append, "one"))
        asked[1].cancel()
        for _ in range(4):
            [begin] = runtime.begun
            runtime.begun.clear()
            begin()
            await asyncio.sleep(0)
        assert order == ["many 0", "many 1", "one", "many 2"]
        assert all(future.done() for future in asked)

    asyncio.run(main())


def test_queue_capacity_is_shared() -> None:
    """One caller cannot fill the queue, and a failed job frees its slot."""

    async def main() -> None:
        runtime = Held()
        worker_queue = WorkerQueue(runtime)
        for _ in range(limits.WORKER_QUEUE_MAX * 8 // 9):
            worker_queue.do("many", int)
        with pytest.raises(OverloadedError, match="yours"):
            worker_queue.do("many", int)
        worker_queue.do("one", int)

        real = WorkerQueue(RealRuntime())
        for _ in range(2 * limits.WORKER_QUEUE_MAX):
            with pytest.raises(ValueError, match="invalid literal"):
                await real.do("one", int, "x")
        assert await real.do("one", int, "3") == 3

    asyncio.run(main())
