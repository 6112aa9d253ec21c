"""The work of the soak test. Each method does one round, and keeps a bounded amount of state."""

from __future__ import annotations

import asyncio
import ipaddress
import os
import sqlite3
import time
from collections import Counter, deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from typing import Any

import dns.asyncquery
import dns.exception
import dns.message
import httpx
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.handlers.threading import KazooTimeoutError
from soak_stage import Stage
from support import seata_clients, telemetry

import ssgovern
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.telemetry.collectors import PROTOBUF, REPORT_PATH

AWAY = (httpx.HTTPError, OSError, KazooException, KazooTimeoutError, dns.exception.Timeout)
"""What a client of one node's port may see while a node is killed."""
MONEY = 1_000_000
_KEPT = 500
_ROLLOUT = "--steps 50% --step-time 20s --calls 20 --watch 10s --grace 1s"


class Work:
    """Remembers what was acknowledged, so that `check` can find a loss."""

    def __init__(self, stage: Stage, registry: ssgovern.Registry, http: httpx.AsyncClient) -> None:
        self.stage, self.registry, self.http = stage, registry, http
        self.instances: deque[ssgovern.Registration] = deque()
        self.versions: dict[str, int] = {}
        self.outcomes = Counter[str]()
        self.web: list[tuple[asyncio.Server, ssgovern.Registration]] = []
        for name, sign in (("left", -1), ("right", 1)):
            self._serve_account(name, sign)

    async def persistent(self, number: int) -> None:
        where = {"host": "127.0.0.1", "port": 1, "instance_id": str(number), "ephemeral": False}
        self.instances.append(await self.registry.register(f"kept-{number % 20}", **where))
        if len(self.instances) > _KEPT:
            await self.instances.popleft().deregister()

    async def sessions(self, number: int) -> None:
        """Connect, register under a name that never returns, follow it, and leave."""
        async with self.stage.connect() as registry:
            await registry.register(f"brief-{number}", port=1)
            async with registry.subscribe(f"brief-{number}"), registry.subscribe("kept-1"):
                await registry.config("item-0.json", default={})

    async def configuration(self, number: int) -> None:
        name = f"item-{number % 10}.json"
        published = await self.registry.configuration.publish(name, f'{{"n": {number}}}')
        assert published.version == self.versions.get(name, 0) + 1
        self.versions[name] = published.version

    async def sagas(self, number: int) -> None:
        steps = [("left", {}), ("right", {"refuse": number % 5 == 0})]
        outcome = await self.registry.saga(f"saga-{number}", steps, timeout=120)
        assert outcome.committed == bool(number % 5), outcome
        self.outcomes[outcome.state] += 1

    def _serve_account(self, name: str, sign: int) -> None:
        with self._database(name) as db, db:
            db.execute("create table account as select ? as balance", [MONEY])

        def move(step: Any, amount: int) -> None:
            with self._database(name) as db, step.barrier(db) as first:
                if first and step.json.get("refuse"):
                    raise ssgovern.Refused("as asked")
                db.execute("update account set balance = balance + ?", [amount * first])

        resource = self.registry.resource(name)
        resource.do(lambda step: move(step, sign))
        resource.undo(lambda step: move(step, -sign))

    def _database(self, name: str) -> closing[sqlite3.Connection]:
        return closing(sqlite3.connect(self.stage.root / f"{name}.db", timeout=60))

    async def rollouts(self, number: int) -> None:
        """Replace the version of the service behind the gateway."""
        await self.stage.run(f"rollout start web --to v{number + 1} {_ROLLOUT}")
        await self.start_web(f"v{number + 1}")
        await self.stage.run("rollout status web --wait")
        server, registration = self.web.pop(0)
        await registration.deregister()
        server.close()

    async def start_web(self, version: str) -> None:
        server = await asyncio.get_running_loop().create_server(_Web, "127.0.0.1")
        where = {"host": "127.0.0.1", "port": server.sockets[0].getsockname()[1]}
        self.web.append((server, await self.registry.register("web", version=version, **where)))

    async def gateway(self, _number: int) -> None:
        answer = await self.http.get(f"http://127.0.0.1:{self.stage.gateway_port}/")
        assert answer.status_code == 200, answer.text

    async def logs(self, _number: int) -> None:
        """Send lines that do not compress, so that the collector reaches its limit."""
        now = str(time.time_ns())
        lines = [{"timeUnixNano": now, "body": _text(os.urandom(1000).hex())} for _ in range(100)]
        resource = {"attributes": [{"key": "service.name", "value": _text("web")}]}
        body = {"resourceLogs": [{"resource": resource, "scopeLogs": [{"logRecords": lines}]}]}
        await self._ask(self.stage.otlp_port, "POST", "/v1/logs", json=body)

    async def processes(self, number: int) -> None:
        """Send telemetry as a process whose id and address never return, as in a replaced pod."""
        now_ms, host = telemetry.now_ms(), str(ipaddress.ip_address("10.0.0.0") + number)
        instance, service = f"{host}:8080", f"pod-{number % 5}"
        report = telemetry.report(
            service,
            instance=instance,
            calls=[telemetry.calls("web", [0.01, 0.02], now_ms, is_incoming=True, route="/")],
            attempts=[telemetry.calls("pod-0", [0.01], now_ms, instance=instance)],
            samples=[
                {"time_ms": now_ms, "name": f"process.series{index}", "is_total": index < 5}
                for index in range(10)
            ],
        )
        spans = telemetry.spans_of(
            service,
            telemetry.span(telemetry.SERVER, at_ms=now_ms, parent_span_id=os.urandom(8)),
            telemetry.span(telemetry.CLIENT, {"server.address": "partner"}, at_ms=now_ms),
            resource={"service.instance.id": instance, "process.command_line": "java " * 200},
        )
        for path, body in ((REPORT_PATH, report), ("/v1/traces", spans)):
            await self._ask(self.stage.otlp_port, "POST", path, content=body)
        point = {"timeUnixNano": str(now_ms * 10**6), "asDouble": 1}
        scope = {"metrics": [{"name": "queue.length", "gauge": {"dataPoints": [point]}}]}
        names = {"service.name": service, "service.instance.id": instance}
        resource = {"attributes": [{"key": key, "value": _text(names[key])} for key in names]}
        metrics = {"resourceMetrics": [{"resource": resource, "scopeMetrics": [scope]}]}
        await self._ask(self.stage.otlp_port, "POST", "/v1/metrics", json=metrics)

    # --- the other ports, of each node in turn -----------------------------------------------

    def _port(self, name: str, number: int) -> int:
        return self.stage.ports[1 + number % 3][name]

    async def _ask(self, port: int, method: str, path: str, **more: Any) -> None:
        url, headers = f"https://127.0.0.1:{port}{path}", {}
        if port == self.stage.otlp_port or path.startswith(("/api/", "/services")):
            headers = {"authorization": f"Bearer {self.stage.token}"}
        if port == self.stage.otlp_port and "content" in more:
            headers["content-type"] = PROTOBUF
        (await self.http.request(method, url, headers=headers, **more)).raise_for_status()

    async def console(self, number: int) -> None:
        for path in ("/services", "/api/v1/telemetry/logs"):
            await self._ask(self._port("http", number), "GET", path)

    async def dashboards(self, number: int) -> None:
        """Query often, so that a leak of each query adds up."""
        await self._ask(self._port("http", number), "GET", "/api/v1/telemetry/topology")

    async def nacos(self, number: int) -> None:
        instance = {"serviceName": "by-nacos", "ip": "127.0.0.1", "port": 1 + number % 60_000}
        port, path = self._port("nacos", number), "/nacos/v1/ns/instance"
        for method, tail in (("POST", ""), ("GET", "/list"), ("DELETE", "")):
            await self._ask(port, method, path + tail, params=instance)

    async def eureka(self, number: int) -> None:
        instance = {"instanceId": str(number), "app": "BY-EUREKA", "hostName": "localhost"}
        more = {"ipAddr": "127.0.0.1", "status": "UP", "port": {"$": 1, "@enabled": "true"}}
        more["dataCenterInfo"] = {"name": "MyOwn"}
        port, path = self._port("eureka", number), "/eureka/apps/BY-EUREKA"
        await self._ask(port, "POST", path, json={"instance": instance | more})
        await self._ask(port, "GET", "/eureka/apps/delta")
        await self._ask(port, "DELETE", f"{path}/{number}")

    async def consul(self, number: int) -> None:
        port, service = self._port("consul", number), {"ID": f"c{number % 9}", "Name": "by-consul"}
        await self._ask(port, "PUT", "/v1/agent/service/register", json=service)
        await self._ask(port, "PUT", f"/v1/kv/key-{number % 10}", content=str(number))
        await self._ask(port, "GET", "/v1/health/service/by-consul")
        await self._ask(port, "PUT", f"/v1/agent/service/deregister/{service['ID']}")

    async def dns(self, number: int) -> None:
        query = dns.message.make_query("web.service.consul", "SRV")
        answer = await dns.asyncquery.udp(query, "127.0.0.1", 5, self._port("dns", number))
        if not answer.answer:
            raise ConnectionError(answer.rcode())

    async def zookeeper(self, number: int) -> None:
        address, ca = f"127.0.0.1:{self._port('zookeeper', number)}", str(self.stage.papers.ca)

        def register() -> None:
            client = KazooClient(address, use_ssl=True, ca=ca)
            provider = f"dubbo%3A%2F%2F127.0.0.1%3A{1 + number % 60_000}%2Fcom.shop.Stock"
            try:
                client.start(5)
                path = f"/dubbo/com.shop.Stock/providers/{provider}"
                client.create_async(path, ephemeral=True, makepath=True).get(timeout=20)
            finally:
                client.stop()
                client.close()

        await asyncio.to_thread(register)

    async def seata(self, number: int) -> None:
        async with seata_clients.connected(self._port("seata", number), "jdbc:h2:soak") as client:
            begun = await client.ask(seata_clients.Type.BEGIN, 20_000, "soak")
            xid = str(begun.fields[0]) if begun.fields else ""
            await client.join(xid, f"stock:{number}", "jdbc:h2:soak")
            if not await client.commits(xid):
                raise ConnectionError("not committed")

    @asynccontextmanager
    async def seata_participant(self) -> AsyncIterator[None]:
        """Answer the orders that outlive the connection of their transaction."""
        async with seata_clients.connected(self._port("seata", 0), "jdbc:h2:soak") as client:

            async def keep_alive() -> None:
                while True:
                    await asyncio.sleep(3)
                    await client.announce("jdbc:h2:soak")

            pinging = asyncio.create_task(keep_alive())
            try:
                yield
            finally:
                await cancelled(pinging)

    async def check(self) -> None:
        """Assert that exactly what was acknowledged is there."""
        there = [
            instance.id for n in range(20) for instance in await self.registry.get(f"kept-{n}")
        ]
        assert sorted(there) == sorted(registration.instance.id for registration in self.instances)
        for name, version in self.versions.items():
            assert (await self.registry.configuration.get(name)).version == version
        for name, sign in (("left", -1), ("right", 1)):
            with self._database(name) as db:
                (balance,) = db.execute("select balance from account").fetchone()
            assert balance == MONEY + sign * self.outcomes["committed"]
        async with asyncio.timeout(120):
            while '"total": 0' not in await self.stage.run("transactions list --json"):
                await asyncio.sleep(1)


class _Web(asyncio.Protocol):
    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.transport.write(
            b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n" * data.count(b"\r\n\r\n")
        )


def _text(text: str) -> dict[str, str]:
    return {"stringValue": text}
