"""Shared by all tests: options, the rule against skips in CI, and leak checks."""

from __future__ import annotations

import asyncio
import gc
import importlib.util
import os
import signal
import sys
import threading
from collections.abc import Generator, Iterator
from functools import partial

import argon2
import pytest
from hypothesis import HealthCheck, settings

from ssgovern.sdk.client.connections.client_metadata import PROCESS_SERVICE
from ssgovern.sdk.client.registrations import stop_pause

pytest_plugins = ["support.attempts", "support.failures", "support.stages"]

# Many container images turn the bytecode cache off. Every node and command that a test starts
# would then compile the whole package again, which more than doubles its start-up time.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False

# A shell starts a background job with SIGINT ignored, and the programs that tests start would
# inherit that. A handler is not inherited.
signal.signal(signal.SIGINT, signal.default_int_handler)

# Hundreds of nodes are started; only the tests of telemetry want a collector with theirs.
os.environ["SS_GOVERN_TELEMETRY_START"] = "never"
os.environ["SS_GOVERN_REPORT"] = "off"
os.environ["SS_GOVERN_CACHE_DIR"] = "off"

# httpx tries this optional import several times for each request, and Python would search the
# folders of all tests for it every time.
if importlib.util.find_spec("sniffio") is None:
    sys.modules["sniffio"] = None  # type: ignore[assignment]

# The same examples in every run, and no deadlines, which a busy machine would miss.
settings.register_profile(
    "steady",
    deadline=None,
    derandomize=True,
    database=None,
    max_examples=60,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.function_scoped_fixture],
)
settings.load_profile("steady")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--rewrite",
        action="store_true",
        help="update the scenarios and the seeds that find planted bugs; review the diff",
    )
    parser.addoption(
        "--rewrite-golden",
        action="store_true",
        help="write missing and differing golden files; a change to existing bytes needs an ADR",
    )


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keep the garbage collector away from modules and collected tests, which never die."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(1_000_000)
        gc.enable()


def pytest_runtest_logfinish() -> None:
    """Collect garbage between tests, when it is all dead and still in the processor's cache."""
    new_objects, young_collections, middle_collections = gc.get_count()
    if new_objects > 3000:
        gc.collect(2 if middle_collections >= 10 else 1 if young_collections >= 10 else 0)


CI_MAY_SKIP = ("this machine has no IPv6", "no jar of a real Nacos server")
"""Accepted reasons to skip in CI. A missing program is not one: `.ci/run` installs them."""


def _without_silent_skip[Report: (pytest.TestReport, pytest.CollectReport)](
    report: Report,
) -> Report:
    """In CI, turn any other skip into a failure, so that a green run is a complete one."""
    if os.environ.get("CI") == "true" and report.skipped and not hasattr(report, "wasxfail"):
        reason = str(report.longrepr[2] if isinstance(report.longrepr, tuple) else report.longrepr)
        if not any(allowed in reason for allowed in CI_MAY_SKIP):
            report.outcome = "failed"
            report.longrepr = (
                f"{report.nodeid} may not be skipped in CI. {reason}\n"
                "Install in .ci/run what it needs, or add the reason to CI_MAY_SKIP in "
                "tests/conftest.py."
            )
    return report


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    return _without_silent_skip((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    return _without_silent_skip((yield))


@pytest.fixture(autouse=True, scope="session")
def _cheap_password_hashes() -> Iterator[None]:
    """Hash with argon2's least effort in this process; nodes in their own keep the real cost."""
    cheap = partial(argon2.PasswordHasher, time_cost=1, memory_cost=8, parallelism=1)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(argon2, "PasswordHasher", cheap)
        yield


@pytest.fixture
def short_caches(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten a drain's pause in this process, for tests whose clients cache no list."""
    monkeypatch.setattr(stop_pause, "_CACHE_S", 0.01)
    monkeypatch.setattr(stop_pause, "_EUREKA_CACHE_S", 0.01)


@pytest.fixture(autouse=True)
def _unnamed_process() -> None:
    """The service that one test governs does not name the clients of the next."""
    PROCESS_SERVICE[0] = ""


@pytest.fixture(autouse=True)
def _no_thread_left() -> Iterator[None]:
    """No test leaves a thread behind."""
    before = set(threading.enumerate())
    yield
    # Python lists a library's native thread, such as gRPC's, for ever once it has run Python code.
    new = set(threading.enumerate()) - before
    left = [thread for thread in new if not isinstance(thread, threading._DummyThread)]
    # AnyIO has one pool for the whole process, whose threads end after 10 idle seconds.
    left = [thread for thread in left if thread.name != "AnyIO worker thread"]
    for thread in left:
        # A thread that is already stopping may need a moment.
        thread.join(2.0)
    left = [thread.name for thread in left if thread.is_alive()]
    assert not left, f"threads left running: {left}"


@pytest.fixture(autouse=True)
def _no_task_left(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """No test's loop ends with tasks that only its closing cancels."""
    left: list[str] = []
    original = asyncio.Runner.close

    def close(runner: asyncio.Runner) -> None:
        loop = runner._loop  # type: ignore[attr-defined]
        if loop is not None and not loop.is_closed():
            left.extend(repr(task) for task in asyncio.all_tasks(loop))
        original(runner)

    monkeypatch.setattr(asyncio.Runner, "close", close)
    yield
    if left:
        gc.collect()
    assert not left, f"tasks left running: {left}"
