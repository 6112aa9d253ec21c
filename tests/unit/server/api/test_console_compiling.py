"""The console's templates are compiled in the worker process, but do not depend on it."""

from __future__ import annotations

import asyncio
from typing import NoReturn, cast

import pytest

from ssgovern.errors import LimitExceededError
from ssgovern.server.api.http.console import rendering
from ssgovern.transport.worker_queue import WorkerQueue


class _FailingWorkerQueue:
    def __init__(self, error: Exception) -> None:
        self._error = error
        self.calls = 0

    def do(self, client: str, function: object) -> NoReturn:
        self.calls += 1
        raise self._error


@pytest.mark.parametrize(
    "error", [BlockingIOError("no more processes"), LimitExceededError("too slow", limit=5)]
)
def test_a_failing_worker_is_asked_once_and_fails_no_request(
    error: Exception, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A machine that cannot run the worker keeps its console, and the log says what failed."""
    monkeypatch.setattr(rendering._COMPILED, "is_complete", False)
    worker_queue = _FailingWorkerQueue(error)

    for _ in range(2):
        asyncio.run(rendering.compile_templates(cast("WorkerQueue", worker_queue)))

    assert worker_queue.calls == 1
    assert str(error) in caplog.text
