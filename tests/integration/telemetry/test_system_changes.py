"""The list of changes on a real node with access control, and without a collector."""

from __future__ import annotations

import asyncio
import json
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
import pytest
from support.foreign import ADMIN, GUARDED, Served
from support.forked import run_forked
from support.nacos_clients import connected, nacos_port, run_clients, with_nacos
from support.processes import NodeProcess, free_port

import ssgovern
import ssgovern.blocking
from ssgovern import Instance
from ssgovern.capabilities.telemetry.changes.bodies import ChangesQuery
from ssgovern.capabilities.telemetry.changes.listing import ChangeRights, list_changes
from ssgovern.limits import EVENTS_PAGE_MAX
from ssgovern.model import ServiceKey
from ssgovern.sdk.client.admin.access import AccessAdministration
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2

pytestmark = pytest.mark.slow

SWITCH = "kind: switch\nservice: pay\nrules:\n- {name: shed, on: %s}\n"


class Changing:
    """A node, and an admin's ways to use it."""

    def __init__(self, node: NodeProcess, http_port: int, token: str) -> None:
        self.node, self.token = node, token
        self.url = f"http://127.0.0.1:{http_port}"

    def client(self, namespace: str, name: str = "admin") -> ssgovern.blocking.Registry:
        return ssgovern.blocking.connect(
            self.node.address, token=self.token, namespace=namespace, client_name=name, timeout=60
        )

    def run(self, line: str) -> str:
        _, noun, *rest = shlex.split(line)
        at = 1 if noun in ("config", "rules") else 0
        done = run_forked(
            noun, *rest[:at], "-s", self.node.address, "--token", self.token, *rest[at:]
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def get(self, path: str, token: str = "", **query: str) -> httpx.Response:
        headers = {"authorization": f"Bearer {token or self.token}"}
        return httpx.get(
            self.url + path, params=query, headers=headers, trust_env=False, timeout=60
        )

    def changes(self, token: str = "", **query: str) -> list[dict[str, Any]]:
        answer = self.get("/api/v1/system-changes", token, **query).json()
        assert answer["missing"] == []
        return list(answer["changes"])


@pytest.fixture(scope="module")
def changing(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Changing]:
    data, port = tmp_path_factory.mktemp("changes") / "data", free_port()
    token = json.loads(run_forked("access", "init", "-d", str(data), "--json").stdout)["token"]
    node = NodeProcess(data, "--http-port", str(port))
    node.start()
    try:
        yield Changing(node, port, token)
    finally:
        node.kill()


def test_each_kind_is_listed_and_its_command_undoes_it(changing: Changing) -> None:
    """Configuration, a deletion, a switch, a deployment and a weight, all in another namespace."""
    with changing.client("prod") as registry:
        items = registry.configuration
        for name in ("@pay/it's.yaml", "@pay/gone.yaml", "@other/a.yaml"):
            items.publish(name, "timeout: 5\n")
        items.publish("@pay/ssg-rules.switch.yaml", SWITCH % "false")
        registry.register_all([("pay", Instance(id="old", host="127.0.0.2", port=1, version="v1"))])
        registry.register_all([("pay", Instance(id="new", host="127.0.0.2", port=2, version="v2"))])
        items.publish("@pay/it's.yaml", "timeout: 0\n", comment="faster")
        items.delete("@pay/gone.yaml")
        items.publish("@pay/ssg-rules.switch.yaml", SWITCH % "true")
        changing.run("ss-govern update pay old --weight 7 -n prod")

        found = {
            change["text"]: change for change in changing.changes(namespace="prod", service="pay")
        }
        assert not any("other" in text for text in found)
        assert not found["version v1 started"]["undo_command"]
        assert found["@pay/it's.yaml #1 published"]["is_superseded"]
        for text, kind in (
            ("old weight 100 → 7", "operator"),
            ("pay.switch #2 published", "switch"),
            ("@pay/gone.yaml #2 deleted", "configuration"),
            ("@pay/it's.yaml #2 published", "configuration"),
            ("version v2 started", "deployment"),
        ):
            assert found[text]["kind"] == kind
            assert changing.get(*found[text]["path"].split("?")[:1]).status_code == 200
            changing.run(found[text]["undo_command"])

        assert (
            items.get("@pay/it's.yaml").text == items.get("@pay/gone.yaml").text == "timeout: 5\n"
        )
        assert items.get("@pay/ssg-rules.switch.yaml").text == SWITCH % "false"
        states = {
            instance.id: (instance.weight, instance.enabled) for instance in registry.get("pay")
        }
        assert states == {"old": (100, True), "new": (100, False)}
    listed = changing.run("ss-govern changes pay -n prod")
    assert "new disabled" in listed
    assert "ss-govern update pay new --enable -n prod" in listed
    assert changing.changes(namespace="prod", since="2h", until="1h") == []


@pytest.mark.parametrize("others", [0, EVENTS_PAGE_MAX], ids=["one page", "two pages"])
def test_a_reconnection_is_no_deployment(tmp_path: Path, others: int) -> None:
    """Regression: after a node's restart, every service of Nacos's clients had just started."""
    port, http_port = nacos_port(), free_port()
    node = NodeProcess(tmp_path / "data", "--nacos-port", str(port), "--http-port", str(http_port))

    def starts(since: str) -> dict[str, int]:
        url = f"http://127.0.0.1:{http_port}/api/v1/system-changes?since={since}"
        changes = httpx.get(url, trust_env=False, timeout=60).json()["changes"]
        return {
            change["text"]: change["time_ms"] for change in changes if change["service"] == "pay"
        }

    async def reconnect() -> None:
        async with (
            connected(port) as first,
            connected(port) as second,
            ssgovern.connect(node.address, timeout=60) as registry,
        ):
            await first.register("pay", 1, metadata={"version": "v1"})
            before = starts("1h")
            since = str(before["version v1 started"] + 1)
            await second.register("pay", 1, metadata={"version": "v1"})
            assert (starts("1h"), starts(since)) == (before, {})

            crowd = (Instance(id="", host="127.0.0.3", port=1 + index) for index in range(others))
            await registry.register_all([("crowd", instance) for instance in crowd])
            await registry.register("pay", host="127.0.0.2", port=2, version="v2")
            assert [*starts(since)] == ["version v2 started"]
        # grpcio's own tasks end only after their channel has closed.
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})

    node.start()
    try:
        run_clients(reconnect())
    finally:
        node.kill()


def test_stops_crashes_returns_and_authors_are_told_apart(tmp_path: Path) -> None:
    """Only a changed instance is deployed again, and no client can name another author."""

    async def body(served: Served) -> None:
        access, port = AccessAdministration(served.registry), served.ports["nacos"]
        await access.set_user("ann", create=True, password="long enough", roles=["operator"])

        async def listed() -> list[tuple[str, str]]:
            node = served.node
            found = await list_changes(
                node.server.services["telemetry"],
                node.cluster_client,
                ChangesQuery(service="pay"),
                ChangeRights(),
            )
            return [(change.kind, change.author) for change in reversed(found.changes)]

        async with connected(port, token=ADMIN.text) as cut_off:
            await cut_off.register("pay", 1)
        while await served.registry.get("pay"):
            await asyncio.sleep(0.05)
        async with connected(port, token=ADMIN.text) as back:
            await back.register("pay", 1)
            # The list dates a deployment by its running instances.
            story = [("deployment", ""), ("crash", ""), ("return", "")]
            assert await listed() == story
            off = "/nacos/v1/ns/instance?serviceName=pay&ip=127.0.0.2&port=1&enabled=false"
            await served.http["nacos"].put(off, auth=("ann", "long enough"))
            forged = native_pb2.UpdateRequest(
                service=key_to_wire(ServiceKey("default", "default", "pay")),
                instance_id="127.0.0.2:1",
                any_owner=True,
                change=native_pb2.InstanceChange(out_of_service=False),
                audited=True,
                author="ann",
            )
            deadline = asyncio.get_running_loop().time() + 60
            await served.registry._session.call(
                MessageType.UPDATE, forged, native_pb2.UpdateResponse, deadline, repeatable=True
            )
            await back.register("pay", 1, enabled=False)
            story += [("operator", "ann"), ("operator", f"token {ADMIN.id}"), ("operator", "")]
            assert sorted(await listed()) == sorted(story)
            await back.deregister("pay", 1)
            await back.register("pay", 1)
            assert sorted(await listed()) == sorted([*story, ("stop", "")])
            assert ("deployment", "") in (await listed())[-2:]

    with_nacos(tmp_path, body, GUARDED)


def test_a_promoted_trial_is_no_rollback(tmp_path: Path) -> None:
    """Regression: the list said that the new version restores the trial."""

    async def body(served: Served) -> None:
        items, node = served.registry.configuration, served.node
        await items.publish("a", "1")
        await items.publish("a", "2", audience=ssgovern.Audience(names=("10.0.0.1",)))
        await items.promote("a")
        telemetry = node.server.services["telemetry"]
        found = await list_changes(telemetry, node.cluster_client, ChangesQuery(), ChangeRights())
        assert "a #3 promotes trial #2" in [change.text for change in found.changes]

    with_nacos(tmp_path, body)


def test_a_shared_item_concerns_its_readers_and_its_namesake(changing: Changing) -> None:
    """A service's list has the shared items that it follows or that bear its name, and no more."""
    with changing.client("shared", "cart") as registry:
        for name in ("db.yaml", "cart-prod.yaml", "cart-api.yaml", "mail.yaml"):
            registry.configuration.publish(name, "a: 1\n")
        registry.register_all([("cart-api", Instance(id="a", host="127.0.0.2", port=1))])
        registry.config("db.yaml")
        found = changing.changes(namespace="shared", service="cart")
        assert {change["item"] for change in found} == {"db.yaml", "cart-prod.yaml"}
        tab = changing.get("/config", ns="shared", service="cart").text
        assert "/config/shared/default/db.yaml" in tab
        assert "mail.yaml" not in tab


def test_a_reader_of_one_service_sees_only_its_rules(changing: Changing) -> None:
    """Names and comments of configuration need `config-read`; other services stay hidden."""

    async def token() -> str:
        async with ssgovern.connect(changing.node.address, token=changing.token) as registry:
            access = AccessAdministration(registry)
            await access.set_role("pay", [("few", "pay", ["read"])])
            return (await access.create_token(roles=["pay"])).token

    with changing.client("few") as registry:
        registry.configuration.publish("@pay/bank.yaml", "a: 1\n")
        registry.configuration.publish("@pay/ssg-rules.switch.yaml", SWITCH % "true")
        registry.register_all([("hidden", Instance(id="a", host="127.0.0.2", port=1))])
        reader = asyncio.run(token())
        found = changing.changes(reader, namespace="few")
    assert [change["text"] for change in found] == ["pay.switch #1 published"]
    page = changing.get("/telemetry/changes", reader, ns="few", service="pay").text
    assert "pay.switch #1" in page
    for hidden in ("bank.yaml", "tab-config", "tab-logs", 'hx-post="/do/config'):
        assert hidden not in page


def test_a_short_list_has_the_newest_changes_that_were_asked_for(changing: Changing) -> None:
    """Newer changes that are filtered out must not use up the list's length."""

    async def token() -> str:
        async with ssgovern.connect(changing.node.address, token=changing.token) as registry:
            access = AccessAdministration(registry)
            await access.set_role("short", [("short", "pay", ["read"])])
            return (await access.create_token(roles=["short"])).token

    with changing.client("short") as registry:
        registry.configuration.publish(switch := "@pay/ssg-rules.switch.yaml", SWITCH % "true")
        reader = asyncio.run(token())
        for name in "a.yaml", "b.yaml":
            registry.configuration.publish(name, "a: 1\n")
    newest = changing.get("/api/v1/system-changes", namespace="short", limit="2").json()
    assert ({change["item"] for change in newest["changes"]}, newest["more"]) == (
        {"a.yaml", "b.yaml"},
        True,
    )
    for who, service in (reader, ""), ("", "pay"):
        [found] = changing.changes(who, namespace="short", service=service, limit="1")
        assert found["item"] == switch


def test_a_dubbo_application_is_one_deployment(changing: Changing) -> None:
    """Regression: each interface was a change, and they hid the deployments before them."""

    async def deploy() -> None:
        options: Any = {"token": changing.token, "namespace": "dubbo", "timeout": 60}
        place: Any = {"host": "127.0.0.1", "ephemeral": False, "metadata": {"application": "bank"}}
        async with ssgovern.connect(changing.node.address, **options) as registry:
            await asyncio.gather(*(registry.register(f"s{n}", port=1, **place) for n in range(30)))
            for port in range(1, 11):
                names = (f"providers:com.bank.Api{number}::" for number in range(60))
                await asyncio.gather(
                    *(registry.register(name, port=port, **place) for name in names)
                )

    asyncio.run(deploy())
    services = [change["service"] for change in changing.changes(namespace="dubbo")]
    assert sorted(services) == sorted(["bank", *(f"s{number}" for number in range(30))])


def test_many_equal_findings_fit_a_screen(changing: Changing, tmp_path: Path) -> None:
    """Regression: `rules apply` and `doctor` printed several lines for each of 1,000 services."""
    with changing.client("many") as registry:
        for name in (f"s{number}" for number in range(40)):
            registry.register(name, host="127.0.0.1", port=1)
            text = f"kind: limit\nservice: {name}\nrules: [{{name: main, rate: 5/s}}]"
            (tmp_path / f"{name}.yaml").write_text(text)
        target = "-s", changing.node.address, "--token", changing.token, "-n", "many"
        applied = run_forked("rules", "apply", str(tmp_path), *target)
        assert "published 20 more documents" in applied.stdout
        assert "38 more rules are" in applied.stderr
        assert len((applied.stdout + applied.stderr).splitlines()) < 30
        assert run_forked("doctor", *target).stdout.count("[rule-not-enforced]") == 3
        findings = json.loads(run_forked("doctor", "--json", *target).stdout)["findings"]
        assert sum(" in many/" in finding["problem"] for finding in findings) == 40
