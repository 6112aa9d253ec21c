"""With default settings, the Consul port honours a request or refuses it."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import httpx
import pytest
from support.foreign import Served, with_protocols

from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.protocols.consul import CAPABILITY
from ssgovern.wire.pb import health_pb2

INTENDED = {"Meta": {"unchecked": "true"}}


async def put(http: httpx.AsyncClient, path: str, body: object = None) -> None:
    (await http.put(f"/v1/{path}", json=body)).raise_for_status()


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
            return {each.name for each in await items.items(group=group)}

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

    with_protocols(tmp_path, "consul", body, {"consul.kv_group": group} if group == "consul" else {})


@pytest.mark.parametrize("shared", ["false", "true"])
def test_services_that_nothing_checks(
    shared: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """`doctor` names them, and a check that will not run is logged once."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        await served.registry.register("native", host="127.0.0.1", port=80)
        for name, more in (("bare", {}), ("ttl", {"Check": {"TTL": "1h"}}), ("meant", INTENDED)):
            await put(http, "agent/service/register", {"Name": name, "Port": 80, **more})
        for name, more in (("db", {}), ("db", {}), ("esm", INTENDED)):
            check = {"Name": name, "ServiceID": name, "Definition": {"TCP": "127.0.0.1:80"}}
            sent = {"Service": {"Service": name, "Port": 80, **more}, "Check": check}
            await put(http, "catalog/register", {"Node": "far", "Address": "127.0.0.1", **sent})
        facts = health_pb2.NodeFacts(settings={"consul.port": "1", "consul.namespace": "default"})
        visit = DoctorVisit([served.registry], Mock(), {1: facts}, 0)
        assert CAPABILITY.doctor is not None
        findings = [(each.level, each.detail) async for each in CAPABILITY.doctor()(visit)]
        assert findings == [("advice", "bare, db")]

    with_protocols(tmp_path, "consul", body, {"consul.shared_agent": shared})
    assert caplog.text.count("Definition") == 1


def test_removing_another_hosts_service(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """The log names both hosts."""

    async def body(served: Served) -> None:
        http = served.http["consul"]
        transport = httpx.AsyncHTTPTransport(local_address="127.0.0.2", verify=False)
        async with httpx.AsyncClient(base_url=http.base_url, transport=transport) as other:
            for remover in (http, other):
                await put(http, "agent/service/register", {"Name": "web"})
                await put(remover, "agent/service/deregister/web")

    with_protocols(tmp_path, "consul", body)
    [warning] = [each for each in caplog.messages if "shared_agent" in each]
    assert "agent-127.0.0.2 deregistered 'web' of agent-127.0.0.1" in warning


def test_a_session_that_outlives_its_host(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """A session that Consul would not end either gets no warning."""

    async def body(served: Served) -> None:
        for sent, count in (({"TTL": "1h"}, 0), ({"NodeChecks": []}, 0), ({}, 1), ({}, 1)):
            await put(served.http["consul"], "session/create", sent)
            assert caplog.text.count("without a TTL") == count

    with_protocols(tmp_path, "consul", body)
