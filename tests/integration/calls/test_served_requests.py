"""At the callee: limits, counts by route, and the context wherever a handler's work goes on."""

from __future__ import annotations

import asyncio
import gc
import os
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from socket import create_server
from typing import Any

import flask
import grpc
import httpx
import pytest
from fastapi import APIRouter, BackgroundTasks, FastAPI, WebSocket, WebSocketDisconnect
from fastapi.responses import StreamingResponse
from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Mount, Route
from support.callees import HttpCallee, publish_rules
from support.transacting import XID
from support.waiting import until, wait_until

import ssgovern
from ssgovern.sdk.calls.governor import governor_of

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
CARRIED = {
    "traceparent": f"00-{TRACE}-00f067aa0ba902b7-01",
    "baggage": "a=1,ssg.lane=gray",
    "ssg-caller": "web",
    "ssg-timeout": "50000",
    "tx_xid": XID,
}
ONE_AT_A_TIME = "{concurrency: 1, answer: {status: 429, body: full}}"
Registry = ssgovern.blocking.Registry


@pytest.fixture
def stock(registry: Registry, service: str) -> Iterator[HttpCallee]:
    """The service `SERVICE-stock`, which handlers call."""
    callee = HttpCallee("stock", 200)
    registry.register(f"{service}-stock", host="127.0.0.1", port=callee.port)
    yield callee
    callee.stop()


@pytest.fixture(autouse=True)
def _default_governor() -> Iterator[None]:
    yield
    governor_of().close()
    governor_of().counts.drain()


def limit(registry: Registry, service: str, rules: str) -> None:
    publish_rules(registry, f"kind: limit\nservice: {service}\nrules: [{rules}]")


def counted(governor: Any) -> set[tuple[str, int]]:
    return {
        (series.route, series.status_class)
        for series in governor.counts.drain()
        if series.side == 2
    }


def in_use(governor: Any) -> int:
    return sum(usage.in_use or 0 for usage in governor.state().limits)


def over(app: Any) -> httpx.AsyncClient:
    transport = httpx.ASGITransport(app, raise_app_exceptions=False)
    return httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1")


def assert_carried(stock: HttpCallee, service: str, paths: set[str], unbound: set[str]) -> None:
    """Calls at `paths` kept the context, and all but the `unbound` ones the deadline."""
    assert {observation.path[1:] for observation in stock.seen} == paths
    for seen in stock.seen:
        headers = seen.headers
        assert (headers["traceparent"][3:35], headers["ssg-caller"]) == (TRACE, service), seen
        assert (headers["baggage"], headers["tx_xid"]) == ("ssg.lane=gray,a=1", XID), seen
        assert ("ssg-timeout" not in headers) == (seen.path[1:] in unbound), seen
        assert int(headers.get("ssg-timeout", 0)) < 50000


def test_the_context_reaches_every_kind_of_work(
    rules_node: Any, service: str, stock: HttpCallee
) -> None:
    """With the two lines alone, calls from tasks, threads, streams and sockets keep the context."""
    http, blocking = ssgovern.httpx.client(), ssgovern.requests.session()
    url, api = f"http://{service}-stock/", FastAPI()

    @api.get("/async")
    async def handler(background: BackgroundTasks) -> StreamingResponse:
        await asyncio.create_task(http.get(url + "task"))
        await asyncio.to_thread(blocking.get, url + "to_thread")
        carried = ssgovern.carry(blocking.get)
        await asyncio.get_running_loop().run_in_executor(None, carried, url + "executor")
        thread = threading.Thread(target=carried, args=(url + "thread",))
        thread.start()
        await asyncio.to_thread(thread.join)
        background.add_task(http.get, url + "background")

        async def chunks() -> AsyncIterator[bytes]:
            yield (await http.get(url + "first")).content
            yield (await http.get(url + "later")).content

        return StreamingResponse(chunks())

    @api.get("/sync")
    def in_thread() -> StreamingResponse:
        blocking.get(url + "def")
        return StreamingResponse(blocking.get(url + path).content for path in ["generator"])

    @api.websocket("/socket")
    async def socket(websocket: WebSocket) -> None:
        await websocket.accept()
        await http.get(url + "websocket")

    app = ssgovern.asgi.govern(api, service=service, port=1, addresses=rules_node.address)

    async def program() -> None:
        async with over(app) as client, http:
            assert (await client.get("/async", headers=CARRIED)).text == "stockstock"
            assert (await client.get("/sync", headers=CARRIED)).text == "stock"
            assert await handshake(app) == ["websocket.accept"]
            assert (ssgovern.current_lane(), ssgovern.time_left()) == ("", None)

    with blocking:
        asyncio.run(program())
    bound = {"task", "to_thread", "executor", "thread", "def"}
    unbound = {"first", "later", "generator", "background", "websocket"}
    assert_carried(stock, service, bound | unbound, unbound)
    assert counted(governor_of()) == {("/async", 2), ("/sync", 2), ("/socket", 1)}


async def handshake(app: Any, **more: Any) -> list[str]:
    sent = []

    async def receive() -> Any:
        return {"type": "websocket.connect"}

    async def send(message: Any) -> None:
        sent.append(message["type"])

    headers = [(name.encode(), value.encode()) for name, value in CARRIED.items()]
    scope = {"type": "websocket", "path": "/socket", "headers": headers, "query_string": b""}
    await app({**scope, **more}, receive, send)
    return sent


@pytest.mark.parametrize(
    ("ending", "has_failed"),
    [("raises", True), ("1011", True), ("1000", False), ("dropped", False), ("unsent", False)],
)
def test_a_websocket_fails_only_by_the_servers_fault(
    rules_node: Any, service: str, ending: str, has_failed: bool
) -> None:
    """A client that drops off causes an exception in the handler too."""
    api = FastAPI()

    @api.websocket("/socket")
    async def socket(websocket: WebSocket) -> None:
        await websocket.accept()
        await websocket.send_text(await websocket.receive_text())
        if ending == "raises":
            raise RuntimeError
        await websocket.close(int(ending))

    second = "disconnect" if ending == "dropped" else "receive"
    events = [
        {"type": f"websocket.{kind}", "text": "", "code": 1006} for kind in (second, "connect")
    ]

    async def receive() -> Any:
        return events.pop()

    async def send(message: Any) -> None:
        if ending == "unsent" and message["type"] == "websocket.send":
            raise ConnectionResetError

    async def program() -> None:
        async with ssgovern.connect(rules_node.address) as own:
            app = ssgovern.asgi.govern(api, own, service=service, port=1)
            scope = {"type": "websocket", "path": "/socket", "headers": [], "query_string": b""}
            with suppress(RuntimeError, WebSocketDisconnect):
                await app(scope, receive, send)
            failed = {("/socket", 5)} if has_failed else set()
            assert counted(governor_of(own)) == {("/socket", 1)} | failed

    asyncio.run(program())


def test_asgi_limits_hold_and_places_come_back(
    rules_node: Any, registry: Registry, service: str
) -> None:
    """A full service answers as its rule says; cancelled and failing requests free their place."""
    limit(registry, service, ONE_AT_A_TIME)
    api = FastAPI()

    @api.get("/hang")
    async def hang() -> None:
        await asyncio.Event().wait()

    @api.get("/fail")
    async def fail() -> None:
        raise RuntimeError

    async def program() -> None:
        async with ssgovern.connect(rules_node.address) as own:
            app = ssgovern.asgi.govern(api, own, service=service, port=1)
            governor = governor_of(own)
            governor.guard(service)
            await until(lambda: bool(governor.state().limits))
            client = over(app)
            hanging = asyncio.create_task(client.get("/hang"))
            await until(lambda: in_use(governor) == 1)
            refused = await client.get("/fail")
            assert (refused.status_code, refused.text) == (429, "full")
            assert await handshake(app) == ["websocket.close"]
            denial = await handshake(app, extensions={"websocket.http.response": {}})
            assert denial == ["websocket.http.response.start", "websocket.http.response.body"]
            hanging.cancel()
            await until(hanging.done)
            assert (await client.get("/fail")).status_code == 500
            assert in_use(governor) == 0
            assert counted(governor) == {("/hang", 8), ("/fail", 6), ("/socket", 6), ("/fail", 5)}

    asyncio.run(program())


def test_counts_use_route_templates(rules_node: Any, service: str) -> None:
    """Routers and mounts are counted by their whole template, and unknown paths under one name."""
    api, router = FastAPI(), APIRouter(prefix="/users")
    router.get("/{name}")(lambda name: name)
    api.include_router(router, prefix="/api")
    inner = Mount("/{shop}", routes=[Route("/items/{item}", lambda _: Response())])
    api.mount("/shops", Starlette(routes=[inner]))
    app = ssgovern.asgi.govern(api, service=service, port=1, addresses=rules_node.address)

    async def program() -> None:
        for path in ("/api/users/ann", "/api/users/bob", "/shops/acme/items/tea", "/wp-admin"):
            await over(app).get(path)

    asyncio.run(program())
    assert counted(governor_of()) == {
        ("/api/users/{name}", 2),
        ("/shops/{shop}/items/{item}", 2),
        ("{other}", 4),
    }


def test_wsgi_applies_limits_context_and_counts(
    registry: Registry, service: str, stock: HttpCallee
) -> None:
    """A Flask view and its generator keep the context, and hold their place until the body ends."""
    limit(registry, service, ONE_AT_A_TIME)
    http, url = ssgovern.httpx.blocking_client(registry), f"http://{service}-stock/"
    app = flask.Flask(__name__)

    @app.get("/users/<name>")
    def user(name: str) -> Any:
        with ThreadPoolExecutor(1) as pool:
            pool.submit(ssgovern.carry(http.get), url + "executor")
        return (http.get(url + path).content for path in ("first", "later"))

    app.wsgi_app = ssgovern.wsgi.govern(app.wsgi_app, registry, service=service)
    governor = governor_of(registry)
    governor.guard(service)
    wait_until(lambda: bool(governor.state().limits))
    client = app.test_client()
    with http, client.get("/users/ann", headers=CARRIED) as streaming:
        assert ssgovern.current_lane() == ""
        refused = client.get("/full")
        assert (refused.status_code, refused.text) == (429, "full")
        assert streaming.text == "stockstock"
    client.get("/wp-admin").close()
    assert_carried(stock, service, {"executor", "first", "later"}, {"later"})
    assert in_use(governor) == 0
    assert counted(governor) == {("/users/<name>", 2), ("/full", 6), ("{other}", 4)}


def lane_now() -> bytes:
    assert 0.0 < ssgovern.time_left() <= 51.0
    return ssgovern.current_lane().encode()


def blocking_handlers(returned: list[bytes]) -> dict[str, Any]:
    def chat(messages: Iterator[bytes], context: Any) -> Iterator[bytes]:
        for message in messages:
            yield message + lane_now()

    def missing(request: bytes, context: Any) -> None:
        context.abort(grpc.StatusCode.NOT_FOUND, "no")
        returned.append(request)

    return {
        "Get": grpc.unary_unary_rpc_method_handler(lambda request, context: lane_now()),
        "Missing": grpc.unary_unary_rpc_method_handler(missing),
        "Chat": grpc.stream_stream_rpc_method_handler(chat),
    }


def asynchronous_handlers() -> dict[str, Any]:
    async def get(request: bytes, context: Any) -> bytes:
        return lane_now()

    async def chat(messages: AsyncIterator[bytes], context: Any) -> AsyncIterator[bytes]:
        async for message in messages:
            yield message + lane_now()

    async def missing(request: bytes, context: Any) -> None:
        await context.abort(grpc.StatusCode.NOT_FOUND, "no")

    return {
        "Get": grpc.unary_unary_rpc_method_handler(get),
        "Missing": grpc.unary_unary_rpc_method_handler(missing),
        "Chat": grpc.stream_stream_rpc_method_handler(chat),
    }


@pytest.mark.parametrize("style", ["aio", "aio with threads", "blocking"])
def test_grpc_servers_apply_limits_context_and_counts(
    registry: Registry, service: str, style: str
) -> None:
    """Handlers of every style see lane and deadline; an open stream holds its place."""
    limit(registry, service, ONE_AT_A_TIME)
    governor = governor_of(registry)
    governor.guard(service)
    wait_until(lambda: bool(governor.state().limits))
    returned: list[bytes] = []
    handlers = asynchronous_handlers() if style == "aio" else blocking_handlers(returned)
    generic = [grpc.method_handlers_generic_handler("shop.Orders", handlers)]

    async def talk(channel: grpc.aio.Channel) -> None:
        get = channel.unary_unary("/shop.Orders/Get")
        assert await get(b"", timeout=50.0) == b"gray"
        # A status can reach the client before its handler has ended and freed the only place.
        await until(lambda: in_use(governor) == 0)
        missing = channel.unary_unary("/shop.Orders/Missing")(b"")
        assert await missing.code() is grpc.StatusCode.NOT_FOUND
        await until(lambda: in_use(governor) == 0)
        for is_cancelled in (False, True):
            chat = channel.stream_stream("/shop.Orders/Chat")(timeout=50.0)
            await chat.write(b"a-")
            assert await chat.read() == b"a-gray"
            with pytest.raises(grpc.aio.AioRpcError, match=r"RESOURCE_EXHAUSTED(.|\n)*full"):
                await get(b"", timeout=50.0)
            if is_cancelled:
                assert chat.cancel()
                assert await chat.code() is grpc.StatusCode.CANCELLED
            else:
                await chat.done_writing()
                assert await chat.code() is grpc.StatusCode.OK
            await until(lambda: in_use(governor) == 0)

    async def program(threads: ThreadPoolExecutor) -> None:
        if style == "blocking":
            gate = ssgovern.grpc.blocking_interceptor(registry, service=service)
            server = grpc.server(threads, generic, [gate])
        else:
            gate = ssgovern.grpc.interceptor(registry, service=service)
            server = grpc.aio.server(threads, generic, [gate])
        registry.register(service, host="127.0.0.1", port=server.add_insecure_port("127.0.0.1:0"))
        await (server.start() or asyncio.sleep(0))
        try:
            async with ssgovern.grpc.channel(service, registry) as channel:
                with ssgovern.lane("gray"):
                    await talk(channel)
        finally:
            stopping = server.stop(None)
            await (asyncio.to_thread(stopping.wait) if style == "blocking" else stopping)
            await until(lambda: len(asyncio.all_tasks()) == 1)

    with ThreadPoolExecutor(4) as threads:
        asyncio.run(program(threads))
    # The library's thread runs until its last object is collected.
    gc.collect()
    expected = {("Get", 2), ("Get", 6), ("Chat", 2)}
    # In a thread of an asynchronous server, the library does not reveal the code of an abort,
    # and its older versions do not even raise.
    aborted = 2 if returned else 5
    expected.add(("Missing", aborted if style == "aio with threads" else 4))
    found = {(route.rpartition("/")[2], status) for route, status in counted(governor)}
    assert expected <= found, found


@pytest.mark.parametrize("is_opened_before", [False, True])
def test_a_given_registry_registers_and_is_left_as_found(
    rules_node: Any, registry: Registry, service: str, is_opened_before: bool
) -> None:
    """`govern` registers through the program's registry, and closes it only if it opened it."""

    async def program(port: int) -> None:
        own = ssgovern.connect(rules_node.address)
        if is_opened_before:
            await own.open()
        app = ssgovern.asgi.govern(FastAPI(), own, service=service, port=port)
        events, answers = asyncio.Queue[Any](), asyncio.Queue[Any]()
        lifespan = asyncio.create_task(app({"type": "lifespan"}, events.get, answers.put))
        with registry.subscribe(service) as listed:
            await events.put({"type": "lifespan.startup"})
            await until(lambda: len(listed.instances) == 1)
            await events.put({"type": "lifespan.shutdown"})
            await lifespan
            await until(lambda: not listed.instances)
        assert own.is_open is is_opened_before
        await own.close()

    with create_server(("127.0.0.1", 0)) as listening:
        asyncio.run(program(listening.getsockname()[1]))


def test_a_forked_child_makes_its_own_connections(
    rules_node: Any, service: str, stock: HttpCallee
) -> None:
    """A module-level client that was used before a fork works in the child and in the parent."""
    program = f"""
import os, ssgovern
http = ssgovern.httpx.blocking_client()
def local_port():
    response = http.get("http://{service}-stock/")
    return response.extensions["network_stream"].get_extra_info("client_addr")[1]
before = local_port()
if os.fork() == 0:
    os._exit(0 if local_port() != before else 1)
assert (os.wait()[1], local_port()) == (0, before)
"""
    environ = {**os.environ, "SS_GOVERN_SERVER": rules_node.address}
    subprocess.run([sys.executable, "-c", program], env=environ, check=True, timeout=120)
    assert len(stock.seen) == 3
