"""Consul's nodes, names in any case, and IDs of other agents, over real sockets."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import httpx
from support.foreign import GUARDED, Served, with_protocols

from ssgovern.sdk.client.admin.access import AccessAdministration

WEB = {"Name": "web", "Port": 80}


def agent_at(served: Served, address: str) -> httpx.AsyncClient:
    transport = httpx.AsyncHTTPTransport(local_address=address, verify=False)
    return httpx.AsyncClient(base_url=served.http["consul"].base_url, transport=transport)


async def put(http: httpx.AsyncClient, path: str, body: object = None) -> None:
    response = await http.put(f"/v1/{path}", json=body)
    assert response.status_code == 200, response.text


async def get(http: httpx.AsyncClient, path: str) -> Any:
    response = await http.get(f"/v1/{path}")
    assert response.status_code == 200, response.text
    return response.json()


async def passing(http: httpx.AsyncClient, name: str = "web") -> list[str]:
    return [entry["Service"]["ID"] for entry in await get(http, f"health/service/{name}?passing")]


async def after(http: httpx.AsyncClient, url: str, path: str, body: object = None) -> Any:
    """Return the answer of a query that waits while a write is made; its index must change."""
    index = int((await http.get(f"/v1/{url}")).headers["x-consul-index"])
    waiting = asyncio.create_task(http.get(f"/v1/{url}?index={index}&wait=5m"))
    await http.get(f"/v1/{url}?index={index}&wait=20ms")
    await put(http, path, body)
    response = await waiting
    assert int(response.headers["x-consul-index"]) != index
    return response.json()


def test_names_in_any_case(tmp_path: Path) -> None:
    """A query finds and follows every spelling of a service's name."""

    async def body(served: Served) -> None:
        http, url, register = served.http["consul"], "catalog/service/web", "agent/service/register"
        for path, sent, wanted in (
            (register, {"Name": "Web"}, ["Web"]),
            (register, {"Name": "web"}, ["Web", "web"]),
            (register, {"Name": "WEB"}, ["WEB", "Web", "web"]),
            ("agent/service/deregister/Web", None, ["WEB", "web"]),
            ("agent/service/deregister/web", None, ["WEB"]),
            ("agent/service/deregister/WEB", None, []),
        ):
            assert [entry["ServiceName"] for entry in await after(http, url, path, sent)] == wanted

    with_protocols(tmp_path, "consul", body)


def test_an_id_of_another_agent(tmp_path: Path) -> None:
    """An ID reaches the only agent that has it, unless the caller's agent has had it too."""

    async def body(served: Served) -> None:
        http, service = served.http["consul"], WEB | {"Check": {"TTL": "1h"}}
        async with agent_at(served, "127.0.0.2") as one, agent_at(served, "127.0.0.3") as two:
            await put(one, "agent/service/register", service)
            await put(one, "agent/check/pass/service:web")
            assert await passing(http) == [(await get(http, "agent/service/web"))["ID"]]
            await put(http, "agent/service/maintenance/web?enable=true")
            assert await passing(http) == []
            await put(two, "agent/service/register", service)
            assert "shared_agent" in (await http.put("/v1/agent/service/deregister/web")).text
            await put(two, "agent/service/deregister/web")
            assert (await two.put("/v1/agent/service/deregister/web")).status_code == 404
            await put(http, "agent/service/deregister/web")
            assert await get(http, "catalog/services") == {}

    with_protocols(tmp_path, "consul", body)


def test_node_checks_apply_to_all_services(tmp_path: Path) -> None:
    """A node's check decides the health of earlier and later services, for every protocol."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        await put(http, "agent/service/register", WEB | {"ID": "a"})
        await put(http, "agent/check/register", {"Name": "disk", "TTL": "1h"})
        await put(http, "agent/service/register?replace-existing-checks", WEB | {"ID": "b"})
        assert [instance.healthy for instance in await served.registry.get("web")] == [False, False]
        [check] = await get(http, "health/state/critical")
        assert (check["CheckID"], check["ServiceID"]) == ("disk", "")
        assert await get(http, "health/checks/web") == []
        await put(http, "agent/check/pass/disk")
        await put(http, "agent/service/register", WEB | {"ID": "c"})
        assert await passing(http) == ["a", "b", "c"]
        await put(http, "agent/check/fail/disk")
        assert await passing(http) == []
        await put(http, "agent/check/deregister/disk")
        assert (await passing(http), await get(http, "agent/checks")) == (["a", "b", "c"], {})

    with_protocols(tmp_path, "consul", body)


def test_node_maintenance(tmp_path: Path) -> None:
    """A node's maintenance covers later services, and is independent of a service's own."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        await put(http, "agent/maintenance?enable=true&reason=kernel")
        for name in "abc":
            await put(http, "agent/service/register", WEB | {"ID": name})
        [check] = (await get(http, "agent/checks")).values()
        assert (check["CheckID"], check["Notes"]) == ("_node_maintenance", "kernel")
        await put(http, "agent/service/maintenance/a?enable=true")
        await put(http, "agent/service/register", WEB | {"ID": "a"})
        await put(http, "agent/service/maintenance/b?enable=false")
        assert await passing(http) == []
        await put(http, "agent/maintenance?enable=false")
        assert await passing(http) == ["b", "c"]
        assert list(await get(http, "agent/checks")) == ["_service_maintenance:a"]

    with_protocols(tmp_path, "consul", body)


def test_external_nodes(tmp_path: Path) -> None:
    """An external node exists without services, and its address and check apply to them."""

    async def body(served: Served) -> None:
        http, node = served.http["consul"], {"Node": "db1", "Address": "10.0.0.5"}
        _, listed = await after(http, "catalog/nodes", "catalog/register", node)
        assert listed.items() >= node.items()
        for path in ("register", "deregister"):
            elsewhere = await http.put(f"/v1/catalog/{path}", json=node | {"Datacenter": "dc2"})
            assert (elsewhere.status_code, elsewhere.text) == (500, "No path to datacenter")
        service = {"Service": {"Service": "db", "Port": 5432}}
        await put(http, "catalog/register", node | service | {"Check": {"Name": "up"}})
        assert await passing(http, "db") == []
        check = {"Check": {"Name": "up", "Status": "passing"}}
        await put(http, "catalog/register", {"Node": "DB1", "Address": "10.0.0.6"} | check)
        [ours] = await served.registry.get("db")
        assert (ours.host, ours.status.name) == ("10.0.0.6", "UP")
        await put(http, "catalog/deregister", {"Node": "db1", "ServiceID": "db"})
        assert (await get(http, "catalog/node/db1"))["Services"] == {}
        assert [node_check["CheckID"] for node_check in await get(http, "health/node/DB1")] == [
            "up"
        ]
        await put(http, "catalog/deregister", {"Node": "db1"})
        assert [catalog_node["Node"] for catalog_node in await get(http, "catalog/nodes")] == [
            "agent-127.0.0.1"
        ]

    with_protocols(tmp_path, "consul", body)


def test_a_right_to_a_service_covers_no_node_and_no_other_spelling(tmp_path: Path) -> None:
    """A token for one service registers it anywhere, but neither changes nor sees anything else."""

    async def body(served: Served) -> None:
        http, access = served.http["consul"], AccessAdministration(served.registry)
        await served.registry.register("WEB", host="10.0.0.1", port=1)
        await access.set_role("web", [("default", "web", ["read", "register"])])
        http.headers["x-consul-token"] = (await access.create_token(roles=["web"])).token
        node = {"Node": "n", "Address": "10.0.0.5"}
        await put(http, "catalog/register", node | {"Service": {"Service": "web"}})
        assert await passing(http) == ["web"]
        for path, sent in (
            ("catalog/register", node),
            ("catalog/register", node | {"Check": {"Name": "up"}}),
            ("agent/check/register", {"Name": "disk", "TTL": "1h"}),
        ):
            assert (await http.put(f"/v1/{path}", json=sent)).status_code == 403

    with_protocols(tmp_path, "consul", body, GUARDED)


def test_an_idle_agent_describes_itself(tmp_path: Path) -> None:
    """An agent without services is a healthy node, which knows the leader and has no mesh."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        own = await get(http, "agent/self")
        [check] = await get(http, f"health/node/{own['Config']['NodeName']}")
        assert (check["CheckID"], check["Status"]) == ("serfHealth", "passing")
        assert own["Stats"]["consul"]["leader_addr"] == await get(http, "status/leader")
        assert await get(http, "health/node/other") == await get(http, "health/connect/web") == []

    with_protocols(tmp_path, "consul", body)


def test_long_tags(tmp_path: Path) -> None:
    """Tags are bounded only by the size of the instance."""

    async def body(served: Served) -> None:
        http, tags = served.http["consul"], [f"route.{n}={'x' * 300}" for n in range(250)]
        await put(http, "agent/service/register", WEB | {"Tags": tags})
        assert (await get(http, "agent/service/web"))["Tags"] == tags

    with_protocols(tmp_path, "consul", body)


def test_odd_addresses_and_ports(tmp_path: Path) -> None:
    """A target that cannot be dialled reads back in Consul, and gets no traffic elsewhere."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        for address, port in (("https://db.test/x", 443), ("10.0.0.1:80", 0), ("10.0.0.1", -1)):
            await put(http, "agent/service/register", WEB | {"Address": address, "Port": port})
            [entry] = await get(http, "health/service/web?passing")
            assert (entry["Service"]["Address"], entry["Service"]["Port"]) == (address, port)
            assert [instance.weight for instance in await served.registry.get("web")] == [0]

    with_protocols(tmp_path, "consul", body)
