"""The process beside a node: whatever it is given, the node goes on."""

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


def test_it_answers_as_a_call_does(capfd: pytest.CaptureFixture[str]) -> None:
    """With values and errors, fields included; what is printed there is no answer."""
    worker = WorkerProcess()
    assert worker.call(decode_text, (b"\xef\xbb\xbfa",)) == "a"
    assert worker.call(print, ("hello",)) is None
    with pytest.raises(UnicodeDecodeError):
        worker.call(decode_text, (b"\xff",))
    first = worker.call(os.getpid, ())
    assert first == worker.call(os.getpid, ()) != os.getpid()


def test_what_computes_for_too_long_is_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    """Also a search that lets no thread run; the loop goes on, and the next call works."""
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


def test_it_ends_by_itself_and_comes_again() -> None:
    worker = WorkerProcess()
    first = worker.call(os.getpid, ())
    os.kill(first, signal.SIGALRM)
    time.sleep(0.1)
    assert worker.call(os.getpid, ()) != first


def test_an_end_that_nobody_wanted_is_said() -> None:
    worker = WorkerProcess()
    with pytest.raises(OverloadedError, match="ended"):
        worker.call(os._exit, (3,))
    assert worker.call(len, ("ab",)) == 2


def test_it_ends_with_who_started_it() -> None:
    worker = WorkerProcess()
    process = worker.call(os.getpid, ())
    del worker
    with pytest.raises(ProcessLookupError):
        os.kill(process, 0)
