"""A revoked token ends every kind of connection. The seconds are reported, and not asserted.

Each case is a generator. It connects with the token and yields; after the revocation, it waits for
the end of its connection.
"""

from __future__ import annotations

import asyncio
import http.client
import json
import select
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path

import grpc
import httpx
import pytest
from kazoo.client import KazooClient
from support.guarded_ports import GuardedPorts, guarded_ports
from support.nacos_clients import payload
from support.ports import free_port
from support.proxies import get, running_site
from support.roles import token_with
from support.telemetry import post_report, report
from support.waiting import wait_until

import ssgovern.blocking
from ssgovern.sdk.telemetry.collectors import find_collectors

Case = Callable[[GuardedPorts, str], Iterator[None]]
_API = "/api/v1/namespaces/default"
_EXPORT = "/opentelemetry.proto.collector.trace.v1.TraceService/Export"


@pytest.fixture(scope="module")
def site() -> Iterator[GuardedPorts]:
    with guarded_ports() as started:
        yield started


def sessions_of(site: GuardedPorts, token: str) -> int:
    listed = json.loads(site.run("access tokens list --json"))
    return sum(entry["sessions"] for entry in listed if entry["id"] in token)


def sdk(site: GuardedPorts, token: str) -> Iterator[None]:
    with ssgovern.blocking.connect(site.node.address, token=token, timeout=60) as registry:
        registry.wait_connected()
        yield
        wait_until(lambda: not registry.connection.connected)


def program(site: GuardedPorts, token: str, *arguments: object) -> Iterator[None]:
    """A program loses its sessions, and says why."""
    command = site.start(*arguments)
    wait_until(lambda: sessions_of(site, token) > 0, command.said)
    yield
    wait_until(lambda: not sessions_of(site, token))
    command.says("revoked").end()


def gateway(site: GuardedPorts, token: str) -> Iterator[None]:
    options = ("--port", free_port(), "--concurrency", 1, "--token", token)
    return program(site, token, "gateway", *options)


def bridge(site: GuardedPorts, token: str) -> Iterator[None]:
    with running_site() as old:
        old.node.kill()
        old.node.arguments += (f"--eureka-port={(port := free_port())}",)
        old.node.start()
        wait_until(lambda: get(port, "/eureka/apps")[0] == 200)
        url = f"http://127.0.0.1:{port}/eureka"
        yield from program(site, token, "migrate", "from-eureka", url, "--token", token)


def site_link(site: GuardedPorts, token: str) -> Iterator[None]:
    (file := site.path / "east.token").write_text(token)
    with running_site() as west:
        link = ("sites", "link", f"east={site.node.address}", f"--site-token-file=east={file}")
        yield from program(site, token, *link, "--name=west", "-s", west.node.address)


def zookeeper(site: GuardedPorts, token: str) -> Iterator[None]:
    login = [("digest", f"any:{token}")]
    client = KazooClient(f"127.0.0.1:{site.ports['zookeeper']}", 30, auth_data=login)
    client.start(60)
    try:
        client.exists("/services")
        lost = threading.Event()
        client.add_listener(lambda _state: lost.set())
        yield
        assert lost.wait(60)
    finally:
        client.stop()
        client.close()


def channel_to(port: int) -> grpc.Channel:
    return grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)])


@contextmanager
def open_stream(*first: bytes) -> Iterator[Iterator[bytes]]:
    """Yield the messages of a stream that is then silent until the block ends."""
    ended = threading.Event()

    def messages() -> Iterator[bytes]:
        yield from first
        ended.wait()

    try:
        yield messages()
    finally:
        ended.set()


def nacos(request: str, site: GuardedPorts, token: str) -> Iterator[None]:
    setup = payload("ConnectionSetupRequest", {"clientVersion": "Nacos-Java-Client:v3.0.3"})
    with channel_to(site.ports["nacos"] + 1000) as channel, open_stream(setup) as messages:
        stream = channel.stream_stream("/BiRequestStream/requestBiStream")(messages)
        asked = payload(request, {"serviceName": "a", "subscribe": True}, token)
        ask = partial(channel.unary_unary("/Request/request"), asked, timeout=60)
        wait_until(lambda: b'"resultCode":200' in ask())
        yield
        with pytest.raises(grpc.RpcError, match="UNAVAILABLE"):
            list(stream)
    closed = f"token {token.split('_')[1]} was revoked"
    wait_until(lambda: closed in site.node.said(), site.node.said)


def waiting(
    port: str,
    path: str,
    site: GuardedPorts,
    token: str,
    body: str | None = None,
    *,
    is_stream: bool = False,
) -> Iterator[None]:
    """A long poll is refused, and a stream ends."""
    headers = {"authorization": f"Bearer {token}", "accessToken": token}
    headers["accept"] = "text/event-stream" if is_stream else "*/*"
    media = "x-www-form-urlencoded" if port == "nacos" else "json"
    headers |= {"Long-Pulling-Timeout": "120000", "content-type": f"application/{media}"}
    with closing(http.client.HTTPConnection("127.0.0.1", site.ports[port], timeout=60)) as client:
        client.request("POST" if body else "GET", path, body, headers)
        if is_stream:
            with client.getresponse() as response:
                assert "event-stream" in response.headers["content-type"], response.read()
                yield
                response.read()
        else:
            assert not select.select([client.sock], [], [], 0.3)[0], client.getresponse().read()
            yield
            with client.getresponse() as response:
                assert response.status in (401, 403)


def as_admin(site: GuardedPorts, port: str, path: str) -> httpx.Response:
    headers = {"authorization": f"Bearer {site.admin}"}
    return httpx.get(site.url(port, path), headers=headers, trust_env=False, timeout=60)


def consul(path: str, site: GuardedPorts, token: str) -> Iterator[None]:
    index = as_admin(site, "consul", path).headers["x-consul-index"]
    return waiting("consul", f"{path}&index={index}&wait=120s", site, token)


def http_poll(site: GuardedPorts, token: str) -> Iterator[None]:
    listed = as_admin(site, "http", path := f"{_API}/services/default/a").json()
    position = f"{listed['epoch']}.{listed['revision']}"
    return waiting("http", f"{path}?after={position}&wait=60s", site, token)


def starter(site: GuardedPorts, token: str) -> Iterator[None]:
    path, asked = f"{_API}/following/default?wait=60s", {"service": "a"}
    body = {"id": "0123456789abcdef", "name": "web", "services": [asked]}
    with httpx.Client(
        headers={"authorization": f"Bearer {token}"}, trust_env=False, timeout=90
    ) as web:
        asked["applied"] = web.post(site.url("http", path), json=body).json()["services"][0]["tag"]
    return waiting("http", path, site, token, json.dumps(body))


def spring_config(versions: dict[str, int], site: GuardedPorts, token: str) -> Iterator[None]:
    watch = {"namespace": "default", "group": "default", "applications": ["a"], "sources": []}
    loaded = [{**watch, "versions": versions}]
    body = json.dumps({"name": "a", "loaded": loaded, "applied": loaded})
    return waiting("spring-config", "/ss-govern/watch", site, token, body)


def eureka(site: GuardedPorts, token: str) -> Iterator[None]:
    with httpx.Client(auth=("any", token), trust_env=False, timeout=60) as client:
        assert client.get(site.url("eureka", "/eureka/apps")).status_code == 200
        yield
        assert client.get(site.url("eureka", "/eureka/apps")).status_code == 401


def telemetry(site: GuardedPorts, own: str, sender: str) -> Iterator[None]:
    """A sender's idle connection and its silent stream end, and its reports are refused."""
    web, otlp, agents = free_port(), free_port(), free_port()
    (file := site.path / "collector.token").write_text(own)
    command = site.start(
        *("telemetry", "--dir", site.path / str(web), "--free-bytes=0", "--token-file", file),
        *("--http-port", web, "--grpc-port", otlp, "--skywalking-port", agents),
    )
    wait_until(lambda: get(web, "/healthz/ready")[0] == 200, command.said)
    with ExitStack() as stack:
        stack.callback(command.end)
        agent, exporter = (stack.enter_context(channel_to(port)) for port in (agents, otlp))
        stream = agent.stream_unary("/skywalking.v3.LogReportService/collect").future(
            stack.enter_context(open_stream()), metadata=[("authentication", sender)]
        )
        exporter.unary_unary(_EXPORT)(b"", 60, [("authorization", f"Bearer {sender}")])
        client = stack.enter_context(httpx.Client(trust_env=False, timeout=60))
        send = partial(post_report, client, f"http://127.0.0.1:{web}", report("a"), sender)
        assert (send(), stream.done(), is_connected(otlp)) == (200, False, True)
        assert is_listed(site, web)
        yield
        assert is_listed(site, web) == (sender != site.admin)
        assert stream.exception(60)
        wait_until(lambda: not is_connected(otlp))
        assert send() == (503 if sender == site.admin else 401)


def is_connected(port: int) -> bool:
    """Whether a server's port has an established connection."""
    rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
    return any(row[1].endswith(f":{port:04X}") and row[3] == "01" for row in rows)


def is_listed(site: GuardedPorts, port: int) -> bool:
    async def ports() -> list[int]:
        async with ssgovern.connect(site.node.address, token=site.admin, timeout=60) as registry:
            return [
                collector.port
                for collector in await find_collectors(registry.capability("telemetry"))
            ]

    return port in asyncio.run(ports())


COLLECTOR = "telemetry-collector"
CASES: dict[str, Case] = {
    "sdk": sdk,
    "gateway": gateway,
    "bridge": bridge,
    "site link": site_link,
    "http poll": http_poll,
    "http stream": partial(waiting, "http", f"{_API}/services/default/a", is_stream=True),
    "console stream": partial(waiting, "http", "/live/services", is_stream=True),
    "starter": starter,
    "nacos subscriber": partial(nacos, "SubscribeServiceRequest"),
    "nacos reader": partial(nacos, "ServiceQueryRequest"),
    "nacos poll": partial(
        waiting, "nacos", "/nacos/v1/cs/configs/listener", body="Listening-Configs=a%02b%02%01"
    ),
    "consul service": partial(consul, "/v1/health/service/a?passing"),
    "consul catalog": partial(consul, "/v1/catalog/services?stale"),
    "consul key": partial(consul, "/v1/kv/a?raw"),
    "consul tree": partial(consul, "/v1/kv/?recurse"),
    "consul sessions": partial(consul, "/v1/session/list?stale"),
    "spring config": partial(spring_config, {"a.yml": 0}),
    "spring config without items": partial(spring_config, {}),
    "eureka": eureka,
    "zookeeper": zookeeper,
    "sender": lambda site, token: telemetry(site, token_with(site.env, COLLECTOR), token),
    "collector": lambda site, token: telemetry(site, token, site.admin),
}


@pytest.mark.parametrize(
    "name",
    [pytest.param(case, marks=pytest.mark.long) if case == "sender" else case for case in CASES],
)
def test_a_revoked_token_ends_its_connection(site: GuardedPorts, name: str) -> None:
    """The client does nothing, and its connection, long poll or stream still ends."""
    token = token_with(site.env, COLLECTOR if name == "collector" else "admin")
    with contextmanager(CASES[name])(site, token):
        began_s = time.monotonic()
        site.run(f"access tokens revoke {token} --yes")
    print(f"{name}: ended and cleaned up after {time.monotonic() - began_s:.1f} s")
