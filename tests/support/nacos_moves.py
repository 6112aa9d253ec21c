"""The scenarios of `migrate bridge` and `migrate finish`, for a real Nacos or a stand-in."""

from __future__ import annotations

import asyncio
import json
import os
import secrets
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import pytest

import ssgovern
import ssgovern.blocking
from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.nacos.reader import NacosReader
from ssgovern.bridges.migrate.nacos.their_instances import TheirInstances
from ssgovern.bridges.migrate.nacos.their_items import TheirItems
from ssgovern.bridges.migrate.nacos.values import ItemState
from ssgovern.bridges.migrate.sides.http import OldRegistryHttp, parse_servers
from ssgovern.bridges.migrate.sides.side import OldRegistryError
from ssgovern.errors import NotFoundError
from ssgovern.model import ServiceKey
from ssgovern.protocols.nacos.names import NacosNames
from ssgovern.sdk.client.admin.access import AccessAdministration
from support.forked import ForkedCommand, run_forked
from support.migrating import wait_serving
from support.nacos_clients import nacos_port
from support.processes import NodeProcess
from support.waiting import wait_until

HOST, GROUP = "127.0.0.1", "SHOP"


class NacosUser:
    """An operator or an application, at a Nacos or at our port, in the namespace `namespace`."""

    def __init__(self, http: httpx.Client, namespace: str, *, is_v3: bool = False) -> None:
        self.http, self.namespace, self.is_v3 = http, namespace, is_v3
        self._ns = "/v3/admin/ns" if is_v3 else "/v1/ns"
        self._cs = "/v3/admin/cs/config" if is_v3 else "/v1/cs/configs"
        self._namespaces = "/v3/admin/core/namespace" if is_v3 else "/v1/console/namespaces"

    def _send(self, method: str, path: str, fields: dict[str, Any], **headers: str) -> None:
        answer = self.http.request(method, path, params=fields, headers=headers)
        assert answer.is_success, answer.text

    def _service(self, name: str) -> dict[str, Any]:
        spelled = name if self.is_v3 else f"{GROUP}@@{name}"
        return {"namespaceId": self.namespace, "groupName": GROUP, "serviceName": spelled}

    def _item(self, name: str) -> dict[str, Any]:
        if self.is_v3:
            return {"namespaceId": self.namespace, "groupName": GROUP, "dataId": name}
        return {"tenant": self.namespace, "group": GROUP, "dataId": name}

    def create_namespace(self, id_: str, name: str) -> None:
        fields = {"namespaceId": id_, "customNamespaceId": id_, "namespaceName": name}
        self._send("POST", self._namespaces, fields | {"namespaceDesc": "about it"})

    def namespace_names(self) -> dict[str, str]:
        rows = self.http.get(self._namespaces + "/list" * self.is_v3).json()["data"]
        return {row["namespace"]: row["namespaceShowName"] for row in rows}

    def instance(self, method: str, service: str, port: int, **fields: Any) -> None:
        """Register, update or deregister. An instance needs no heartbeats for two minutes."""
        times = {f"preserved.{name}.timeout": "120000" for name in ("heart.beat", "ip.delete")}
        metadata = fields.pop("metadata", {}) | (times if method == "POST" else {})
        fields |= {"ip": HOST, "port": port, "metadata": json.dumps(metadata)}
        self._send(method, f"{self._ns}/instance", self._service(service) | fields)

    def hosts(self, service: str) -> list[dict[str, Any]]:
        """Return the instances that a caller gets."""
        if self.is_v3:
            # Without the parameter, this route lists only the cluster DEFAULT.
            fields = self._service(service) | {"clusterName": "DEFAULT,z1"}
            answer = self.http.get("/v3/client/ns/instance/list", params=fields)
            return list(answer.json()["data"])
        answer = self.http.get("/v1/ns/instance/list", params=self._service(service))
        return list(answer.json()["hosts"])

    def ports(self, service: str) -> list[tuple[int, bool]]:
        """Return each instance's port, and whether it is a copy."""
        return sorted(
            (host["port"], "ssg-origin" in host["metadata"]) for host in self.hosts(service)
        )

    def set_threshold(self, service: str, threshold: float) -> None:
        fields = {"protectThreshold": threshold, "metadata": '{"team":"shop"}', "ephemeral": True}
        self._send("PUT", f"{self._ns}/service", self._service(service) | fields)

    def threshold(self, service: str) -> object:
        found = self.http.get(f"{self._ns}/service", params=self._service(service)).json()
        return found.get("data", found).get("protectThreshold")

    def publish(self, name: str, content: str, beta: str = "", **fields: str) -> None:
        if tags := fields.pop("tags", ""):
            fields["configTags" if self.is_v3 else "config_tags"] = tags
        headers = {"betaIps": beta} if beta else {}
        self._send("POST", self._cs, self._item(name) | fields | {"content": content}, **headers)

    def delete(self, name: str, *, beta: bool = False) -> None:
        path = self._cs + "/beta" * (beta and self.is_v3)
        self._send("DELETE", path, self._item(name) | ({"beta": "true"} if beta else {}))

    def item(self, name: str) -> dict[str, Any]:
        answer = self.http.get(self._cs, params=self._item(name) | {"show": "all"})
        found = answer.json() if answer.is_success and answer.content else {}
        return dict(found.get("data", found))

    def content(self, name: str) -> object:
        return self.item(name).get("content")

    def beta(self, name: str) -> object:
        path, fields = self._cs + "/beta" * self.is_v3, self._item(name) | {"beta": "true"}
        answer = self.http.get(path, params=fields)
        return (answer.json()["data"] or {}).get("content") if answer.is_success else None


class Move:
    """A node with access control, and the commands between it and a Nacos."""

    def __init__(
        self, folder: Path, stack: ExitStack, port: int, *options: str, is_v3: bool
    ) -> None:
        self.namespace = f"n{secrets.token_hex(4)}"
        self.url, self.log = f"http://{HOST}:{port}/nacos", folder / "bridge.log"
        made = run_forked("access", "init", "--data-dir", str(folder / "node"), "--json")
        self.token, self.our_port = json.loads(made.stdout)["token"], nacos_port()
        (folder / "keys").write_text(secrets.token_hex(32))
        (folder / "keys").chmod(0o600)
        self.node = NodeProcess(
            folder / "node",
            *("--http-port", "0", "--nacos-port", str(self.our_port)),
            *("--config-keys-file", str(folder / "keys"), *options),
        )
        self.node.start()
        stack.callback(self.node.kill)
        wait_serving(self.node, self.our_port)
        self.env = {
            **os.environ,
            "SS_GOVERN_SERVER": self.node.address,
            "SS_GOVERN_TOKEN": self.token,
            "SS_GOVERN_MIGRATE_CREDENTIALS": "nacos:nacos",
        }
        self.sdk = stack.enter_context(
            ssgovern.blocking.connect(
                self.node.address, namespace=self.namespace, token=self.token, timeout=60.0
            )
        )

        def client(port: int) -> httpx.Client:
            url = f"http://{HOST}:{port}/nacos"
            return stack.enter_context(httpx.Client(base_url=url, trust_env=False, timeout=60))

        self.old = NacosUser(client(port), self.namespace, is_v3=is_v3)
        self.new = NacosUser(client(self.our_port), self.namespace)
        path = "/v3/auth/user/login" if is_v3 else "/v1/auth/login"
        ticket = self.old.http.post(path, data={"username": "nacos", "password": "nacos"}).json()
        self.old.http.headers["authorization"] = f"Bearer {ticket['accessToken']}"
        self.new.http.headers["accessToken"] = self.token
        # A real Nacos serves several tests, and each leaves the namespaces of the others alone.
        others = sorted(filter(None, self.old.namespace_names().keys() - {"public"}))
        self._skipping = [word for namespace in others for word in ("--skip", f"{namespace}/*")]
        self.old.create_namespace(self.namespace, "Shop")
        self.log.touch()

    def run(self, *words: str, **env: str) -> subprocess.CompletedProcess[str]:
        return run_forked(*words, env=self.env | env)

    @contextmanager
    def bridge(self, *options: str) -> Iterator[ForkedCommand]:
        """Run a bridge, and kill it in the end."""
        words = ("migrate", "bridge", self.url, "--interval", "0.1", *self._skipping, *options)
        with self.log.open("ab") as log:
            command = ForkedCommand(words, stdout=log, stderr=log, env=self.env)
        try:
            yield command
        finally:
            command.kill()
            command.wait()

    def printed(self) -> str:
        return self.log.read_text()

    def until(self, found: Callable[[], object], wanted: object) -> None:
        wait_until(lambda: found() == wanted, lambda: f"{found()}\n{self.printed()}")

    def says(self, text: str) -> None:
        self.until(lambda: text in self.printed(), wanted=True)

    def settles(self) -> None:
        """Wait until the bridge has compared all items again, in both directions."""
        # The last round is inward, because a kill just after a write to Nacos makes a conflict.
        for source, target in ((self.old, self.new), (self.new, self.old), (self.old, self.new)):
            source.publish("mark", mark := secrets.token_hex(4))
            self.until(partial(target.content, "mark"), mark)

    def versions(self, name: str) -> int:
        return len(self.sdk.configuration.history(name, group=GROUP))

    def token_with(self, *actions: str) -> str:
        """Return a token with some rights to the items whose names begin with `guarded`."""

        async def create() -> str:
            async with ssgovern.connect(self.node.address, token=self.token) as registry:
                access = AccessAdministration(registry)
                await access.set_role("some", [(self.namespace, f"{GROUP}/guarded*", actions)])
                return (await access.create_token(roles=["some"])).token

        return asyncio.run(create())


def carry_everything(move: Move) -> None:
    """Namespaces, attributes, settings, beta releases and all kinds of instance go both ways."""
    old, new = move.old, move.new
    old.instance("POST", "orders", 8001, clusterName="z1", metadata={"lane": "blue"})
    old.instance("POST", "orders", 8002, enabled=False)
    old.instance("POST", "db", move.node.port, ephemeral=False)
    old.publish("a.yaml", "a: 1", desc="说明", tags="b,a", appName="shop", type="yaml", use="x")
    old.publish("a.yaml", "a: 2", beta="127.0.0.9,127.0.0.8")
    old.publish("broken.json", "{", type="json")
    move.until(lambda: len(old.hosts("orders") + old.hosts("db")), 2)
    old.set_threshold("orders", 0.5)
    dry = move.run("migrate", "bridge", move.url, "--dry-run")
    assert f"+ in ss-govern: config {move.namespace}/SHOP/a.yaml" in dry.stdout, dry
    # Nacos 3 no longer shows this attribute.
    assert old.is_v3 or "a.yaml: its attribute use is not carried" in dry.stderr
    assert (new.hosts("orders"), new.item("a.yaml")) == ([], {})

    with move.bridge():
        move.until(
            lambda: [instance.enabled for instance in move.sdk.get("orders", group=GROUP)],
            [True, False],
        )
        [host] = new.hosts("orders")
        assert (host["clusterName"], host["metadata"]["lane"]) == ("z1", "blue")
        move.until(lambda: [instance["ephemeral"] for instance in new.hosts("db")], [False])
        move.until(lambda: new.threshold("orders"), 0.5)
        move.until(lambda: new.beta("a.yaml"), "a: 2")
        item = new.item("a.yaml")
        assert [item[field] for field in ("desc", "configTags", "appName")] == [
            "说明",
            "a,b",
            "shop",
        ]
        move.until(lambda: new.namespace_names().get(move.namespace), "Shop")
        for content in ("{", "{{", "{}"):
            old.publish("broken.json", content, type="json")
            move.until(lambda: new.content("broken.json"), content)
            assert new.item("broken.json")["type"] == "json"

        old.delete("a.yaml", beta=True)
        move.until(lambda: new.beta("a.yaml"), None)
        old.publish("a.yaml", "a: 1", desc="only this", tags="a,b", appName="shop", use="x")
        move.until(lambda: new.item("a.yaml")["desc"], "only this")
        new.publish("a.yaml", "a: 3", desc="", tags="c", appName="")
        move.until(lambda: old.content("a.yaml"), "a: 3")
        new.publish("a.yaml", "a: 4", beta="127.0.0.7")
        move.until(lambda: old.beta("a.yaml"), "a: 4")
        assert old.item("a.yaml")["configTags"] == "c"
        new.delete("a.yaml", beta=True)
        move.until(lambda: old.beta("a.yaml"), None)
        new.set_threshold("orders", 0.25)
        move.until(lambda: old.threshold("orders"), 0.25)

        # Each side gets a namespace that did not exist at the bridge's start.
        for source, target, id_ in ((old, new, "x"), (new, old, "y")):
            source.namespace = target.namespace = move.namespace + id_
            source.create_namespace(source.namespace, id_)
            source.instance("POST", "late", 8003)
            source.publish("late", id_)
            move.until(lambda: target.ports("late"), [(8003, True)])  # noqa: B023
            move.until(lambda: target.content("late"), id_)  # noqa: B023
            move.until(lambda: target.namespace_names().get(target.namespace), id_)  # noqa: B023
            source.instance("DELETE", "late", 8003)
            source.delete("late")
            move.until(lambda: (target.ports("late"), target.item("late")), ([], {}))  # noqa: B023
        old.namespace = new.namespace = move.namespace
        old.instance("DELETE", "db", move.node.port, ephemeral=False)
        move.until(lambda: new.hosts("db"), [])
    assert "Nothing is overwritten" not in move.printed()
    assert "cannot" not in move.printed().replace("bridge cannot carry", "")


def keep_every_change(move: Move) -> None:
    """A killed bridge's successor copies what one side has changed, and never what both have."""
    old, new, names = move.old, move.new, ("here", "there", "both", "reverted", "deleted")
    for name in names:
        old.publish(name, "1")
    with move.bridge():
        move.until(lambda: [new.content(key) for key in names], ["1"] * 5)
        new.publish("reverted", "2")
        move.until(lambda: old.content("reverted"), "2")
        move.settles()
        assert [move.versions(key) for key in names] == [1, 1, 1, 2, 1]
    new.publish("here", "ours")
    old.publish("there", "theirs")
    new.publish("both", "ours")
    old.publish("both", "theirs")
    old.publish("reverted", "1")
    new.publish("deleted", "ours")
    old.delete("deleted")
    with move.bridge():
        move.says("SHOP/both has changed on both sides, and they differ in content")
        move.says("SHOP/deleted has changed on both sides, and it is deleted in Nacos")
        move.settles()
        assert [new.content(key) for key in names] == ["ours", "theirs", "ours", "1", "ours"]
        assert [old.content(key) for key in names] == ["ours", "theirs", "theirs", "1", None]
        move.until(lambda: "need a person's decision: 2" in move.run("doctor").stdout, wanted=True)
        old.publish("both", "ours")
        move.says("SHOP/both is equal on both sides again")
        new.publish("both", "later")
        move.until(lambda: old.content("both"), "later")


def refuse_stale_writes(move: Move) -> None:
    """A change that Nacos accepts between the bridge's read and its write is not overwritten."""

    async def write_late() -> None:
        http = OldRegistryHttp("Nacos", parse_servers(move.url, 0, ""), 60, None)
        reader = NacosReader(OldNacosClient(http, "nacos:nacos"))
        items = TheirItems(TheirInstances(reader, NacosNames("default"), 120))
        key = ServiceKey(move.namespace, GROUP, "raced")
        try:
            await reader.client.connect()
            for content in ("created", "changed"):
                seen = await items.read(key)
                move.old.publish("raced", content)
                with pytest.raises(OldRegistryError, match="Cas publish fail"):
                    await items.write(key, ItemState(b"ours"), seen)
                assert move.old.content("raced") == content
        finally:
            await http.close()

    asyncio.run(write_late())


def guard_secrets_and_approvals(move: Move) -> None:
    """No secret reaches Nacos, and a guarded item changes on neither side without approval."""
    old, new, items = move.old, move.new, move.sdk.configuration
    approver = ssgovern.blocking.connect(
        move.node.address,
        namespace=move.namespace,
        token=move.token_with("config-read", "config-approve"),
    )
    old.publish("cipher-db", "password: 1")
    old.publish("cipher-sealed", "AAAA", encryptedDataKey="key-1")
    old.publish("guarded", "1")
    items.publish("own", "password: 2", group=GROUP, secret=True)
    items.publish("@orders/note", "x", group=GROUP)
    with move.bridge():
        move.says("SHOP/guarded has changed in Nacos; the change awaits approval")
        move.settles()
    with move.bridge(), approver:
        move.settles()
        assert new.item("guarded") == {}
        [waiting] = items.proposals(group=GROUP)
        approver.configuration.approve("guarded", waiting.number, group=GROUP)
        proposed = items.publish("guarded", "2", group=GROUP)
        copied = items.get("cipher-db", group=GROUP)
        assert (copied.secret, copied.labels) == (True, {"ssg-from-nacos": "true"})
        items.publish("cipher-db", "password: 3", group=GROUP)
        items.publish("own", "password: 4", group=GROUP, secret=False)
        new.publish("cipher-sealed", "BBBB", encryptedDataKey="key-2")
        move.says("cipher-db has changed in ss-govern, but a secret is never written to Nacos")
        move.settles()
        assert (old.content("guarded"), old.content("cipher-db")) == ("1", "password: 1")
        assert old.item("own") == {}
        assert [old.item("cipher-sealed")[field] for field in ("content", "encryptedDataKey")] == [
            *("BBBB", "key-2")
        ]
        approver.configuration.approve("guarded", proposed.proposal, group=GROUP)
        move.until(lambda: old.content("guarded"), "2")
        new.publish("cipher-sealed", "in clear")
        move.says("cipher-sealed has changed in ss-govern, but a secret is never written to Nacos")
    assert "not carried: " + f"{move.namespace}/SHOP/own: a secret" in move.printed()
    assert "password:" not in move.printed()
    assert "@orders" not in move.printed()


def carry_operators_changes(move: Move) -> None:
    """An instance that an operator has changed stays so when its client registers anew."""
    old, new = move.old, move.new
    for port in (8001, 8002):
        old.instance("POST", "orders", port, metadata={"lane": "blue"})
    move.until(lambda: len(old.hosts("orders")), 2)
    old.instance("PUT", "orders", 8001, enabled=False)
    old.instance("PUT", "orders", 8002, weight=3, metadata={"lane": "green"})

    def shown(side: NacosUser) -> list[tuple[object, ...]]:
        hosts = sorted(side.hosts("orders"), key=lambda host: host["port"])
        marked = [(host, "ssg-origin" in host["metadata"]) for host in hosts]
        return [
            (host["port"], host["weight"], host["metadata"]["lane"], mark) for host, mark in marked
        ]

    with move.bridge():
        move.until(lambda: shown(new), [(8002, 3.0, "green", True)])
        for port in (8001, 8002):
            new.instance("POST", "orders", port, metadata={"lane": "blue"})
        move.until(lambda: shown(new), [(8002, 3.0, "green", False)])
        move.until(lambda: shown(old), [(8002, 3.0, "green", True)])
        # Nacos would lay its own operator's old changes over the copies.
        new.instance("PUT", "orders", 8001, enabled=True)
        new.instance("PUT", "orders", 8002, weight=2, metadata={"lane": "green"})
        move.until(lambda: shown(old), [(8001, 1.0, "blue", True), (8002, 2.0, "green", True)])


def report_undone_changes(move: Move) -> None:
    """A colleague's change of a copy in Nacos is undone, and the output and `doctor` say so."""
    old, new = move.old, move.new
    for port in (8001, 8002):
        new.instance("POST", "orders", port)
    with move.bridge():
        move.until(lambda: len(old.hosts("orders")), 2)
        move.says(f"{HOST}:8001 (up), because ss-govern lists it so")
        move.settles()
        old.instance("PUT", "orders", 8001, enabled=False)
        old.instance("DELETE", "orders", 8002)
        move.says("because the copy was taken offline in Nacos")
        for text in ("8001 was taken offline", "8002 was deregistered"):
            move.until(lambda: text in " ".join(move.run("doctor").stdout.split()), wanted=True)  # noqa: B023
        move.until(lambda: len(old.hosts("orders")), 2)


def carry_uncreated_namespaces(move: Move) -> None:
    """Regression: items, and in Nacos 3 also services, stayed behind if nobody created theirs."""
    old, new = (
        NacosUser(user.http, f"{move.namespace}-items", is_v3=user.is_v3)
        for user in (move.old, move.new)
    )
    old.publish("mapping", "orders")
    move.old.namespace = move.new.namespace = f"{move.namespace}-services"
    with move.bridge():
        move.until(lambda: new.content("mapping"), "orders")
        move.old.instance("POST", "orders", 8001)
        move.until(lambda: move.new.ports("orders"), [(8001, True)])
        new.publish("mapping", "search")
        move.until(lambda: old.content("mapping"), "search")


def free_clients_of_marks(move: Move) -> None:
    """Java's client 1.4 adopts the metadata of its own copy, and may register with it in Nacos."""
    old, new = move.old, move.new

    def register(port: int, origin: str) -> None:
        marks = {"ssg-origin": origin, "ssg-id": "a", "ssg-digest": "b"}
        old.instance("POST", "orders", port, metadata=marks)

    register(8001, "nacos/a")
    with move.bridge("--hold", "0"):
        move.until(lambda: new.ports("orders"), [(8001, True)])
        register(8002, "ss-govern")
        move.says(f"{HOST}:8002 (its original is gone)")
        move.until(lambda: old.ports("orders"), [(8001, True)])
        register(8003, "nacos/a")
        move.until(lambda: new.ports("orders"), [(8001, True), (8003, True)])
        register(8002, "ss-govern")
        move.until(lambda: (8002, False) in old.ports("orders"), wanted=True)


def survive_failures(move: Move, unused_port: int) -> None:
    """A killed bridge, a wrong password and a wrong address each delete nothing."""
    old, new = move.old, move.new
    old.instance("POST", "orders", 8001)
    old.publish("kept", "1")
    new.instance("POST", "search", 8002)

    def everything() -> list[object]:
        found: list[object] = [
            user.ports(name) for user in (old, new) for name in ("orders", "search")
        ]
        return [*found, old.content("kept"), new.content("kept")]

    expected = [[(8001, False)], [(8002, True)], [(8001, True)], [(8002, False)], "1", "1"]
    with move.bridge("--name", "a"):
        move.until(everything, expected)
        move.until(lambda: "current: 1 instance copied" in move.run("doctor").stdout, wanted=True)
    for command in ("bridge", "finish"):
        words = ("migrate", command, "--name", "a")
        done = move.run(*words, move.url, SS_GOVERN_MIGRATE_CREDENTIALS="nacos:guess")
        assert (done.returncode, "rejected the user name or" in done.stderr) == (1, True), done
        assert "guess" not in done.stderr
        done = move.run(*words, f"{HOST}:{move.our_port}")
        assert (done.returncode, "this is ss-govern, not Nacos" in done.stderr) == (1, True), done
    for others in (
        ["bridge"],
        ["finish", "--name", "a"],
        ["bridge", "--name", "a", "--remove-copies"],
    ):
        done = move.run("migrate", *others, f"{HOST}:{unused_port}")
        assert (done.returncode, "does not answer" in done.stderr) == (3, True), done
    done = move.run("migrate", "bridge", move.url, SS_GOVERN_TOKEN=move.token_with("read"))
    assert "needs a token with the role admin" in done.stderr
    done = move.run("migrate", "finish", move.url, "--force")
    assert "no bridge has run for nacos/127.0.0.1" in done.stderr
    assert everything() == expected

    # The removal waits for a running bridge, and then for the session of the killed one.
    with move.bridge("--name", "a") as bridge:
        move.until(lambda: move.printed().count("keeping all of Nacos"), 2)
        with move.bridge("--name", "a", "--remove-copies") as removal:
            move.says("waiting for the bridge to stop")
            assert everything() == expected
            bridge.kill()
            assert removal.wait() == 0, move.printed()
    move.until(everything, [[(8001, False)], [], [], [(8002, False)], "1", "1"])
    assert "copied from" not in move.run("doctor").stdout


def write_quiet_log(file: Path) -> Path:
    """Write a fresh access log of a Nacos that only the bridge uses."""
    at = time.strftime("%d/%b/%Y:%H:%M:%S +0000", time.gmtime())
    request = "GET /nacos/v1/console/server/state HTTP/1.1"
    file.write_text(f'10.0.0.1 - - [{at}] "{request}" 200 5 1 ss-govern-migrate/1 -\n')
    return file


def finish_for_good(move: Move) -> None:
    """`finish` refuses while Nacos is in use or differs; then only the persistent copy stays."""
    old, new = move.old, move.new
    old.instance("POST", "db", move.node.port, ephemeral=False, metadata={"role": "main"})
    old.instance("POST", "orders", 8001)
    new.instance("POST", "search", 8002)
    old.publish("differs", "theirs")
    new.publish("differs", "ours")
    with move.bridge() as bridge:
        move.until(
            lambda: old.ports("search") + new.ports("db"), [(8002, True), (move.node.port, True)]
        )
        refused = move.run("migrate", "finish", move.url)
        assert (refused.returncode, refused.stderr.count("cannot finish") >= 2) == (1, True), (
            refused
        )
        assert (new.ports("orders"), bridge.poll()) == ([(8001, True)], None)

        old.instance("DELETE", "orders", 8001)
        new.publish("differs", "theirs")
        logs = "--access-log", str(write_quiet_log(move.log.with_name("access_log.log")))
        move.until(
            lambda: move.run("migrate", "finish", move.url, *logs, "--dry-run").stderr[-25:],
            "the move can be finished\n",
        )
        done = move.run("migrate", "finish", move.url, *logs)
        assert (done.returncode, bridge.wait()) == (0, 0), done
    [db] = move.sdk.get("db", group=GROUP)
    assert (db.id, db.ephemeral, len(db.checks)) == (f"{HOST}:{move.node.port}", False, 1)
    assert {key for key in db.metadata if not key.startswith("preserved.")} == {"role"}
    move.until(lambda: old.ports("search"), [])
    assert (new.ports("search"), old.ports("db")) == ([(8002, False)], [(move.node.port, False)])
    assert "copied from" not in move.run("doctor").stdout

    old.publish("late", "1")
    again = move.run("migrate", "bridge", move.url)
    assert (again.returncode, "is finished" in again.stderr) == (1, True), again
    assert move.run("migrate", "finish", move.url).returncode == 0
    with pytest.raises(NotFoundError):
        move.sdk.configuration.get("late", group=GROUP)


SCENARIOS = (
    carry_everything,
    keep_every_change,
    refuse_stale_writes,
    guard_secrets_and_approvals,
    carry_operators_changes,
    report_undone_changes,
    free_clients_of_marks,
    carry_uncreated_namespaces,
)
