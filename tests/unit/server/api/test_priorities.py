"""How the ports classify a waiting connection by its first bytes."""

from __future__ import annotations

import asyncio
import ssl
from contextlib import closing, suppress

import pytest

from ssgovern.collector.admission import priority_of_request
from ssgovern.errors import Cause, UnavailableError
from ssgovern.sdk.client.connections.client_metadata import DEFAULT_CLIENT_NAME
from ssgovern.sdk.client.connections.tls import FileDialler, Tls
from ssgovern.server.api.http.port.priorities import HttpPriorities, priority_at_node
from ssgovern.server.api.native.gate import native_gate
from ssgovern.transport.admission import Admission
from ssgovern.transport.channel import open_channel
from ssgovern.transport.listening import listen
from ssgovern.transport.overload import OverloadReport
from ssgovern.transport.priority import Priority
from ssgovern.wire.frames import Kind, MessageType, encode_frame
from ssgovern.wire.pb.native_pb2 import HelloRequest


def client_hello(context: ssl.SSLContext, *protocols: str) -> bytes:
    if protocols:
        context.set_alpn_protocols(protocols)
    sent = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), sent, server_hostname="ss-govern").do_handshake()
    return sent.read()


def hello_of(name: str) -> bytes:
    body = HelloRequest(client_name=name).SerializeToString()
    return encode_frame(Kind.REQUEST, MessageType.HELLO, 1, body)


def test_the_native_port_puts_nodes_and_commands_before_programs() -> None:
    """That holds with and without TLS."""

    async def main() -> None:
        priority_of = native_gate(Admission(OverloadReport())).priority_of
        urgent = [
            encode_frame(Kind.REQUEST, MessageType.PEER_HELLO, 1, b""),
            encode_frame(Kind.REQUEST, MessageType.CHALLENGE, 1, b""),
            hello_of("ss-govern/1.0"),
            client_hello(FileDialler(Tls(), is_urgent=True).trust("n1", 1).context),
        ]
        others = [
            b"\0",
            hello_of(DEFAULT_CLIENT_NAME),
            hello_of("orders (run)"),
            client_hello(FileDialler(Tls()).trust("n1", 1).context),
        ]
        assert {priority_of("h", first_bytes) for first_bytes in urgent} == {Priority.URGENT}
        assert {priority_of("h", first_bytes) for first_bytes in others} == {Priority.NEW}

    asyncio.run(main())


@pytest.mark.parametrize(
    ("request_", "at_node", "at_collector"),
    [
        (b"GET /healthz/ready HTTP/1.0\r\n\r\n", "URGENT", "URGENT"),
        (b"GET /metrics HTTP/1.1\r\n\r\n", "URGENT", "NEW"),
        (b"POST /ssg/v1/query HTTP/1.1\r\n\r\n", "AHEAD", "URGENT"),
        (b"GET /services HTTP/1.1\r\nUser-Agent: Mozilla/5.0\r\n\r\n", "AHEAD", "NEW"),
        (b"POST /api/v1/namespaces/a/following/b/all?wait=5s HTTP/1.1\r\n\r\n", "NEW", "NEW"),
        (b"PUT /api/v1/namespaces/a/x/lease HTTP/1.1\r\nLease: ssl_1\r\n\r\n", "NEW", "NEW"),
    ],
)
def test_a_plain_request_shows_its_priority(
    request_: bytes, at_node: str, at_collector: str
) -> None:
    assert HttpPriorities(priority_at_node).priority_of("h", request_).name == at_node
    assert HttpPriorities(priority_of_request).priority_of("h", request_).name == at_collector


def test_a_balancers_checks_go_before_the_clients_that_share_its_address() -> None:
    """With TLS, a client gets the priority of its last request, or else that of its hello."""
    priorities = HttpPriorities(priority_at_node)
    check, starter = b"\x16\3\1\1\0check", b"\x16\3\1\2\0starter"
    browser = client_hello(ssl.create_default_context(), "h2", "http/1.1")
    assert priorities.priority_of("lb", check) is Priority.NEW
    assert priorities.priority_of("lb", browser) is Priority.URGENT
    priorities.learn("lb", check[:5], b"GET /healthz/ready HTTP/1.0\r\n\r\n")
    priorities.learn("lb", browser[:5], b"GET /api/v1/x?wait=5s HTTP/1.1\r\n\r\n")
    found = [priorities.priority_of("lb", hello) for hello in (check, starter, browser)]
    assert found == [Priority.URGENT, Priority.NEW, Priority.NEW]
    assert priorities.priority_of("other", check) is Priority.NEW


def test_a_client_with_tls_learns_that_the_node_is_overloaded() -> None:
    """The refusal needs no handshake, and the port here could not even make one."""

    async def main() -> None:
        admission = Admission(OverloadReport(), wait_ms_max=0)
        while admission.admits_now():
            pass
        admission.queue_delays.append(lambda: 1_000.0)
        gate = native_gate(admission)
        with closing(await listen(asyncio.Protocol, "127.0.0.1", 0, backlog=8, gate=gate)) as port:
            deadline = asyncio.get_running_loop().time() + 30
            with pytest.raises(UnavailableError, match="overloaded") as raised:
                await open_channel(*port.address, print, deadline=deadline, tls=FileDialler(Tls()))
        assert raised.value.fields["cause"] == Cause.OVERLOADED

    asyncio.run(main())
