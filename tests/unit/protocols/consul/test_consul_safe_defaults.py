"""With default settings, the Consul port honours a request or refuses it."""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path
from unittest.mock import Mock

import httpx
import pytest
from support.foreign import ADMIN, GUARDED, Served, with_protocols

from ssgovern.bridges.migrate.item_steps import comment_for
from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.protocols.consul import CAPABILITY
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.wire.pb import health_pb2

INTENDED = {"Meta": {"unchecked": "true"}}


async def put(http: httpx.AsyncClient, path: str, body: object = None) -> None:
    (await http.put(f"/v1/{path}", json=body)).raise_for_status()


async def findings_of(served: Served) -> list[tuple[str, str]]:
    facts = health_pb2.NodeFacts(settings={"consul.port": "1", "consul.namespace": "default"})
    visit = DoctorVisit([served.registry], Mock(), {1: facts}, 0)
    assert CAPABILITY.doctor is not None
    return [(finding.level, finding.detail) async for finding in CAPABILITY.doctor()(visit)]


async def delete_tree(http: httpx.AsyncClient, prefix: str, form: str) -> httpx.Response:
    if form == "kv":
        return await http.delete(f"/v1/kv/{prefix}?recurse")
    return await http.put("/v1/txn", json=[{"KV": {"Verb": "delete-tree", "Key": prefix}}])


@pytest.mark.parametrize("form", ["kv", "txn"])
@pytest.mark.parametrize("group", ["default", "consul"])
def test_a_recursive_delete_removes_only_consuls_keys(
    group: str, form: str, tmp_path: Path
) -> None:
    """Rules and other programs' items stay, and a prefix that covers one deletes nothing."""

    async def body(served: Served) -> None:
        http, items = served.http["consul"], served.registry.configuration

        async def names() -> set[str]:
            return {item.name for item in await items.items(group=group)}

        others = {"@orders/notes", *(["application.txt"] if group == "default" else [])}
        for name in ("application.txt", "@orders/notes"):
            await items.publish(name, "x", group=group)
        for key in ("app/a", "app/b", "db/a"):
            await put(http, f"kv/{key}", 1)
        await items.publish("db/a", "edited", group=group)
        before = await names()
        for prefix in ("@", *(["app"] if group == "default" else [])):
            refused = await delete_tree(http, prefix, form)
            assert (refused.status_code, "nothing was deleted" in refused.text) == (403, True)
        assert await names() == before
        (await delete_tree(http, "db/", form)).raise_for_status()
        assert await names() == before - {"db/a"}
        (await delete_tree(http, "", form)).raise_for_status()
        assert await names() == others

    with_protocols(
        tmp_path, "consul", body, {"consul.kv_group": group} if group == "consul" else {}
    )


@pytest.mark.parametrize("form", ["kv", "txn"])
def test_a_recursive_delete_removes_keys_without_a_label(form: str, tmp_path: Path) -> None:
    """Nodes of 0.9.0 stored none, so a folder of the caller's own items counts, as does a copy."""

    async def body(served: Served) -> None:
        http, items = served.http["consul"], served.registry.configuration

        async def names() -> set[str]:
            return {item.name for item in await items.items()}

        for name in ("app/a", "app/b/c", "db/a", "flat"):
            await items.publish(name, "x")
        await items.publish("copy", "x", comment=comment_for("consul/old:8500"))
        access = AccessAdministration(served.registry)
        other = await access.create_token(roles=["config-publisher"])
        http.headers["x-consul-token"] = other.token
        assert (await delete_tree(http, "app/", form)).status_code == 403
        (await delete_tree(http, "co", form)).raise_for_status()
        http.headers["x-consul-token"] = ADMIN.text
        for prefix in ("a", "flat"):
            assert (await delete_tree(http, prefix, form)).status_code == 403
        (await delete_tree(http, "", form)).raise_for_status()
        assert await names() == {"app/a", "app/b/c", "db/a", "flat"}
        for prefix in ("app/", "db"):
            (await delete_tree(http, prefix, form)).raise_for_status()
        assert await names() == {"flat"}

    with_protocols(tmp_path, "consul", body, GUARDED)


@pytest.mark.parametrize("shared", ["false", "true"])
def test_doctor_names_services_that_nothing_checks(shared: str, tmp_path: Path) -> None:
    """A service is not named if it has a check, or states that it needs none."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        await served.registry.register("native", host="127.0.0.1", port=80)
        for name, more in (("bare", {}), ("ttl", {"Check": {"TTL": "1h"}}), ("meant", INTENDED)):
            await put(http, "agent/service/register", {"Name": name, "Port": 80, **more})
        assert await findings_of(served) == [("advice", "bare")]

    with_protocols(tmp_path, "consul", body, {"consul.shared_agent": shared})


@pytest.mark.parametrize("owner", ["db", ""])
def test_a_catalog_checks_definition_is_run_or_refused(owner: str, tmp_path: Path) -> None:
    """A dead external service becomes critical, unless another program keeps its status."""

    async def body(served: Served) -> None:
        http = served.http["consul"]

        async def register(node: str, definition: object, **more: object) -> httpx.Response:
            check = {"Name": "up", "ServiceID": owner, "Status": "passing"}
            service = {"Service": "db", "Port": port}
            sent = {"Node": node, "Address": "127.0.0.1", "Service": service, **more}
            sent["Check"] = check | {"Definition": definition}
            return await http.put("/v1/catalog/register", json=sent)

        async def passing() -> set[str]:
            listed = (await http.get("/v1/health/service/db?passing")).json()
            return {entry["Node"]["Node"] for entry in listed}

        dead, barred = ({"TCP": f"127.0.0.{host}:{port}", "Interval": "0s"} for host in (1, 2))
        refused = await register("barred", barred)
        assert (refused.status_code, "checks.allowed_networks" in refused.text) == (400, True)
        assert (await register("udp", {"UDP": dead["TCP"]})).status_code == 400
        (await register("dead", dead)).raise_for_status()
        (await register("go", {"HTTP": "", "TCP": "", "Interval": "0s"})).raise_for_status()
        (await register("esm", barred, NodeMeta={"unchecked": "true"})).raise_for_status()
        while await passing() != {"go", "esm"}:
            await asyncio.sleep(0.1)

    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        port = closed.getsockname()[1]
        with_protocols(tmp_path, "consul", body)


def test_a_host_cannot_remove_or_revive_anothers_service(tmp_path: Path) -> None:
    """A dead service, and one that a third party has registered, can be removed from anywhere."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        transport = httpx.AsyncHTTPTransport(local_address="127.0.0.2", verify=False)
        async with httpx.AsyncClient(base_url=http.base_url, transport=transport) as other:
            check = {"TTL": "1h", "Status": "passing"}
            await put(http, "agent/service/register", {"Name": "web", "Check": check})
            for path in ("service/deregister/web", "check/deregister/service:web"):
                refused = await other.put(f"/v1/agent/{path}")
                assert (refused.status_code, "127.0.0.1" in refused.text) == (404, True)
            await put(http, "agent/check/fail/service:web")
            assert (await other.put("/v1/agent/check/pass/service:web")).status_code == 404
            await put(other, "agent/service/deregister/web")
            await put(http, "agent/service/register", {"Name": "db", "Address": "127.0.0.3"})
            await put(other, "agent/service/deregister/db")
            assert not await served.registry.services()

    with_protocols(tmp_path, "consul", body)


def test_doctor_names_a_session_that_outlives_its_host(tmp_path: Path) -> None:
    """A session that Consul would not end either is not named."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        for sent in ({"TTL": "1h"}, {"NodeChecks": []}):
            await put(http, "session/create", sent)
        assert await findings_of(served) == []
        session = (await http.put("/v1/session/create")).json()["ID"]
        assert await findings_of(served) == [("warning", f"{session} at 127.0.0.1")]

    with_protocols(tmp_path, "consul", body)
