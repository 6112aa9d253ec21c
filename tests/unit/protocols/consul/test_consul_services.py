"""Consul's agent, catalog and health routes, over real sockets."""

from __future__ import annotations

import asyncio
import random
from pathlib import Path
from typing import Any

import httpx
from support.foreign import ADMIN, GUARDED, Served, with_protocols

from ssgovern.sdk.client.admin.access import AccessAdministration

WEB = {"Name": "web", "Port": 80}


def agent_at(served: Served, address: str) -> httpx.AsyncClient:
    """Return a client that connects from another loopback address."""
    transport = httpx.AsyncHTTPTransport(local_address=address, verify=False)
    return httpx.AsyncClient(base_url=served.http["consul"].base_url, transport=transport)


async def put(http: httpx.AsyncClient, path: str, body: object = None) -> None:
    response = await http.put(f"/v1/{path}", json=body)
    assert response.status_code == 200, response.text


async def get(http: httpx.AsyncClient, path: str, **query: str) -> Any:
    response = await http.get(f"/v1/{path}", params=query or None)
    assert response.status_code == 200, response.text
    return response.json()


async def statuses(http: httpx.AsyncClient, service: str = "web") -> dict[str, str]:
    return {
        check["CheckID"]: check["Status"] for check in await get(http, f"health/checks/{service}")
    }


def index_of(response: httpx.Response) -> int:
    return int(response.headers["x-consul-index"])


def test_agents_are_separate_and_durable(tmp_path: Path) -> None:
    """Two hosts that use one ID have their own instance each, which outlives a restart."""

    async def register(served: Served) -> None:
        async with agent_at(served, "127.0.0.2") as other:
            for http in (served.http["consul"], other):
                await put(http, "agent/service/register", WEB | {"Check": {"TTL": "1h"}})
            await put(other, "agent/check/pass/service:web?note=fine")

    async def read(served: Served) -> None:
        http = served.http["consul"]
        [entry] = await get(http, "health/service/web?passing")
        assert (entry["Node"]["Address"], entry["Service"]["Address"]) == ("127.0.0.2", "")
        assert entry["Checks"][1]["Output"] == "fine"
        await put(http, "agent/service/deregister/web")
        assert (await http.put("/v1/agent/service/deregister/web")).status_code == 404
        assert await get(http, "agent/services") == {}
        assert [instance.id for instance in await served.registry.get("web")] == ["web@127.0.0.2"]
        assert await get(http, "status/peers") == [await get(http, "status/leader")] != [""]

    with_protocols(tmp_path, "consul", register)
    with_protocols(tmp_path, "consul", read)


def test_shared_agent(tmp_path: Path) -> None:
    """With a shared agent, a host may report the check that another host registered."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        async with agent_at(served, "127.0.0.2") as other:
            await put(other, "agent/service/register", WEB | {"Check": {"TTL": "1h"}})
        await put(http, "agent/check/pass/service:web")
        [entry] = await get(http, "health/service/web?passing")
        assert entry["Service"]["Address"] == "127.0.0.2"

    with_protocols(tmp_path, "consul", body, {"consul.shared_agent": "true"})


def test_meta_version_is_the_version_that_rollouts_see(tmp_path: Path) -> None:
    """A value that is not valid as a version stays metadata, and the registration succeeds."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        for sent, version in (("v2", "v2"), ("x" * 129, ""), ("v2\n", "")):
            await put(http, "agent/service/register", WEB | {"Meta": {"version": sent}})
            await put(http, "agent/check/register", {"Name": "c", "ServiceID": "web", "TTL": "1h"})
            [ours] = await served.registry.get("web")
            assert ours.version == version
            assert (await get(http, "agent/service/web"))["Meta"] == {"version": sent}

    with_protocols(tmp_path, "consul", body)


def test_registration_reads_back_and_maps(tmp_path: Path) -> None:
    """A client reads back what it wrote, and our own clients see tags, zone and weight."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        sent = {
            "ID": "a b*",
            "Tags": ["x,y", "z"],
            "Meta": {"tags": "own", "zone": "z1"},
            "Address": "10.0.0.1",
            "Port": 80,
            "Weights": {"Passing": 300, "Warning": 2},
        }
        await put(http, "agent/service/register", sent | {"name": "web"})
        assert (await get(http, "agent/services"))["a b*"].items() >= sent.items()
        [ours] = await served.registry.get("web")
        assert (ours.metadata["tags"], ours.zone, ours.weight) == ("x,y,z", "z1", 10_000)
        assert await get(http, "catalog/services") == {"web": ["x,y", "z"]}

        await put(http, "agent/service/register", {"ID": "a b*", "Name": "worker"})
        assert await get(http, "catalog/services") == {"worker": []}
        [entry] = await get(http, "health/service/worker?passing")
        assert entry["Service"]["Port"] == 0

    with_protocols(tmp_path, "consul", body)


def test_other_protocols_and_maintenance(tmp_path: Path) -> None:
    """A native instance is listed with a check, and maintenance is our `out_of_service`."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        await served.registry.register(
            "web", host="10.0.0.7", port=80, instance_id="i7", metadata={"tags": "a,b"}
        )
        [entry] = await get(http, "health/service/web?passing&tag=A&tag=b")
        assert (entry["Node"]["Node"], entry["Service"]["Weights"]["Passing"]) == (
            "agent-10.0.0.7",
            1,
        )
        assert await get(http, "health/service/web", filter='"c" in Service.Tags') == []
        assert (await http.get("/v1/health/service/none?filter=Nothing==1")).status_code == 400
        await put(http, "agent/service/maintenance/i7?enable=true&reason=why")
        [ours] = await served.registry.get("web")
        assert not ours.enabled
        [check] = await get(http, "health/state/critical")
        assert (check["Name"], check["Notes"]) == ("Service Maintenance Mode", "why")
        await put(http, "agent/service/maintenance/i7?enable=false")
        assert await statuses(http) == {"service:i7": "passing"}
        [ours] = await served.registry.get("web")
        assert dict(ours.metadata) == {"tags": "a,b"}

    with_protocols(tmp_path, "consul", body)


def test_namesake_of_another_protocol(tmp_path: Path) -> None:
    """An instance with the same service, host and ID does not hide an agent's own service."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        await put(http, "agent/service/register", WEB | {"Check": {"TTL": "1h"}})
        namesake = await served.registry.register(
            "web", host="127.0.0.1", port=80, instance_id="web"
        )
        while len(await get(http, "health/service/web")) < 2:
            await asyncio.sleep(0.01)
        await put(http, "agent/check/pass/service:web")
        await namesake.deregister()
        while len(await get(http, "health/service/web")) > 1:
            await asyncio.sleep(0.01)
        assert list(await get(http, "agent/services")) == ["web"]

    with_protocols(tmp_path, "consul", body)


def test_checks_come_and_go(tmp_path: Path) -> None:
    """Checks are added, run, kept by a new registration, and replaced on request."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        await put(http, "agent/service/register", WEB)
        await put(http, "agent/check/register", {"Name": "beat", "ServiceID": "web", "TTL": "1h"})
        assert (await http.get("/v1/agent/health/service/id/web")).status_code == 503
        await put(http, "agent/check/warn/beat")
        tcp = {"TCP": f"localhost:{served.ports['consul']}", "Interval": "1s"}
        await put(http, "agent/service/register", WEB | {"Check": tcp})
        while (await statuses(http))["service:web"] != "passing":
            await asyncio.sleep(0.05)
        assert (await statuses(http))["beat"] == "warning"
        assert await get(http, "health/service/web?passing") == []
        assert (await http.put("/v1/agent/check/pass/service:web")).status_code == 500

        await put(http, "agent/check/fail/beat")
        await put(http, "agent/check/deregister/beat")
        assert await statuses(http) == {"service:web": "passing"}
        await put(http, "agent/service/register?replace-existing-checks", WEB)
        assert await statuses(http) == {}

        url = f"http://127.0.0.1:{served.ports['consul']}/v1/status/leader"
        private = {"HTTP": url, "Interval": "1h", "Header": {"x-key": ["secret"]}}
        await put(http, "agent/service/register", WEB | {"Check": private})
        another = {"Name": "beat", "ServiceID": "web", "TTL": "1h"}
        assert "Header" in (await http.put("/v1/agent/check/register", json=another)).text
        elsewhere = WEB | {"Check": {"TCP": "127.0.0.9:1", "Interval": "1h"}}
        async with agent_at(served, "127.0.0.2") as other:
            response = await other.put("/v1/agent/service/register", json=elsewhere)
        assert "allowed_networks" in response.text

    with_protocols(tmp_path, "consul", body)


def test_catalog_writes(tmp_path: Path) -> None:
    """An external service is registered under its node, with a check that its client writes."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        node = {"Node": "db1", "Address": "10.0.0.5", "NodeMeta": {"external": "true"}}
        check = {"CheckID": "up", "ServiceID": "db", "Status": "critical"}
        service = {"Service": "db", "Port": 5432}
        await put(http, "catalog/register", node | {"Service": service, "Check": check})
        [ours] = await served.registry.get("db")
        assert (ours.host, ours.status.name) == ("10.0.0.5", "DOWN")
        await put(http, "catalog/register", node | {"Check": check | {"Status": "passing"}})
        assert len(await get(http, "health/service/db?passing&node-meta=external:true")) == 1
        assert list((await get(http, "catalog/node/db1"))["Services"]) == ["db"]
        await put(http, "catalog/deregister", {"Node": "db1"})
        assert [catalog_node["Node"] for catalog_node in await get(http, "catalog/nodes")] == [
            "agent-127.0.0.1"
        ]

    with_protocols(tmp_path, "consul", body)


def test_blocking_queries(tmp_path: Path) -> None:
    """A query waits until its own response changes, and its index never falls."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        for number, path in enumerate(
            ("health/service/s0", "catalog/services", "health/state/any")
        ):
            url = f"/v1/{path}?tag=a"
            before = await http.get(url)
            url += f"&index={index_of(before)}"
            assert index_of(await http.get(f"{url}&wait=20ms")) == index_of(before)
            waiting = asyncio.create_task(http.get(f"{url}&wait=5m"))
            await get(http, "status/leader")
            service = {"Name": f"s{number}", "Port": 1, "Tags": ["a"], "Check": {"TTL": "1h"}}
            await put(http, "agent/service/register", service)
            after = await waiting
            assert index_of(after) > index_of(before)
            assert f"s{number}" in after.text

        url = "/v1/health/service/s0?passing"
        waiting = asyncio.create_task(http.get(f"{url}&index={index_of(await http.get(url))}"))
        await http.get(f"{url}&index=99999&wait=20ms")
        await put(http, "agent/check/warn/service:s0")
        await put(http, "agent/check/pass/service:s0")
        assert len((await waiting).json()) == 1

        # An index of the registry that the client came from is replaced, not waited for.
        assert index_of(await http.get("/v1/health/service/s1?index=99999&wait=5m")) < 99999
        assert "s1" in await get(http, f"catalog/services?index={1 << 63}&wait=5m")
        assert index_of(await http.get("/v1/health/service/none?index=99999&wait=1ms")) == 99999

    with_protocols(tmp_path, "consul", body)


def test_equal_queries_are_answered_together(tmp_path: Path) -> None:
    """Each of many equal queries gets one response, and its connection serves the next query."""

    async def follow(http: httpx.AsyncClient, path: str, seen: list[int]) -> None:
        index = 0
        while not seen or seen[-1] < 3:
            response = await http.get(f"/v1/{path}?index={index}&wait=5m")
            assert index_of(response) > index
            index = index_of(response)
            seen.append(response.text.count('"ttl"'))

    async def body(served: Served) -> None:
        http = served.http["consul"]
        followers: list[list[int]] = [[] for _ in range(10)]
        async with asyncio.TaskGroup() as tasks:
            for number, seen in enumerate(followers):
                path = "health/service/web" if number % 2 else "health/state/any"
                tasks.create_task(follow(http, path, seen))
            for count in range(3):
                while any(seen[-1:] != [count] for seen in followers):
                    await get(http, "status/leader")
                service = WEB | {"ID": str(count), "Check": {"TTL": "1h"}}
                await put(http, "agent/service/register", service)
        assert all(sorted(seen) == seen for seen in followers)

    with_protocols(tmp_path, "consul", body)


def test_service_rights(tmp_path: Path) -> None:
    """A token sees and changes only its own services, and maintenance needs `write`."""

    async def body(served: Served) -> None:
        http, access = served.http["consul"], AccessAdministration(served.registry)
        await served.registry.register("other", host="10.0.0.1", port=1)
        await access.set_role("web", [("default", "web", ["read", "register"])])
        token = (await access.create_token(roles=["web"])).token
        assert (await http.get("/v1/catalog/services")).json() == {}
        await put(http, f"agent/service/register?token={token}", WEB)
        http.headers["x-consul-token"] = token
        assert await get(http, "catalog/services") == {"web": []}
        for response in (
            await http.get("/v1/health/service/other"),
            await http.put("/v1/agent/service/register", json={"Name": "other"}),
            await http.put("/v1/agent/service/maintenance/web?enable=true"),
            await http.put("/v1/session/create"),
            await http.get("/v1/kv/?keys"),
        ):
            assert (response.status_code, response.text[:17]) == (403, "Permission denied")
        await put(http, "agent/service/deregister/web")
        assert await get(http, "catalog/services") == {}

    with_protocols(tmp_path, "consul", body, GUARDED)


def test_waiting_query_follows_narrowed_rights(tmp_path: Path) -> None:
    """A token that loses rights while it waits does not get the response of an equal query."""

    async def body(served: Served) -> None:
        http, access = served.http["consul"], AccessAdministration(served.registry)
        await access.set_role("wide", [("*", "*", ["read"])])
        token = (await access.create_token(roles=["wide"])).token
        http.headers["x-consul-token"] = ADMIN.text
        url = "/v1/catalog/services"
        url += f"?index={index_of(await http.get(url))}&wait=5m"
        waiting = []
        for secret in (ADMIN.text, token):
            waiting.append(asyncio.create_task(http.get(f"{url}&token={secret}")))
            await http.get(f"{url.removesuffix('5m')}50ms")
        await access.set_role("wide", [("default", "web", ["read"])])
        await put(http, "agent/service/register", {"Name": "hidden"})
        assert [(await task).json() for task in waiting] == [{"hidden": []}, {}]

    with_protocols(tmp_path, "consul", body, GUARDED)


PATHS = (
    "agent/service/register agent/check/register agent/check/update/service:web catalog/register "
    "catalog/deregister session/create agent/service/maintenance/web agent/check/deregister/web "
    "kv/web kv/ kv/%00 kv/a@@b session/info/web session/renew/%FF health/service/ catalog/nodes "
    "health/service/web health/node/web agent/services agent/health/service/name/web"
)
PARAMETERS = (
    "cas flags acquire release recurse keys separator filter passing enable node-meta stale"
)
FIELDS = "Name Node Address Service ServiceID Check Checks CheckID TTL Status LockDelay Port Meta"


def test_odd_requests(tmp_path: Path) -> None:
    """No mixture of paths, parameters and fields causes an internal error."""
    rng = random.Random(14)

    def value(depth: int) -> object:
        if depth and rng.random() < 0.8 / (3 - depth) ** 2:
            return {name: value(depth - 1) for name in rng.sample(FIELDS.split(), 2)}
        return rng.choice(["web", "web", "", "10s", "\x00", -1, 1 << 70, 1.5, None, True, [[]]])

    async def send(http: httpx.AsyncClient, request: httpx.Request) -> None:
        assert "internal error" not in (await http.send(request)).text, (request, request.content)

    async def body(served: Served) -> None:
        http = served.http["consul"]
        await put(http, "agent/service/register", WEB | {"Check": {"TTL": "1h"}})
        for path in PATHS.split():
            allowed = (await http.options(f"/v1/{path}")).headers.get("allow", "OPTIONS,GET")
            # Concurrently, because each unknown ID waits in case the node's copy lags.
            async with asyncio.TaskGroup() as tasks:
                for method in rng.choices(allowed.split(",")[1:], k=8):
                    query = {name: str(value(0)) for name in rng.sample(PARAMETERS.split(), 2)}
                    request = http.build_request(method, f"/v1/{path}", params=query, json=value(2))
                    tasks.create_task(send(http, request))

    with_protocols(tmp_path, "consul", body)
