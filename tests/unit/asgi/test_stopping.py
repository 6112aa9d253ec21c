"""A server's shutdown is deferred until its instance is drained, however it is triggered."""

from __future__ import annotations

import asyncio
import multiprocessing
import os
import signal
from collections.abc import Callable, Iterator

import pytest
import uvloop
from support.waiting import until

from ssgovern.asgi.graceful_shutdown import Stopping

LOOPS = (asyncio.new_event_loop, uvloop.new_event_loop)


@pytest.fixture(autouse=True)
def _handlers() -> Iterator[None]:
    """Restore the test process's signal handlers."""
    before = signal.getsignal(signal.SIGTERM)
    yield
    signal.signal(signal.SIGTERM, before)


def by_loop(heard: list[str]) -> None:
    """Install a handler on the loop, like hypercorn, older uvicorn and gunicorn's workers."""
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, heard.append, "term")


def by_interpreter(heard: list[str]) -> None:
    """Install a handler with the `signal` module, like uvicorn."""
    signal.signal(signal.SIGTERM, lambda *_: heard.append("term"))


@pytest.mark.parametrize("loop", LOOPS)
@pytest.mark.parametrize("listen", [by_loop, by_interpreter])
def test_a_stop_signal_is_held_until_release(
    loop: Callable[[], asyncio.AbstractEventLoop], listen: Callable[[list[str]], None]
) -> None:
    """A stop signal reaches the server only after release; other signals are not delayed."""

    async def program() -> None:
        heard: list[str] = []
        listen(heard)
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, heard.append, "usr1")
        stopping = Stopping(lambda: heard.append("wish"), echo_s=3600.0)
        stopping.hold()
        os.kill(os.getpid(), signal.SIGTERM)
        await until(lambda: heard == ["wish"])
        os.kill(os.getpid(), signal.SIGTERM)
        os.kill(os.getpid(), signal.SIGUSR1)
        await until(lambda: heard == ["wish", "usr1"])
        stopping.release()
        await until(lambda: heard == ["wish", "usr1", "term"])
        os.kill(os.getpid(), signal.SIGTERM)
        await until(lambda: heard == ["wish", "usr1", "term", "term"])

    with asyncio.Runner(loop_factory=loop) as runner:
        runner.run(program())


def test_two_applications_release_in_any_order() -> None:
    """The server gets its handlers back although the first to intercept is the first to leave."""

    async def program() -> None:
        heard: list[str] = []
        by_loop(heard)
        first, second = Stopping(lambda: None), Stopping(lambda: heard.append("wish"))
        first.hold()
        second.hold()
        first.release()
        os.kill(os.getpid(), signal.SIGTERM)
        await until(lambda: heard == ["wish"])
        second.release()
        await until(lambda: heard == ["wish", "term"])

    asyncio.run(program())


def test_a_second_stop_signal_is_not_held() -> None:
    """A second stop signal reaches the server immediately."""

    async def program() -> None:
        heard: list[str] = []
        by_interpreter(heard)
        stopping = Stopping(lambda: heard.append("wish"), echo_s=0.0)
        stopping.hold()
        os.kill(os.getpid(), signal.SIGTERM)
        await until(lambda: heard == ["wish"])
        os.kill(os.getpid(), signal.SIGTERM)
        await until(lambda: heard == ["wish", "term"])

    asyncio.run(program())


def test_the_event_of_hypercorns_workers_is_held(monkeypatch: pytest.MonkeyPatch) -> None:
    """Hypercorn's shutdown event, which the parent sets instead of signalling, is also deferred."""

    async def program() -> None:
        event = multiprocessing.get_context("spawn").Event()
        arguments = {"shutdown_event": event}
        monkeypatch.setattr(multiprocessing.current_process(), "_kwargs", arguments, raising=False)
        wishes: list[str] = []
        stopping = Stopping(lambda: wishes.append("wish"))
        stopping.hold()
        assert (event.is_set(), wishes) == (False, [])
        event.set()
        assert (event.is_set(), wishes) == (False, ["wish"])
        stopping.release()
        assert event.is_set()

    asyncio.run(program())
