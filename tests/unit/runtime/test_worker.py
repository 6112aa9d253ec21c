"""The worker process: no job can block or crash the node."""

from __future__ import annotations

import asyncio
import os
import re
import signal
import time

import pytest

from ssgovern import limits
from ssgovern.errors import InvalidArgumentError, LimitExceededError, OverloadedError
from ssgovern.runtime.real import RealRuntime
from ssgovern.runtime.worker import WorkerProcess
from ssgovern.text import decode_text


def refuse() -> None:
    raise InvalidArgumentError("no", field="x")


def test_a_worker_call_behaves_like_a_local_call(capfd: pytest.CaptureFixture[str]) -> None:
    """A worker call returns values and raises errors, and its printing does not interfere."""
    worker = WorkerProcess()
    assert worker.call(decode_text, (b"\xef\xbb\xbfa",)) == "a"
    assert worker.call(print, ("hello",)) is None
    with pytest.raises(UnicodeDecodeError):
        worker.call(decode_text, (b"\xff",))
    first = worker.call(os.getpid, ())
    assert first == worker.call(os.getpid, ()) != os.getpid()


def test_a_job_over_the_cpu_limit_is_killed(monkeypatch: pytest.MonkeyPatch) -> None:
    """A job over the CPU limit is killed without blocking the loop, and the next call works."""
    monkeypatch.setattr(limits, "WORKER_CPU_S", 1)

    async def main() -> None:
        runtime = RealRuntime()
        search = runtime.run_in_worker(re.search, "(a+)+$", "a" * 100 + "b")
        turns = 0
        while not search.done():
            await asyncio.sleep(0.01)
            turns += 1
        assert turns > 20
        with pytest.raises(LimitExceededError, match="more than 1 s of computing"):
            await search
        assert await runtime.run_in_worker(len, "abc") == 3

    asyncio.run(main())


def test_a_worker_that_exited_is_restarted() -> None:
    worker = WorkerProcess()
    first = worker.call(os.getpid, ())
    os.kill(first, signal.SIGALRM)
    time.sleep(0.1)
    assert worker.call(os.getpid, ()) != first


def test_an_unexpected_exit_raises_an_error() -> None:
    worker = WorkerProcess()
    with pytest.raises(OverloadedError, match="ended"):
        worker.call(os._exit, (3,))
    assert worker.call(len, ("ab",)) == 2


def test_the_worker_exits_with_its_owner() -> None:
    worker = WorkerProcess()
    process = worker.call(os.getpid, ())
    del worker
    with pytest.raises(ProcessLookupError):
        os.kill(process, 0)
