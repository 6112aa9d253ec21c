"""The routes of the Nacos port that scripts and installers use."""

from __future__ import annotations

import io
import zipfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.foreign import ADMIN, GUARDED, Served
from support.nacos_clients import connected, hosts, with_nacos

from ssgovern.errors import InvalidArgumentError
from ssgovern.protocols.nacos.http.multipart import read_multipart
from ssgovern.sdk.client.admin.access import AccessAdministration

CONFIGS, NAMESPACES = "/nacos/v1/cs/configs", "/nacos/v1/console/namespaces"
SERVICE, CATALOGUE = "/nacos/v1/ns/service", "/nacos/v1/ns/catalog/services"


def zipped(files: Mapping[str, str | bytes]) -> dict[str, Any]:
    raw = io.BytesIO()
    with zipfile.ZipFile(raw, "w") as archive:
        for name, content in files.items():
            archive.writestr(name, content)
    return {"file": ("a.zip", raw.getvalue())}


def test_namespaces_are_created_listed_and_deleted(tmp_path: Path) -> None:
    """They survive a restart; a second creation answers false, and a deletion keeps the items."""

    async def create(served: Served) -> None:
        http, form = served.http["nacos"], {"customNamespaceId": "dev", "namespaceName": "开发"}
        assert [(await http.post(NAMESPACES, data=form)).json() for _ in "12"] == [True, False]
        await http.post(
            CONFIGS, data={"tenant": "dev", "dataId": "a", "group": "G", "content": "1"}
        )
        assert (await http.get("/nacos/actuator/health")).json() == {"status": "UP"}

    async def use(served: Served) -> None:
        http = served.http["nacos"]
        public, dev = (await http.get(NAMESPACES)).json()["data"]
        assert (public["namespace"], public["namespaceShowName"]) == ("", "public")
        assert (dev["namespace"], dev["namespaceShowName"], dev["configCount"]) == (
            "dev",
            "开发",
            1,
        )
        await http.put(NAMESPACES, data={"namespace": "dev", "namespaceShowName": "Dev"})
        one = await http.get("/nacos/v2/console/namespace?namespaceId=dev")
        assert one.json()["data"]["namespaceShowName"] == "Dev"
        exists = f"{NAMESPACES}?checkNamespaceIdExist=true&customNamespaceId=dev"
        assert (await http.get(exists)).json() is True
        await http.delete(f"{NAMESPACES}?namespaceId=dev")
        assert (await http.get(exists)).json() is False
        assert (await http.get(f"{CONFIGS}?tenant=dev&dataId=a&group=G")).text == "1"

    with_nacos(tmp_path, create)
    with_nacos(tmp_path, use)


def test_the_protection_threshold_is_obeyed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Reads, pushes and the catalogue follow both the instances and the setting."""
    monkeypatch.setattr("ssgovern.protocols.nacos.limits.NACOS_SETTINGS_WAIT_MS", 60_000)

    async def body(served: Served) -> None:
        http, form = served.http["nacos"], {"serviceName": "s", "metadata": '{"a":"1"}'}
        assert (await http.post(SERVICE, data=form | {"protectThreshold": "0.5"})).text == "ok"
        assert (await http.post(SERVICE, data=form)).status_code == 400
        assert (await http.put(SERVICE, data=form | {"protectThreshold": "50"})).status_code == 400
        found = (await http.get(f"{SERVICE}?serviceName=s")).json()
        assert (found["protectThreshold"], found["metadata"]) == (0.5, {"a": "1"})
        async with connected(served.ports["nacos"], labels={"AppName": "shop"}) as client:
            await client.ok("SubscribeServiceRequest", serviceName="s", subscribe=True)
            await served.registry.register("s", host="127.0.0.2", port=1001)
            await client.register("s", 1002, healthy=False)
            info = await client.until_pushed([1001, 1002])
            assert [host["healthy"] for host in info["hosts"]] == [True, True]
            assert info["reachProtectionThreshold"] is True
            assert len(await hosts(http, "s", healthyOnly="true")) == 2
            [row] = (await http.get(CATALOGUE)).json()["serviceList"]
            assert (row["ipCount"], row["healthyInstanceCount"], row["triggerFlag"]) == (
                2,
                1,
                "true",
            )
            assert (await http.get(f"{CATALOGUE}?groupNameParam=other")).json()["count"] == 0
            [one] = (await http.get(f"{SERVICE}/subscribers?serviceName=s")).json()["subscribers"]
            assert (one["app"], one["ip"]) == ("shop", "127.0.0.1")

            await http.put(SERVICE, data=form | {"protectThreshold": "0.4"})
            while (info := await client.until_pushed([1001, 1002]))["reachProtectionThreshold"]:
                pass
            assert [host["healthy"] for host in info["hosts"]] == [True, False]
            assert len(await hosts(http, "s", healthyOnly="true")) == 1
        await http.post(SERVICE, data=form | {"serviceName": "t"})
        assert (await http.delete(f"{SERVICE}?serviceName=t")).text == "ok"
        assert (await http.get(f"{SERVICE}?serviceName=t")).status_code == 404

    with_nacos(tmp_path, body)


def test_an_export_is_imported_with_its_attributes(tmp_path: Path) -> None:
    """Each policy treats existing items as Nacos does, and a search by tag finds the copy."""

    async def body(served: Served) -> None:
        http = served.http["nacos"]
        more = {"desc": "为何", "type": "yaml", "appName": "shop", "config_tags": "old,big"}
        item = {"dataId": "a.yml", "group": "DEFAULT_GROUP"}
        await http.post(CONFIGS, data=item | more | {"content": "a: 1"})
        await http.post(CONFIGS, data={"dataId": "b", "group": "G", "content": "2"})
        old = zipfile.ZipFile(io.BytesIO((await http.get(f"{CONFIGS}?export=true&ids=")).content))
        assert sorted(old.namelist()) == [".meta.yml", "DEFAULT_GROUP/a.yml", "G/b"]
        assert old.read(".meta.yml") == b"DEFAULT_GROUP.a~yml.app=shop\r\n"

        async def imported(files: dict[str, Any], **form: str) -> Any:
            url = f"{CONFIGS}?import=true&namespace=dev"
            return (await http.post(url, files=files, data=form)).json()["data"]

        new = (await http.get(f"{CONFIGS}?exportV2=true")).content
        assert await imported({"file": ("a.zip", new)}) == {"succCount": 2, "skipCount": 0}
        copy = (await http.get(CONFIGS, params=item | {"tenant": "dev", "show": "all"})).json()
        assert [copy[field] for field in ("desc", "type", "appName", "configTags")] == [
            *more.values()
        ]
        found = await http.get(f"{CONFIGS}?search=accurate&tenant=dev&config_tags=big,other")
        assert [page_item["dataId"] for page_item in found.json()["pageItems"]] == ["a.yml"]
        files = zipped({"G/b": "3", "G/c": "4", "loose": "5"})
        for policy, done, content in (("ABORT", 0, "2"), ("SKIP", 1, "2"), ("OVERWRITE", 2, "3")):
            result = await imported(files, policy=policy)
            assert (result["succCount"], "failData" in result) == (done, policy == "ABORT")
            assert result["unrecognizedData"] == [{"itemName": "loose"}]
            assert (await http.get(f"{CONFIGS}?tenant=dev&dataId=b&group=G")).text == content
        older = zipped({"H/a.yml": "a: 2", ".meta.yml": "H.b.app=other\rH.a~yml.app=shop\r\n"})
        await imported(older)
        details = await http.get(f"{CONFIGS}?tenant=dev&dataId=a.yml&group=H&show=all")
        assert details.json()["appName"] == "shop"
        listed = "metadata: [{group: I, dataId: a, type: text}]"
        result = await imported(zipped({"I/a": "1", "I/b": "2", ".metadata.yml": listed}))
        assert (result["succCount"], result["unrecognizedData"]) == (1, [{"itemName": "I/b"}])
        for query in ("export=true&ids=1", "search=blur&config_detail=a"):
            assert "does not support" in (await http.get(f"{CONFIGS}?{query}")).text

    with_nacos(tmp_path, body)


def test_a_team_reaches_only_its_own(tmp_path: Path) -> None:
    """Each route checks the right to what its request names, and lists hide the rest."""

    async def body(served: Served) -> None:
        http, access = served.http["nacos"], AccessAdministration(served.registry)
        http.headers["accessToken"] = ADMIN.text
        for name in ("dev", "prod"):
            await http.post(NAMESPACES, data={"customNamespaceId": name, "namespaceName": name})
        for name in ("shop", "bank"):
            await http.post(f"{CONFIGS}?tenant=dev&group=G&dataId={name}&content=1")
            await http.post(
                f"/nacos/v1/ns/instance?namespaceId=dev&groupName=G&serviceName={name}&ip=h&port=1"
            )
        rights = ["read", "register", "config-read", "config-publish"]
        await access.set_role("shop", [("dev", "G/shop*", rights)])
        http.headers["accessToken"] = (await access.create_token(roles=["shop"])).token

        listed = (await http.get(NAMESPACES)).json()["data"]
        assert [(namespace["namespace"], namespace["configCount"]) for namespace in listed] == [
            ("dev", 1)
        ]
        rows = (await http.get(f"{CATALOGUE}?namespaceId=dev")).json()["serviceList"]
        assert [row["name"] for row in rows] == ["shop"]
        exported = (await http.get(f"{CONFIGS}?export=true&tenant=dev")).content
        assert zipfile.ZipFile(io.BytesIO(exported)).namelist() == ["G/shop"]
        for name, status in (("shop", 200), ("bank", 403)):
            query = f"namespaceId=dev&groupName=G&serviceName={name}&protectThreshold=1"
            for method, path in (("PUT", ""), ("GET", ""), ("GET", "/subscribers")):
                assert (
                    await http.request(method, f"{SERVICE}{path}?{query}")
                ).status_code == status
        assert (await http.delete(f"{NAMESPACES}?namespaceId=dev")).status_code == 403
        files = zipped({"G/shop2": "1", "G/bank2": "1"})
        refused = await http.post(f"{CONFIGS}?import=true&namespace=dev", files=files)
        assert refused.status_code == 403
        assert (await http.get(f"{CONFIGS}?tenant=dev&group=G&dataId=shop2")).status_code == 404

    with_nacos(tmp_path, body, GUARDED)


def test_listings_have_only_the_items_of_nacos_clients(tmp_path: Path) -> None:
    """Rules, the port's records and our group DEFAULT_GROUP are not found, exported or counted."""

    async def body(served: Served) -> None:
        http = served.http["nacos"]
        await http.post(NAMESPACES, data={"customNamespaceId": "dev", "namespaceName": "dev"})
        await http.post(SERVICE, data={"serviceName": "s", "protectThreshold": "0.5"})
        await served.registry.configuration.publish("a", "read")
        await served.registry.configuration.publish("a", "unread", group="DEFAULT_GROUP")
        limit = "{kind: limit, service: s, rules: [{name: all, rate: 5/s}]}"
        await served.registry.configuration.publish("@s/ssg-rules.limit.yaml", limit)
        for pattern, contents in (("", ["read"]), ("@*rules*", [limit])):
            found = (await http.get(f"{CONFIGS}?search=blur&dataId={pattern}&group=")).json()
            assert [item["content"] for item in found["pageItems"]] == contents
        exported = (await http.get(f"{CONFIGS}?export=true")).content
        assert zipfile.ZipFile(io.BytesIO(exported)).namelist() == ["DEFAULT_GROUP/a"]
        assert [
            namespace["configCount"] for namespace in (await http.get(NAMESPACES)).json()["data"]
        ] == [1, 0]

    with_nacos(tmp_path, body)


def test_an_installer_finds_the_namespace_that_it_created(tmp_path: Path) -> None:
    """The right to create suffices for the check, and no right gives 403 instead of false."""

    async def body(served: Served) -> None:
        http, access = served.http["nacos"], AccessAdministration(served.registry)
        grants = [
            (namespace, "nacos-namespaces/n1", ["config-publish"])
            for namespace in ("default", "n1")
        ]
        await access.set_role("installer", grants)
        http.headers["accessToken"] = (await access.create_token(roles=["installer"])).token
        exists = f"{NAMESPACES}?checkNamespaceIdExist=true&customNamespaceId="
        assert (await http.get(f"{exists}n1")).json() is False
        await http.post(NAMESPACES, data={"customNamespaceId": "n1", "namespaceName": "n1"})
        assert (await http.get(f"{exists}n1")).json() is True
        assert (await http.get(f"{exists}n2")).status_code == 403

    with_nacos(tmp_path, body, GUARDED)


def test_an_import_neither_changes_nor_loses_content(tmp_path: Path) -> None:
    """The older layout keeps line ends and a BOM, and two files for one item are rejected."""

    async def body(served: Served) -> None:
        http, url = served.http["nacos"], f"{CONFIGS}?import=true&policy=OVERWRITE"
        kept = {"G/a.properties": "a=1\r\nb=2\r\n", "G/b.txt": "a\rb", "G/c.yml": "\ufeffa: 1"}
        chinese = "订单服务的超时时间"
        await http.post(url, files=zipped({**kept, "G/d.txt": chinese.encode("gbk")}))
        for path, text in (kept | {"G/d.txt": chinese}).items():
            assert (await http.get(f"{CONFIGS}?group=G&dataId={path[2:]}")).content == text.encode()
        twice = await http.post(url, files=zipped({"default/x": "1", "DEFAULT_GROUP/x": "2"}))
        assert (twice.status_code, "are one item" in twice.text) == (400, True)
        assert (await http.get(f"{CONFIGS}?group=DEFAULT_GROUP&dataId=x")).status_code == 404

    with_nacos(tmp_path, body)


def test_blank_content_does_not_replace_an_item(tmp_path: Path) -> None:
    """A template that rendered to white space is rejected, as in Nacos."""

    async def body(served: Served) -> None:
        http, item = served.http["nacos"], {"dataId": "a", "group": "G"}
        for content, status in (("v\n", 200), (" ", 400), ("\r\n", 400)):
            response = await http.post(CONFIGS, data=item | {"content": content})
            assert response.status_code == status
        assert (await http.get(CONFIGS, params=item)).text == "v\n"

    with_nacos(tmp_path, body)


def test_the_probes_of_version_2_need_no_credentials(tmp_path: Path) -> None:
    """Both answer in Nacos's envelope."""

    async def body(served: Served) -> None:
        for probe in ("liveness", "readiness"):
            response = await served.http["nacos"].get(f"/nacos/v2/console/health/{probe}")
            assert response.json() == {"code": 0, "message": "success", "data": "ok"}

    with_nacos(tmp_path, body, GUARDED)


@given(st.binary().filter(lambda content: b"--edge" not in content))
def test_a_file_passes_a_form_unchanged(content: bytes) -> None:
    """Any bytes come back, and a form without its end is rejected."""
    kind = 'multipart/form-data; boundary="edge"'
    form = b'--edge\r\nContent-Disposition: form-data; filename="x"; name="file"\r\n\r\n' + content
    assert read_multipart(kind, form + b"\r\n--edge--\r\n") == {"file": content}
    with pytest.raises(InvalidArgumentError):
        read_multipart(kind, form)


def test_every_route_accepts_a_multipart_form(tmp_path: Path) -> None:
    """Content keeps its bytes, and a file in another encoding is refused instead of garbled."""

    def form(**fields: str | bytes) -> dict[str, Any]:
        return {"files": {name: (None, value) for name, value in fields.items()}}

    async def body(served: Served) -> None:
        http, text = served.http["nacos"], "url: h?a=1&b=2\r\n名称: 商城\r\n"
        assert (await http.post(CONFIGS, **form(dataId="a", group="G", content=text))).json()
        refused = await http.post(CONFIGS, **form(dataId="a", content=text.encode("gbk")))
        assert (refused.status_code, "must be UTF-8" in refused.text) == (400, True)
        assert (await http.get(f"{CONFIGS}?dataId=a&group=G")).text == text
        instance = form(serviceName="s", ip="10.0.0.1", port="80")
        assert (await http.post("/nacos/v1/ns/instance", **instance)).text == "ok"

    with_nacos(tmp_path, body)
