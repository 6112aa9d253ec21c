"""The columns of the table: each kind of program that calls a service or reads an item.

Every program follows its `subject`, which names a service with the instances `a` and `b`, and
an item. It tells what it uses at this moment. Programs that confirm are slow on purpose, so that
an early confirmation shows.
"""

from __future__ import annotations

import asyncio
import json
import os
import secrets
import shutil
import signal
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from typing import Any, ClassVar, Self

import dns.asyncquery
import dns.message
import httpx
import yaml
from claim_site import API, Site, eventually
from kazoo.client import KazooClient
from support.callees import HttpCallee, RpcCallee
from support.nacos_clients import connected
from support.ports import free_port
from support.processes import pause

import ssgovern
from ssgovern.sdk.calls.governor import governor_of
from ssgovern.sdk.rules.language.request import PlainRequest

SLOW_S = 0.15
_CALLS = 100
_ITEMS = f"{API}/following/default/items"


class Program:
    """One running program. Entering it again is a restart."""

    port = ""
    """The other product's port that it uses."""
    confirms = True
    has_weights = True
    obeys_rules = False
    callee: ClassVar[type | None] = None
    """The kind of server that it really calls; None if it only tells whom it would call."""

    def __init__(self, site: Site, subject: str, ports: dict[str, int], token: str = "") -> None:
        self.site, self.subject, self.ports = site, subject, ports
        self.item = f"{subject}.yaml"
        self.token = token or site.token

    def __repr__(self) -> str:
        return type(self).__name__

    async def __aenter__(self) -> Self:
        async with AsyncExitStack() as self.stack:
            await self.start()
            self.stack = self.stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stack.aclose()

    async def start(self) -> None:
        self.http = self.site.client(self.port or "http", self.token)

    def keep(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a loop until the program ends. If it fails, the program keeps what it has."""

        async def end() -> None:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

        task = asyncio.create_task(work)
        self.stack.push_async_callback(end)

    def share_in(self, weights: Iterable[tuple[int, float]]) -> float:
        """Return the share of `a` in pairs of a port and its weight."""
        by_port = dict(weights)
        return by_port.get(self.ports["a"], 0) / (sum(by_port.values()) or 1)

    # A caller has `async def share()`: the part of its calls that goes to the instance `a`.
    # A reader has `async def value()`: the number in its item.
    # A program that can reject a kind of change, or fail to apply it, does so inside the block of
    # `refusing_instances`, `refusing_items` or `refusing_rules`.


def _number(text: str | bytes) -> object:
    return yaml.safe_load(text)["n"]


# --- our own programs ---------------------------------------------------------------------


@dataclass
class _Settings:
    n: int

    is_refusing: ClassVar[bool] = False

    def __post_init__(self) -> None:
        if self.is_refusing:
            raise ValueError("not now")


class Sdk(Program):
    obeys_rules = True

    async def start(self) -> None:
        client = ssgovern.connect(self.site.address, token=self.token, cache_dir=None, timeout=60)
        await self.stack.enter_async_context(client)
        self._config = await client.config(self.item, _Settings)
        self._target = await governor_of(client).find(self.subject)

    async def share(self) -> float:
        chosen = 0
        for _ in range(4 * _CALLS):
            call = self._target.begin(PlainRequest(method="POST", path="/"))
            if call.refusal is None:
                call.answered(200)
                chosen += call.upstream.port == self.ports["a"]
            call.end()
        return chosen / (4 * _CALLS)

    async def value(self) -> object:
        return self._config.value.n

    @contextmanager
    def refusing_items(self) -> Any:
        _Settings.is_refusing = True
        try:
            yield
        finally:
            _Settings.is_refusing = False


class Run(Program):
    async def start(self) -> None:
        self._file = self.site.file(f"run-{self.subject}/own.yaml", "n: 0")
        words = "run", "runner", "--port", free_port(), "--config", f"{self.item}:{self._file}"
        started = self.site.running(self.token, *words, "--grace", 0, "--", "sleep", 600)
        await asyncio.to_thread((await self.stack.enter_async_context(started)).says, "wrote")

    async def value(self) -> object:
        return _number(self._file.read_text())

    @contextmanager
    def refusing_items(self) -> Any:
        self._file.parent.rename(aside := self._file.parent.with_suffix(".aside"))
        yield
        aside.rename(self._file.parent)


class Render(Program):
    """What counts is the file that the reload command has taken over."""

    refused_by = "check"

    async def start(self) -> None:
        text = (
            f'n: {{{{ config("{self.item}").n }}}}\n'
            f'weights: [{{% for e in service("{self.subject}")'
            " %}[{{ e.port }}, {{ e.weight }}], {% endfor %}]"
        )
        template = self.site.file(f"{secrets.token_hex(4)}/edge.j2", text)
        self._folder = folder = template.parent
        self.live = folder / "live"
        check = f"test ! -e {folder}/check"
        reload = f"cd {folder}; sleep {SLOW_S}; test ! -e reload && cp out next && mv next live"
        words = "--out", folder / "out", "--check", check, "--reload", reload
        self.stack.callback(shutil.rmtree, folder)
        started = self.site.running(self.token, "config", "render", template, *words)
        await asyncio.to_thread((await self.stack.enter_async_context(started)).says, "reloaded")

    def _live(self) -> Any:
        return yaml.safe_load(self.live.read_text())

    async def share(self) -> float:
        return self.share_in(self._live()["weights"])

    async def value(self) -> object:
        return self._live()["n"]

    @contextmanager
    def refusing_instances(self) -> Any:
        (flag := self._folder / self.refused_by).touch()
        yield
        flag.unlink()

    refusing_items = refusing_instances


class RenderWithFailingReload(Render):
    refused_by = "reload"


class StarterPoll(Program):
    obeys_rules = True

    async def start(self) -> None:
        await super().start()
        self._known: dict[str, Any] = {"tag": ""}
        self._may_apply = asyncio.Event()
        self._may_apply.set()
        self._own = {"id": secrets.token_hex(8), "name": "web", "features": ["switch", "route"]}
        self._known = (await self._poll())[0]
        self.stack.push_async_callback(self.http.post, f"{API}/following/default", json=self._own)
        self.keep(self._follow())

    async def _poll(self) -> list[dict[str, Any]]:
        body = self._own | {"services": [{"service": self.subject, "applied": self._known["tag"]}]}
        got = await self.http.post(f"{API}/following/default?wait=30s", json=body)
        return got.raise_for_status().json()["services"]

    async def _follow(self) -> None:
        while True:
            for change in await self._poll():
                await asyncio.sleep(SLOW_S)
                await self._may_apply.wait()
                self._known = change

    async def share(self) -> float:
        rules = self._known["rules"]
        if rules["switches"] or rules["routes"]:
            return 0
        return self.share_in(
            (instance["port"], instance["weight"]) for instance in self._known["instances"]
        )

    @contextmanager
    def refusing_instances(self) -> Any:
        self._may_apply.clear()
        yield
        self._may_apply.set()

    refusing_rules = refusing_instances


class StarterWatch(Program):
    """The starter at the Spring Cloud Config port."""

    port = "spring-config"
    _is_refusing = False

    async def start(self) -> None:
        await super().start()
        self._value, self._applied = await self._load()
        self._loaded, self._rejection = self._applied, ""
        await self._watch(0)
        self.keep(self._follow())

    async def _load(self) -> tuple[object, list[Any]]:
        got = (await self.http.get(f"/{self.subject}/default")).raise_for_status()
        own, watch = (source["source"] for source in got.json()["propertySources"])
        return own["n"], [json.loads(watch["config.client.watch"])]

    async def _watch(self, wait_ms: int) -> bool:
        body = {"name": "web", "loaded": self._loaded, "applied": self._applied}
        body |= {"rejection": self._rejection, "wait_ms": wait_ms}
        return (await self.http.post("/ss-govern/watch", json=body)).json()["changed"]

    async def _follow(self) -> None:
        while True:
            if await self._watch(30_000):
                value, self._loaded = await self._load()
                await asyncio.sleep(SLOW_S)
                self._rejection = "it cannot be bound" if self._is_refusing else ""
                if not self._is_refusing:
                    self._value, self._applied = value, self._loaded

    async def value(self) -> object:
        return self._value

    @contextmanager
    def refusing_items(self) -> Any:
        self._is_refusing = True
        yield
        self._is_refusing = False


class StarterImport(Program):
    """The starter with `spring.config.import=ssgovern:ITEM`."""

    _is_refusing = False

    async def start(self) -> None:
        await super().start()
        self._own = {"id": secrets.token_hex(8), "name": "web", "host": "127.0.0.1"}
        self._asked: dict[str, object] = {"name": self.item}
        self._rejection = ""
        self._apply(*await self._poll())
        await self._poll("0")
        self.stack.push_async_callback(self.http.post, _ITEMS, json=self._own)
        self.keep(self._follow())

    async def _poll(self, wait: str = "30s") -> list[dict[str, Any]]:
        body = self._own | {"items": [self._asked], "rejection": self._rejection}
        got = await self.http.post(f"{_ITEMS}?wait={wait}", json=body)
        return got.raise_for_status().json()["items"]

    def _apply(self, item: dict[str, Any]) -> None:
        self._asked["received"] = item["tag"]
        self._rejection = "it cannot be bound" if self._is_refusing else ""
        if not self._is_refusing:
            self._value, self._asked["version"] = _number(item["content"]), item["version"]

    async def _follow(self) -> None:
        while True:
            for change in await self._poll():
                await asyncio.sleep(SLOW_S)
                self._apply(change)

    async def value(self) -> object:
        return self._value

    refusing_items = StarterWatch.refusing_items


class _RealCaller(Program):
    """Its calls really reach the instances, which answer with their names."""

    obeys_rules = True
    pid = 0
    """The process that applies changes."""

    @contextmanager
    def refusing_instances(self) -> Any:
        pause(self.pid)
        try:
            yield
        finally:
            os.kill(self.pid, signal.SIGCONT)

    refusing_rules = refusing_instances


class Gateway(_RealCaller):
    callee = HttpCallee

    async def start(self) -> None:
        entries = [{"match": {"path": "/keyed"}, "auth": "keys"}, {"match": {"path": "/open"}}]
        rules = [entry | {"forward": self.subject} for entry in entries]
        self.name = f"edge-{self.subject}"
        text = json.dumps({"kind": "entry", "service": self.name, "rules": rules})
        await approved(
            self.site, self.site.command(f"rules apply {self.site.file('e.yaml', text)}")
        )
        self.site.ports[self.name] = port = free_port()
        words = "gateway", "--service", self.name, "--port", port, "--concurrency", 1
        started = await self.stack.enter_async_context(self.site.running(self.token, *words))
        self.http = self.site.client(self.name, "none")

        async def is_serving() -> bool:
            with suppress(httpx.TransportError):
                return (await self.http.get("/keyed")).status_code == 401
            return False

        await eventually(is_serving, started.said())
        self.pid = started.envoy_pid

    async def share(self) -> float:
        return sum([(await self.http.get("/open")).text == "a" for _ in range(_CALLS)]) / _CALLS

    async def admits(self, key: str) -> bool:
        return (await self.http.get("/keyed", headers={"x-api-key": key})).status_code == 200


_DIALLER = f"""
import os, socket, sys, grpc

call = grpc.insecure_channel("xds:///" + sys.argv[2]).unary_unary("/shop.Ledger/Get")

def answer():
    try:
        return call(b"", timeout=60)
    except grpc.RpcError:
        return b""

with socket.create_server(("127.0.0.1", int(sys.argv[1]))) as server:
    while True:
        with server.accept()[0] as asker:
            if asker.recv(1):
                share = sum(answer() == b"a" for _ in range({_CALLS})) / {_CALLS}
                asker.sendall(f"{{os.getpid()}} {{share}}".encode())
"""


class Xds(_RealCaller):
    """Python's gRPC under `run --xds`."""

    callee = RpcCallee

    async def start(self) -> None:
        self._port = free_port()
        words = "run", "dialler", "--port", self._port, "--xds", "--grace", 0, "--"
        program = sys.executable, "-c", _DIALLER, self._port, self.subject
        started = self.site.running(self.token, *words, *program)
        await asyncio.to_thread((await self.stack.enter_async_context(started)).says, "takes calls")

    async def share(self) -> float:
        reader, writer = await asyncio.open_connection("127.0.0.1", self._port)
        writer.write(b"?")
        pid, share = (await reader.read()).split()
        writer.close()
        self.pid = int(pid)
        return float(share)


async def approved(site: Site, change: Awaitable[Any]) -> Any:
    """Make a change, and approve it if it needs that."""
    result = await change
    for proposal in await site.admin.configuration.proposals():
        await site.admin.configuration.approve(proposal.name, proposal.number)
    return result


# --- other products' clients --------------------------------------------------------------


class NacosSubscriber(Program):
    port, confirms = "nacos", False

    async def start(self) -> None:
        client = connected(self.site.ports["nacos"], token=self.token)
        self._client = await self.stack.enter_async_context(client)
        asked = {"serviceName": self.subject, "subscribe": True}
        self._info = (await self._client.ok("SubscribeServiceRequest", **asked))["serviceInfo"]
        self.keep(self._follow())

    async def _follow(self) -> None:
        while True:
            self._info = (await self._client.pushed())["serviceInfo"]

    async def share(self) -> float:
        return self.share_in((host["port"], host["weight"]) for host in self._info["hosts"])


class NacosListener(Program):
    port = "nacos"

    async def start(self) -> None:
        client = connected(self.site.ports["nacos"], token=self.token)
        self._client = await self.stack.enter_async_context(client)
        self._reading = asyncio.Lock()
        await self._read()
        self.keep(self._follow())

    async def _read(self) -> None:
        named = {"dataId": self.item, "group": "DEFAULT_GROUP"}
        async with self._reading:
            read = await self._client.ok("ConfigQueryRequest", **named)
            self._value = _number(read["content"])
        known = [named | {"md5": read["md5"]}]
        await self._client.ok("ConfigBatchListenRequest", configListenContexts=known)

    async def _follow(self) -> None:
        while await self._client.pushed():
            await asyncio.sleep(SLOW_S)
            await self._read()

    async def value(self) -> object:
        # The node counts a read when it answers, and a command's answer can overtake that one.
        # The pause before a read is not awaited, so a claim that comes too early still shows.
        async with self._reading:
            return self._value


class Eureka(Program):
    port, confirms, has_weights = "eureka", False, False

    async def share(self) -> float:
        got = (await self.http.get("/eureka/apps")).raise_for_status().json()
        [own] = [
            application
            for application in got["applications"]["application"]
            if application["name"].lower() == self.subject
        ]
        return self.share_in(
            (instance["port"]["$"], 1) for instance in own["instance"] if instance["status"] == "UP"
        )


class Consul(Program):
    port, confirms = "consul", False

    async def share(self) -> float:
        got = (await self.http.get(f"/v1/health/service/{self.subject}?passing")).raise_for_status()
        services = (entry["Service"] for entry in got.json())
        return self.share_in(
            (service["Port"], service["Weights"]["Passing"]) for service in services
        )

    async def value(self) -> object:
        # A client that follows a key sends the index of its last answer.
        got = await self.http.get(f"/v1/kv/{self.item}?raw&index={1 << 40}&wait=1ms")
        return _number(got.raise_for_status().text)


@asynccontextmanager
async def kazoo(site: Site, token: str) -> AsyncIterator[Callable[..., Awaitable[Any]]]:
    """Yield a function that calls a method of a ZooKeeper client."""
    client = KazooClient(f"127.0.0.1:{site.ports['zookeeper']}", 30)

    def call(method: str, *arguments: object, **options: object) -> Awaitable[Any]:
        return asyncio.to_thread(getattr(client, method), *arguments, **options)

    await call("start", 60)
    try:
        await call("add_auth", "digest", f"any:{token}")
        yield call
    finally:
        await call("stop")
        client.close()


class ZooKeeper(Program):
    port, confirms, has_weights = "zookeeper", False, False

    async def start(self) -> None:
        self._call = await self.stack.enter_async_context(kazoo(self.site, self.token))

    async def share(self) -> float:
        names = await self._call("get_children", f"/services/{self.subject}")
        return self.share_in((self.ports[name], 1) for name in names)

    async def value(self) -> object:
        return _number((await self._call("get", f"/dubbo/config/default/{self.item}"))[0])


class Dns(Program):
    port, confirms = "dns", False

    async def start(self) -> None:
        pass

    async def share(self) -> float:
        query = dns.message.make_query(f"{self.subject}.ssg", "SRV")
        got = await dns.asyncquery.udp(query, "127.0.0.1", port=self.site.ports["dns"], timeout=60)
        return self.share_in(
            (record.port, record.weight) for found in got.answer for record in found
        )


class SpringConfig(Program):
    """Spring's own client, without the starter."""

    port, confirms = "spring-config", False

    async def value(self) -> object:
        got = (await self.http.get(f"/{self.subject}/default")).raise_for_status()
        return got.json()["propertySources"][0]["source"]["n"]


IN_PROCESS = (
    *(Sdk, Run, Render, StarterPoll, StarterWatch, StarterImport),
    *(NacosSubscriber, NacosListener, Eureka, Consul, ZooKeeper, Dns, SpringConfig),
)
"""These need no other project's program."""
