"""`doctor` names other products' clients whose own defaults do harm, and no others."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import Mock

import pytest
from support.foreign import GUARDED, Served, with_protocols
from support.nacos_clients import with_nacos
from support.seata_clients import connected, request

from ssgovern.capabilities.clients import doctor
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.protocols.seata import wire
from ssgovern.server.service import refused_clients


async def named(served: Served) -> dict[str, str]:
    visit = DoctorVisit([served.registry], Mock(), {}, 0)
    return {finding.check: finding.detail async for finding in doctor.check(visit)}


def test_a_spring_client_that_lists_unhealthy_instances(tmp_path: Path) -> None:
    """Neither a query for passing instances nor another kind of client is named."""

    async def body(served: Served) -> None:
        http, java = served.http["consul"], {"user-agent": "Apache-HttpClient/4.5.14 (Java/17)"}
        await http.put("/v1/agent/service/register", json={"Name": "web", "Check": {"TTL": "1h"}})
        await http.get("/v1/health/service/web?passing", headers=java)
        await http.get("/v1/health/service/web", headers={"user-agent": "Prometheus/3"})
        assert await named(served) == {}
        await http.get("/v1/health/service/web", headers=java)
        assert await named(served) == {"client-calls-unhealthy": "127.0.0.1, for web"}

    with_protocols(tmp_path, "consul", body)


@pytest.mark.parametrize("down_ms", [0, 20])
def test_a_eureka_client_that_is_down_for_a_moment(down_ms: int, tmp_path: Path) -> None:
    """An instance that was down for a minute, or that states no times, is not named."""

    async def body(served: Served) -> None:
        async def report(status: str, time_ms: int) -> None:
            sent = {"instanceId": "a", "app": "WEB", "vipAddress": "web", "hostName": "h"}
            sent |= {"ipAddr": "127.0.0.1", "status": status, "lastDirtyTimestamp": str(time_ms)}
            more = {"port": {"$": 80, "@enabled": "true"}, "dataCenterInfo": {"name": "MyOwn"}}
            http = served.http["eureka"]
            (await http.post("/eureka/apps/WEB", json={"instance": sent | more})).raise_for_status()
            await http.get("/eureka/apps/WEB")

        await report("DOWN", 0)
        await report("UP", 0)
        await report("DOWN", 1_000)
        await report("UP", 61_000)
        await report("DOWN", 61_500)
        assert await named(served) == {}
        await report("UP", 61_500 + down_ms)
        assert await named(served) == {"client-flaps": "web at 127.0.0.1"}

    with_protocols(tmp_path, "eureka", body)


def test_a_nacos_client_that_reads_a_secret(tmp_path: Path) -> None:
    """A reader of a plain item is not named."""

    async def body(served: Served) -> None:
        for name in ("plain", "secret"):
            assert await named(served) == {}
            await served.registry.configuration.publish(name, "x", secret=name == "secret")
            asked = {"dataId": name, "group": "DEFAULT_GROUP"}
            assert (
                await served.http["nacos"].get("/nacos/v1/cs/configs", params=asked)
            ).text == "x"
        assert await named(served) == {"client-stores-secret": "127.0.0.1, secret"}

    with_nacos(tmp_path, body, {"config.keys": "5a" * 32})


def test_a_config_server_client_that_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With `optional:`, its application starts without its data, so only the node can report it."""
    monkeypatch.setattr(refused_clients, "_LASTED_MS_MIN", 0)

    async def body(served: Served) -> None:
        for _ in range(3):
            refused = await served.http["spring-config"].get("/shop/default", auth=("shop", "old"))
            assert refused.status_code == 401
        [client] = served.node.audit.refused.facts()
        assert (client.port, client.address) == ("spring-config", "127.0.0.1")

    with_protocols(tmp_path, "spring-config", body, GUARDED)


def test_a_seata_client_whose_tcc_order_is_repeated(tmp_path: Path) -> None:
    """The finding names the transaction whose effect needs a check."""

    async def body(served: Served) -> None:
        async with connected(served.ports["seata"], "stock") as client:
            answered, xid = await client.begin(), await client.begin()
            for transaction_id in (answered, xid):
                await client.join(transaction_id, "", "stock", wire.TCC)
            assert await client.commits(answered)
            assert await named(served) == {}
            client.handle = lambda _: None
            rollback = request(wire.Type.ROLLBACK, xid, "")
            client.writer.write(wire.frame(wire.FrameKind.REQUEST, -1, rollback))
            while len(client.orders) < 2:
                await asyncio.sleep(0.01)
        while not await named(served):
            await asyncio.sleep(0.01)
        assert await named(served) == {"client-repeats-tcc": f"shop, stock in {xid}"}

    with_protocols(tmp_path, "seata", body)
