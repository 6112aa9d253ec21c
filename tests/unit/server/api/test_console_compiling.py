"""The console's templates are never compiled in the event loop, whatever the worker does."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator
from typing import Any, cast

import pytest
from jinja2 import Environment

from ssgovern.errors import LimitExceededError
from ssgovern.runtime.real import RealRuntime
from ssgovern.server.api.http.console import rendering
from ssgovern.transport.worker_queue import WorkerQueue


class _FailingWorkerQueue:
    """Passes some calls to the real worker process, and then fails."""

    def __init__(self, error: Exception, successes: int) -> None:
        self._real = WorkerQueue(RealRuntime())
        self._error, self._successes = error, successes
        self.calls = 0

    def do(self, client: str, function: Callable[..., Any], *args: object) -> Any:
        self.calls += 1
        if self.calls > self._successes:
            raise self._error
        return self._real.do(client, function, *args)


@pytest.fixture
def compiling_threads(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[threading.Thread]]:
    """Start as a new process does, and record the thread of each compilation."""
    threads, parse = list[threading.Thread](), Environment._parse

    def recording(*arguments: Any) -> Any:
        threads.append(threading.current_thread())
        return parse(*arguments)

    monkeypatch.setattr(Environment, "_parse", recording)
    monkeypatch.setattr(rendering, "_COMPILED", rendering._Compiled())
    monkeypatch.setattr(rendering, "_THREAD_PAUSE_S", 0)
    rendering.renderers.cache_clear()
    yield threads
    rendering.renderers.cache_clear()


@pytest.mark.parametrize(
    ("error", "successes"),
    [(BlockingIOError("no more processes"), 0), (LimitExceededError("too slow", limit=5), 3)],
)
def test_a_thread_compiles_what_a_failing_worker_has_left(
    error: Exception,
    successes: int,
    compiling_threads: list[threading.Thread],
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Concurrent requests share the work, the log says what failed, and every page then loads."""
    worker_queue = _FailingWorkerQueue(error, successes)

    async def main() -> None:
        lock = asyncio.Lock()
        async with asyncio.TaskGroup() as tasks:
            for _ in range(3):
                queue = cast("WorkerQueue", worker_queue)
                tasks.create_task(rendering.compile_templates(queue, lock))
        for renderer in rendering.renderers().values():
            for name in renderer.templates:
                renderer.template(name)

    asyncio.run(main())

    assert threading.current_thread() not in compiling_threads
    assert len(compiling_threads) == len(rendering.renderers()["en"].templates) - successes
    assert worker_queue.calls == successes + 1
    assert str(error) in caplog.text


def test_a_page_waits_only_for_its_own_templates(compiling_threads: list[threading.Thread]) -> None:
    """That includes those which its concurrent parts need."""
    renderer = rendering.renderers()["en"]
    first, *others = renderer.templates[:3]

    async def part(name: str) -> None:
        renderer.template(name)

    async def page() -> str:
        async with asyncio.TaskGroup() as tasks:
            for name in others:
                tasks.create_task(part(name))
        return renderer.template(first).name

    assert asyncio.run(rendering.with_needed_templates(page)) == first
    assert len(compiling_threads) == 3
    assert threading.current_thread() not in compiling_threads
