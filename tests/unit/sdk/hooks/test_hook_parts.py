"""The small parts of the hooks: parsing of requests, routes, the shared timer and pickling."""

from __future__ import annotations

import asyncio
import pickle
import sys
import threading
from types import SimpleNamespace
from typing import Any
from urllib.parse import parse_qsl, urlencode

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.call_cores import Ruled
from support.callees import HttpCallee
from support.waiting import until

import ssgovern
from ssgovern.sdk.calls.governor import Governor
from ssgovern.sdk.hooks.deadlines import TaskDeadlines
from ssgovern.sdk.hooks.facts import LazyFacts, raw_header
from ssgovern.sdk.hooks.pools import DEFAULT_POLICY, InstancePools
from ssgovern.sdk.hooks.routes import wsgi_route


class RawRequest(LazyFacts):
    def __init__(self, query: str, headers: list[tuple[bytes, bytes]]) -> None:
        self._query, self._headers = query, headers

    def header(self, name: str, /) -> str | None:
        return raw_header(self._headers, name)

    def query_string(self) -> str:
        return self._query


@given(
    st.text("ab=&%+2Cä;", max_size=20)
    | st.builds(urlencode, st.lists(st.tuples(st.text(), st.text())))
)
def test_any_query_is_read_as_the_standard_library_does(query: str) -> None:
    """The first value of each name equals `parse_qsl`'s, also in a malformed query."""
    first = dict(reversed(parse_qsl(query, keep_blank_values=True)))
    for name in filter(None, [*first, "a"]):
        assert RawRequest(query, []).query(name) == first.get(name)


@given(st.binary())
def test_no_cookie_hides_the_next_header(junk: bytes) -> None:
    """A cookie is found behind any bytes in an earlier header, in any letter case."""
    request = RawRequest("", [(b"Cookie", b"x" + junk), (b"COOKIE", b'a=1; the-uid="7"')])
    assert request.cookie("the-uid") == "7"


def test_deadlines_cancel_only_the_late() -> None:
    """An earlier deadline moves the timer, later ones survive it, and a removed one never fires."""

    async def program() -> None:
        deadlines = TaskDeadlines(asyncio.get_running_loop())
        tasks = [asyncio.create_task(asyncio.Event().wait()) for _ in range(4)]
        for task, timeout_s in zip(tasks, (3600.0, 0.03, 0.0, 0.01), strict=True):
            deadlines.add(task, timeout_s)
        patient, second, removed, first = tasks
        assert deadlines.remove(removed, None) is not None
        await until(lambda: first.cancelled() and second.cancelled())
        assert [deadlines.remove(waiting, None) is None for waiting in (first, patient)] == [
            True,
            False,
        ]
        assert patient.cancel()
        assert removed.cancel()
        await until(lambda: patient.done() and removed.done())

    asyncio.run(program())


def test_a_raising_path_converter_fails_no_request(monkeypatch: pytest.MonkeyPatch) -> None:
    """If resolving a path with Django raises the application's own error, there is no template."""

    def resolve(path: str) -> None:
        raise LookupError(path)

    settings = SimpleNamespace(configured=True, ROOT_URLCONF="shop.urls")
    monkeypatch.setitem(sys.modules, "django.conf", SimpleNamespace(settings=settings))
    monkeypatch.setitem(sys.modules, "django.urls", SimpleNamespace(resolve=resolve))
    assert wsgi_route({"PATH_INFO": "/orders/of-nobody"}) == ""


def test_a_session_of_requests_survives_pickling() -> None:
    """A session that was sent to another process, as `multiprocessing` does, still sends."""
    callee = HttpCallee("a", 200)
    with ssgovern.requests.session() as first, pickle.loads(pickle.dumps(first)) as second:
        second.trust_env = False
        try:
            assert second.get(f"http://127.0.0.1:{callee.port}/get").text == "a"
        finally:
            callee.stop()


def test_a_new_list_does_not_wait_for_the_pools_under_the_lock() -> None:
    """A thread inside `lease` can end an abandoned call while a list arrives."""
    ruled = Ruled()
    lock, upstreams = ruled.runtime.lock, ruled.target.upstreams
    is_leasing, is_listing = threading.Event(), threading.Event()
    got_lock: list[bool] = []
    closed: list[str] = []

    def make(_origin: str, upstream: Any, _policy: object) -> str:
        if upstream.id == "b":
            is_leasing.set()
            is_listing.wait(10.0)
            got_lock.append(lock.acquire(timeout=10.0))
            if got_lock[0]:
                lock.release()
        return upstream.id

    pools = InstancePools(make, closed.append)
    pools.borrow("orders", ruled.target, upstreams["a"], DEFAULT_POLICY, None).users.clear()
    arguments = ("orders", ruled.target, upstreams["b"], DEFAULT_POLICY, None)
    thread = threading.Thread(target=pools.borrow, args=arguments)
    thread.start()
    assert is_leasing.wait(10.0)

    async def program() -> None:
        with lock:
            is_listing.set()
            ruled.list("b")
        thread.join()
        assert got_lock == [True]
        await until(lambda: closed == ["a"])

    asyncio.run(program())


def test_a_later_govern_warns_of_the_settings_it_replaces(caplog: pytest.LogCaptureFixture) -> None:
    """Changed, added and omitted settings are named without their values; equal ones are not."""
    governor = Governor()
    governor.connect_with(client_name="orders", namespace="prod", token="ssg_first")
    governor.connect_with(client_name="stock", namespace="prod", token="ssg_first")
    assert not caplog.messages
    governor.connect_with(client_name="admin", timeout=1, token="ssg_second")
    [warning] = caplog.messages
    assert "of this process: namespace, timeout, token." in warning
    assert "ssg_" not in warning
