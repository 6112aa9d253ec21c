"""The parsers, the HTTP client and the error messages of `ss-govern migrate`."""

from __future__ import annotations

import asyncio
import gzip
import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from hypothesis import given, settings
from hypothesis import strategies as st
from support.ports import free_port

from ssgovern.bridges.migrate.copies import MARKS, SideInstance, copy_of
from ssgovern.bridges.migrate.nacos import one_group as nacos
from ssgovern.bridges.migrate.nacos.api_versions import API_V3, NacosRoute
from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.nacos.members import NacosMembers
from ssgovern.bridges.migrate.sides import consul, eureka
from ssgovern.bridges.migrate.sides.http import OldRegistryHttp, parse_servers
from ssgovern.bridges.migrate.sides.side import (
    NameFilter,
    OldRegistryDownError,
    OldRegistryError,
)
from ssgovern.cli.app import app
from ssgovern.model import Instance, Status

SECRET = "s3cr&t"

scalars = (
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(st.characters(), max_size=4)
)
values = scalars | st.lists(scalars, max_size=2) | st.dictionaries(st.text(max_size=2), scalars)


def shaped(keys: str, **inner: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    """Objects with some of the given keys; any part may have a wrong type."""
    optional = dict.fromkeys(keys.split(), values)
    return st.fixed_dictionaries(inner, optional=optional) | values


def several(each: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return st.lists(each, max_size=2) | each


EUREKA_INSTANCE = shaped(
    "instanceId ipAddr status overriddenStatus metadata vipAddress securePort",
    port=shaped("$ @enabled"),
    dataCenterInfo=shaped("metadata"),
)
CONSUL_ENTRY = shaped(
    "",
    Node=shaped("Node Address"),
    Service=shaped("ID Address Port Meta Tags", Weights=shaped("Passing")),
    Checks=several(shaped("Status CheckID")),
)
PARSERS: dict[str, tuple[Callable[[Any], Any], st.SearchStrategy[Any]]] = {
    "eureka": (
        eureka.read_eureka,
        shaped(
            "",
            applications=shaped(
                "", application=several(shaped("name", instance=several(EUREKA_INSTANCE)))
            ),
        ),
    ),
    "consul": (lambda answer: consul.read_consul("s", answer, "n"), several(CONSUL_ENTRY)),
    "keys": (
        lambda answer: consul.read_consul_keys(answer, "g"),
        several(shaped("Key Value Flags")),
    ),
    "nacos": (
        lambda answer: nacos.read_nacos("s", answer),
        shaped("", hosts=several(shaped("ip port weight healthy clusterName metadata"))),
    ),
    "items": (
        lambda answer: nacos.read_nacos_items(answer, None),
        several(shaped("dataId group content type")),
    ),
}


@pytest.mark.parametrize("name", PARSERS)
@settings(max_examples=60, deadline=None)
@given(drawn=st.data())
def test_any_json_is_read_or_rejected(name: str, drawn: st.DataObject) -> None:
    """No answer crashes a parser, and every instance that was read can be copied."""
    parse, documents = PARSERS[name]
    with suppress(OldRegistryError):
        for instance in parse(drawn.draw(documents)):
            if isinstance(instance, SideInstance):
                assert copy_of(instance, "old").origin == "old"


@pytest.mark.parametrize("name", PARSERS)
@pytest.mark.parametrize("document", [None, {}, "ok", {"error": "starting"}])
def test_a_strange_answer_is_not_an_empty_registry(name: str, document: object) -> None:
    """An answer of another shape is an error, so it cannot cause removals."""
    with pytest.raises(OldRegistryError):
        PARSERS[name][0](document)


@given(
    st.builds(
        Instance,
        id=st.text(min_size=1),
        host=st.sampled_from(["127.0.0.2", "::1", "a.example"]),
        port=st.integers(1, 65535),
        weight=st.sampled_from([0.0, 1.0, 100.0, 250.0]),
        status=st.sampled_from(Status),
        healthy=st.booleans(),
        enabled=st.booleans(),
        metadata=st.dictionaries(st.sampled_from(["secure", "a b", "ssg.origin"]), st.just("true")),
    )
)
@settings(max_examples=60, deadline=None)
def test_a_copy_in_eureka_reads_back_as_the_same_copy(instance: Instance) -> None:
    """Address, marks and availability survive, so a mirror never rewrites an unchanged copy."""
    copy = copy_of(SideInstance("Orders", instance), "ours")
    info = eureka.eureka_info(copy, 120, 1)
    [read] = eureka.read_eureka(
        {"applications": {"application": {"name": "ORDERS", "instance": info}}}
    )
    assert (read.key, read.origin, read.digest) == (copy.key, "ours", copy.digest)
    assert read.instance.available == instance.available
    assert "a b" not in info["metadata"]


def test_a_copy_fits_consuls_limits_and_keeps_its_marks() -> None:
    """Tags, weight and zone travel; metadata that Consul would reject is renamed or left out."""
    metadata = {f"k.{n}": "v" for n in range(62)} | {"tags": "a,b", "consul-x": "1", "a": "x" * 513}
    instance = Instance("i", "127.0.0.2", 80, weight=250, zone="z1", metadata=metadata)
    written = consul.consul_definition(copy_of(SideInstance("s", instance), "ours"), 120)
    assert (written["Tags"], written["Weights"]["Passing"]) == (["a", "b"], 3)
    assert len(written["Meta"]) == 64
    assert {*MARKS, "k_0"} <= written["Meta"].keys()
    assert not {"consul-x", "a", "tags"} & written["Meta"].keys()


def test_an_instance_of_consul_has_the_version_in_its_meta() -> None:
    """A copy has the same version as the instance will have after it has moved."""
    service = {"ID": "a", "Address": "10.0.0.1", "Port": 80, "Meta": {"version": "v2"}}
    [read] = consul.read_consul("s", [{"Node": {}, "Service": service}], "n")
    assert read.instance.version == "v2"


def test_consul_keys_get_the_names_of_our_consul_port() -> None:
    """Names are escaped and flags kept; folders are copied, but held locks are not."""
    entries = [
        {"Key": "a b/c", "Value": "MQ==", "Flags": 7},
        {"Key": "folder/", "Value": None},
        {"Key": "lock", "Value": "MQ==", "Session": "s"},
    ]
    item, folder = consul.read_consul_keys(entries, "kv").values()
    assert (folder.name, folder.content) == ("folder/", b"")
    assert (item.group, item.name, item.content) == ("kv", "a%20b/c", b"1")
    assert item.labels == {"consul.created": "true", "consul.flags": "7"}


def test_patterns_ignore_case_and_skipping_wins() -> None:
    """`--service` and `--skip` take shell patterns."""
    wanted = NameFilter(("SHOP-*",), ("*-test",))
    assert [wanted(name) for name in ("shop-a", "shop-test", "bank")] == [True, False, False]


def response_in(received: bytes) -> tuple[int, bytes]:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(received)
        writer.close()

    async def read() -> tuple[int, bytes]:
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            servers = parse_servers(f"127.0.0.1:{server.sockets[0].getsockname()[1]}", 1, "")
            http = OldRegistryHttp("Eureka", servers, 30, None)
            try:
                return (await http.send("GET", "/"))[:2]
            finally:
                await http.close()

    return asyncio.run(read())


ZIPPED = gzip.compress(b"hello", mtime=0)
RESPONSES = [
    b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello",
    b"HTTP/1.1 200 \r\nTransfer-Encoding: chunked\r\n\r\n2;x\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n",
    b"HTTP/1.0 200 OK\r\nContent-Encoding: gzip\r\n\r\n" + ZIPPED,
]


@pytest.mark.parametrize("received", RESPONSES)
def test_a_response_is_read_whole_or_not_at_all(received: bytes) -> None:
    """Each framing yields the body, and a response that is cut off is an error."""
    assert response_in(received)[:2] == (200, b"hello")
    with pytest.raises(OldRegistryDownError):
        response_in(received[:-3])


@given(st.sampled_from(RESPONSES), st.integers(0, 70), st.binary(max_size=6))
@settings(max_examples=100, deadline=None)
def test_a_damaged_response_raises_only_known_errors(whole: bytes, at: int, noise: bytes) -> None:
    """The client reports these errors as an outage."""
    with suppress(OldRegistryDownError):
        assert response_in(whole[:at] + noise + whole[at + 1 :])[0] < 1000


@contextmanager
def answering(answer: Callable[[str], tuple[int, object]]) -> Iterator[str]:
    """Serve `answer`, which receives the whole request as text; yield the address."""

    class Handler(BaseHTTPRequestHandler):
        def respond(self) -> None:
            body = self.rfile.read(int(self.headers["content-length"])).decode()
            status, document = answer(f"{self.requestline}\n{self.headers}{body}")
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(document).encode())

        do_GET = do_PUT = do_POST = do_DELETE = respond  # noqa: N815 - the base class's names

        def log_message(self, *_: Any) -> None:
            """Keep the test's output clean."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()


def nacos_at(urls: str, credentials: str = "") -> nacos.NacosSide:
    http = OldRegistryHttp("Nacos", parse_servers(urls, 8848, "/nacos"), 30, None)
    return nacos.NacosSide(http, credentials, 120, nacos.NacosScope("public", "G", None))


def test_nacos_moves_to_the_next_server_and_logs_in_again() -> None:
    """A dead server is skipped, and an expired token is replaced. No query has the token."""
    tokens = iter(["expired", "fresh"])

    def answer(request: str) -> tuple[int, object]:
        if "/auth/login" in request:
            return 200, {"accessToken": next(tokens)}
        assert "fresh" not in request.splitlines()[0], "Nacos writes each query to its access log"
        if "Authorization: Bearer fresh" not in request:
            return 403, "token expired"
        return 200, {"count": 1, "doms": ["s"], "hosts": [{"ip": "127.0.0.2", "port": 1}]}

    with answering(answer) as address:
        side = nacos_at(f"127.0.0.1:{free_port()},{address}", "user:word")
        [found] = asyncio.run(side.read(NameFilter()))
    assert found.key == ("s", "127.0.0.2", 1)


@pytest.mark.parametrize("is_listed", [True, False])
def test_nacos_is_not_written_where_an_original_has_appeared(is_listed: bool) -> None:
    """A stale plan neither replaces nor removes an original, not even a disabled one."""
    host, writes = {"ip": "127.0.0.2", "port": 1}, []

    def answer(request: str) -> tuple[int, object]:
        if not request.startswith("GET"):
            writes.append(request)
        return 200, {"hosts": [host] * is_listed} if "/list" in request else host

    async def write(side: nacos.NacosSide) -> bool:
        copy = copy_of(SideInstance("s", Instance("i", "127.0.0.2", 1)), "ours")
        await side.remove(copy)
        return await side.put(copy, None)

    with answering(answer) as address:
        assert not asyncio.run(write(nacos_at(address)))
    assert writes == []


@pytest.mark.parametrize(
    ("status", "body", "said"),
    [
        (500, "com.alibaba.nacos.Error: disk full", "disk full"),
        (503, "server is DOWN: no leader", "no leader"),
        (400, {"path": "x" * 999, "message": "invalid", "data": "too long"}, "invalid: too long"),
        (501, "no such api", "no such api.*from 3.2 on, use `ss-govern migrate bridge`"),
    ],
)
def test_an_error_keeps_nacoss_reason(status: int, body: object, said: str) -> None:
    """Regression: the password `nacos` hid most reasons, and the status 503 hid all."""

    def answer(request: str) -> tuple[int, object]:
        return (200, {"accessToken": "ticket"}) if "/login" in request else (status, body)

    with answering(answer) as address, pytest.raises(OldRegistryError, match=said):
        asyncio.run(nacos_at(address, "nacos:nacos").read(NameFilter()))


def test_a_write_to_nacos_3_goes_to_the_responsible_server() -> None:
    """Regression: other servers keep it to themselves. One that is not named is reached by v1."""
    members = [
        {"address": address, "state": "DOWN" if address == "0" else "UP"} for address in "cb0a"
    ]
    writes = []

    def answer(name: str, request: str) -> tuple[int, object]:
        if request.startswith("POST"):
            writes.append((name, request.split("/")[2]))
        return 200, {"address": name} if "/self" in request else members

    async def register(urls: str) -> None:
        http = OldRegistryHttp("Nacos", parse_servers(urls, 0, "/nacos"), 30, None)
        cluster = NacosMembers(OldNacosClient(http, "", api=API_V3))
        await cluster.refresh()
        assert "at c are not listed" in str(cluster.gaps)
        # In Java, "a:1".hashCode() is 95064, which is a multiple of 3.
        for port in "123":
            await cluster.send(NacosRoute.REGISTER, {"ip": "a", "port": port, "ephemeral": ""}, {})

    with answering(partial(answer, "a")) as first, answering(partial(answer, "b")) as second:
        asyncio.run(register(f"{first},{second}"))
    assert writes == [("a", "v3"), ("b", "v3"), ("a", "v1")]


def migrate(*arguments: str, **variables: str) -> tuple[int, str]:
    ours = ("--server", f"127.0.0.1:{free_port()}", "--remove-copies", "--direction", "out")
    result = CliRunner().invoke(app, ["migrate", *arguments, *ours], env=variables)
    return result.exit_code, result.output


@pytest.mark.parametrize("kind", ["eureka", "nacos", "consul"])
def test_credentials_are_sent_and_never_printed(kind: str, tmp_path: Path) -> None:
    """They come from the URL, a file or the environment, and an echoing server cannot leak them."""
    requests: list[str] = []
    spellings = (SECRET, "s3cr%26t", "dTpzM2NyJnQ=")

    def echo(request: str) -> tuple[int, object]:
        requests.append(request)
        return 401, request[-150:]

    (tmp_path / "file").write_text(f"u:{SECRET}\n")
    with answering(echo) as address:
        results = [
            migrate(f"from-{kind}", f"http://u:s3cr%26t@{address}"),
            migrate(f"from-{kind}", address, "--credentials-file", str(tmp_path / "file")),
            migrate(f"from-{kind}", address, "--json", SS_GOVERN_MIGRATE_CREDENTIALS=f"u:{SECRET}"),
        ]
    assert [any(spelling in request for spelling in spellings) for request in requests] == [
        True
    ] * 3
    for code, output in results:
        assert code == 1
        assert "--credentials-file" in output
        assert not any(spelling in output for spelling in spellings)


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        (("from-eureka", "ftp://127.0.0.1"), 2, "http or https"),
        (("from-eureka", f"http://u:{SECRET}/x@127.0.0.1"), 2, "percent-encode a password"),
        (("from-eureka", f"http://{SECRET}@127.0.0.1"), 2, "must be USER:PASSWORD"),
        (("from-consul", f"http://127.0.0.1?token={SECRET}"), 2, "only a plain path"),
        (("from-consul", "127.0.0.1", "--config", "*"), 2, "--config only copies into"),
        (("from-nacos", "127.0.0.1", "--credentials-file", "/nowhere"), 2, "No such file"),
        (("from-nacos", "https://127.0.0.1", "--old-ca", "/nowhere"), 2, "--old-ca /nowhere"),
        (("from-nacos", "127.0.0.1:{port}"), 3, "check the URL and that it runs"),
    ],
)
def test_mistakes_end_in_advice(arguments: tuple[str, ...], code: int, message: str) -> None:
    """Each mistake has its exit code and a next step."""
    exit_code, output = migrate(*(argument.format(port=free_port()) for argument in arguments))
    assert exit_code == code
    assert message in output
    assert SECRET not in output


def test_a_bridge_without_a_namespace_says_what_it_leaves_out() -> None:
    """Otherwise the other namespaces of Nacos stay behind unnoticed."""
    old, ours = (f"127.0.0.1:{free_port()}" for _ in range(2))
    result = CliRunner().invoke(app, ["migrate", "from-nacos", old, "--dry-run", "--server", ours])
    assert "again with --nacos-namespace" in result.output


def test_names_and_missing_ports_are_spelt_as_on_our_ports() -> None:
    """A name with a space and the port 0 are valid for us, and return to their own spelling."""
    info = {"ipAddr": "10.0.0.1", "vipAddress": "My Shop", "port": {"$": 0}, "status": "UP"}
    listed = {"application": {"name": "MY SHOP", "instance": info}}
    [read] = eureka.read_eureka({"applications": listed})
    assert (read.key, read.instance.weight) == (("My\N{OPEN BOX}Shop", "10.0.0.1", 1), 0)
    sent = eureka.eureka_info(copy_of(read, "ours"), 120, 1)
    assert (sent["app"], sent["port"]["$"], sent["status"]) == ("MY SHOP", 0, "UP")

    entry = {"Node": {"Address": "10.0.0.1"}, "Service": {"ID": "a"}}
    [read] = consul.read_consul("my shop", [entry], "n")
    assert (read.key, read.instance.weight) == (("my%20shop", "10.0.0.1", 1), 0)
    sent = consul.consul_definition(copy_of(read, "ours"), 120)
    assert (sent["Name"], sent["Port"], len(sent["Checks"])) == ("my shop", 0, 1)
