"""Real nodes with TLS on all ports: authentication, error messages and certificate rotation."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from support.certificates import HERE, Dialler, Papers, ca, node_certificate, now
from support.clusters import Cluster, Load, is_whole, until_status
from support.ports import free_port
from support.processes import NodeProcess
from support.proxies import get
from support.waiting import wait_until

import ssgovern
import ssgovern.blocking
from ssgovern.errors import PeerRefusedError
from ssgovern.sdk.client.connections.tls import TlsOption
from ssgovern.server.node.tls.certificates import issue
from ssgovern.transport.channel import Channel, open_channel
from ssgovern.transport.tls_context import dialling_context
from ssgovern.wire.codec import encode
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import peer_pb2

ANSWER_S_MAX = 30.0


@pytest.fixture
def papers(tmp_path: Path) -> Papers:
    return Papers(tmp_path / "tls")


def shown(papers: Papers) -> ssgovern.Tls:
    return ssgovern.Tls(papers.ca, papers.client_cert, papers.client_key)


# --- one node ------------------------------------------------------------------------------


@pytest.fixture
def node(papers: Papers, tmp_path: Path) -> Iterator[NodeProcess]:
    process = NodeProcess(
        tmp_path / "data",
        *papers.arguments("required"),
        *("--http-port", str(free_port())),
    )
    process.start()
    yield process
    process.kill()


async def why_not(node: NodeProcess, tls: TlsOption | None) -> str:
    async with ssgovern.connect(node.address, tls=tls, timeout=1.0) as registry:
        with pytest.raises(ssgovern.UnavailableError) as caught:
            await registry.get("orders")
    return caught.value.message


@pytest.mark.timeout(120)
@pytest.mark.stage("smoke")
def test_a_node_requires_trusted_certificates_and_reloads_its_own(
    node: NodeProcess, papers: Papers, tmp_path: Path
) -> None:
    """SDK, CLI and HTTP clients need a trusted certificate, and a replaced node certificate applies
    to new connections without closing existing ones."""
    web = f"https://127.0.0.1:{node.arguments[-1]}"
    context = dialling_context(str(papers.ca), papers.client)

    def expires() -> float:
        # Use a new connection each time.
        lines = httpx.get(f"{web}/metrics", verify=context).text.splitlines()
        name = "ssgovern_tls_certificate_expiry_timestamp_seconds"
        return next(float(line.split()[1]) for line in lines if line.startswith(name))

    async def program() -> None:
        async with ssgovern.connect(
            node.address, tls=shown(papers), timeout=ANSWER_S_MAX
        ) as registry:
            await registry.register("orders", host="10.0.0.1", port=1)
            assert len(await registry.get("orders")) == 1
            since = registry.connection.since

            stranger = Papers(tmp_path / "stranger", "another CA")
            foreign = ssgovern.Tls(papers.ca, stranger.client_cert, stranger.client_key)
            wrong: dict[str, TlsOption] = {
                "this port speaks TLS": False,
                "not signed by a CA that is trusted here": stranger.ca,
                "it wants a certificate from this side": papers.ca,
                "it does not trust the CA that signed this side's": foreign,
            }
            async with asyncio.TaskGroup() as group:
                told = {
                    words: group.create_task(why_not(node, tls)) for words, tls in wrong.items()
                }
            for words, task in told.items():
                assert words in task.result()

            before = await asyncio.to_thread(expires)
            papers.replace(issue(ca(), "renewed", HERE, now(), server=True, days=30))
            async with asyncio.timeout(ANSWER_S_MAX):
                while await asyncio.to_thread(expires) == before:
                    await asyncio.sleep(0.2)
            assert len(await registry.get("orders")) == 1
            assert registry.connection.since == since

    asyncio.run(program())
    plain = httpx.get(web.replace("https", "http"))
    assert plain.status_code == 400
    assert "use https://" in plain.json()["detail"]
    command = [sys.executable, "-m", "ssgovern.cli.main", "status", "-s", node.address]
    paths = ("--tls-ca", str(papers.ca), "--tls-cert", str(papers.client_cert))
    answer = subprocess.run(
        [*command, *paths, "--tls-key", str(papers.client_key)],
        capture_output=True,
        text=True,
        timeout=ANSWER_S_MAX,
    )
    assert answer.returncode == 0, answer.stderr
    # A certificate that does not match the key is reported and not loaded.
    papers.cert.write_bytes(node_certificate(expired=True).cert)
    node.kill(signal.SIGTERM)
    assert "no TLS connection with 127.0.0.1: it showed no certificate" in node.said()
    node.start()
    assert node.ended() == 2
    assert "tls.key: " in node.said()


# --- a cluster -----------------------------------------------------------------------------


@pytest.mark.timeout(180)
def test_changes_over_http_reach_every_node_of_a_cluster(papers: Papers, tmp_path: Path) -> None:
    """Nodes forward writes over mutual TLS, and one racing editor wins, even as a node dies."""
    cluster = Cluster(tmp_path, 3, 0, *papers.arguments("required"))
    ports = {number: free_port() for number in cluster.nodes}
    for number, process in cluster.nodes.items():
        process.arguments = (*process.arguments, "--http-port", str(ports[number]))
    cluster.start()
    context = dialling_context(str(papers.ca), papers.client)

    async def program() -> None:
        async with cluster.connect(tls=shown(papers)) as registry:
            await until_status(registry, is_whole(3))
        async with httpx.AsyncClient(verify=context, timeout=ANSWER_S_MAX) as http:

            async def put(
                node: int, service: int, host: str, condition: dict[str, str]
            ) -> httpx.Response:
                path = f"/api/v1/namespaces/prod/services/default/s{service}/instances/a"
                body = {"host": host, "port": 1, "ttl_ms": 600_000}
                url = f"https://127.0.0.1:{ports[node]}{path}"
                return await http.put(url, json=body, headers=condition)

            async def race(service: int, nodes: tuple[int, ...], condition: dict[str, str]) -> str:
                """Let two editors race through each node; return the winner's ETag."""
                async with asyncio.TaskGroup() as group:
                    racing = [
                        group.create_task(put(node, service, f"h{node}", condition))
                        for node in (*nodes, *nodes)
                    ]
                answers = [task.result() for task in racing]
                won = [answer for answer in answers if answer.status_code in (200, 201)]
                assert len(won) == 1, [answer.text for answer in answers]
                assert {answer.status_code for answer in answers if answer not in won} == {412}
                return won[0].headers["etag"]

            tags = [await race(number, (1, 2, 3), {"if-none-match": "*"}) for number in range(8)]
            for number, tag in enumerate(tags):
                await race(number, (1, 2, 3), {"if-match": tag})
            cluster.nodes[3].kill(signal.SIGKILL)
            for number in range(8):
                # The dead node's shards accept writes again after the failover.
                assert (await put(1 + number % 2, number, "later", {})).status_code == 200
                await race(number + 8, (1, 2), {"if-none-match": "*"})

    try:
        asyncio.run(program())
    finally:
        cluster.kill()


async def dialled(address: str, dialler: Dialler) -> Channel:
    host, _, port = address.rpartition(":")
    deadline = asyncio.get_running_loop().time() + ANSWER_S_MAX
    return await open_channel(host, int(port), lambda *_: None, deadline=deadline, tls=dialler)


async def asked(channel: Channel, type_: int, body: bytes) -> bytes:
    return await channel.send_request(type_, body, asyncio.get_running_loop().time() + ANSWER_S_MAX)


@pytest.mark.timeout(180)
def test_a_cluster_links_with_certificates_and_survives_a_killed_node(
    papers: Papers, tmp_path: Path
) -> None:
    """Links between nodes require certificates, and killing a node loses nothing."""
    cluster = Cluster(tmp_path, 3, 0, *papers.arguments("optional"))
    cluster.start()
    said: dict[int, int] = {}

    async def program() -> None:
        load = Load()
        async with cluster.connect(tls=papers.ca) as registry:
            await until_status(registry, is_whole(3))
            # A handshake with a slowly starting node may time out.
            said.update((number, len(node.said())) for number, node in cluster.nodes.items())
            async with load.on(registry):
                cluster.nodes[3].kill(signal.SIGKILL)
                await load.more(200)
                await no_peer_without_certificate(papers, cluster)

    try:
        asyncio.run(program())
    finally:
        cluster.kill()
    for number, node in cluster.nodes.items():
        assert "no TLS connection" not in node.said()[said[number] :]


async def no_peer_without_certificate(papers: Papers, cluster: Cluster) -> None:
    channel = await dialled(cluster.nodes[1].address, papers.dialler())
    hello = peer_pb2.PeerHelloRequest(node_id=9, nonce=bytes(32))
    with pytest.raises(PeerRefusedError, match="requires a certificate"):
        await asked(channel, MessageType.PEER_HELLO, encode(hello))
    channel.abort()
    await channel.wait_lost()


def test_the_sdk_reads_the_commands_variables_and_never_falls_back(
    node: NodeProcess, papers: Papers, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Regression: pods with the manual's three variables stayed unregistered."""
    plain = NodeProcess(tmp_path / "plain", "--http-port", "0")
    plain.start()
    files = {"CA": papers.ca, "CERT": papers.client_cert, "KEY": papers.client_key}
    for name, file in files.items():
        monkeypatch.setenv(f"SS_GOVERN_TLS_{name}", str(file))
    try:
        for address, options in ((node.address, {}), (plain.address, {"tls": False})):
            with ssgovern.blocking.connect(address, timeout=ANSWER_S_MAX, **options) as registry:
                assert not registry.get("orders")
        assert "TLS is set by SS_GOVERN_TLS_CA" in asyncio.run(why_not(plain, None))
    finally:
        plain.kill()
    assert "SS_GOVERN_TLS_CA" in asyncio.run(why_not(node, False))
    monkeypatch.setenv("SS_GOVERN_TLS_CA", str(tmp_path / "missing.pem"))
    with pytest.raises(ssgovern.InvalidArgumentError, match=r"missing\.pem.*SS_GOVERN_TLS_CA"):
        ssgovern.connect(node.address)
    with ssgovern.blocking.connect(node.address, tls=shown(papers), timeout=ANSWER_S_MAX) as given:
        assert not given.get("orders")


def test_govern_registers_with_the_variables_alone(
    node: NodeProcess, papers: Papers, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The program has no `tls` argument."""
    files = {"CA": papers.ca, "CERT": papers.client_cert, "KEY": papers.client_key}
    for name, file in files.items():
        monkeypatch.setenv(f"SS_GOVERN_TLS_{name}", str(file))
    monkeypatch.setenv("SS_GOVERN_SERVER", node.address)
    program = (
        "import ssgovern.wsgi, wsgiref.simple_server as simple;"
        f"app = ssgovern.wsgi.govern(simple.demo_app, service='web', port={(port := free_port())});"
        f"simple.make_server('127.0.0.1', {port}, app).serve_forever()"
    )
    with (
        subprocess.Popen([sys.executable, "-c", program]) as process,
        ssgovern.blocking.connect(timeout=ANSWER_S_MAX) as registry,
    ):
        try:
            wait_until(lambda: get(port)[0] == 200 and len(registry.get("web")) == 1)
        finally:
            process.kill()
