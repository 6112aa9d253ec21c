"""The Spring Cloud Config port on real sockets. tests/compat compares it with the original."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import httpx
import pytest
from support.foreign import GUARDED, Served, with_protocols

from ssgovern import Audience
from ssgovern.capabilities.configuration.commands.waiting import wait_for_programs
from ssgovern.capabilities.configuration.content.spring_files import spring_documents
from ssgovern.errors import NotFoundError, UnavailableError
from ssgovern.protocols.spring_config.precedence import active_profiles
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.server.api.foreign.port_topics import CachedTopic
from ssgovern.server.node.config.load import load_config

PORT = "spring-config"


async def sources(http: httpx.AsyncClient, path: str, **options: Any) -> list[Any]:
    """Return the name and properties of each source but the watch."""
    response = await http.get(path, **options)
    assert response.status_code == 200, response.text
    found = response.json()["propertySources"][:-1]
    return [(source["name"].partition("/")[2], source["source"]) for source in found]


async def refusal(http: httpx.AsyncClient, path: str, **options: Any) -> str:
    response = await http.get(path, **options)
    assert "propertySources" not in response.text
    return f"{response.status_code} {response.json()['message']}"


async def state_of(http: httpx.AsyncClient, path: str) -> dict[str, Any]:
    """Return what the starter sends after it has loaded an environment."""
    source = (await http.get(path)).json()["propertySources"][-1]["source"]
    watches = [json.loads(source["config.client.watch"])]
    return {"name": "orders (Spring, 1@h)", "loaded": watches, "applied": watches}


def test_the_variable_has_no_hyphen() -> None:
    """A shell cannot set a variable that is spelt like the section."""
    config = load_config(None, {"SS_GOVERN_SPRING_CONFIG_PORT": "8888"}, {})
    assert config.protocols[PORT].port == 8888


def test_items_are_chosen_by_name_profile_label_and_namespace(tmp_path: Path) -> None:
    """The strongest source comes first, and a label is a group or is refused."""

    async def body(served: Served) -> None:
        http, publish = served.http[PORT], served.registry.configuration.publish
        shared = "a: {b: [010, 1.10]}\n---\nspring.config.activate.on-profile: eu\nc: 1\n"
        await publish("application.yml", shared)
        await publish("orders.properties", "d=中\n" + "# long\n" * 6000)
        await publish("application-prod.yaml", "e: on")
        await publish("orders-prod.yml", "f:")
        await publish("orders.yml", "g: 1", group="v2")
        general = "application.yml (document #0)", {"a.b[0]": 8, "a.b[1]": 1.1}
        assert await sources(http, "/orders/prod") == [
            ("orders-prod.yml", {"f": ""}),
            ("application-prod.yaml", {"e": True}),
            ("orders.properties", {"d": "中"}),
            general,
        ]
        for path in ("/My Shop/default", "/other/us/master", "/ns/default/other/us/main"):
            assert await sources(http, path) == [general]
        assert await sources(http, "/ns/empty/orders/prod") == []
        assert await sources(http, "/orders/prod/v2") == [("orders.yml", {"g": 1})]
        for label in ("v3", "feature(_)x", "no such"):
            assert (await refusal(http, f"/orders/prod/{label}")).startswith("404 no such label")
        for path in ("/orders-prod.yml", "/main/orders-prod.yml", "/orders/prod/main/logback.xml"):
            assert (await refusal(http, path)).startswith("404 this port serves")
        many = ",".join(map(str, range(60)))
        assert (await refusal(http, f"/orders/{many}")).startswith("400 these names and profiles")
        assert (await http.get("/actuator/health")).json() == {"status": "UP"}

        await publish("orders-prod.yml", "f: trial", audience=Audience(names=("orders",)))
        while (await sources(http, "/orders/prod"))[0][1] != {"f": "trial"}:
            await asyncio.sleep(0.01)

    with_protocols(tmp_path, PORT, body)


def test_a_document_for_a_cloud_platform_activates_no_profile() -> None:
    """Regression: applications on every platform got the items of the profiles that it includes."""
    content = (
        b"spring.profiles.include: everywhere\n---\n"
        b"spring.config.activate.on-cloud-platform: kubernetes\n"
        b"spring.profiles: {include: pods, group.prod: mesh}\n"
    )
    general = {"orders.yml": spring_documents("orders.yml", content)}
    assert active_profiles(["prod"], general) == ["prod", "everywhere"]


def test_an_environment_is_complete_or_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """An item that cannot be parsed or read is never left out, and its error is never a 404."""

    async def body(served: Served) -> None:
        http, publish = served.http[PORT], served.registry.configuration.publish
        for name, content, problem in (
            ("broken.yml", "a: [", "not valid yaml: line"),
            ("tagged.yml", "a: !Ref b", "it has a YAML tag"),
            ("importer.yml", "spring.config.import: optional:db.yml", "is not followed"),
            ("odd.yml", "spring.config.activate.on-profile: a & b | c", "profiles are malformed"),
            ("late-p.yml", "spring.profiles.include: q", "Spring forbids"),
        ):
            await publish(name, content, type="text")
            said = await refusal(http, f"/{name[:-4].removesuffix('-p')}/p")
            assert said.startswith(f"500 in default/default, {name} cannot be served")
            assert problem in said
            assert said[4:] in caplog.text
        for error in (UnavailableError("no copy"), NotFoundError("no copy")):

            async def fail(_topic: object, error: Exception = error) -> None:
                raise error

            monkeypatch.setattr(CachedTopic, "load", fail)
            assert await refusal(http, "/orders/default") == "503 no copy"

    with_protocols(tmp_path, PORT, body)


def test_rights_hold_for_each_item(tmp_path: Path) -> None:
    """A role needs the items that exist, and neither a secret nor its error reaches others."""

    async def body(served: Served) -> None:
        http, publish = served.http[PORT], served.registry.configuration.publish
        access = AccessAdministration(served.registry)

        async def user(*names: str, rights: str = "config-read") -> dict[str, Any]:
            role = f"r{len(names)}{len(rights)}"
            grants = [("default", f"default/{name}", rights.split()) for name in names]
            await access.set_role(role, grants)
            return {"auth": ("any", (await access.create_token(roles=[role])).token)}

        await publish("application.yml", "a: 1")
        await publish("orders.yml", "b: 1")
        await publish("orders-prod.yml", "password: hunter2", secret=True)
        await publish("orders-bad.yml", "password: [hunter2", secret=True, type="text")
        assert (await refusal(http, "/orders/default")).startswith("401")
        own, both = await user("orders.yml"), await user("orders*", "application.yml")
        assert "default/application.yml" in await refusal(http, "/orders/default", **own)
        assert len(await sources(http, "/orders/default", **both)) == 2
        for path in ("/stock/default", "/ns/prod/orders/default", "/orders/default/v2"):
            assert (await refusal(http, path, **both)).startswith("403")
        trusted = await user("*", rights="config-read config-read-secret")
        assert (await sources(http, "/orders/prod", **trusted))[0][1] == {"password": "hunter2"}
        assert "config-read-secret" in await refusal(http, "/orders/prod", **both)
        said = await refusal(http, "/orders/bad", **trusted)
        assert (said[:3], "hunter2" in said) == ("500", False)

        http.auth = both["auth"]
        state = await state_of(http, "/orders/default")
        assert "application.properties" not in state["loaded"][0]["versions"]
        assert (await http.post("/ss-govern/watch", json=state, **own)).status_code == 403

    with_protocols(tmp_path, PORT, body, GUARDED | {"config.keys": "0a" * 32})


def test_a_watch_ends_with_a_change_and_lists_what_was_applied(tmp_path: Path) -> None:
    """An application is behind until it reports the new version, also after a failed refresh."""

    async def body(served: Served) -> None:
        http, items = served.http[PORT], served.registry.configuration

        async def watch(state: dict[str, Any], wait_ms: int = 0) -> Any:
            return (await http.post("/ss-govern/watch", json=state | {"wait_ms": wait_ms})).json()

        async def listed() -> list[tuple[int, bool, str]]:
            rows = (await items.followers("orders-prod.yml")).subscribers
            own = (subscriber for subscriber in rows if subscriber.client_name.startswith("orders"))
            return [
                (subscriber.version, bool(subscriber.behind_s), subscriber.rejection)
                for subscriber in own
            ]

        old = await state_of(http, "/orders/prod")
        waiting = asyncio.ensure_future(watch(old, 30_000))
        while await listed() != [(0, False, "")]:
            await asyncio.sleep(0.01)
        await items.publish("orders-prod.yml", "a: 1")
        assert (await waiting, await listed()) == ({"changed": True}, [(0, True, "")])
        new = await state_of(http, "/orders/prod")
        failed = new | {"applied": old["applied"], "rejection": "failed"}
        assert (await watch(failed), await listed()) == ({"changed": False}, [(0, True, "failed")])
        delivery = await wait_for_programs(served.registry, "orders-prod.yml", "default", 2)
        assert [subscriber.rejection for subscriber in delivery.rejected] == ["failed"]
        assert (delivery.complete, delivery.lacking_total) == (False, 0)
        assert (await watch(new), await listed()) == ({"changed": False}, [(1, False, "")])
        assert (await watch(new | {"name": "a\nb"}))["status"] == 400

        waiting = asyncio.ensure_future(watch(new | {"applied": old["applied"]}, 30_000))
        while await listed() != [(0, True, "")]:
            await asyncio.sleep(0.01)
        waiting.cancel()
        while await listed():
            await asyncio.sleep(0.01)

    with_protocols(tmp_path, PORT, body)
