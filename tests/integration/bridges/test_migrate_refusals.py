"""`ss-govern migrate` beside servers that hide, refuse or decrypt: Nacos 2 and 3, Consul 1.11."""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl

import pytest
from support.forked import run_forked
from support.migrating import HOST, wait_serving
from support.processes import NodeProcess

import ssgovern.blocking
from ssgovern import Instance
from ssgovern.bridges.migrate.copies import SideInstance, copy_of
from ssgovern.bridges.migrate.nacos.one_group import NacosScope, NacosSide
from ssgovern.bridges.migrate.sides.http import OldRegistryHttp, parse_servers
from ssgovern.bridges.migrate.sides.ours import OurSide
from ssgovern.bridges.migrate.sides.side import NameFilter, OldRegistryDownError
from ssgovern.errors import PermissionDeniedError
from ssgovern.server.api.cluster_client import ClusterClient

pytestmark = pytest.mark.slow

Answer = tuple[int, object] | tuple[int, object, dict[str, str]]
Server = Callable[[str, str, dict[str, str]], Answer]
CLEAR = "password: open"


@contextmanager
def serving(server: Server) -> Iterator[str]:
    """Yield the address of `server`, which receives a request's method, path and parameters."""

    class Handler(BaseHTTPRequestHandler):
        def respond(self) -> None:
            body = self.rfile.read(int(self.headers["content-length"])).decode()
            path, _, query = self.path.partition("?")
            fields = dict(parse_qsl(f"{query}&{body}"))
            fields["authorization"] = self.headers.get("authorization", "")
            status, document, *headers = server(self.command, path, fields)
            self.send_response(status)
            for name, value in dict(*headers).items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(json.dumps(document).encode())

        do_GET = do_PUT = do_POST = do_DELETE = respond  # noqa: N815 - the base class's names

        def log_message(self, *_: Any) -> None:
            """Keep the test's output clean."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as listener:
        thread = threading.Thread(target=listener.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"127.0.0.1:{listener.server_port}"
        finally:
            listener.shutdown()
            thread.join()


def md5(text: str) -> str:
    return hashlib.md5(text.encode(), usedforsecurity=False).hexdigest()


class FakeNacos:
    """The routes that Nacos 2.5 or 3.0 serves with its default settings, for the service `s`."""

    def __init__(self, major: int) -> None:
        self.major = major
        self.hosts: dict[str, dict[str, Any]] = {}
        self.items: dict[str, dict[str, str]] = {}
        self.contents_read = 0

    def publish(self, name: str, sent: str, stored: str = "", data_key: str = "") -> None:
        fields = {"content": sent, "md5": md5(stored or sent), "encryptedDataKey": data_key}
        self.items[name] = {"dataId": name, "type": "yaml", **fields}

    def __call__(self, method: str, path: str, fields: dict[str, str]) -> Answer:
        if "/v3/admin/" in path:
            return self._admin(path, fields) if fields["authorization"] else (403, "no user")
        answer: Answer = 410, {"error": "Gone"}
        match method, path.removeprefix("/nacos/v1/"):
            case "POST", "auth/login":
                answer = 200, {"accessToken": "ticket"}
            case "GET", "ns/service/list":
                answer = 200, {"count": 1, "doms": ["s"]}
            case "GET", "ns/instance/list":
                answer = 200, {"hosts": [host for host in self.hosts.values() if host["enabled"]]}
            case "POST", "ns/instance":
                state = {"enabled": fields["enabled"] == "true", "port": int(fields["port"])}
                metadata = json.loads(fields["metadata"])
                self.hosts[fields["ip"]] = {"ip": fields["ip"], "metadata": metadata, **state}
                answer = 200, "ok"
            case "PUT", "ns/instance/beat":
                answer = 200, {"code": 10200 if fields["ip"] in self.hosts else 20404}
            case "GET", "cs/configs" if "search" not in fields:
                item = self.items[fields["dataId"]]
                answer = 200, item["content"], {"Content-MD5": item["md5"]}
            case "GET", "cs/configs" if self.major == 2:
                rows = [
                    stored | {"group": "DEFAULT_GROUP", "md5": None}
                    for stored in self.items.values()
                ]
                answer = 200, {"totalCount": len(rows), "pageItems": rows}
        return answer

    def _admin(self, path: str, fields: dict[str, str]) -> Answer:
        found: object
        if path.endswith("/ns/instance"):
            found = self.hosts.get(fields["ip"]) if fields["serviceName"] == "s" else None
        elif path.endswith("/cs/config/list"):
            rows = [
                {"dataId": name, "groupName": "DEFAULT_GROUP", "md5": item["md5"]}
                for name, item in self.items.items()
            ]
            found = {"totalCount": len(rows), "pageItems": rows}
        else:
            self.contents_read += 1
            found = self.items.get(fields["dataId"])
        return (200, {"code": 0, "data": found}) if found else (404, {"code": 20004, "data": "no"})


def with_side(server: Server, credentials: str, use: Callable[[NacosSide], Any]) -> list[str]:
    """Run a coroutine function with a side for `server`; return the side's notes."""
    notes: list[str] = []

    async def run(address: str) -> None:
        http = OldRegistryHttp("Nacos", parse_servers(address, 1, "/nacos"), 60, None)
        try:
            scope = NacosScope("public", "DEFAULT_GROUP", None)
            await use(NacosSide(http, credentials, 120, scope, notes.append))
        finally:
            await http.close()

    with serving(server) as address:
        asyncio.run(run(address))
    return notes


@pytest.mark.parametrize("credentials", ["", "nacos:word"])
def test_nacos_3_shows_a_disabled_original_only_after_a_login(credentials: str) -> None:
    """Without a login the instance counts as gone, and the bridge notes that once."""
    nacos = FakeNacos(3)

    async def use(side: NacosSide) -> None:
        nacos.hosts[HOST] = {"ip": HOST, "port": 1, "enabled": True}
        assert len(await side.read(NameFilter())) == 1
        nacos.hosts[HOST]["enabled"] = False
        found = await side.read(NameFilter())
        assert [instance.instance.enabled for instance in found] == ([False] if credentials else [])
        nacos.hosts.clear()
        assert await side.read(NameFilter()) == []

    notes = with_side(nacos, credentials, use)
    assert ["--credentials-file" in note for note in notes] == ([] if credentials else [True])


@pytest.mark.parametrize("credentials", ["", "nacos:word"])
def test_a_disabled_copy_in_nacos_3_is_known_until_it_is_lost(credentials: str) -> None:
    """The bridge therefore does not write it again at each comparison."""
    nacos = FakeNacos(3)
    copy = copy_of(SideInstance("s", Instance("i", HOST, 1, enabled=False)), "ours")

    async def use(side: NacosSide) -> None:
        assert await side.put(copy, None)
        [found] = await side.read(NameFilter())
        assert (found.digest, found.instance.available) == (copy.digest, False)
        nacos.hosts.clear()
        assert await side.renew([found]) == [found]
        assert await side.read(NameFilter()) == []

    with_side(nacos, credentials, use)


def test_a_failed_look_up_in_nacos_is_not_a_free_address() -> None:
    """Status 500 means a missing instance only with one of Nacos's texts for that."""
    texts = iter(["caused: raft error", "caused: no matched ip found!;"])
    copy = copy_of(SideInstance("s", Instance("i", HOST, 1)), "ours")

    def nacos(method: str, path: str, _: dict[str, str]) -> Answer:
        is_look_up = method == "GET" and path.endswith("/instance")
        return (500, next(texts)) if is_look_up else (200, {"hosts": []})

    async def use(side: NacosSide) -> None:
        with pytest.raises(OldRegistryDownError, match="raft error"):
            await side.put(copy, None)
        assert await side.put(copy, None)

    with_side(nacos, "", use)


def test_the_content_of_an_item_in_nacos_3_is_read_once_for_each_change() -> None:
    """Items that are not wanted are never read."""
    nacos = FakeNacos(3)
    nacos.publish("other", "b: 1")

    async def use(side: NacosSide) -> None:
        for content in ("a: 1", "a: 1", "a: 2"):
            nacos.publish("app", content)
            [item] = await side.read_items(NameFilter(("app",)))
            assert (item.group, item.type, item.content) == ("default", "yaml", content.encode())

    with_side(nacos, "nacos:word", use)
    assert nacos.contents_read == 2


@contextmanager
def running(folder: Path, *arguments: str) -> Iterator[NodeProcess]:
    node = NodeProcess(folder / "node", "--http-port", "0", *arguments)
    node.start()
    try:
        wait_serving(node)
        yield node
    finally:
        node.kill()


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    folder = tmp_path_factory.mktemp("refusals")
    assert run_forked("config", "new-key", str(folder / "keys")).returncode == 0
    with running(folder, "--config-keys-file", str(folder / "keys")) as started:
        yield started


def migrate(
    kind: str, server: Server, node: NodeProcess, *arguments: str, user: str = "nacos:word@"
) -> subprocess.CompletedProcess[str]:
    with serving(server) as address:
        ours = "--server", node.address, "--name", "old", "--once", "--config", "*"
        return run_forked("migrate", f"from-{kind}", f"http://{user}{address}", *ours, *arguments)


@pytest.mark.parametrize("major", [2, 3])
def test_an_item_that_nacos_decrypts_becomes_a_secret(node: NodeProcess, major: int) -> None:
    """Ciphertext keeps its data key, and an earlier copy in clear becomes secret too."""
    nacos, namespace = FakeNacos(major), f"cipher-{major}"
    nacos.publish("cipher-aes-db", CLEAR, "c2VhbGVk", "key")
    nacos.publish("cipher-aes-malformed", "a: [", "c2VhbGVk", "key")
    nacos.publish("cipher-aes-earlier", CLEAR, "c2VhbGVk", "key")
    nacos.publish("cipher-without-plug-in", CLEAR)
    nacos.publish("cipher-kms-sealed", "c2VhbGVk", data_key="key")
    nacos.publish("plain", "a: 1")
    options = "--namespace", namespace, "--nacos-namespace", "public"
    with ssgovern.blocking.connect(node.address, namespace=namespace) as sdk:
        marks: dict[str, Any] = {"labels": {"encryptedDataKey": "key"}}
        sdk.configuration.publish(
            "cipher-aes-earlier", CLEAR, comment="copied from nacos/old", **marks
        )
        done = migrate("nacos", nacos, node, *options)
        assert done.returncode == 0, done
        found = {name: sdk.configuration.get(name) for name in nacos.items}
        assert sdk.configuration.get("cipher-aes-earlier", version=1).secret
    assert {
        name: (version.text, version.secret, dict(version.labels))
        for name, version in found.items()
    } == {
        "cipher-aes-db": (CLEAR, True, {}),
        "cipher-aes-malformed": ("a: [", True, {}),
        "cipher-aes-earlier": (CLEAR, True, {}),
        "cipher-without-plug-in": (CLEAR, True, {}),
        "cipher-kms-sealed": ("c2VhbGVk", False, {"encryptedDataKey": "key"}),
        "plain": ("a: 1", False, {}),
    }
    assert migrate("nacos", nacos, node, *options).stdout == ""


@pytest.mark.parametrize("content", ["a: [", "a: 1"])
def test_a_schema_guards_a_decrypted_item(node: NodeProcess, content: str) -> None:
    """The item is reported, and not stored as text."""
    nacos = FakeNacos(2)
    nacos.publish("cipher-aes-db", content, "c2VhbGVk", "key")
    with ssgovern.blocking.connect(node.address, namespace="guarded") as sdk:
        sdk.configuration.publish("cipher-aes-db.schema.json", '{"required": ["b"]}')
        done = migrate("nacos", nacos, node, "--namespace", "guarded")
        assert [item.name for item in sdk.configuration.items()] == ["cipher-aes-db.schema.json"]
    assert (done.returncode, "cannot copy config" in done.stderr) == (1, True), done


def test_a_decrypted_item_is_not_copied_to_a_node_without_a_key(tmp_path: Path) -> None:
    """The bridge reports it, and copies the other items."""
    nacos = FakeNacos(2)
    nacos.publish("cipher-aes-db", CLEAR, "c2VhbGVk", "key")
    nacos.publish("plain", "a: 1")
    with running(tmp_path) as keyless, ssgovern.blocking.connect(keyless.address) as sdk:
        done = migrate("nacos", nacos, keyless)
        assert [item.name for item in sdk.configuration.items()] == ["plain"]
    assert (done.returncode, "no key for secrets" in done.stderr) == (1, True), done


def test_nacos_3_needs_a_login_for_its_configuration(node: NodeProcess) -> None:
    """The bridge asks for credentials, and notes a `--ttl` that Nacos does not honour."""
    done = migrate("nacos", FakeNacos(3), node, "--dry-run", "--ttl", "600", user="")
    assert (done.returncode, "--credentials-file" in done.stderr) == (1, True), done
    assert "at most 180 s" in done.stderr


@pytest.mark.parametrize(
    ("filtered", "rule"), [("/catalog/", "service"), ("/health/", "node"), ("/kv/", "key")]
)
def test_a_list_that_consul_marks_as_filtered_is_an_error(
    node: NodeProcess, filtered: str, rule: str
) -> None:
    """The error names the rule that the token lacks."""
    known = {
        "/v1/agent/self": {"Config": {"NodeName": "n"}},
        "/v1/catalog/services": {"s": []},
        "/v1/health/service/s": [],
    }

    def consul(_: str, path: str, __: dict[str, str]) -> Answer:
        mark = {"X-Consul-Results-Filtered-By-ACLs": "true"} if filtered in path else {}
        return 200 if path in known else 404, known.get(path), mark

    done = migrate("consul", consul, node, "--dry-run")
    assert (done.returncode, f'{rule}_prefix ""' in done.stderr) == (1, True), done


def test_the_bridge_warns_that_consuls_locks_are_not_shared(node: NodeProcess) -> None:
    """A service that moves one instance at a time would have a leader on each side."""
    known = {"/v1/agent/self": {"Config": {"NodeName": "n"}}, "/v1/catalog/services": {}}

    def consul(_: str, path: str, __: dict[str, str]) -> Answer:
        return 200 if path in known else 404, known.get(path)

    done = migrate("consul", consul, node, "--dry-run")
    assert (done.returncode, "do not share locks" in done.stderr) == (0, True), done


@pytest.mark.parametrize("grant", ["default default/other read", "elsewhere * read"])
def test_a_service_that_our_own_token_may_no_longer_read_is_not_gone(
    tmp_path: Path, grant: str
) -> None:
    """The read fails, also after a restart, so the service's copies stay in the old registry."""
    made = run_forked("access", "init", "--data-dir", str(tmp_path / "node"), "--json")
    admin = json.loads(made.stdout)["token"]

    def access(*arguments: str) -> str:
        environment = {**os.environ, "SS_GOVERN_TOKEN": admin}
        done = run_forked("access", *arguments, "--server", node.address, env=environment)
        assert done.returncode == 0, done
        return done.stdout

    async def read(token: str) -> None:
        cluster_client = ClusterClient(lambda: ssgovern.connect(node.address, token=token))
        side = OurSide(cluster_client, "default", "default", ttl_s=600, timeout_s=60)
        try:
            assert len(await side.read(NameFilter())) == 1
            access("roles", "set", "bridge", "--grant", grant)
            for _ in range(2):
                with pytest.raises(PermissionDeniedError):
                    await side.read(NameFilter())
            restarted = OurSide(cluster_client, "default", "default", ttl_s=600, timeout_s=60)
            with pytest.raises(PermissionDeniedError, match="--service"):
                await restarted.read(NameFilter())
            access("roles", "set", "bridge", "--grant", "default default/shop-* read")
            assert await restarted.read(NameFilter(("shop-*",))) == []
        finally:
            await cluster_client.close()

    with running(tmp_path) as node, ssgovern.blocking.connect(node.address, token=admin) as sdk:
        sdk.register("orders", host=HOST, port=1)
        access("roles", "set", "bridge", "--grant", "default * read")
        token = json.loads(access("tokens", "create", "--role", "bridge", "--json"))["token"]
        asyncio.run(read(token))
