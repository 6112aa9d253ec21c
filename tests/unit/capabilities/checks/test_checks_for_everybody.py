"""Probed checks end to end, with real servers on loopback: SDK, HTTP API, console and metrics."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import httpx
import pytest
from support.foreign import ADMIN, GUARDED, Served, with_protocols
from support.ports import free_port

import ssgovern
from ssgovern import CheckState, HealthCheck
from ssgovern.sdk.client.admin.access import AccessAdministration

INSTANCES = "/api/v1/namespaces/default/services/default/orders/instances"


class Application:
    """An HTTP server whose status the test sets."""

    def __init__(self) -> None:
        self.status = 200
        self.port = 0
        self.requests: list[bytes] = []

    async def answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            self.requests.append(await reader.readuntil(b"\r\n\r\n"))
            writer.write(b"HTTP/1.1 %d PRIVATE\r\nContent-Length: 7\r\n\r\nPRIVATE" % self.status)
        except asyncio.IncompleteReadError, ConnectionError:
            self.requests.append(b"")
        finally:
            writer.close()


@asynccontextmanager
async def application(host: str = "127.0.0.1") -> AsyncIterator[Application]:
    app = Application()
    async with await asyncio.start_server(app.answer, host, 0) as server:
        app.port = server.sockets[0].getsockname()[1]
        yield app


async def until(
    registry: ssgovern.Registry, holds: Callable[[ssgovern.Instance], bool]
) -> ssgovern.Instance:
    while not ((found := await registry.get("orders")) and holds(found[0])):
        await asyncio.sleep(0.02)
    return found[0]


def with_http(
    tmp_path: Path,
    body: Callable[[Served, httpx.AsyncClient], Awaitable[None]],
    settings: dict[str, str],
) -> None:
    port = free_port()

    async def run(served: Served) -> None:
        headers = {"authorization": f"Bearer {ADMIN.text}"}
        async with httpx.AsyncClient(
            timeout=60.0,
            base_url=f"http://127.0.0.1:{port}",
            headers=headers,
            trust_env=False,
            verify=False,
        ) as http:
            await body(served, http)

    with_protocols(tmp_path, "", run, {"http.port": str(port), **settings})


def test_an_http_check_follows_the_application(tmp_path: Path) -> None:
    """The instance is healthy while its path answers 2xx, and the failure is shown everywhere."""

    async def body(served: Served, http: httpx.AsyncClient) -> None:
        registry = served.registry
        async with application() as app:
            check = HealthCheck.http("/health?x=1", interval=1, headers={"X-Key": "SECRET"})
            mine = await registry.register("orders", port=app.port, checks=[check])
            await until(registry, lambda instance: instance.available)
            assert app.requests[0].startswith(b"GET /health?x=1 HTTP/1.1\r\n")
            await mine.update(weight=5)
            app.status = 503
            found = await until(registry, lambda instance: not instance.healthy)
        assert b"X-Key: SECRET\r\n" in app.requests[-1]
        assert (found.checks[0].output, found.checks[0].headers) == ("HTTP 503", {})
        shown = (await http.get(f"{INSTANCES}/{found.id}")).json()["instance"]
        assert shown["checks"][0]["state"] == "critical"
        page = (await http.get("/services/default/default/orders")).text
        assert "check http is critical" in page
        assert 'ssgovern_checks{state="critical"} 1.0' in (await http.get("/metrics")).text
        events = (await registry.events("orders")).events
        assert [event.kind.value for event in events].count("unhealthy") == 1

    with_http(tmp_path, body, {})


def test_another_host_is_probed_only_if_it_is_allowed(tmp_path: Path) -> None:
    """Other targets are rejected, also behind a name, and a name that has moved is not probed."""

    async def body(served: Served, http: httpx.AsyncClient) -> None:
        registry, names = served.registry, {"app.test": ["127.0.0.2"]}

        async def resolve(host: str) -> list[str]:
            return names[host]

        served.node.server.services["checks"].resolve = resolve
        async with application("127.0.0.2") as other:
            for host in ("127.0.0.2", "app.test"):
                with pytest.raises(ssgovern.InvalidArgumentError, match=r"checks\.allowed_net"):
                    await registry.register("orders", port=1, host=host, checks=[HealthCheck.tcp()])
                wanted = {"host": host, "port": other.port, "checks": [{"kind": "tcp"}]}
                refused = await http.post(INSTANCES, json=wanted)
                assert refused.status_code == 400
                assert "checks.allowed_networks" in refused.json()["detail"]
            async with application("127.0.0.3") as allowed:
                names["app.test"] = ["127.0.0.3"]
                check = HealthCheck.tcp(interval=1)
                await registry.register(
                    "orders", port=allowed.port, host="app.test", checks=[check]
                )
                await until(registry, lambda instance: instance.healthy)
                names["app.test"] = ["127.0.0.2"]
                found = await until(registry, lambda instance: not instance.healthy)
            assert found.checks[0].output.startswith("not probed")
            assert other.requests == []

    with_http(tmp_path, body, {"checks.allowed_networks": "127.0.0.3/32"})


def test_checks_over_http_keep_their_headers_from_readers_and_the_audit(tmp_path: Path) -> None:
    """A TTL check is reported over HTTP and by the SDK, and no response or audit has a header."""

    async def body(served: Served, http: httpx.AsyncClient) -> None:
        async with application() as app:
            web = {"kind": "http", "headers": {"X-Key": "SECRET"}, "state": "passing"}
            wanted = {"host": "127.0.0.1", "port": app.port, "checks": [{"kind": "ttl"}, web]}
            assert (await http.put(f"{INSTANCES}/a", json=wanted)).status_code == 201
            reported = await http.put(f"{INSTANCES}/a/checks/ttl")
            assert reported.json()["instance"]["healthy"]
            assert (await http.put(f"{INSTANCES}/a/checks/http")).status_code == 400
            assert (await http.put(f"{INSTANCES}/a/checks/none")).status_code == 404
            found = await served.registry.report_check("orders", "a", CheckState.CRITICAL, "db")
            assert (found.healthy, found.checks[0].output) == (False, "db")
            assert (await http.put(f"{INSTANCES}/a", json=wanted)).status_code == 200
            audit = await http.get("/api/v1/audit")
            assert "checks" in audit.text
            assert "SECRET" not in audit.text + reported.text
            await until(served.registry, lambda instance: instance.checks[1].output == "HTTP 200")

    with_http(tmp_path, body, GUARDED)


def test_reporting_needs_the_right_to_register(tmp_path: Path) -> None:
    """A reader may not report, and a client that may not read learns nothing from reporting."""

    async def body(served: Served) -> None:
        registry, address = served.registry, f"127.0.0.1:{served.node.server.address[1]}"
        await registry.register("orders", port=1, instance_id="a", checks=[HealthCheck.ttl(60)])
        access = AccessAdministration(registry)
        await access.set_role("blind", [("default", "*", ["register"])])
        reader, blind = [await access.create_token(roles=[role]) for role in ("reader", "blind")]
        async with ssgovern.connect(address, token=reader.token) as client:
            with pytest.raises(ssgovern.PermissionDeniedError):
                await client.report_check("orders", "a")
        async with ssgovern.connect(address, token=blind.token) as client:
            found = await client.report_check("orders", "a")
        assert (found.id, found.host, found.checks) == ("a", "", ())
        assert (await registry.get("orders"))[0].healthy

    with_protocols(tmp_path, "", body, GUARDED)
