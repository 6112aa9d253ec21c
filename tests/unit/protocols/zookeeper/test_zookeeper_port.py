"""The ZooKeeper port, as kazoo and hand-made frames use it."""

from __future__ import annotations

import asyncio
import json
import random
import socket
import ssl
import struct
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote_plus, unquote_plus

import pytest
from kazoo import exceptions
from kazoo.client import KazooClient
from kazoo.recipe.cache import TreeCache
from support.certificates import Papers
from support.foreign import ADMIN, GUARDED, Served, with_protocols
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import wait_until

from ssgovern.errors import RemoteProtocolError
from ssgovern.protocols.zookeeper import limits, wire
from ssgovern.protocols.zookeeper.wire import Code, Op, WatchEvent
from ssgovern.sdk.client.admin.access import AccessAdministration

PROVIDERS = "/dubbo/com.shop.Orders/providers"
URL = "dubbo://10.0.0.1:20880/com.shop.Orders?group=eu&methods=a,b&version=1.0"
SERVICE = "providers:com.shop.Orders:1.0:eu"


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def curator(port: int, **metadata: str) -> bytes:
    sent = {"address": "10.0.0.1", "port": port, "payload": {"metadata": metadata}}
    return json.dumps(sent).encode()


class Site:
    """A node for a test that runs in a thread, because kazoo blocks."""

    def __init__(self, served: Served, loop: asyncio.AbstractEventLoop) -> None:
        self.port = served.ports["zookeeper"]
        self.sdk = served.registry
        self._loop = loop

    def run(self, work: Any) -> Any:
        async def awaited() -> Any:
            return await work

        return asyncio.run_coroutine_threadsafe(awaited(), self._loop).result(60)

    def ports(self, service: str) -> list[int]:
        return [instance.port for instance in self.run(self.sdk.get(service))]

    @contextmanager
    def kazoo(self, token: str = "") -> Iterator[Any]:
        auth = [("digest", f"any:{token}")] if token else None
        client = KazooClient(f"127.0.0.1:{self.port}", timeout=30, auth_data=auth)
        client.start(60)
        try:
            yield client
        finally:
            client.stop()
            client.close()


def with_site(
    tmp_path: Path, body: Callable[[Site], None], settings: Mapping[str, str] | None = None
) -> None:
    async def in_thread(served: Served) -> None:
        await asyncio.to_thread(body, Site(served, asyncio.get_running_loop()))

    with_protocols(tmp_path, "zookeeper", in_thread, settings)


class Raw:
    """A client that neither pings nor reconnects."""

    def __init__(self, port: int, session: tuple[int, bytes] = (0, b""), ms: int = 40_000) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), 60)
        self._stream = self._socket.makefile("rb")
        self.send(struct.pack(">iqiq", 0, 99, ms, session[0]) + wire.buffer(session[1]))
        reader = self.receive()
        reader.int32()
        self.timeout_ms, self.session = reader.int32(), (reader.int64(), reader.buffer())
        self.events: list[tuple[int, str]] = []

    def __enter__(self) -> Raw:
        return self

    def __exit__(self, *_: object) -> None:
        self._stream.close()
        self._socket.close()

    def send(self, frame: bytes) -> None:
        self._socket.sendall(wire.buffer(frame))

    def receive(self) -> wire.RecordReader:
        return wire.RecordReader(self._stream.read(int.from_bytes(self._stream.read(4))))

    def until_closed(self) -> bytes:
        return self._stream.read()

    def ask(self, op: int, body: bytes) -> int:
        self.send(struct.pack(">ii", 1, op) + body)
        while True:
            reader = self.receive()
            xid, _, code = reader.int32(), reader.int64(), reader.int32()
            if xid != -1:
                return code
            event, _, path = reader.int32(), reader.int32(), reader.text()
            self.events.append((event, path))

    def create(self, path: str, data: bytes) -> int:
        return self.ask(Op.CREATE, wire.text(path) + wire.buffer(data) + struct.pack(">ii", 0, 1))


def test_nodes_are_instances_and_instances_are_nodes(tmp_path: Path) -> None:
    """Both sides see each other's instances and changes, and a closed session leaves none."""

    def body(site: Site) -> None:
        with site.kazoo() as watcher:
            providers: list[list[str]] = []
            watcher.ChildrenWatch(PROVIDERS, providers.append)
            with site.kazoo() as owner:
                owner.create(f"{PROVIDERS}/{quote_plus(URL)}", ephemeral=True, makepath=True)
                assert owner.get_children(PROVIDERS) == [quote_plus(URL)]
                (found,) = site.run(site.sdk.get(SERVICE))
                assert (found.id, found.metadata["methods"]) == ("10.0.0.1:20880", "a,b")
                site.run(site.sdk.update(SERVICE, found.id, weight=7, any_owner=True))
                wait_until(lambda: "weight=7" in unquote_plus("".join(providers[-1])))

                owner.create("/services/shop/a", curator(80), ephemeral=True)
                with pytest.raises(exceptions.NodeExistsError):
                    owner.create("/services/shop/a", curator(80), ephemeral=True)
                owner.set("/services/shop/a", curator(81))
                data, stat = owner.get("/services/shop/a")
                assert (data, stat.ephemeralOwner) == (curator(81), owner.client_id[0])
                assert owner.get_children("/services") == ["shop"]
                owner.delete("/services/shop/a")
                assert owner.exists("/services/shop/a") is None
            assert site.ports(SERVICE) == []
            wait_until(lambda: providers[-1] == [])

            site.run(site.sdk.register("cart", host="10.0.0.2", port=82, metadata={"k": "v"}))
            wait_until(lambda: watcher.get_children("/services/cart") == ["10.0.0.2:82"])
            shown = json.loads(watcher.get("/services/cart/10.0.0.2:82")[0])
            assert (shown["port"], shown["payload"]["metadata"]) == (82, {"k": "v"})
            site.run(site.sdk.update("cart", "10.0.0.2:82", enabled=False, any_owner=True))
            wait_until(lambda: watcher.get_children("/services/cart") == [])

    with_site(tmp_path, body)


def test_nodes_are_items(tmp_path: Path) -> None:
    """Versions guard writes, and watchers follow items and the folders above them."""

    def body(site: Site) -> None:
        configuration = site.sdk.configuration
        with site.kazoo() as client:
            path, seen = "/dubbo/mapping/com.shop.Orders", []
            client.DataWatch(path, lambda data, _stat: seen.append(data))
            client.create(path, b"a")
            with pytest.raises(exceptions.NodeExistsError):
                client.create(path, b"a")
            assert client.set(path, b"a,b", version=0).version == 1
            with pytest.raises(exceptions.BadVersionError):
                client.set(path, b"c", version=0)
            assert site.run(configuration.get("com.shop.Orders", group="mapping")).version == 2
            wait_until(lambda: seen[-1] == b"a,b")
            client.delete(path)
            wait_until(lambda: seen[-1] is None)
            with pytest.raises(exceptions.NoNodeError):
                client.set(path, b"c")
            client.create(path, b"again")
            wait_until(lambda: seen[-1] == b"again")

            tree = TreeCache(client, "/config/shop")
            tree.start()
            publish = partial(configuration.publish, "shop/db/url", group="zookeeper-config")

            def cached() -> object:
                return getattr(tree.get_data("/config/shop/db/url"), "data", None)

            site.run(publish("one"))
            wait_until(lambda: cached() == b"one")
            site.run(publish("two"))
            wait_until(lambda: cached() == b"two")
            with pytest.raises(exceptions.NotEmptyError):
                client.delete("/config/shop")
            client.create("/config/cart/a/b", b"1", makepath=True)
            assert client.get_children("/config") == ["cart", "shop"]
            client.delete("/config/cart", recursive=True)
            client.delete("/config/shop/db/url")
            wait_until(lambda: tree.get_data("/config/shop/db") is None)
            tree.close()

    with_site(tmp_path, body)


def test_coordination_is_refused_with_a_reason(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Locks, foreign trees and transactions fail at their first write; bad input stores nothing."""

    def body(site: Site) -> None:
        with site.kazoo() as client:
            for use in (
                client.Lock("/locks/a").acquire,
                client.Lock("/services/shop").acquire,
                partial(client.create, "/brokers"),
                partial(client.create, "/config/leader", ephemeral=True),
                client.transaction().commit,
            ):
                with pytest.raises(exceptions.UnimplementedError):
                    use()
            for path in ("/services/shop/a", f"{PROVIDERS}/a"):
                with pytest.raises(exceptions.BadArgumentsError):
                    client.create(path, b"{}", ephemeral=True)
            assert client.exists("/brokers") is None
            assert client.command(b"ruok") == "imok"
        with Raw(site.port) as raw:
            raw.send(b"\0")
            assert raw.until_closed() == b""

    with_site(tmp_path, body)
    assert "keep a ZooKeeper for locks" in caplog.text


def test_a_session_resumes_until_it_has_ended(tmp_path: Path) -> None:
    """A resume keeps the instances and fires watches; a wrong password or a loss expires it."""

    def body(site: Site) -> None:
        with Raw(site.port) as first:
            assert first.create("/services/shop/a", curator(80)) == Code.OK
            assert first.create("/services/shop/b", curator(81)) == Code.OK
            with Raw(site.port, (first.session[0], bytes(16))) as stranger:
                assert stranger.timeout_ms == 0
            with Raw(site.port, first.session) as second:
                assert (second.session, first.until_closed()) == (first.session, b"")
                lists = [], ["/services/shop/a", "/services/shop/c"], ["/services/shop"]
                assert second.ask(Op.SET_WATCHES, bytes(8) + b"".join(map(wire.texts, lists))) == 0
                assert second.events == [(1, "/services/shop/a"), (4, "/services/shop")]
                # The end of this session shows that the first connection's grace is over too.
                with Raw(site.port) as other:
                    assert other.create("/services/cart/a", curator(82)) == Code.OK
                wait_until(lambda: not site.ports("cart"))
                assert site.ports("shop") == [80, 81]
                # Curator creates its instance again, and deletes it if that fails.
                again = [second.create("/services/shop/a", curator(80)) for _ in range(2)]
                assert (again, site.ports("shop")) == ([Code.OK, Code.NODE_EXISTS], [80, 81])
        with Raw(site.port, other.session) as late:
            assert late.timeout_ms == 0
        wait_until(lambda: not site.ports("shop"))

        with Raw(site.port, ms=1) as robbed:
            assert robbed.timeout_ms == limits.TIMEOUT_MS_MIN
            assert robbed.create("/services/shop/a", curator(80)) == Code.OK
            site.run(site.sdk.deregister("shop", "a", any_owner=True))
            assert robbed.until_closed() == b""
        with Raw(site.port, robbed.session) as late:
            assert late.timeout_ms == 0

    with_site(tmp_path, body, {"zookeeper.grace_ms": "0"})


def test_a_recursive_delete_leaves_rules_and_shared_items(tmp_path: Path) -> None:
    """It removes the client's own tree, but no service's item and none of the default group."""

    def body(site: Site) -> None:
        items = site.sdk.configuration
        kept = {"default": "orders.txt", "shop": "@orders/notes"}
        with site.kazoo() as client:
            for group, name in kept.items():
                site.run(items.publish(name, "x", group=group))
                with pytest.raises(exceptions.NoAuthError):
                    client.delete(f"/dubbo/config/{group}", recursive=True)
                assert [item.name for item in site.run(items.items(group=group))] == [name]
            client.create("/config/orders/a", b"1")
            client.delete("/config/orders", recursive=True)
            assert not site.run(items.items(group="zookeeper-config"))

    with_site(tmp_path, body)


def test_limits_of_a_session(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Too many watches or instances are refused, and a silent client loses its instances."""
    monkeypatch.setattr(limits, "WATCHES_PER_CONNECTION_MAX", 1)
    monkeypatch.setattr(limits, "EPHEMERALS_PER_SESSION_MAX", 1)

    def body(site: Site) -> None:
        with Raw(site.port, ms=1) as raw:
            watched = [raw.ask(Op.EXISTS, wire.text(path) + b"\1") for path in ("/a", "/b")]
            assert watched == [Code.NO_NODE, Code.BAD_ARGUMENTS]
            created = [raw.create(f"/services/shop/{name}", curator(80)) for name in "ab"]
            assert created == [Code.OK, Code.BAD_ARGUMENTS]
            assert raw.until_closed() == b""
            wait_until(lambda: not site.ports("shop"))

    with_site(tmp_path, body)


def test_rights_replace_acls(tmp_path: Path) -> None:
    """A client reads and writes only what its role allows, and a lost right ends its instances."""

    def body(site: Site) -> None:
        access = AccessAdministration(site.sdk)
        site.run(access.set_role("app", [("default", "shop", ("read", "register"))]))
        token = site.run(access.create_token(roles=["app"])).token
        with site.kazoo(ADMIN.text) as admin, site.kazoo(token) as app, site.kazoo() as nobody:
            admin.create("/services/cart/a", curator(80), ephemeral=True)
            admin.create("/services/shop/b", curator(80), ephemeral=True)
            admin.create(f"{PROVIDERS}/{quote_plus(URL)}", ephemeral=True)
            admin.create("/config/cart", b"x")
            app.create("/services/shop/a", curator(81), ephemeral=True)
            assert app.get_children("/services") == ["shop"]
            for use in (
                partial(nobody.exists, "/services/shop"),
                partial(app.get_children, "/services/cart"),
                partial(app.get_children, PROVIDERS),
                partial(app.get, "/services/cart/a"),
                partial(app.create, "/services/cart/b", curator(80), ephemeral=True),
                partial(app.delete, "/services/cart/a"),
                partial(app.delete, "/services/shop/b"),
                partial(app.set, "/services/shop/b", curator(1)),
                partial(app.get, "/config/cart"),
                partial(app.set, "/config/cart", b"y"),
                partial(app.create, "/dubbo/mapping/a", b"y"),
            ):
                with pytest.raises(exceptions.NoAuthError):
                    use()
            with Raw(site.port) as raw:
                wrong = bytes(4) + wire.text("digest") + wire.text("ann:wrong")
                assert raw.ask(Op.AUTH, wrong) == Code.AUTH_FAILED
            site.run(access.set_role("app", [("default", "shop", ("read",))]))
            wait_until(lambda: site.ports("shop") == [80])

    with_site(tmp_path, body, {**GUARDED, "zookeeper.grace_ms": "0"})


def test_arbitrary_requests_leave_the_node_serving(tmp_path: Path) -> None:
    """Any mix of requests, paths and damaged bytes gets an answer or a closed connection."""
    rng = random.Random(0)
    roots = [PROVIDERS, "/dubbo", "/dubbo/config/dubbo", "/dubbo/metadata", "/services", "/config"]
    names = ["a", "a", "b", "a b", "*", "@a", "..", "x" * 600, "a.json", quote_plus(URL)]
    contents = [b"", b"\xff", b"[" * 999, b'{"port":' + b"9" * 5000 + b"}", *[curator(80)] * 3]

    def request() -> tuple[int, bytes]:
        op = rng.choice([*Op, *[Op.CREATE] * 5, 14])
        body = wire.text("/".join([rng.choice(roots), *rng.choices(names, k=rng.randrange(3))]))
        if op in (Op.CREATE, Op.CREATE2, Op.CREATE_CONTAINER):
            body += wire.buffer(rng.choice(contents)) + bytes(4) + wire.INT.pack(rng.randrange(3))
        elif op == Op.SET_DATA:
            body += wire.buffer(rng.choice(contents))
        body += wire.INT.pack(rng.choice([-1, -1, 0, 1, 3]))
        if rng.random() < 0.05:
            at = rng.randrange(len(body))
            body = body[:at] + rng.randbytes(1) + body[at + 1 :]
        return op, body

    def body(site: Site) -> None:
        codes = set()
        for _ in range(40):
            with Raw(site.port) as raw, suppress(RemoteProtocolError, ConnectionError):
                for _ in range(100):
                    codes.add(raw.ask(*request()))
        assert {Code.OK, Code.NO_NODE, Code.BAD_ARGUMENTS} <= codes <= set(Code)
        with Raw(site.port) as raw:
            assert raw.create("/services/after/a", curator(80)) == Code.OK

    with_site(tmp_path, body)


def test_other_roots_second_owners_and_persistent_instances(tmp_path: Path) -> None:
    """A node outlives its first session if a second one created it too, or if it is persistent."""

    def body(site: Site) -> None:
        folder = "/prod/apps/shop"
        with site.kazoo() as second:
            with site.kazoo() as first:
                for client in (first, second):
                    client.create(f"{folder}/a", curator(80), ephemeral=True)
                first.create(f"{folder}/b", curator(81))
            assert second.get_children(folder) == ["a", "b"]
            assert second.get_children("/") == ["config", "dubbo", "prod", "zookeeper"]
            second.set(f"{folder}/b", curator(82))
            assert site.ports("shop") == [80, 82]
            second.delete(f"{folder}/b")
            assert second.get_children(folder) == ["a"]

    with_site(tmp_path, body, {"zookeeper.services_root": "/prod/apps"})


def test_the_mappings_of_dubbo_2_and_3_stay_apart(tmp_path: Path) -> None:
    """The address with which Curator fills a parent is no application of the interface."""

    def body(site: Site) -> None:
        with site.kazoo() as client:
            client.create("/dubbo/config/mapping/a.B", b"127.0.0.1")
            client.create("/dubbo/config/mapping/a.B/shop", b"1")
            client.create("/dubbo/mapping/a.B", b"shop")
            wait_until(lambda: client.get_children("/dubbo/config/mapping/a.B") == ["shop"])
            assert client.get("/dubbo/mapping/a.B")[0] == b"shop"
            # Dubbo writes this name for a nested interface on the Nacos port.
            site.run(site.sdk.configuration.publish("a.B___C", "cart", group="mapping"))
            wait_until(lambda: client.exists("/dubbo/mapping/a.B$C") is not None)

    with_site(tmp_path, body)


def test_the_port_requires_tls_when_the_node_has_a_certificate(tmp_path: Path) -> None:
    """A client with TLS registers; one without it, or without its certificate, gets no session."""
    papers, port = Papers(tmp_path / "tls"), free_port()
    node = NodeProcess(
        tmp_path / "data", "--zookeeper-port", str(port), *papers.arguments("required")
    )
    own = {"certfile": str(papers.client_cert), "keyfile": str(papers.client_key)}
    client = KazooClient(f"127.0.0.1:{port}", timeout=30, use_ssl=True, ca=str(papers.ca), **own)
    node.start()
    try:
        wait_until(lambda: is_listening(port))
        client.start(60)
        client.create("/services/shop/a", curator(80), ephemeral=True)
        assert client.get_children("/services/shop") == ["a"]
        anonymous = ssl.create_default_context(cafile=papers.ca)
        for wrap in (nullcontext, partial(anonymous.wrap_socket, server_hostname="127.0.0.1")):
            answer = b""
            with (
                suppress(ssl.SSLError, ConnectionError),
                socket.create_connection(("127.0.0.1", port), 60) as plain,
                wrap(plain) as connection,
            ):
                connection.sendall(wire.buffer(struct.pack(">iqiqi", 0, 0, 40_000, 0, 0)))
                answer = connection.recv(100)
            assert not answer.startswith(wire.accepted(40_000, 0, bytes(16))[:12])
    finally:
        client.stop()
        client.close()
        node.kill()


def next_events(raw: Raw, count: int) -> list[tuple[int, str]]:
    """Wait for some events, and return all that have arrived."""
    wait_until(lambda: raw.ask(Op.SYNC, wire.text("/")) == 0 and len(raw.events) >= count)
    events, raw.events = raw.events, []
    return events


def test_a_lasting_watch_follows_the_items_that_the_client_may_read(tmp_path: Path) -> None:
    """Folders come before their items and go after them; a removed watch is silent."""

    def body(site: Site) -> None:
        access, centre = AccessAdministration(site.sdk), site.sdk.configuration
        grant = "default", "zookeeper-config/app/*", ["config-read"]
        site.run(access.set_role("app", [grant]))
        token = site.run(access.create_token(roles=["app"])).token
        app, item = "/config/app", "/config/app/limit"

        def publish(name: str, content: str) -> None:
            site.run(centre.publish(name, content, group="zookeeper-config"))

        with Raw(site.port) as deep, Raw(site.port) as flat:
            for raw, path, mode in ((deep, "/config", 1), (flat, app, 0)):
                credentials = wire.text("digest") + wire.text(f"any:{token}")
                assert raw.ask(Op.AUTH, bytes(4) + credentials) == Code.OK
                assert raw.ask(Op.ADD_WATCH, wire.text(path) + wire.INT.pack(mode)) == Code.OK
            for path, code in (("/config/other", Code.NO_AUTH), ("/", Code.UNIMPLEMENTED)):
                assert deep.ask(Op.ADD_WATCH, wire.text(path) + wire.INT.pack(1)) == code
            publish("other/limit", "0")
            publish("app/limit", "1")
            assert next_events(deep, 2) == [(WatchEvent.CREATED, app), (WatchEvent.CREATED, item)]
            assert next_events(flat, 2) == [(WatchEvent.CHILDREN, app), (WatchEvent.CREATED, app)]
            publish("app/limit", "2")
            assert next_events(deep, 1) == [(WatchEvent.CHANGED, item)]
            assert flat.ask(Op.REMOVE_WATCHES, wire.text(app) + wire.INT.pack(4)) == Code.OK
            site.run(centre.delete("app/limit", group="zookeeper-config"))
            assert next_events(deep, 2) == [(WatchEvent.DELETED, item), (WatchEvent.DELETED, app)]
            assert next_events(flat, 0) == []

    with_site(tmp_path, body, GUARDED)


def test_a_tree_of_dubbos_configuration_has_our_rules(tmp_path: Path) -> None:
    """A rule appears, changes with a rising mzxid, is hidden by a stored item, and goes."""
    name, route = "com.shop.Orders:1.0:eu.condition-router", "@orders/ssg-rules.route.yaml"
    path = f"/dubbo/config/dubbo/{name}"

    def body(site: Site) -> None:
        centre, mzxids = site.sdk.configuration, [0]
        with (
            site.kazoo() as client,
            Raw(site.port) as raw,
            closing(TreeCache(client, "/dubbo/config")) as tree,
        ):

            def expect(event: WatchEvent, content: bytes) -> None:
                assert next_events(raw, 1) == [(event, path)]
                wait_until(lambda: content in getattr(tree.get_data(path), "data", b""))
                mzxids.append(client.get(path)[1].mzxid)
                assert mzxids[-1] > mzxids[-2]

            tree.start()
            client.create(f"{PROVIDERS}/{quote_plus(URL + '&application=orders')}", ephemeral=True)
            assert raw.ask(Op.ADD_WATCH, wire.text("/dubbo/config") + wire.INT.pack(1)) == Code.OK
            for zone in "abcd":
                rule = f"{{kind: route, service: orders, rules: [{{to: {{zone: {zone}}}}}]}}"
                site.run(centre.publish(route, rule))
                event = WatchEvent.CREATED if zone == "a" else WatchEvent.CHANGED
                expect(event, f"zone = {zone}".encode())
            site.run(centre.publish(name, "stored", group="dubbo", type="text"))
            expect(WatchEvent.CHANGED, b"stored")
            site.run(centre.delete(name, group="dubbo"))
            expect(WatchEvent.CHANGED, b"zone = d")
            site.run(centre.delete(route))
            assert next_events(raw, 1) == [(WatchEvent.DELETED, path)]
            wait_until(lambda: tree.get_data(path) is None)

    with_site(tmp_path, body)


def test_a_tree_has_the_folders_of_any_group(tmp_path: Path) -> None:
    """A folder that a listing has shown can also be read."""

    def body(site: Site) -> None:
        site.run(site.sdk.configuration.publish("a/b", "1", group="dubbo-metadata"))
        with site.kazoo() as client:
            assert client.get_children("/dubbo/metadata") == ["a"]
            assert client.get("/dubbo/metadata/a")[1].numChildren == 1

    with_site(tmp_path, body)


def test_dubbo_sees_the_weight_of_an_application(tmp_path: Path) -> None:
    """Regression: Dubbo 3 reads a weight only from the metadata, so it ignored `update`."""
    data = curator(1, **{"dubbo.metadata.revision": "1"})

    def body(site: Site) -> None:
        with site.kazoo() as client:
            path = client.create("/services/shop/a", data, ephemeral=True)
            site.run(site.sdk.update("shop", "a", weight=0.4, any_owner=True))
            wait_until(lambda: b'"weight":"1"' in client.get(path)[0])
            site.run(site.sdk.update("shop", "a", reset=True, any_owner=True))
            wait_until(lambda: b'"weight"' not in client.get(path)[0])
            # Dubbo compares only the keys that are still present.
            assert b'"ssg-weight-by":"provider"' in client.get(path)[0]

    with_site(tmp_path, body)
