"""The requests of nacos-controller and the Terraform provider, and version 3's admin reads."""

from __future__ import annotations

from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest
from support.foreign import ADMIN, GUARDED, Served
from support.nacos_clients import connected, with_nacos
from support.nacos_tools import controller_registers, terraform_manages

from ssgovern.protocols.nacos.http.routes import CONSOLE_ROUTES, ROUTES
from ssgovern.protocols.nacos.items import md5_of
from ssgovern.sdk.client.admin.access import AccessAdministration

CLUSTER, INSTANCE = "/nacos/v1/ns/cluster", "/nacos/v1/ns/instance"


@pytest.mark.parametrize("major", [2, 3])
def test_terraform_reads_back_what_it_wrote(tmp_path: Path, major: int) -> None:
    """Neither API shows a drift, also for a type that our item does not get."""

    async def body(served: Served) -> None:
        base = "/nacos" if major == 2 else ""
        assert await terraform_manages(served.http["nacos"], base, "ann", ADMIN.text) == major
        users = await served.http["nacos"].get("/nacos/v1/auth/users")
        assert (users.status_code, "ss-govern access" in users.text) == (400, True)

    with_nacos(tmp_path, body, GUARDED)


def test_the_controllers_instances_are_not_probed(tmp_path: Path) -> None:
    """The checker NONE holds for old and new instances, and outlives a change of the threshold."""

    async def body(served: Served) -> None:
        http = served.http["nacos"]

        async def probed() -> dict[int, bool]:
            return {
                instance.port: bool(instance.checks)
                for instance in await served.registry.get("pods")
            }

        await controller_registers(http, "pods", 1001)
        await http.put("/nacos/v1/ns/service?serviceName=pods&protectThreshold=0.5")
        await controller_registers(http, "pods", 1002)
        other = "serviceName=pods&ip=127.0.0.1&port=1003&ephemeral=false&clusterName=B"
        await http.post(f"{INSTANCE}?{other}")
        await http.put(f"{INSTANCE}?{other}&weight=3")
        assert await probed() == {1001: False, 1002: False, 1003: True}
        for cluster, kind in (("B", "NONE"), ("DEFAULT", "TCP")):
            form = {"clusterName": cluster, "healthChecker": f'{{"type":"{kind}"}}'}
            assert (await http.put(f"{CLUSTER}?serviceName=pods", data=form)).text == "ok"
        assert await probed() == {1001: True, 1002: True, 1003: False}
        assert sorted(instance.weight for instance in await served.registry.get("pods")) == [
            100,
            100,
            300,
        ]

    with_nacos(tmp_path, body)


def test_a_checker_that_would_be_ignored_is_rejected(tmp_path: Path) -> None:
    """So is one for a service that does not exist, as when a tool omits the group."""

    async def body(served: Served) -> None:
        for checker, more, status in (
            ("HTTP", {}, 400),
            ("TCP", {"useInstancePort4Check": "false"}, 400),
            ("NONE", {"metadata": "a=b"}, 400),
            ("NONE", {}, 404),
        ):
            form = {"clusterName": "DEFAULT", "healthChecker": f'{{"type":"{checker}"}}', **more}
            answer = await served.http["nacos"].put(f"{CLUSTER}?serviceName=s", data=form)
            assert answer.status_code == status, answer.text

    with_nacos(tmp_path, body)


def test_admin_reads_show_only_what_the_caller_may_read(tmp_path: Path) -> None:
    """Each route refuses a stranger, and shows an admin more than a user of another namespace."""

    async def body(served: Served) -> None:
        http, access = served.http["nacos"], AccessAdministration(served.registry)
        names = {"dataId": "hidden", "serviceName": "hidden", "groupName": "G", "ip": "127.0.0.1"}
        names |= {"port": "1", "namespaceId": "hidden", "namespaceName": "hidden"}
        as_admin = names | {"accessToken": ADMIN.text}
        await http.post("/v3/console/core/namespace", params=as_admin)
        for content in "12":
            await http.post("/v3/console/cs/config", params=as_admin | {"content": content})
        await http.post(INSTANCE, params=as_admin)
        await access.set_role("other", [("other", "*/*", ["read", "register", "config-read"])])
        token = (await access.create_token(roles=["other"])).token
        paths = [f"/nacos/{p}" for m, p, _ in ROUTES if m == "GET" and p.startswith("v3/admin")]
        paths += [f"/{path}" for method, path, _ in CONSOLE_ROUTES if method == "GET"]
        for path in paths:
            assert (await http.get(path, params=names)).status_code == 403, path
            allowed = await http.get(path, params=as_admin)
            assert allowed.status_code == (404 if path.endswith("beta") else 200), path
            denied = await http.get(path, params=names | {"accessToken": token})
            assert denied.is_error or "hidden" not in denied.text, path
        form = {"clusterName": "A", "healthChecker": '{"type":"NONE"}', "accessToken": token}
        assert (await http.put(CLUSTER, params=names | form)).status_code == 403

    with_nacos(tmp_path, body, GUARDED)


def test_a_script_for_nacos_3_keeps_working(tmp_path: Path) -> None:
    """Its responses are those of Nacos 3.0.3's controllers."""

    async def body(served: Served) -> None:
        async def data(method: str, path: str, **fields: object) -> Any:
            got = await served.http["nacos"].request(method, f"/nacos/v3/{path}", params=fields)
            assert (got.status_code, got.json()["code"]) == (200, 0), got.text
            return got.json()["data"]

        assert await data("GET", "admin/core/state/readiness") == "ok"
        assert (await served.http["nacos"].get("/v3/console/health/readiness")).json()["code"] == 0

        instance = {"serviceName": "db", "ip": "127.0.0.1", "port": 1}
        assert await data("POST", "admin/ns/instance", **instance, weight=2) == "ok"
        assert await data("PUT", "admin/ns/instance/partial", **instance, enabled=False) == "ok"
        assert [(member.weight, member.enabled) for member in await served.registry.get("db")] == [
            (200, False)
        ]
        assert await data("DELETE", "admin/ns/instance", **instance) == "ok"
        assert not await served.registry.get("db")

        item = {"dataId": "a", "groupName": "DEFAULT_GROUP"}
        await data("POST", "admin/cs/config", **item, content="old")
        await data("POST", "admin/cs/config", **item, content="new", betaIps="10.0.0.2")
        md5s = {"10.0.0.1": md5_of(b"old"), "10.0.0.2": md5_of(b"new")}
        async with AsyncExitStack() as stack:
            for ip, md5 in md5s.items():
                client = connected(served.ports["nacos"], client_ip=ip)
                known = [{"dataId": "a", "group": "DEFAULT_GROUP", "md5": md5}]
                ok = (await stack.enter_async_context(client)).ok
                await ok("ConfigBatchListenRequest", configListenContexts=known)
            listeners = await data("GET", "admin/cs/config/listener", **item)
        assert listeners == {"queryType": "config", "listenersStatus": md5s}
        assert await data("DELETE", "admin/cs/config/beta", **item) is True
        assert await served.registry.configuration.trial("a") is None
        assert (await served.registry.configuration.get("a")).content == b"old"

    with_nacos(tmp_path, body)


def test_a_route_that_is_not_served_says_so(tmp_path: Path) -> None:
    """Regression: with a method that a served path lacks, the message was "server error"."""

    async def body(served: Served) -> None:
        for path, status in (("ns/service", 405), ("ns/ops/switches", 404)):
            got = await served.http["nacos"].post(f"/nacos/v3/admin/{path}")
            assert got.status_code == status
            assert got.json()["message"] == "ss-govern does not serve this route"

    with_nacos(tmp_path, body)
