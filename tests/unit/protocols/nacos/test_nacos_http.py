"""The Nacos HTTP port on real sockets."""

from __future__ import annotations

import asyncio
import hashlib
import json
from pathlib import Path
from typing import Any

import httpx
import pytest
from support.foreign import ADMIN, GUARDED, Served
from support.nacos_clients import hosts, parsed, until_ports, with_nacos

from ssgovern.sdk.client.admin.access import AccessAdministration

INSTANCE, BEAT = "/nacos/v1/ns/instance", "/nacos/v1/ns/instance/beat"
CONFIGS, HISTORY = "/nacos/v1/cs/configs", "/nacos/v1/cs/history"
ORDERS = {"serviceName": "orders", "ip": "127.0.0.2", "port": "1001"}


def item(name: str, **more: str) -> dict[str, str]:
    return {"dataId": name, "group": "DEFAULT_GROUP", **more}


async def get(http: httpx.AsyncClient, path: str, params: dict[str, str]) -> Any:
    response = await http.get(path, params=params)
    assert response.status_code == 200, response.text
    return parsed(response.content)


async def poll(http: httpx.AsyncClient, listened: str, **params: str) -> httpx.Response:
    return await http.post(
        f"{CONFIGS}/listener",
        params=params,
        data={"Listening-Configs": listened},
        headers={"Long-Pulling-Timeout": "30000"},
    )


def test_a_registration_reads_back_as_written(tmp_path: Path) -> None:
    """Names, weights and clusters map both ways, in all three versions of the API."""

    async def body(served: Served) -> None:
        http = served.http["nacos"]
        sent = {**ORDERS, "clusterName": "None", "weight": "5000", "enable": "True"}
        sent["metadata"] = "version=3,k=v"
        assert (await http.post(INSTANCE, params=sent)).text == "ok"
        expected = {
            "instanceId": "127.0.0.2#1001#DEFAULT#DEFAULT_GROUP@@orders",
            "ip": "127.0.0.2",
            "port": 1001,
            "weight": 5000.0,
            "clusterName": "DEFAULT",
            "healthy": True,
            "enabled": True,
            "ephemeral": True,
            "serviceName": "DEFAULT_GROUP@@orders",
            "metadata": {"k": "v", "version": "3"},
            "instanceHeartBeatInterval": 5000,
            "instanceHeartBeatTimeOut": 15000,
            "ipDeleteTimeout": 30000,
            "instanceIdGenerator": "simple",
        }
        assert await hosts(http, "DEFAULT_GROUP@@orders", groupName="ignored") == [expected]
        [ours] = await served.registry.get("orders")
        assert (ours.id, ours.zone, ours.version) == ("127.0.0.2:1001", "", "3")
        second = await get(http, "/nacos/v2/ns/instance/list", ORDERS)
        assert (second["code"], second["data"]["hosts"]) == (0, [expected])
        assert (await get(http, "/nacos/v3/client/ns/instance/list", ORDERS))["data"] == [expected]
        assert await hosts(http, "orders", namespaceId="other") == []
        assert await get(http, "/nacos/v1/ns/service/list", {}) == {"count": 1, "doms": ["orders"]}
        assert (await get(http, "/nacos/v1/ns/service", ORDERS))["name"] == "orders"
        assert (await http.delete("/nacos/v1/ns/service", params=ORDERS)).status_code == 400
        assert (await http.delete("/nacos/v2/ns/instance", params=ORDERS)).json()["data"] == "ok"
        assert (await http.get("/nacos/v2/ns/instance", params=ORDERS)).json()["code"] == 21003
        assert (await http.post("/nacos/v2/ns/instance")).json()["code"] == 10000

    with_nacos(tmp_path, body)


@pytest.mark.parametrize("method", ["POST", "PUT"])
def test_a_capped_weight_is_logged_once(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, method: str
) -> None:
    """A registration or update above 100 succeeds with a warning that names the service."""

    async def body(served: Served) -> None:
        http = served.http["nacos"]
        assert (await http.post(INSTANCE, params=ORDERS | {"weight": "100"})).text == "ok"
        assert "Nacos weight" not in caplog.text
        for weight in ("101", "500"):
            sent = ORDERS | {"weight": weight}
            assert (await http.request(method, INSTANCE, params=sent)).text == "ok"
        assert caplog.text.count("orders was given a Nacos weight above 100") == 1

    with_nacos(tmp_path, body)


def test_beats_keep_an_instance_healthy(tmp_path: Path) -> None:
    """A full beat registers, silence makes the instance unhealthy, and a light beat revives it."""

    async def body(served: Served) -> None:
        http = served.http["nacos"]
        assert (await http.put(BEAT, params=ORDERS)).json()["code"] == 20404
        third = await http.post("/nacos/v3/client/ns/instance", data=ORDERS | {"heartBeat": "true"})
        assert (third.status_code, third.json()["code"]) == (200, 21003)
        times = {"preserved.heart.beat.interval": "500", "preserved.heart.beat.timeout": "2000"}
        beat = json.dumps({"ip": "127.0.0.2", "port": 1001, "metadata": times})
        answer = (await http.put(BEAT, data={"serviceName": "orders", "beat": beat})).json()
        assert answer == {"clientBeatInterval": 500, "code": 10200, "lightBeatEnabled": False}
        while await hosts(http, "orders", healthyOnly="true"):
            await asyncio.sleep(0.05)
        assert [host["healthy"] for host in await hosts(http, "orders")] == [False]
        assert (await http.put(BEAT, params=ORDERS)).json()["code"] == 10200
        [revived] = await hosts(http, "orders")
        assert (revived["healthy"], revived["metadata"]) == (True, times)

    with_nacos(tmp_path, body)


def test_a_java_client_does_not_register_as_a_copy(tmp_path: Path) -> None:
    """Regression: the client 1.4 adopted its copy's marks, so the bridge kept removing it."""

    async def body(served: Served) -> None:
        http, java = served.http["nacos"], {"User-Agent": "Nacos-Java-Client:v1.4.2"}
        metadata = {"ssg-origin": "nacos/old:8848", "ssg-id": "a", "ssg-digest": "b", "team": "x"}
        beat = json.dumps({"ip": "127.0.0.2", "port": 1002, "metadata": metadata})
        await http.put(BEAT, data={"serviceName": "orders", "beat": beat}, headers=java)
        form = ORDERS | {"port": "1003", "metadata": json.dumps(metadata)}
        await http.post("/nacos/v1/ns/instance", data=form, headers=java)
        assert [host["metadata"] for host in await hosts(http, "orders")] == [{"team": "x"}] * 2

    with_nacos(tmp_path, body)


def test_any_instance_is_changed_by_its_address(tmp_path: Path) -> None:
    """An operator's change reaches a native instance, and outlives a new registration."""

    async def body(served: Served) -> None:
        http = served.http["nacos"]
        await served.registry.register("orders", host="127.0.0.2", port=1001, instance_id="mine")
        await until_ports(http, "orders", [1001])
        assert (await http.put(INSTANCE, data=ORDERS | {"enabled": "false"})).text == "ok"
        assert await hosts(http, "orders") == []
        assert [instance.enabled for instance in await served.registry.get("orders")] == [False]
        assert (await get(http, "/nacos/v1/ns/catalog/instances", ORDERS))["count"] == 1
        assert (await http.delete(INSTANCE, params=ORDERS)).text == "ok"
        assert (await http.put(INSTANCE, data=ORDERS | {"weight": "2"})).status_code == 404

        stock = ORDERS | {"serviceName": "stock", "metadata": '{"a":"1"}'}
        await http.post(INSTANCE, data=stock)
        await http.put(INSTANCE, data=stock | {"weight": "2"})
        batch = {"serviceName": "stock", "metadata": '{"b":"2"}'}
        assert (
            len((await http.put(f"{INSTANCE}/metadata/batch", data=batch)).json()["updated"]) == 1
        )
        await http.post(INSTANCE, data=stock | {"metadata": '{"a":"9"}'})
        await http.put("/nacos/v1/ns/health/instance", data=stock | {"healthy": "false"})
        [found] = await hosts(http, "stock")
        assert (found["weight"], found["healthy"]) == (2.0, False)
        assert found["metadata"] == {"a": "9", "b": "2"}

    with_nacos(tmp_path, body)


def test_items_have_the_centres_history(tmp_path: Path) -> None:
    """Versions from both sides form one history, and a publish keeps the item's attributes."""

    async def body(served: Served) -> None:
        http, centre = served.http["nacos"], served.registry.configuration
        assert (await http.get(CONFIGS, params=item("a.json"))).status_code == 404
        assert (await get(http, "/nacos/v3/client/cs/config", item("a.json")))["code"] == 20004
        await centre.publish("a.json", "[1]", description="numbers", labels={"team": "x"})
        assert (await http.post(CONFIGS, data=item("a.json", content="[2]"))).text == "true"
        read = await http.get(CONFIGS, params=item("a.json", tenant="public"))
        assert (read.text, read.headers["config-type"]) == ("[2]", "json")
        assert read.headers["content-md5"] == hashlib.md5(b"[2]", usedforsecurity=False).hexdigest()
        ours = await centre.get("a.json")
        assert (ours.description, dict(ours.labels)) == ("numbers", {"team": "x"})
        page = await get(http, HISTORY, item("a.json", search="accurate"))
        assert [(page_item["id"], page_item["opType"]) for page_item in page["pageItems"]] == [
            ("2", "U"),
            ("1", "I"),
        ]
        assert (await get(http, HISTORY, item("a.json", nid="1")))["content"] == "[1]"
        assert (await get(http, f"{HISTORY}/previous", item("a.json")))["content"] == "[1]"
        found = await get(http, CONFIGS, {"search": "blur", "dataId": "*.json", "group": ""})
        assert [(page_item["group"], page_item["content"]) for page_item in found["pageItems"]] == [
            ("DEFAULT_GROUP", "[2]")
        ]

        beta = {"betaIps": "127.0.0.1"}
        await http.post(CONFIGS, data=item("a.json", content="[3]"), headers=beta)
        assert (await get(http, "/nacos/v2/cs/config", item("a.json")))["data"] == "[3]"
        trial = await get(http, CONFIGS, item("a.json", beta="true"))
        assert trial["data"]["betaIps"] == "127.0.0.1"
        await http.delete(CONFIGS, params=item("a.json", beta="true"))
        assert (await http.get(CONFIGS, params=item("a.json"))).text == "[2]"
        tagged = await http.post(CONFIGS, data=item("a.json", content="[4]", tag="t"))
        assert tagged.status_code == 400
        for name in ("a.json", "a.json", "never"):
            assert (await http.delete(CONFIGS, params=item(name))).text == "true"
        assert await centre.items() == []

    with_nacos(tmp_path, body)


def test_a_long_poll_ends_with_the_first_change(tmp_path: Path) -> None:
    """The response names only the changed item, spelled as the client wrote it."""

    async def body(served: Served) -> None:
        http = served.http["nacos"]
        listened = "a\x02DEFAULT_GROUP\x02\x02public\x01b\x02DEFAULT_GROUP\x02\x01"
        brief = await http.post(
            f"{CONFIGS}/listener",
            data={"Listening-Configs": listened},
            headers={"Long-Pulling-Timeout": "550"},
        )
        assert (brief.status_code, brief.text) == (200, "")
        waiting = asyncio.create_task(poll(http, listened))
        await asyncio.sleep(0.05)
        await served.registry.configuration.publish("a", "1")
        assert (await waiting).text == "a%02DEFAULT_GROUP%02public%01"
        assert (await poll(http, "b\x02DEFAULT_GROUP\x02stale\x01")).text == "b%02DEFAULT_GROUP%01"

    with_nacos(tmp_path, body)


def test_the_centres_rules_hold_for_nacos_clients(tmp_path: Path) -> None:
    """Rights, authors, audit, secrets and approval apply as they do to our own clients."""

    async def body(served: Served) -> None:
        http, centre = served.http["nacos"], served.registry.configuration
        access = AccessAdministration(served.registry)
        rights = ["config-read", "config-publish"]
        await access.set_role("app", [("default", "app-*", rights)])
        await access.set_user("ann", create=True, password="correct horse battery", roles=["app"])
        await centre.publish("app-db", "hunter2", secret=True)
        await centre.publish("other", "hidden")
        assert (await http.get(CONFIGS, params=item("app-a"))).status_code == 403
        wrong = {"username": "ann", "password": "wrong"}
        assert (await http.post("/nacos/v1/auth/login", params=wrong)).status_code == 403
        assert "login from 127.0.0.1 failed" in (await http.get(CONFIGS, params=item("a"))).text
        right = wrong | {"password": "correct horse battery"}
        login = (await http.post("/nacos/v3/auth/user/login", data=right)).json()
        assert login["globalAdmin"] is False
        assert "no credentials were sent" in (await http.get(CONFIGS, params=item("a"))).text
        ann = {"accessToken": login["accessToken"]}
        assert (await http.post(INSTANCE, params=ORDERS | ann)).status_code == 403
        assert (await http.get(f"{INSTANCE}/list", params=ORDERS | ann)).status_code == 403

        assert (await http.post(CONFIGS, data=item("app-a", content="1", **ann))).text == "true"
        assert (await centre.get("app-a")).author == "ann"
        audit = await served.node.cluster_client.audit("ann", "", 10)
        assert "default/default/app-a" in repr(audit)
        for name in ("other", "app-db"):
            for path, more in ((CONFIGS, {}), (CONFIGS, {"show": "all"}), (HISTORY, {"nid": "1"})):
                denied = await http.get(path, params=item(name, **ann, **more))
                assert denied.status_code == 403
        listed = await get(http, CONFIGS, {"search": "blur", **ann})
        contents = [
            (page_item["dataId"], page_item["content"]) for page_item in listed["pageItems"]
        ]
        assert contents == [("app-a", "1"), ("app-db", "")]
        guess = item("app-db", content="x", casMd5="0", **ann)
        assert (await http.post(CONFIGS, data=guess)).status_code == 403
        names = ("app-a", "app-db", "other")
        mixed = await poll(
            http, "".join(f"{data_id}\x02DEFAULT_GROUP\x02\x01" for data_id in names), **ann
        )
        assert mixed.text == "app-a%02DEFAULT_GROUP%01"

        await http.post(CONFIGS, data=item("app-db", content="hunter3", **ann))
        assert (await centre.get("app-db")).secret
        secret = await http.get(CONFIGS, params=item("app-db", accessToken=ADMIN.text))
        assert secret.text == "hunter3"
        assert "hunter" not in repr(await served.node.cluster_client.audit("", "", 100))

        await access.set_role("gate", [("default", "app-*", ["config-approve"])])
        proposed = await http.post(CONFIGS, data=item("app-a", content="2", **ann))
        assert (proposed.status_code, "proposal" in proposed.text) == (409, True)
        assert [proposal.version.author for proposal in await centre.proposals()] == ["ann"]
        assert (await centre.get("app-a")).text == "1"

        waiting = asyncio.create_task(poll(http, "app-z\x02DEFAULT_GROUP\x02\x01", **ann))
        await asyncio.sleep(0.05)
        await access.set_user("ann", disabled=True)
        assert (await waiting).status_code == 403

    with_nacos(tmp_path, body, {**GUARDED, "config.keys": "0f" * 32})


def test_a_listener_of_bytes_that_are_not_text_comes_to_rest(tmp_path: Path) -> None:
    """The MD5 of the text that a client has received counts as unchanged."""

    async def body(served: Served) -> None:
        http = served.http["nacos"]
        await served.registry.configuration.publish("latin", "Köln".encode("latin-1"))
        text = (await get(http, "/nacos/v2/cs/config", item("latin")))["data"]
        md5 = hashlib.md5(text.encode(), usedforsecurity=False).hexdigest()
        listened = {"Listening-Configs": f"latin\x02DEFAULT_GROUP\x02{md5}\x01"}
        response = await http.post(f"{CONFIGS}/listener", data=listened)
        assert (response.status_code, response.text) == (200, "")

    with_nacos(tmp_path, body)
