"""Every governed client behaves the same: one suite over httpx, aiohttp, requests and gRPC."""

from __future__ import annotations

import asyncio
import functools
import gc
import json
import socket
import ssl
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import grpc
import pytest
from support.callees import FACES, HttpCallee, RpcCallee, Scene, publish_rules
from support.certificates import Papers, node_certificate
from support.ports import free_port
from support.transacting import XID
from support.waiting import wait_until

import ssgovern
from ssgovern.sdk.calls.call import FAIR_ATTEMPT_S
from ssgovern.sdk.calls.context import CURRENT, CallContext, monotonic_s
from ssgovern.sdk.calls.governor import governor_of
from ssgovern.sdk.hooks.rpc import blocking_channel
from ssgovern.sdk.transactions.context import inside

HTTP = [name for name in FACES if "grpc" not in name]
ASYNCHRONOUS = ["httpx", "httpx2", "aiohttp", "grpc"]
IN_TURN = "balance: {by: round-robin}"
BULKHEAD = "{at: caller, concurrency: 1, answer: {status: 429, body: full}}"


@pytest.fixture(params=FACES)
def scene(
    request: pytest.FixtureRequest, registry: ssgovern.blocking.Registry, service: str
) -> Iterator[Scene]:
    scene = Scene(registry, service, FACES[request.param](registry))
    yield scene
    scene.close()
    if request.param == "grpc":
        # The library's thread runs until its last object is collected.
        gc.collect()


def only(names: list[str]) -> Any:
    return pytest.mark.parametrize("scene", names, indirect=True)


def test_calls_are_spread_routed_and_counted(scene: Scene) -> None:
    """Calls reach all instances, obey a route, carry the context, and are counted."""
    old, new = scene.callee("v1"), scene.callee("v2")
    scene.rules(call=f"{{{IN_TURN}}}", route="{match: {headers: {x-user: qa}}, to: {version: v2}}")
    scene.governor.identify("web")
    assert Counter(scene.call()[1] for _ in range(4)) == {b"v1": 2, b"v2": 2}
    with ssgovern.lane("gray"), inside(XID):
        for _ in range(3):
            assert scene.call("/post", {"x-user": "qa", "ssg-caller": "x"}, b"17") == (200, b"v2")

    seen = new.seen[-1]
    assert (seen.path, seen.body, seen.headers["x-user"]) == ("/post", b"17", "qa")
    assert (seen.headers["ssg-caller"], seen.headers["baggage"]) == ("web", "ssg.lane=gray")
    assert len(seen.headers["traceparent"]) == 55
    assert scene.face.is_rpc or seen.headers["host"] == scene.service
    assert seen.headers["tx_xid"] == seen.headers["tx-xid"] == XID
    assert not {"baggage", "tx_xid"} & set(old.seen[0].headers)
    counted = scene.governor.counts.drain()
    assert {(series.caller, series.callee, series.status_class) for series in counted} == {
        ("web", scene.service, 2)
    }
    assert sum(series.calls for series in counted) == 7


def test_a_transaction_sees_its_failed_calls(
    scene: Scene, registry: ssgovern.blocking.Registry
) -> None:
    """A service's failure undoes it, and that of a host which gets no xid does not."""
    other, callee = scene.callee("other", 503, is_registered=False), scene.callee("v1")
    scene.rules(call=f"{{{IN_TURN}}}")
    with registry.transaction():
        assert (scene.call()[0], scene.face.call(f"127.0.0.1:{other.port}")[0]) == (200, 503)
    callee.mode = 503
    with pytest.raises(ssgovern.Refused, match="503"), registry.transaction():
        scene.call()
    with registry.transaction(on_failed_call="commit") as xid:
        assert scene.call()[0] == 503
    assert registry.transaction_outcome(xid).committed


@only(HTTP)
def test_a_transaction_commits_after_a_redirect_only_if_it_was_followed(
    scene: Scene, registry: ssgovern.blocking.Registry
) -> None:
    """Some libraries follow a 307 by default, and others return it."""
    callee = scene.callee("v1")
    scene.rules(call=f"{{{IN_TURN}}}")
    with suppress(ssgovern.Refused), registry.transaction() as xid:
        scene.call("/moved", body=b"17")
    assert registry.transaction_outcome(xid).committed == (callee.seen[-1].path == "/post")


def test_other_hosts_are_untouched(scene: Scene) -> None:
    """A host that is no service gets none of our headers and no retry, but is counted."""
    other = scene.callee("other", 503, is_registered=False)
    with ssgovern.lane("gray"), inside(XID):
        assert scene.face.call(f"127.0.0.1:{other.port}") == (503, b"other")
    [seen] = other.seen
    assert not {"traceparent", "baggage", "ssg-caller", "tx_xid", "tx-xid"} & set(seen.headers)
    wait_until(lambda: [series.status_class for series in scene.governor.counts.drain()] == [5])


def test_a_dead_instance_fails_no_call(scene: Scene) -> None:
    """An attempt that cannot connect sends nothing, so even a streamed POST is retried intact."""
    alive = scene.callee("alive")
    scene.register(free_port())
    scene.rules(call=f"{{{IN_TURN}}}")
    for body in (b"ab", b"ab", [b"a", b"b"], [b"a", b"b"]):
        assert scene.call("/post", body=body) == (200, b"alive")
    assert [observation.body for observation in alive.seen] == [b"ab"] * 4


@pytest.mark.parametrize("mode", [503, "reset", "half", "hang"])
def test_a_safe_call_is_repaired(scene: Scene, mode: int | str) -> None:
    """An idempotent call survives an instance that fails, dies within its answer, or hangs."""
    bad, good = scene.callee("bad", mode), scene.callee("good")
    limit = ", attempt-timeout: 300ms" if mode == "hang" else ""
    scene.rules(call=f"{{{IN_TURN}, retry: {{attempts: 4, budget: 100%}}{limit}}}")
    while not any("ssg-attempt" in observation.headers for observation in good.seen):
        assert scene.call(body=b"17") == (200, b"good")
    wait_until(lambda: bool(bad.seen))
    assert {observation.body for observation in good.seen} == {b"17"}


@only(HTTP)
def test_a_marked_failure_opens_a_breaker_and_is_not_retried(scene: Scene) -> None:
    """It is returned as it came, and `marked: false` or a list without 500 ignores it."""
    bad = scene.callee("bad", "marked")
    breaker = "{level: service, failure: %s, open-when: {in-a-row: 2}, open-for: 1m}"
    for failure, calls in (("{marked: false}", 4), ("{status: [503]}", 4), ("{}", 2)):
        scene.rules(breaker=breaker % failure)
        assert [scene.call() for _ in range(calls)] == [(200, b"bad")] * calls
    assert len(bad.seen) == 10
    with pytest.raises(scene.face.connection_error):
        scene.call()


@only(HTTP)
def test_a_marked_failure_ejects_its_instance_without_a_rule(scene: Scene) -> None:
    """Five in a row suffice, as for a status 500."""
    bad, _ = scene.callee("bad", "marked"), scene.callee("good")
    assert {scene.call()[0] for _ in range(300)} == {200}
    assert 0 < len(bad.seen) <= 7


@only(HTTP)
def test_a_mark_of_the_last_release_counts_only_where_a_rule_says_so(scene: Scene) -> None:
    """Its starter also marks some mistakes of callers, which must not stop the calls of others."""
    bad = scene.callee("bad", "marked-by-0.9")
    scene.rules(breaker="{level: service, open-when: {in-a-row: 2}, open-for: 1m}")
    assert [scene.call() for _ in range(8)] == [(200, b"bad")] * 8
    breaker = "{level: service, failure: {marked: true}, open-when: {in-a-row: 2}, open-for: 1m}"
    scene.rules(call="{retry: {on: [marked], backoff: 0s}}", breaker=breaker)
    assert ([scene.call() for _ in range(2)], len(bad.seen)) == ([(200, b"bad")] * 2, 12)
    with pytest.raises(scene.face.connection_error):
        scene.call()


def test_an_unsafe_call_is_sent_once(scene: Scene) -> None:
    """Neither a POST nor a body that cannot be replayed is sent a second time."""
    callees = scene.callee("a", 503), scene.callee("b", 503)
    assert scene.call("/post", body=b"17")[0] == 503
    assert scene.call("/get", body=[b"1", b"7"])[0] == 503
    assert sum(len(callee.seen) for callee in callees) == 2


def test_a_long_retry_after_prevents_the_retry(scene: Scene) -> None:
    """An instance that asks for an hour's pause is not called again for this call."""
    callee = scene.callee("a", 503)
    callee.retry_after_s = 3600
    assert (scene.call()[0], len(callee.seen)) == (503, 1)


def test_the_callers_traceparent_survives(scene: Scene) -> None:
    """A request's own trace headers arrive unchanged, with their flags."""
    callee = scene.callee("a")
    own = {"traceparent": f"00-{'a' * 32}-{'b' * 16}-03", "tracestate": "shop=1"}
    scene.call(headers=own)
    assert own.items() <= callee.seen[0].headers.items()


@pytest.mark.parametrize("name", FACES)
def test_a_host_with_a_port_can_be_a_service(
    name: str, registry: ssgovern.blocking.Registry, service: str
) -> None:
    """`services` maps `host:port` to instances at other ports, and `Host` stays as written."""
    scene = Scene(registry, service, FACES[name](registry, services={"shop:8000": service}))
    try:
        callee = scene.callee("a")
        assert scene.face.call("shop:8000") == (200, b"a")
        assert scene.face.is_rpc or callee.seen[0].headers["host"] == "shop:8000"
    finally:
        scene.close()
        gc.collect()


@pytest.mark.parametrize("name", FACES)
def test_an_outside_host_obeys_rules_on_the_ordinary_path(
    name: str, registry: ssgovern.blocking.Registry, service: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its calls use the proxy and carry none of our headers, but are retried, limited and cut."""
    proxy = (RpcCallee if "grpc" in name else HttpCallee)("proxy", 503)
    address = f"127.0.0.1:{proxy.port}"
    if "grpc" in name:
        # gRPC has a resolver of its own, which must not be asked.
        library = grpc.aio if name == "grpc" else grpc
        dial = library.insecure_channel
        monkeypatch.setattr(library, "insecure_channel", lambda _, *a, **k: dial(address, *a, **k))
    else:
        monkeypatch.setenv("http_proxy", f"http://{address}")
    trusting = {"trust_env": True} if name == "aiohttp" else {}
    scene = Scene(registry, f"{service}.example", FACES[name](registry, **trusting))
    scene.callees.append(proxy)
    try:
        calls = "{match: {path: /post}, timeout: 100ms}, {retry: {attempts: 2}}"
        scene.rules(call=calls, limit=BULKHEAD)
        with ssgovern.lane("gray"):
            assert (scene.call()[0], len(proxy.seen)) == (503, 2)
        assert not {"traceparent", "baggage", "ssg-attempt"} & set(proxy.seen[1].headers)
        assert scene.face.is_rpc or proxy.seen[1].path == f"http://{scene.service}/get"
        proxy.mode = "hang"
        with pytest.raises(scene.face.timeout_error):
            scene.call("/post")
        proxy.mode = 200
        read, close = scene.face.stream(scene.service)
        assert (read(), scene.call()) == (b"a", (429, b"full"))
        close()
        del read, close
    finally:
        scene.close()
        gc.collect()


@only([*ASYNCHRONOUS, "grpc-blocking"])
def test_cancellations_eject_a_hung_instance(scene: Scene) -> None:
    """A caller that stops waiting for a hung instance has the effect of a time-out."""
    callees, face = (scene.callee("a", "hang"), scene.callee("b", "hang")), scene.face
    scene.rules(breaker="{open-when: {in-a-row: 1}}")
    if face.loop is None:
        cancel = face.channel(scene.service).unary_unary("/get").future(b"").cancel
    else:
        request = face.request(scene.service, "/get", {}, None, None)
        task = face.loop.call_sync(lambda: asyncio.create_task(request))
        cancel = functools.partial(face.loop.call_sync, task.cancel)
    wait_until(lambda: any(callee.seen for callee in callees))
    threading.Timer(2 * FAIR_ATTEMPT_S, cancel).start()
    wait_until(lambda: len(scene.governor.state().ejected) == 1)


@only(HTTP)
def test_the_library_adds_no_attempts(scene: Scene) -> None:
    """A reset is retried as often as the rule says, and then raises the library's error."""
    callee = scene.callee("a")
    scene.call()
    callee.mode = "reset"
    with pytest.raises(scene.face.connection_error):
        scene.call()
    assert len(callee.seen) == 1 + 2


def test_errors_are_the_librarys(scene: Scene) -> None:
    """A failure to connect and a rule's refusal raise the library's own connection error."""
    scene.register(free_port(), "v1")
    scene.rules(route="{match: {path: /post}, to: {version: v9}, otherwise: fail}")
    with pytest.raises(scene.face.connection_error):
        scene.call()
    with pytest.raises(scene.face.connection_error, match="otherwise: fail") as raised:
        scene.call("/post")
    assert isinstance(raised.value.__cause__, ssgovern.NoInstanceError)


def test_the_shorter_timeout_ends_a_call(scene: Scene) -> None:
    """A rule's time-out and the caller's own both raise the library's time-out error."""
    callee = scene.callee("a", "hang")
    scene.rules(call="{match: {path: /post}, timeout: 200ms}, {timeout: 50s}")
    for path, timeout in (("/post", 50.0), ("/get", 0.2)):
        with pytest.raises((scene.face.timeout_error, scene.face.connection_error)) as raised:
            scene.call(path, timeout=timeout)
        assert isinstance(raised.value, scene.face.timeout_error) or not callee.seen
    for seen in callee.seen:
        assert seen.path != "/post" or int(seen.headers["ssg-timeout"]) <= 200


@pytest.mark.parametrize("scene", ["httpx-blocking"], indirect=True)
def test_only_a_rule_lengthens_the_default_of_httpx(scene: Scene) -> None:
    """A long `ssg-timeout` of the served request leaves httpx's 5 s in force; a rule does not."""
    scene.callee("a")
    scene.rules(call="{match: {path: /ruled}, timeout: 50s}")
    read_s: list[float] = []

    def trace(event: str, details: dict[str, Any]) -> None:
        if event == "http11.receive_response_headers.started":
            read_s.append(details["request"].extensions["timeout"].get("read"))

    token = CURRENT.set(CallContext(None, {"ssg-timeout": "999999999"}, monotonic_s(), 1))
    try:
        for path in ("/get", "/ruled"):
            scene.face.client.get(f"http://{scene.service}{path}", extensions={"trace": trace})
    finally:
        CURRENT.reset(token)
    assert read_s[0] == 5.0 < read_s[1]


@pytest.mark.parametrize("scene", ["httpx", "httpx2"], indirect=True)
def test_no_cancellation_uses_up_a_connection(scene: Scene) -> None:
    """After a cancellation at any turn of the loop, a pool of one connection still serves."""
    scene.callee("a")
    scene.rules(call="{connections: {max: 1}}")
    client, url = scene.face.client, f"http://{scene.service}/get"

    async def cancel_after(turns: int, event: str) -> None:
        async def trace(name: str, _details: object) -> None:
            if name == event:
                count_down(turns)

        def count_down(left: int) -> None:
            if left:
                asyncio.get_running_loop().call_soon(count_down, left - 1)
            else:
                task.cancel()

        task = asyncio.create_task(client.get(url, extensions={"trace": trace}))
        await asyncio.wait([task])
        assert task.cancelled() or task.result().text == "a"

    for event in ("connection.connect_tcp.complete", "http11.receive_response_body.complete"):
        for turns in range(3):
            scene.face.run(cancel_after(turns, event))
            # The server closes this connection, so that the next call must make a new one.
            assert scene.call(headers={"connection": "close"}) == (200, b"a")


def test_switches_answer_instead(scene: Scene) -> None:
    """A switch gives its answer, or the result of the fallback that it names."""
    callee = scene.callee("a")
    scene.rules(
        switch="{name: a, on: true, match: {path: /post}, answer: {status: 403, body: closed}},"
        "{name: b, on: true, fallback: cheapest}"
    )

    @ssgovern.fallback("cheapest")
    def cheapest(request: Any) -> Any:
        plan = {"user": request.header("x-user")}
        return json.dumps(plan).encode() if request.rpc and scene.face.is_rpc else plan

    assert scene.call("/post") == (403, b"closed")
    status, body = scene.call(headers={"x-user": "7"})
    assert (status, json.loads(body)) == (200, {"user": "7"})
    assert not callee.seen


def test_a_mirror_gets_a_copy(scene: Scene) -> None:
    """A mirror receives the whole request, and its hanging does not delay the call."""
    _, mirror = scene.callee("v1"), scene.callee("v2", "hang")
    scene.rules(route="{to: {version: v1}, mirror: {to: {version: v2}}}")
    with inside(XID):
        assert scene.call("/post", {"x-user": "7"}, b"17") == (200, b"v1")
    wait_until(lambda: bool(mirror.seen))
    [seen] = mirror.seen
    assert not {"tx_xid", "tx-xid"} & set(seen.headers)
    assert (seen.body, seen.headers["x-user"], seen.headers["ssg-mirror"]) == (b"17", "7", "1")


@pytest.mark.parametrize("ending", ["read", "closed"])
def test_a_stream_holds_its_place_until_it_ends(scene: Scene, ending: str) -> None:
    """A streamed answer fills a bulkhead until it is read or closed, and outlives the time-out."""
    callee = scene.callee("a")
    scene.rules(limit=BULKHEAD, call="{match: {path: /stream}, timeout: 500ms}")
    scene.call()
    read = None
    while read is None:
        # A loaded machine may need more than the rule allows for the head alone.
        with suppress(scene.face.timeout_error):
            read, close = scene.face.stream(scene.service)
    assert read() == b"a"
    assert scene.call() == (429, b"full")
    if ending == "read":
        threading.Timer(0.6, callee.go.set).start()
        assert (read(), read()) == (b"b", b"")
    else:
        close()
    wait_until(lambda: scene.in_flight() == 0)
    assert scene.call() == (200, b"a")
    close()


@only(["httpx-blocking", "requests", "grpc", "grpc-blocking"])
def test_a_forgotten_stream_frees_its_place(scene: Scene) -> None:
    """A response that is dropped without being closed does not fill a bulkhead for ever."""
    scene.callee("a")
    scene.rules(limit=BULKHEAD)
    read, close = scene.face.stream(scene.service)
    assert (read(), scene.in_flight()) == (b"a", 1)
    del read, close
    gc.collect()
    wait_until(lambda: scene.in_flight() == 0)


@only(ASYNCHRONOUS)
def test_a_cancelled_call_frees_its_place(scene: Scene) -> None:
    """Cancelling a call in flight, or one that waits for a place, leaves nothing taken."""
    callee = scene.callee("a", "hang")
    scene.rules(limit="{at: caller, concurrency: 1, wait: 50s}")
    face = scene.face

    def start() -> asyncio.Task[Any]:
        return asyncio.create_task(face.request(scene.service, "/get", {}, None, None))

    first = face.loop.call_sync(start)
    wait_until(lambda: bool(callee.seen))
    second = face.loop.call_sync(start)
    wait_until(lambda: scene.governor.state().limits[0].waiting == 1)
    for task in (second, first):
        face.loop.call_sync(task.cancel)
        wait_until(task.cancelled)
    wait_until(lambda: scene.in_flight() == 0)
    callee.mode = 200
    assert scene.call() == (200, b"a")
    assert len(callee.seen) == 2


@only([name for name in HTTP if name != "aiohttp"])
def test_the_pool_of_a_removed_instance_closes(scene: Scene) -> None:
    """A removed instance finishes its stream, and its connections close without a further call."""
    old = scene.callee("old")
    read, close = scene.face.stream(scene.service)
    assert (read(), scene.call()) == (b"a", (200, b"old"))
    scene.callee("new")
    old.registration.deregister(wait=True)
    old.go.set()
    assert (read(), read()) == (b"b", b"")
    close()
    del read, close
    wait_until(lambda: not old.connections)
    assert scene.call() == (200, b"new")


@only(HTTP)
def test_a_broken_stream_raises_and_is_not_retried(scene: Scene) -> None:
    """Once the caller has bytes of an answer, a failure is the caller's to handle."""
    callee = scene.callee("a", "half")
    scene.rules(limit=BULKHEAD)
    read, close = scene.face.stream(scene.service)
    assert read() == b"a"
    callee.go.set()
    with pytest.raises(scene.face.connection_error):
        read()
    close()
    assert (len(callee.seen), scene.in_flight()) == (1, 0)


@only(HTTP)
def test_rules_see_query_and_cookies(scene: Scene) -> None:
    """Matches read the decoded path, the query and cookies; the request is sent unchanged."""
    callee = scene.callee("a")
    match = "{path: /ä, query: {q: a b}, cookies: {uid: '7'}}"
    scene.rules(switch=f"{{name: a, on: true, match: {match}, answer: {{status: 418}}}}")
    assert scene.call("/%C3%A4?x=1&q=a+b", {"Cookie": "a=1; uid=7"})[0] == 418
    assert scene.call("/%C3%A4?x=1&q=a+b", {"Cookie": "a=1; uid=8"})[0] == 200
    assert callee.seen[0].path == "/%C3%A4?x=1&q=a+b"


@pytest.mark.parametrize("name", HTTP)
def test_services_bypass_the_proxy_and_may_have_aliases(
    name: str, registry: ssgovern.blocking.Registry, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Calls to a service go direct even if the environment names a proxy, under any name."""
    callee, proxy = HttpCallee("direct", 200), HttpCallee("proxy", 200)
    monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{proxy.port}")
    for variable in ("no_proxy", "NO_PROXY"):
        monkeypatch.delenv(variable, raising=False)
    registry.register("Stock", group="SHOP", host="127.0.0.1", port=callee.port)
    trusting = {"trust_env": True} if name == "aiohttp" else {}
    face = FACES[name](registry, services={"stock": "SHOP@@Stock"}, **trusting)
    try:
        assert face.call("stock") == (200, b"direct")
        assert face.call(f"127.0.0.1:{callee.port}") == (200, b"proxy")
    finally:
        face.close()
        callee.stop()
        proxy.stop()


@pytest.mark.parametrize("name", ["httpx", "httpx2-blocking", "aiohttp", "requests"])
def test_tls_verifies_the_services_name(
    name: str, registry: ssgovern.blocking.Registry, service: str, tmp_path: Path
) -> None:
    """An instance's certificate must name the service, not its address; probes use TLS too."""
    papers = Papers(tmp_path)
    papers.replace(node_certificate(hosts=(service, "127.0.0.1")))
    callee = HttpCallee("secure", 200, papers.listening())
    for service_name in (service, f"{service}-other"):
        registry.register(service_name, host="127.0.0.1", port=callee.port)
    trusted = str(papers.ca) if name == "requests" else ssl.create_default_context(cafile=papers.ca)
    face = FACES[name](registry, verify=trusted)
    breaker = "{open-when: {in-a-row: 1}, open-for: 100ms, probe: {http: /well, every: 100ms}}"
    publish_rules(registry, f"kind: breaker\nservice: {service}\nrules: [{breaker}]")
    try:
        assert face.call(f"https://{service}") == (200, b"secure")
        with pytest.raises(face.connection_error, match=r"mismatch|doesn.t match"):
            face.call(f"https://{service}-other")
        callee.mode = 500
        registry.register(service, host="127.0.0.1", port=callee.port, instance_id="twin")
        wait_until(lambda: len(governor_of(registry).target(service).instances) == 2)
        assert face.call(f"https://{service}")[0] == 500
        callee.mode = 200
        wait_until(lambda: any(observation.path == "/well" for observation in callee.seen))
        wait_until(lambda: not governor_of(registry).state().ejected)
    finally:
        face.close()
        callee.stop()


@only(["grpc-blocking"])
def test_grpc_futures_are_governed_and_can_be_cancelled(scene: Scene) -> None:
    """`future` and `with_call` behave as the library's, and a cancellation frees the place."""
    callee = scene.callee("a")
    scene.rules(limit=BULKHEAD)
    channel = scene.face.channel(scene.service)
    grpc.channel_ready_future(channel).result(60.0)
    get = channel.unary_unary("/get")
    message, rpc = get.with_call(b"")
    assert (message, rpc.code(), get.future(b"").result()) == (b"a", grpc.StatusCode.OK, b"a")
    callee.mode = "hang"
    future = get.future(b"")
    wait_until(lambda: len(callee.seen) == 3)
    with pytest.raises(grpc.FutureTimeoutError):
        future.result(0.0)
    assert future.cancel()
    with pytest.raises(grpc.FutureCancelledError):
        future.result()
    wait_until(lambda: scene.in_flight() == 0)


@only(["grpc-blocking"])
def test_grpc_futures_have_bounded_threads(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    """A future beyond the bound waits for a thread, at most for its time-out."""
    monkeypatch.setattr(blocking_channel, "FUTURE_THREADS_MAX", 1)
    callee = scene.callee("a", "hang")
    get = scene.face.channel(scene.service).unary_unary("/get")
    first = get.future(b"")
    wait_until(lambda: len(callee.seen) == 1)
    assert get.future(b"", timeout=0.01).code() is grpc.StatusCode.DEADLINE_EXCEEDED
    assert len(callee.seen) == 1
    callee.mode = 200
    first.cancel()
    assert get.future(b"").result() == b"a"


@only(["httpx"])
def test_a_declared_client_is_governed(scene: Scene) -> None:
    """An `Api` retries a POST only if it is declared idempotent, and is counted by its template."""
    scene.service = scene.service.upper()
    callee = scene.callee("a", 503)

    class Orders(ssgovern.Api, service=scene.service):
        @ssgovern.post("/once/{name}", fallback=lambda name: f"no {name}")
        def once(self, name: str) -> str: ...

        @ssgovern.post("/again/{name}", fallback=lambda name: f"no {name}", idempotent=True)
        async def again(self, name: str) -> str: ...

    orders = Orders(scene.registry)
    assert (orders.once("tea"), scene.face.run(orders.again("tea"))) == ("no tea", "no tea")
    scene.face.run(orders.aclose())
    assert [observation.path for observation in callee.seen] == [
        "/once/tea",
        "/again/tea",
        "/again/tea",
    ]
    routes = {series.route for series in scene.governor.counts.drain()}
    assert routes == {"/once/{name}", "/again/{name}"}


def test_large_bodies_arrive_whole(scene: Scene) -> None:
    """Bodies beyond every buffer pass in both directions, twice on one connection."""
    large = "0123456789" * 100_000
    callee = scene.callee(large, is_registered=False)
    scene.register(callee.port)
    for _ in range(2):
        assert scene.call("/post", body=large.encode()) == (200, large.encode())
    assert callee.seen[1].body == large.encode()


@only(HTTP)
def test_a_connection_that_the_server_closed_is_not_used(scene: Scene) -> None:
    """After a server has closed an idle connection, a POST goes out on a new one."""
    callee = scene.callee("a")
    scene.call()
    for connection in list(callee.connections):
        connection.shutdown(socket.SHUT_RDWR)
    wait_until(lambda: not callee.connections)
    assert scene.call("/post", body=b"17") == (200, b"a")
