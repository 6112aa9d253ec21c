"""Uploads on both sides of each limit of the gateway, in real Envoy."""

from __future__ import annotations

import http.client
import json
import signal
import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import h2.connection
import h2.events
import httpx
import pytest
from support.entry_gateway import HEAD, Gateway, running_gateway
from support.ports import free_port
from support.proxies import Command, get, running_site
from support.waiting import wait_until

from ssgovern import blocking
from ssgovern.model import Instance

MIB = 1 << 20
HELD = 16 * MIB
PIECE = 16_384
PATIENCE_S = 60


@pytest.fixture(scope="module")
def gateway(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Gateway]:
    with running_gateway(tmp_path_factory.mktemp("uploads")) as one:
        one.instances["wsgi"] = [
            Instance("a", "127.0.0.1", one.served_port, metadata={"wsgi": "true"})
        ]
        yield one


def _upload(port: int, framing: str, size: int) -> tuple[int, bytes]:
    headers = {"x-verdict": "200"} | ({"content-length": str(size)} if framing == "length" else {})
    pieces = (bytes(min(4 * PIECE, size - at)) for at in range(0, size, 4 * PIECE))
    if framing == "http2":
        with httpx.Client(http1=False, http2=True, trust_env=False, timeout=PATIENCE_S) as client:
            reply = client.post(f"http://127.0.0.1:{port}/", content=pieces, headers=headers)
            return reply.status_code, reply.content
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as connection:
        # A refusal may come before the body's end.
        with suppress(ConnectionError):
            connection.request("POST", "/", pieces, headers)
        response = connection.getresponse()
        return response.status, response.read()


@pytest.mark.parametrize("framing", ["length", "chunked", "http2"])
@pytest.mark.parametrize(
    "entry",
    [
        "forward: web",
        "forward: wsgi",
        "forward: wsgi, auth: {ask: {service: web, path: /check}}",
        "forward: wsgi, max-body: 20MB",
    ],
)
def test_a_body_arrives_whole_on_both_sides_of_each_buffer(
    gateway: Gateway, entry: str, framing: str
) -> None:
    """A connection buffers 1 MiB, and 16 MiB are held for a length or a retry."""
    gateway.load(f"{HEAD}- {{{entry}}}")
    for size in (0, 1, MIB - 1, MIB, MIB + 1, HELD - 1, HELD, HELD + 1, HELD + 100_000):
        status, body = _upload(gateway.port, framing, size)
        assert status == 200, (size, body)
        seen = json.loads(body)
        assert seen["size"] == size
        if "max-body" in entry or ("wsgi" in entry and size <= HELD):
            assert seen["content-length"] == str(size)


@pytest.mark.parametrize("framing", ["length", "chunked", "http2"])
@pytest.mark.parametrize("mib", [1, 16, 17])
def test_max_body_is_exact_beside_each_buffer(gateway: Gateway, mib: int, framing: str) -> None:
    """One byte decides between the service's response and 413."""
    gateway.load(f"{HEAD}- {{forward: wsgi, max-body: {mib}MB}}")
    statuses = [_upload(gateway.port, framing, mib * MIB + more)[0] for more in (-1, 0, 1)]
    assert statuses == [200, 200, 413]


def _begin_http1(client: socket.socket, size: int) -> None:
    client.sendall(b"POST /up HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n")
    with suppress(ConnectionError):
        client.sendall(b"%x\r\n%b\r\n" % (size, bytes(size)))


def _begin_http2(client: socket.socket, size: int) -> h2.connection.H2Connection:
    peer = h2.connection.H2Connection()
    peer.initiate_connection()
    head = {":method": "POST", ":scheme": "http", ":authority": "a", ":path": "/up"}
    peer.send_headers(1, [*head.items()])
    for _ in range(size // PIECE):
        while peer.local_flow_control_window(1) < PIECE:
            received = client.recv(PIECE)
            assert received
            if any(
                isinstance(event, h2.events.StreamReset) for event in peer.receive_data(received)
            ):
                return peer
        peer.send_data(1, bytes(PIECE))
        client.sendall(peer.data_to_send())
    return peer


def test_a_held_body_with_trailers_arrives_once(gateway: Gateway) -> None:
    """Envoy's copy for a retry is not sent after the body itself."""
    gateway.load(f"{HEAD}- {{forward: wsgi}}")
    with socket.create_connection(("127.0.0.1", gateway.port), PATIENCE_S) as client:
        peer, body = _begin_http2(client, 8 * MIB), b""
        peer.send_headers(1, [("x-checksum", "0")], end_stream=True)
        client.sendall(peer.data_to_send())
        while not body.endswith(b"}") and (received := client.recv(PIECE)):
            events = peer.receive_data(received)
            body += b"".join(
                event.data for event in events if isinstance(event, h2.events.DataReceived)
            )
    assert json.loads(body)["size"] == 8 * MIB


@contextmanager
def _command(served_port: int, entry: str) -> Iterator[tuple[Command, int]]:
    port = free_port()
    with running_site() as site, blocking.connect(site.node.address, timeout=60) as registry:
        for name, metadata in (("web", {}), ("wsgi", {"wsgi": "true"})):
            registry.register(name, host="127.0.0.1", port=served_port, metadata=metadata)
        site.apply(f"{HEAD}- {{{entry}}}", options="")
        flags = "--port", port, "--max-memory", 128, "--concurrency", 2, "--grace", 0
        yield site.start("gateway", *flags).says("serves"), port


def test_a_held_body_arrives_once_if_the_agent_dies(gateway: Gateway) -> None:
    """Envoy then streams the part that it has held, and the rest."""

    def pieces() -> Iterator[bytes]:
        yield bytes(12 * MIB)
        command.end(signal.SIGKILL)
        wait_until(lambda: "/orphan" in gateway.received)
        yield b"end"

    with (
        _command(gateway.served_port, "forward: wsgi") as (command, port),
        closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as client,
    ):
        client.request("POST", "/orphan", pieces())
        assert json.load(client.getresponse())["size"] == 12 * MIB + 3


@pytest.mark.long
@pytest.mark.parametrize("is_http2", [False, True])
@pytest.mark.parametrize("entry", ["forward: wsgi", "forward: web", "forward: web, max-body: 16MB"])
def test_held_bodies_share_a_bound(gateway: Gateway, entry: str, is_http2: bool) -> None:
    """Unfinished uploads of 600 MiB fit in no gateway of 128 MiB, which warns and serves on."""
    with _command(gateway.served_port, entry) as (command, port):
        with ExitStack() as stack:
            for _ in range(40):
                client = socket.create_connection(("127.0.0.1", port), PATIENCE_S)
                (_begin_http2 if is_http2 else _begin_http1)(stack.enter_context(client), 15 * MIB)
            status = Path(f"/proc/{command.envoy_pid}/status").read_text()
            assert int(status.partition("VmHWM:")[2].split()[0]) << 10 < 500 * MIB
            command.says("--max-memory")
        wait_until(lambda: get(port)[0] == 200)
