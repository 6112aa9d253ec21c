"""With every client library: calls that outlive their request, or name no service."""

from __future__ import annotations

import asyncio
import contextvars
import gc
import os
import socket
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

import httpx
import pytest
from support.call_cores import text_of
from support.callees import FACES, Face, HttpCallee, RpcCallee, publish_rules
from support.ports import free_port
from support.waiting import wait_until

import ssgovern
from ssgovern.blocking import Registry
from ssgovern.sdk.calls.context import CURRENT, CallContext, monotonic_s
from ssgovern.sdk.calls.governor import governor_of

HTTP = [name for name in FACES if "grpc" not in name]


class Caller:
    """One client library, and the instances that it calls."""

    def __init__(self, registry: Registry, library: str, stack: ExitStack) -> None:
        self._registry, self._library, self._stack = registry, library, stack

    def face(self, **options: Any) -> Face:
        face = FACES[self._library](self._registry, **options)
        self._stack.callback(face.close)
        return face

    def callee(self, mode: int | str, service: str = "") -> Any:
        callee = (RpcCallee if "grpc" in self._library else HttpCallee)(str(mode), mode)
        self._stack.callback(callee.stop)
        if service:
            self._registry.register(service, host="127.0.0.1", port=callee.port)
        return callee


@pytest.fixture(params=FACES)
def caller(request: pytest.FixtureRequest, registry: Registry) -> Iterator[Caller]:
    with ExitStack() as stack:
        yield Caller(registry, request.param, stack)
    if request.param == "grpc":
        # The library's thread runs until its last object is collected.
        gc.collect()


def only(names: list[str]) -> Any:
    return pytest.mark.parametrize("caller", names, indirect=True)


def in_background(face: Face, service: str) -> tuple[CallContext, Callable[[], tuple[int, bytes]]]:
    """Return a request that has half a second left, and a call in a copy of its context."""
    face.call(service, "/warm-up", timeout=60.0)
    context = CallContext(None, {"ssg-timeout": "500"}, monotonic_s(), 0)
    variables = contextvars.copy_context()
    variables.run(CURRENT.set, context)
    return context, lambda: variables.run(face.call, service, "/post", timeout=60.0)


def test_a_call_in_flight_outlives_the_deadline_only_of_an_answered_request(
    caller: Caller, service: str
) -> None:
    """A handler may start a slow call and respond; one that waits for the call is cut."""
    face, callee = caller.face(), caller.callee(200, service)
    context, call = in_background(face, service)
    callee.mode = "hang"
    with ThreadPoolExecutor() as pool, pytest.raises(face.timeout_error):
        pool.submit(call).result()

    callee.mode = 200
    context, call = in_background(face, service)
    [deadline_s], callee.mode, before = context.deadline, "hang", len(callee.seen)
    with ThreadPoolExecutor() as pool:
        result = pool.submit(call)
        wait_until(lambda: len(callee.seen) > before or result.done())
        context.end_deadline()
        wait_until(lambda: monotonic_s() > deadline_s + 0.1)
        callee.go.set()
        assert result.result()[0] == 200


@only(HTTP)
def test_an_outside_host_obeys_its_rules(
    caller: Caller, registry: Registry, service: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Requests go to the URL's own host without our headers, and are cut, retried and refused."""
    host, resolve = f"api.{service}.example", socket.getaddrinfo

    def to_loopback(name: Any, *rest: Any, **named: Any) -> Any:
        return resolve("127.0.0.1" if name in (host, host.encode()) else name, *rest, **named)

    monkeypatch.setattr(socket, "getaddrinfo", to_loopback)
    calls = "{match: {path: /slow}, timeout: 200ms}, {retry: {attempts: 2}}"
    breaker = "{open-when: {in-a-row: 2}, open-for: 1m, answer: {status: 200, body: later}}"
    publish_rules(registry, text_of("call", calls, host), text_of("breaker", breaker, host))
    face, callee = caller.face(), caller.callee(200)
    url = f"{host}:{callee.port}"
    wait_until(lambda: bool(governor_of(registry).find_blocking(url).rules.breakers))

    with ssgovern.lane("gray"):
        assert face.call(url) == (200, b"200")
    assert callee.seen[0].headers["host"] == url
    assert not {"traceparent", "baggage", "ssg-timeout"} & set(callee.seen[0].headers)
    callee.mode = 503
    assert (face.call(url)[0], len(callee.seen)) == (503, 3)
    callee.mode = "hang"
    with pytest.raises(face.timeout_error):
        face.call(url, "/slow")
    assert face.call(url) == (200, b"later")


@only(HTTP)
def test_a_url_with_a_port_can_be_named_as_a_service(
    caller: Caller, service: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The argument and the variable both send it to the instances, with its own Host."""
    callee = caller.callee(200, service)
    monkeypatch.setenv("SS_GOVERN_SERVICES", f"{service}:8000")
    face = caller.face(services={"http://old.shop.svc:9000": service})
    for host in (f"{service}:8000", "old.shop.svc:9000"):
        assert face.call(host) == (200, b"200")
        assert callee.seen[-1].headers["host"] == host


@only(HTTP)
@pytest.mark.parametrize("port", ["", ":8000"])
def test_a_mistyped_name_is_explained(
    caller: Caller,
    service: str,
    port: str,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    """The library's own error gets a note, and the log one warning."""
    caller.callee(200, service)
    face, mistyped, resolve = caller.face(), f"x{service}", socket.getaddrinfo

    def unknown(name: Any, *rest: Any, **named: Any) -> Any:
        if name in (mistyped, mistyped.encode()):
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return resolve(name, *rest, **named)

    def notes() -> str:
        with pytest.raises(face.connection_error) as raised:
            face.call(mistyped + port)
        return "".join(getattr(raised.value, "__notes__", ()))

    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    wait_until(lambda: f"did you mean {service!r}" in notes())
    assert f"the registry has no instance of {mistyped!r}" in notes()
    assert sum("did you mean" in message for message in caplog.messages) == 1


@only([name for name in FACES if "grpc" in name])
def test_an_unknown_name_is_explained_to_grpc(caller: Caller) -> None:
    """The name is too long for DNS, so the resolver refuses it without asking a server."""
    face, name = caller.face(), "x" * 70

    def notes() -> str:
        with pytest.raises(face.connection_error) as raised:
            face.call(name)
        return "".join(getattr(raised.value, "__notes__", ()))

    wait_until(lambda: f"the registry has no instance of {name!r}" in notes())


def test_a_fallback_answers_while_a_crashed_instance_is_listed(
    caller: Caller, registry: Registry, service: str
) -> None:
    """The rule has the default level, at which an only instance is never ejected."""
    publish_rules(registry, text_of("breaker", "{answer: {status: 200}}", service))
    registry.register(service, host="127.0.0.1", port=free_port())
    wait_until(lambda: bool(governor_of(registry).find_blocking(service).instances))
    assert caller.face().call(service) == (200, b"")


@pytest.mark.parametrize("library", ["httpx", "aiohttp", "requests"])
@pytest.mark.parametrize("is_explicit", [True, False])
def test_a_bypassed_proxy_is_reported_unless_it_is_the_environments(
    registry: Registry,
    service: str,
    library: str,
    is_explicit: bool,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    """The warning comes once, and without the proxy's password."""
    proxy, url = f"http://ann:secret@127.0.0.1:{free_port()}", f"http://{service}/"
    for name in [variable for variable in os.environ if variable.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    if not is_explicit:
        monkeypatch.setenv("http_proxy", proxy)
    options: dict[str, Any] = {"proxies": {"http": proxy}} if is_explicit else {}

    async def with_aiohttp() -> None:
        async with ssgovern.aiohttp.session(registry, trust_env=True) as http:
            await http.get(url, proxy=proxy if is_explicit else None)

    with ExitStack() as stack:
        callee = Caller(registry, library, stack).callee(200, service)
        for _ in range(2):
            if library == "requests":
                with ssgovern.requests.session(registry) as session:
                    session.get(url, **options)
            elif library == "aiohttp":
                asyncio.run(with_aiohttp())
            else:
                mounts = {"http://": httpx.HTTPTransport(proxy=httpx.Proxy(proxy))}
                with ssgovern.httpx.blocking_client(
                    registry, mounts=mounts if is_explicit else None
                ) as client:
                    client.get(url)
        assert len(callee.seen) == 2
    assert sum("not through the proxy" in message for message in caplog.messages) == is_explicit
    assert "secret" not in caplog.text
