"""A governed client honours the arguments and options of its library."""

from __future__ import annotations

import gc
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from pathlib import Path
from typing import Any

import aiohttp
import grpc
import httpx
import pytest
import requests
from requests.adapters import BaseAdapter, HTTPAdapter
from support.callees import FACES, HttpCallee, Scene
from support.certificates import Papers, node_certificate
from support.ports import free_port
from support.waiting import wait_until
from urllib3.util import Retry

import ssgovern

HTTPX = ["httpx", "httpx-blocking", "httpx2", "httpx2-blocking"]
GRPC = ["grpc", "grpc-blocking"]


@pytest.fixture
def scene(registry: ssgovern.blocking.Registry, service: str) -> Iterator[Scene]:
    scene = Scene(registry, service, FACES["requests"](registry))
    yield scene
    scene.close()
    if scene.face.is_rpc:
        # The library's thread runs until its last object is collected.
        gc.collect()


def library_of(name: str) -> tuple[Any, Any]:
    """Return httpx or httpx2, and the class of network transports that suits this client."""
    library = import_module(name.removesuffix("-blocking"))
    return library, library.HTTPTransport if "blocking" in name else library.AsyncHTTPTransport


def secure_callee(scene: Scene, folder: Path) -> tuple[HttpCallee, Papers]:
    papers = Papers(folder)
    papers.replace(node_certificate(hosts=(scene.service, "127.0.0.1")))
    callee = HttpCallee("secure", 200, papers.listening())
    scene.callees.append(callee)
    scene.register(callee.port)
    return callee, papers


# --- httpx ---------------------------------------------------------------------------------


@pytest.mark.parametrize("name", HTTPX)
@pytest.mark.parametrize("option", ["transport", "mounts"])
def test_a_mock_transport_gets_the_call(scene: Scene, name: str, option: str) -> None:
    """A mock gets the URL as written and our headers, rules still act, and no instance is used."""
    real, (library, _) = scene.callee("real"), library_of(name)
    scene.rules(switch="{name: a, on: true, match: {path: /off}, answer: {status: 403}}")

    def answer(request: Any) -> Any:
        assert "traceparent" in request.headers
        return library.Response(201, content=f"{request.url} {request.content.decode()}")

    mock = library.MockTransport(answer)
    scene.reopen(name, **{option: mock if option == "transport" else {"http://": mock}})
    assert scene.call("/post", body=b"17") == (201, f"http://{scene.service}/post 17".encode())
    assert scene.call("/off")[0] == 403
    assert not real.seen


def test_an_application_in_the_process_gets_the_call(scene: Scene) -> None:
    """`ASGITransport` serves a declared client's call to a registered service."""
    real = scene.callee("real")

    async def app(scope: Any, _receive: Any, send: Any) -> None:
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": scope["server"][0].encode()})

    class Orders(ssgovern.Api, service=scene.service):
        @ssgovern.delete("/orders/{number}")
        async def cancel(self, number: int) -> str: ...

    orders = Orders(client=scene.reopen("httpx", transport=httpx.ASGITransport(app)))
    assert (scene.face.run(orders.cancel(17)), real.seen) == (scene.service, [])


def test_a_wrapping_transport_reaches_the_instance(scene: Scene, tmp_path: Path) -> None:
    """An unknown transport is entered, is sent to the instance, and verifies the service's name."""
    callee, papers = secure_callee(scene, tmp_path)
    events = []

    class Wrapper(httpx.BaseTransport):
        inner = httpx.HTTPTransport(verify=ssl.create_default_context(cafile=papers.ca))

        def __enter__(self) -> Any:
            events.append("entered")

        def handle_request(self, request: httpx.Request) -> httpx.Response:
            events.append(
                (request.extensions["sni_hostname"], request.extensions["timeout"]["read"])
            )
            return self.inner.handle_request(request)

        def close(self) -> None:
            self.inner.close()

    with scene.reopen("httpx-blocking", transport=Wrapper()) as client:
        response = client.get(f"https://{scene.service}/get")
    assert (response.text, response.url.host) == ("secure", scene.service)
    assert events == ["entered", (scene.service, 5.0)]
    assert callee.seen[0].headers["host"] == scene.service


@pytest.mark.parametrize("name", ["httpx", "httpx2-blocking"])
def test_the_options_of_a_network_transport_apply(scene: Scene, name: str, tmp_path: Path) -> None:
    """Its CA serves calls and probes, and its connections are not shared between TLS names."""
    callee, papers = secure_callee(scene, tmp_path)
    scene.registry.register(f"{scene.service}-other", host="127.0.0.1", port=callee.port)
    scene.registry.register(scene.service, host="127.0.0.1", port=callee.port, instance_id="twin")
    scene.rules(
        breaker="{open-when: {in-a-row: 1}, open-for: 50ms, probe: {http: /well, every: 50ms}}"
    )
    trusting = ssl.create_default_context(cafile=papers.ca)
    scene.reopen(name, transport=library_of(name)[1](verify=trusting))
    assert scene.face.call(f"https://{scene.service}") == (200, b"secure")
    with pytest.raises(scene.face.connection_error, match="mismatch"):
        scene.face.call(f"https://{scene.service}-other")
    callee.mode = 500
    assert scene.face.call(f"https://{scene.service}")[0] == 500
    wait_until(lambda: any(observation.path == "/well" for observation in callee.seen))


@pytest.mark.parametrize("name", HTTPX)
def test_limits_bound_the_connections_to_all_instances(scene: Scene, name: str) -> None:
    """While a stream holds the only connection, a call finds none, and blames no instance."""
    callees, (library, _) = (scene.callee("a"), scene.callee("b")), library_of(name)
    scene.rules(call="{balance: {by: round-robin}}", breaker="{open-when: {in-a-row: 1}}")
    scene.reopen(name, limits=library.Limits(max_connections=1))
    _, close = scene.face.stream(scene.service)
    with pytest.raises(library.PoolTimeout):
        scene.call(timeout=0.05)
    close()
    assert sum(len(callee.seen) for callee in callees) == 1
    assert not scene.governor.state().ejected
    assert scene.call()[0] == 200


def test_a_mounted_proxy_serves_only_other_hosts(scene: Scene) -> None:
    """httpx's way to choose a proxy by scheme does not lead calls to services through it."""
    callee, proxy = scene.callee("direct"), scene.callee("proxy", is_registered=False)
    mounted = httpx.HTTPTransport(proxy=httpx.Proxy(f"http://127.0.0.1:{proxy.port}"))
    scene.reopen("httpx-blocking", mounts={"http://": mounted})
    assert scene.call() == (200, b"direct")
    assert scene.face.call(f"127.0.0.1:{callee.port}") == (200, b"proxy")


def test_hooks_and_auth_of_httpx_run_once_a_call(scene: Scene) -> None:
    """Event hooks see the service's URL and the final response; every attempt has the auth."""
    callee, events = scene.callee("a", 503), []
    hooks = {
        "request": [lambda request: events.append(request.url.host)],
        "response": [lambda response: events.append(response.status_code)],
    }
    base_url = f"http://{scene.service}/v1"
    client = scene.reopen("httpx-blocking", event_hooks=hooks, auth=("a", "b"), base_url=base_url)
    client.get("/get")
    assert events == [scene.service, 503]
    assert [
        (observation.path, observation.headers["authorization"]) for observation in callee.seen
    ] == [("/v1/get", "Basic YTpi")] * 2


# --- requests ------------------------------------------------------------------------------


@pytest.mark.parametrize("way", ["mounted", "argument", "assigned"])
def test_the_retries_of_an_adapter_apply(scene: Scene, way: str) -> None:
    """urllib3's `Retry` acts on calls to a service, and our retries do not multiply it."""
    callee, session = scene.callee("a", 503), scene.face.client
    retry = Retry(3, status_forcelist=[503])
    if way == "mounted":
        session.mount("http://", HTTPAdapter(max_retries=retry))
    elif way == "argument":
        session.mount("http://", ssgovern.requests.adapter(scene.registry, max_retries=retry))
    else:
        session.get_adapter("http://").max_retries = retry
    with pytest.raises(requests.exceptions.RetryError):
        scene.call()
    assert ["traceparent" in observation.headers for observation in callee.seen] == [True] * 4


def test_a_mounted_adapter_sends_with_its_own_settings(scene: Scene, tmp_path: Path) -> None:
    """A subclass sees the call as it was made, and its TLS context verifies the instance."""
    _, papers = secure_callee(scene, tmp_path)

    class Trusting(HTTPAdapter):
        last: Any = None

        def init_poolmanager(self, *arguments: Any, **options: Any) -> None:
            context = ssl.create_default_context(cafile=papers.ca)
            super().init_poolmanager(*arguments, ssl_context=context, **options)

        def send(self, request: Any, **options: Any) -> Any:
            self.last = request.url, options["timeout"]
            return super().send(request, **options)

    adapter, url = Trusting(), f"https://{scene.service}/get"
    scene.face.client.mount(f"https://{scene.service}/", adapter)
    assert (scene.face.client.get(url).text, adapter.last) == ("secure", (url, None))


def test_a_blocking_pool_bounds_the_connections(scene: Scene) -> None:
    """With `pool_block`, concurrent calls to an instance share `pool_maxsize` connections."""
    callee = scene.callee("a")
    scene.rules(call="{connections: {idle: 1m}}")
    scene.face.client.mount("http://", HTTPAdapter(pool_maxsize=1, pool_block=True))
    with ThreadPoolExecutor(8) as threads:
        assert set(threads.map(lambda _: scene.call(), range(32))) == {(200, b"a")}
    assert len(callee.connections) == 1


def test_another_kind_of_adapter_gets_the_call(
    scene: Scene, caplog: pytest.LogCaptureFixture
) -> None:
    """An adapter that cannot be pointed at an instance gets the URL as written, with a warning."""
    real = scene.callee("real")

    class Echo(BaseAdapter):
        def send(self, request: Any, **_: Any) -> requests.Response:
            response = requests.Response()
            response.status_code, response._content = 200, request.url.encode()
            return response

        def close(self) -> None:
            return

    scene.face.client.mount("http://", Echo())
    assert (scene.call(), real.seen) == ((200, f"http://{scene.service}/get".encode()), [])
    assert "Echo is not an HTTPAdapter" in caplog.text


# --- aiohttp -------------------------------------------------------------------------------


@pytest.mark.parametrize("count", [0, 1])
def test_the_middlewares_of_one_request_leave_it_governed(scene: Scene, count: int) -> None:
    """They replace the session's middlewares, except ours, and see no header of an attempt."""
    callee, events = scene.callee("a"), []

    async def of_session(request: Any, handler: Any) -> Any:
        events.append("session")
        return await handler(request)

    async def of_request(request: Any, handler: Any) -> Any:
        response = await handler(request)
        events.append((request.url.host, "traceparent" in request.headers))
        return response

    session = scene.reopen("aiohttp", middlewares=[of_session])
    response = scene.face.run(
        session.get(f"http://{scene.service}/get", middlewares=[of_request] * count)
    )
    assert (response.status, events) == (200, [(scene.service, False)] * count)
    assert "traceparent" in callee.seen[0].headers


def test_a_mirror_gets_the_credentials_and_compression_of_aiohttp(scene: Scene) -> None:
    """Credentials in the session and a compressed body reach the mirror as they do the instance."""
    callee, mirror = scene.callee("v1"), scene.callee("v2")
    scene.rules(route="{to: {version: v1}, mirror: {to: {version: v2}}}")
    session = scene.reopen("aiohttp")
    scene.face.run(session.post(f"http://a:b@{scene.service}/post", data=b"17", compress="deflate"))
    wait_until(lambda: bool(mirror.seen))
    [seen], [copy] = callee.seen, mirror.seen
    assert (copy.body, copy.headers["authorization"]) == (seen.body, "Basic YTpi")


def test_trace_configs_of_aiohttp_see_the_service(scene: Scene) -> None:
    """A trace config sees one request, with the service's URL, however many attempts it took."""
    callee, hosts, config = scene.callee("a", 503), [], aiohttp.TraceConfig()

    async def note(_session: Any, _context: Any, event: Any) -> None:
        hosts.append((event.url.host, event.response.url.host))

    config.on_request_end.append(note)
    scene.reopen("aiohttp", trace_configs=[config])
    assert (scene.call()[0], len(callee.seen)) == (503, 2)
    assert hosts == [(scene.service, scene.service)]


# --- gRPC ----------------------------------------------------------------------------------


class Signing(grpc.UnaryUnaryClientInterceptor, grpc.aio.UnaryUnaryClientInterceptor):
    def intercept_unary_unary(self, proceed: Any, details: Any, request: Any) -> Any:
        metadata = grpc.aio.Metadata(*(details.metadata or ()), ("x-user", "7"))
        return proceed(details._replace(metadata=metadata), request)


def test_interceptors_of_a_blocking_channel_run_before_the_rules(scene: Scene) -> None:
    """`grpc.intercept_channel` wraps a governed channel, and routes see what it adds."""
    channel = scene.reopen("grpc-blocking")
    scene.callee("v1"), scene.callee("v2")
    scene.rules(route="{match: {headers: {x-user: '7'}}, to: {version: v2}}, {to: {version: v1}}")
    get = grpc.intercept_channel(channel, Signing()).unary_unary("/get")
    assert (get(b""), get.future(b"").result()) == (b"v2", b"v2")
    assert channel.unary_unary("/get")(b"", 50.0, (), None, False, None) == b"v1"


def test_interceptors_of_an_asynchronous_channel_run(scene: Scene) -> None:
    """`interceptors` act on each attempt."""
    scene.reopen("grpc", interceptors=[Signing()])
    callee = scene.callee("a", 503)
    assert scene.call()[0] == 503
    assert [observation.headers["x-user"] for observation in callee.seen] == ["7", "7"]


@pytest.mark.parametrize("name", GRPC)
@pytest.mark.parametrize("before", ["dead", "gone", "unknown"])
def test_wait_for_ready_waits_for_an_instance(
    scene: Scene, name: str, before: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The RPC outlasts a time without a reachable instance, but not its own time-out."""
    channel, face = scene.reopen(name), scene.face
    # gRPC has a resolver of its own, which must not be asked for the unknown name.
    library, nowhere = grpc.aio if name == "grpc" else grpc, f"127.0.0.1:{free_port()}"
    dial = library.insecure_channel
    monkeypatch.setattr(
        library,
        "insecure_channel",
        lambda target, *a, **k: dial(nowhere if target == scene.service else target, *a, **k),
    )
    registration = None if before == "unknown" else scene.register(free_port())
    with pytest.raises(grpc.RpcError) as raised:
        scene.call()
    assert raised.value.code() is grpc.StatusCode.UNAVAILABLE
    if before == "gone":
        registration.deregister(wait=True)

    def call(timeout_s: float) -> Any:
        get = channel.unary_unary("/get")
        if face.loop is None:
            return get(b"", timeout=timeout_s, wait_for_ready=True)
        return face.run(face.loop.call_sync(lambda: get(b"", timeout_s, wait_for_ready=True)))

    with ThreadPoolExecutor(1) as thread:
        patient = thread.submit(call, 50.0)
        with pytest.raises(grpc.RpcError) as raised:
            call(0.15)
        assert raised.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
        scene.callee("late")
        assert patient.result() == b"late"


@pytest.mark.parametrize("name", GRPC)
def test_channel_options_apply_to_each_instance(scene: Scene, name: str) -> None:
    """A limit on the size of messages holds on the channel to an instance."""
    scene.reopen(name, options=[("grpc.max_receive_message_length", 3)])
    scene.callee("longer")
    with pytest.raises(grpc.RpcError, match="larger than max"):
        scene.call()


def test_grpc_verifies_the_services_name_or_its_override(scene: Scene, tmp_path: Path) -> None:
    """An instance's certificate must name the service, unless an option gives another name."""
    papers = Papers(tmp_path)
    papers.replace(node_certificate(hosts=("other",)))
    echo = grpc.method_handlers_generic_handler(
        "shop", {"Get": grpc.unary_unary_rpc_method_handler(lambda request, _: request)}
    )
    keys = grpc.ssl_server_credentials([(papers.key.read_bytes(), papers.cert.read_bytes())])
    trust = grpc.ssl_channel_credentials(papers.ca.read_bytes())
    with ThreadPoolExecutor(1) as threads:
        server = grpc.server(threads, handlers=[echo])
        scene.register(server.add_secure_port("127.0.0.1:0", keys))
        server.start()
        try:
            scene.reopen("grpc-blocking", credentials=trust)
            with pytest.raises(grpc.RpcError, match="cannot connect"):
                scene.call("/shop/Get")
            override = [("grpc.ssl_target_name_override", "other")]
            scene.reopen("grpc-blocking", credentials=trust, options=override)
            assert scene.call("/shop/Get", body=b"17") == (200, b"17")
        finally:
            server.stop(None).wait()
