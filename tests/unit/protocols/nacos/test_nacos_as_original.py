"""What Nacos accepts and does, the Nacos port accepts and does."""

from __future__ import annotations

import asyncio
import json
import socket
from pathlib import Path
from unittest.mock import Mock

import pytest
from support.foreign import Served
from support.nacos_clients import connected, hosts, with_nacos

from ssgovern.cli.doctor.visit import DoctorVisit
from ssgovern.protocols.nacos import doctor
from ssgovern.wire.pb.health_pb2 import HEALTH_DOCTOR, HealthRequest

INSTANCE, CONFIGS = "/nacos/v1/ns/instance", "/nacos/v1/cs/configs"


async def publish(served: Served, name: str, content: str, type_: str = "json") -> int:
    form = {"dataId": name, "group": "DEFAULT_GROUP", "content": content, "type": type_}
    return (await served.http["nacos"].post(CONFIGS, data=form)).status_code


def test_invalid_content_is_stored_as_text_until_it_is_valid_again(tmp_path: Path) -> None:
    """The version has a note, and Nacos clients keep their type."""

    async def body(served: Served) -> None:
        centre = served.registry.configuration
        assert await publish(served, "app", "{\n// why\n}") == 200
        stored = await centre.get("app")
        assert (stored.type, dict(stored.labels)) == ("text", {"invalid-as": "json"})
        assert stored.comment == "stored as text: not accepted as json (line 2)"
        read = await served.http["nacos"].get(f"{CONFIGS}?dataId=app&group=DEFAULT_GROUP")
        assert (read.text, read.headers["config-type"]) == ("{\n// why\n}", "json")
        assert await publish(served, "app", "{}", "text") == 200
        stored = await centre.get("app")
        assert (stored.type, dict(stored.labels), stored.comment) == ("json", {}, "")

        assert await publish(served, "t.yaml", "a: {{ .Name }}\n{{ end }}", "yaml") == 200
        # An Avro schema has our suffix for schemas, but guards nothing.
        assert await publish(served, "order.schema.json", '{"type": "record"}') == 200
        assert await publish(served, "order", "[1]") == 200

    with_nacos(tmp_path, body)


@pytest.mark.parametrize("schema", ["app.schema.json", ".schema.json"])
def test_text_is_no_way_around_a_schema(tmp_path: Path, schema: str) -> None:
    """Neither a guarded item nor its schema falls back to text."""

    async def body(served: Served) -> None:
        assert await publish(served, schema, '{"type": "object"}') == 200
        assert await publish(served, "app", "{ // why }") == 400
        assert await publish(served, schema, '{"type": "record"}') == 400
        assert await publish(served, "app", "[]") == 400
        assert await publish(served, "app", "{}") == 200

    with_nacos(tmp_path, body)


@pytest.mark.parametrize("is_raised", [False, True])
def test_large_metadata_is_limited_by_a_setting(tmp_path: Path, is_raised: bool) -> None:
    """Hundreds of Dubbo methods fit by default, and the error for more names the setting."""

    async def body(served: Served) -> None:
        http = served.http["nacos"]
        for count in (800, 3000):
            names = [f"findOrdersByCustomer{n}" for n in range(count)]
            metadata = {"methods": ",".join(names)} | {f"{name}.timeout": "1" for name in names}
            form = {"serviceName": "wide", "ip": "127.0.0.2", "port": "1"}
            response = await http.post(INSTANCE, data=form | {"metadata": json.dumps(metadata)})
            if count == 800 or is_raised:
                assert (await http.put(INSTANCE, data=form | {"weight": "2"})).text == "ok"
                assert (await hosts(http, "wide"))[0]["metadata"] == metadata
            else:
                assert "limits.instance_bytes_max" in response.text

    with_nacos(tmp_path, body, {"limits.instance_bytes_max": "524288"} if is_raised else {})


@pytest.mark.parametrize("probes", ["true", "false"])
def test_a_persistent_instance_is_probed_or_refused(tmp_path: Path, probes: str) -> None:
    """An address that may not be probed is registered only if no probe is wanted."""

    async def body(served: Served) -> None:
        http = served.http["nacos"]
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            form = {"serviceName": "db", "port": closed.getsockname()[1], "ephemeral": "false"}
            assert (await http.post(INSTANCE, data=form | {"ip": "127.0.0.1"})).text == "ok"
            barred = await http.post(INSTANCE, data=form | {"ip": "127.0.0.2"})
            checks = {
                instance.host: len(instance.checks) for instance in await served.registry.get("db")
            }
            if probes == "false":
                assert checks == {"127.0.0.1": 0, "127.0.0.2": 0}
                return
            assert checks == {"127.0.0.1": 1}
            assert (barred.status_code, "checks.allowed_networks" in barred.text) == (400, True)
            while await hosts(http, "db", healthyOnly="true"):
                await asyncio.sleep(0.1)

    with_nacos(tmp_path, body, {"nacos.probe_persistent": probes})


def test_doctor_names_persistent_instances_without_a_probe(tmp_path: Path) -> None:
    """A stored instance that lacks its probe is named, until its cluster's checker is NONE."""

    async def register(served: Served) -> None:
        form = {"serviceName": "db", "ip": "127.0.0.2", "port": 80, "ephemeral": "false"}
        assert (await served.http["nacos"].post(INSTANCE, data=form)).text == "ok"

    async def examine(served: Served) -> None:
        async def details() -> list[str]:
            facts = await served.node.health.facts(HealthRequest(depth=HEALTH_DOCTOR))
            visit = DoctorVisit([served.registry], Mock(), {1: facts}, 0)
            return [finding.detail async for finding in doctor.check(visit)]

        assert await details() == ["default/default/db 127.0.0.2:80"]
        form = {"serviceName": "db", "clusterName": "DEFAULT", "healthChecker": '{"type":"NONE"}'}
        form |= {"checkPort": "80", "useInstancePort4Check": "true"}
        (await served.http["nacos"].put("/nacos/v1/ns/cluster", data=form)).raise_for_status()
        assert await details() == []
        await register(served)

    with_nacos(tmp_path, register, {"nacos.probe_persistent": "false"})
    with_nacos(tmp_path, examine)


@pytest.mark.parametrize("ephemeral", ["true", "false"])
def test_an_update_lies_over_the_registration(tmp_path: Path, ephemeral: str) -> None:
    """It keeps the registered keys, replaces earlier updates, and survives re-registration."""

    async def body(served: Served) -> None:
        http = served.http["nacos"]
        at = {"serviceName": "s", "ip": "127.0.0.2", "port": "80", "ephemeral": ephemeral}

        async def after(method: str, **more: str) -> tuple[float, dict[str, str]]:
            assert (await http.request(method, INSTANCE, data=at | more)).text == "ok"
            [host] = await hosts(http, "s")
            return host["weight"], host["metadata"]

        await after("POST", metadata="a=1,b=1")
        updated = await after("PUT", weight="0", metadata="b=2,c=2")
        assert updated == (0, {"a": "1", "b": "2", "c": "2"})
        assert await after("POST", metadata="a=3,b=3") == (0, {"a": "3", "b": "2", "c": "2"})
        assert await after("PUT", metadata="d=4") == (0, {"a": "3", "b": "3", "d": "4"})
        assert await after("PUT", metadata="{}") == (0, {"a": "3", "b": "3"})
        assert await after("POST", metadata="b=5") == (0, {"b": "5"})
        assert (await http.delete(INSTANCE, params=at)).text == "ok"
        assert await hosts(http, "s") == []
        assert await after("POST", metadata="b=6") == (0, {"b": "6"})

    with_nacos(tmp_path, body, {"nacos.probe_persistent": "false"})


def test_parameters_and_addresses_keep_nacoss_meaning(tmp_path: Path) -> None:
    """Booleans are read as each API version reads them, and brackets come back."""

    async def body(served: Served) -> None:
        http = served.http["nacos"]
        for ip in ("[2001:db8::1]", "2001:db8::2"):
            at = {"serviceName": "s", "ip": ip, "port": " 80 ", "metadata": "null"}
            assert (await http.post(INSTANCE, data=at)).text == "ok"
        listed = await hosts(http, "s", healthyOnly="0")
        assert [host["ip"] for host in listed] == ["[2001:db8::1]", "2001:db8::2"]
        assert (await served.registry.get("s"))[0].host == "2001:db8::1"
        for version, word, count in ((1, "0", 1), (1, "y", 2), (1, "1", 1), (2, "1", 2)):
            await http.put(f"/nacos/v{version}/ns/instance", data=at | {"enabled": word})
            assert len(await hosts(http, "s")) == count, (version, word)
        assert (await http.put(INSTANCE, data=at | {"enabled": "ture"})).status_code == 400

    with_nacos(tmp_path, body)


def test_an_empty_attribute_is_removed(tmp_path: Path) -> None:
    """An absent one is kept; and an absent item has the fields that the Rust client needs."""

    async def body(served: Served) -> None:
        http, item = served.http["nacos"], {"dataId": "a", "group": "G"}
        for given, shown in (("x", "x"), (None, "x"), ("", "")):
            more = {} if given is None else {"desc": given, "config_tags": given}
            await http.post(CONFIGS, data=item | more | {"content": "same"})
            found = (await http.get(CONFIGS, params=item | {"show": "all"})).json()
            assert (found["desc"], found["configTags"]) == (shown, shown)
        assert 0 < found["createTime"] <= found["modifyTime"]
        assert (await http.get(CONFIGS, params=item | {"beta": "true"})).json()["data"] is None
        async with connected(served.ports["nacos"]) as client:
            absent = await client.ask("ConfigQueryRequest", dataId="b", group="G")
        assert (absent["errorCode"], absent["lastModified"], absent["beta"]) == (300, 0, False)

    with_nacos(tmp_path, body)


def test_merged_names_are_logged_once(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """The group and the namespace `default` each cause one warning; Nacos's own names none."""

    async def body(served: Served) -> None:
        assert await publish(served, "a", "1") == 200
        assert "overwrite" not in caplog.text
        for content in "23":
            form = {"dataId": "a", "group": "default", "tenant": "default", "content": content}
            await served.http["nacos"].post(CONFIGS, data=form)
        assert caplog.text.count("the groups default and DEFAULT_GROUP are one") == 1
        assert caplog.text.count("the namespaces default and public are one") == 1

    with_nacos(tmp_path, body)
