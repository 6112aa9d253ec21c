"""Nacos's parsers, with arbitrary input and against independent implementations."""

from __future__ import annotations

import asyncio
import fnmatch
from contextlib import suppress
from pathlib import Path
from typing import Any

import h2.connection
import h2.events
import h2.settings
import hpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.foreign import Served
from support.marks import sampled
from support.nacos_clients import connected, with_nacos

from ssgovern.errors import InvalidArgumentError, LimitExceededError, RemoteProtocolError
from ssgovern.limits import GRPC_CALLS_MAX
from ssgovern.protocols.nacos import document, limits
from ssgovern.protocols.nacos.fields import Fields
from ssgovern.protocols.nacos.grpc.payload import read_payload
from ssgovern.protocols.nacos.http.configs import read_listened
from ssgovern.protocols.nacos.http.item_search import matches
from ssgovern.protocols.nacos.http.routes import ROUTES
from ssgovern.protocols.nacos.names import NacosNames
from ssgovern.server.api.foreign.http import json_bytes
from ssgovern.transport.hpack import HeaderDecoder, literal
from ssgovern.transport.http2 import (
    DATA,
    PREFACE,
    CallStatus,
    Http2Server,
    frame,
    framed,
)
from ssgovern.wire.pb import model_pb2

QUICK = settings(max_examples=40, deadline=None)
NAMES = NacosNames("default")
REQUEST = [(":method", "POST"), (":scheme", "http"), (":authority", "a"), (":path", "/p")]
REQUEST += [("content-type", "application/grpc")]
VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(max_size=8)
    | st.sampled_from(["true", "1", "0", "1e999", "a=b", "{}", "[{}]", "a@@b", "*", "::1"]),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.text(max_size=3), inner),
    max_leaves=4,
)
USUAL: dict[str, Any] = {
    "serviceName": "s",
    "ip": "127.0.0.2",
    "port": 1001,
    "healthy": True,
    "dataId": "d",
    "group": "g",
    "content": "c",
    "Listening-Configs": "d\x02g\x02\x01",
}
PARAMETERS = """
    namespace namespaceId tenant groupName clusterName clusters cluster weight enabled ephemeral
    metadata beat instances pageNo pageSize nid search show beta casMd5 betaIps type desc appName
    selector protectThreshold additionMap configListenContexts subscribe listen heartBeat
""".split()  # noqa: SIM905 - a list would take a line per name
CHANGES = st.dictionaries(st.sampled_from([*USUAL, *PARAMETERS]), VALUES, max_size=3)


@QUICK
@given(
    st.lists(
        st.tuples(st.dictionaries(st.binary(max_size=20), st.binary(max_size=200)), st.booleans())
    ),
    st.sampled_from([0, 100, 4096]),
)
def test_headers_decode_as_another_library_encoded_them(
    blocks: list[tuple[dict[bytes, bytes], bool]], table_bytes: int
) -> None:
    """Remembered blocks stay right through insertions and evictions."""
    encoder, decoder = hpack.Encoder(), HeaderDecoder()
    encoder.header_table_size = table_bytes
    for headers, huffman in [*blocks, ({b"all": bytes(range(256))}, True), *blocks]:
        assert decoder.decode(encoder.encode(list(headers.items()), huffman)) == headers


def test_no_header_reaches_a_debug_log(caplog: pytest.LogCaptureFixture) -> None:
    """Headers hold tokens, and the library would log each."""
    caplog.set_level("DEBUG")
    assert HeaderDecoder().decode(literal(b"token", b"secret")) == {b"token": b"secret"}
    assert not caplog.records


def test_a_repeated_block_follows_the_table() -> None:
    """The same bytes name another header once the table has changed, and each insertion counts."""
    decoder, newest, third = HeaderDecoder(), b"\xbe", b"\xc0"
    decoder.decode(b"\x44\x02/a")
    assert decoder.decode(newest) == decoder.decode(newest) == {b":path": b"/a"}
    decoder.decode(b"\x44\x02/b")
    decoder.decode(b"\x44\x02/b")
    assert decoder.decode(newest) == {b":path": b"/b"}
    assert decoder.decode(third) == {b":path": b"/a"}


@QUICK
@given(st.integers(0, 100_000), st.integers(500, 70_000), st.integers(1, 3_000))
def test_messages_pass_any_window_and_chunking(size: int, window: int, chunk: int) -> None:
    """The h2 package, which enforces flow control, gets its message back whole."""
    client, server = (
        h2.connection.H2Connection(),
        Http2Server(message_bytes_max=limits.NACOS_MESSAGE_BYTES_MAX),
    )
    client.initiate_connection()
    client.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: window})
    client.receive_data(server.take_output())
    message, echoed, is_over = framed(bytes([size % 251]) * size), b"", False
    client.send_headers(1, REQUEST)
    for at in range(0, len(message), 10_000):
        client.send_data(1, message[at : at + 10_000], pad_length=size % 7 or None)
    client.end_stream(1)
    while sent := client.data_to_send():
        for at in range(0, len(sent), chunk):
            for call, received in server.receive(sent[at : at + chunk]):
                if received is None:
                    server.end(call, CallStatus.OK)
                else:
                    server.send(call, framed(received))
        for event in client.receive_data(server.take_output()):
            is_over |= isinstance(event, h2.events.StreamEnded)
            if isinstance(event, h2.events.DataReceived):
                echoed += event.data
                client.acknowledge_received_data(event.flow_controlled_length, 1)
    assert (echoed, is_over, server.buffered_bytes) == (message, True, 0)


def test_calls_and_messages_are_bounded() -> None:
    """Reset calls count until they are ended, and a long message is rejected by its prefix."""
    client, server = (
        h2.connection.H2Connection(),
        Http2Server(message_bytes_max=limits.NACOS_MESSAGE_BYTES_MAX),
    )
    client.initiate_connection()
    for stream in range(1, 4 * GRPC_CALLS_MAX, 2):
        client.send_headers(stream, REQUEST)
        client.send_data(stream, framed(b"x"))
        client.reset_stream(stream)
    inputs = server.receive(client.data_to_send())
    assert sum(message is not None for _, message in inputs) == GRPC_CALLS_MAX
    server.end(inputs[0][0], CallStatus.OK)
    client.send_headers(9_999, REQUEST)
    prefix = b"\0" + (limits.NACOS_MESSAGE_BYTES_MAX + 1).to_bytes(4)
    [(call, message)] = server.receive(client.data_to_send() + frame(DATA, 0, 9_999, prefix))
    assert (call.status, message, server.buffered_bytes) == (CallStatus.RESOURCE_EXHAUSTED, None, 0)
    assert b"longer than" in server.take_output()


def test_no_call_begins_after_goaway() -> None:
    """The client may repeat such a call elsewhere, while the earlier one is still answered."""
    client, server = h2.connection.H2Connection(), Http2Server(message_bytes_max=10)
    client.initiate_connection()
    sent = []
    for stream in 1, 3:
        client.send_headers(stream, REQUEST)
        client.send_data(stream, framed(b"x"), end_stream=True)
        sent.append(client.data_to_send())
    call = server.receive(sent[0])[0][0]
    server.take_output()
    server.go_away()
    assert server.receive(sent[1]) == []
    server.go_away()
    goaway, refused = frame(7, 0, 0, (1).to_bytes(4) + bytes(4)), frame(3, 0, 3, (7).to_bytes(4))
    assert server.take_output() == goaway + refused
    server.end(call, CallStatus.OK)
    assert b"grpc-status\x010" in server.take_output()


@pytest.mark.parametrize("more", [[], [("content-type", "application/x-protobuf")]])
def test_a_request_that_is_no_grpc_call_gets_415(more: list[tuple[str, str]]) -> None:
    """An OTLP/HTTP exporter that speaks HTTP/2 would take gRPC's status 200 for success."""
    client, server = h2.connection.H2Connection(), Http2Server(message_bytes_max=10)
    client.initiate_connection()
    client.send_headers(1, REQUEST[:4] + more)
    client.send_data(1, framed(b"x"))
    assert server.receive(client.data_to_send()) == []
    events = client.receive_data(server.take_output())
    [response] = (event for event in events if isinstance(event, h2.events.ResponseReceived))
    assert response.headers == [(b":status", b"415")]


@settings(max_examples=sampled(200), deadline=None)
@given(
    st.lists(
        st.tuples(
            st.integers(0, 10),
            st.sampled_from([0, 1, 4, 5, 8, 0x2D]),
            st.sampled_from([0, 1, 1, 2, 3]),
            st.binary(max_size=12) | st.sampled_from([bytes(4), bytes(5), b"\x84"]),
        )
    ),
    st.binary(max_size=40),
)
def test_arbitrary_bytes_raise_only_protocol_errors(
    frames: list[tuple[int, int, int, bytes]], noise: bytes
) -> None:
    """Frames, header blocks and payloads of any content never crash their parser."""
    server = Http2Server(message_bytes_max=limits.NACOS_MESSAGE_BYTES_MAX)
    server.receive(
        PREFACE + frame(1, 4, 1, b"\x84" + literal(b"content-type", b"application/grpc"))
    )
    with suppress(RemoteProtocolError):
        for piece in (*(frame(*fields) for fields in frames), noise):
            for call, _ in server.receive(piece):
                server.send(call, framed(bytes(70_000)))
                server.end(call, CallStatus.OK)
            assert server.buffered_bytes >= 0
    with suppress(RemoteProtocolError):
        HeaderDecoder().decode(noise)
    with suppress(InvalidArgumentError):
        read_payload(noise)


@QUICK
@given(st.text("ab\x01\x02*"), st.text("ab*", max_size=6), st.text("ab", max_size=6))
def test_listened_items_and_patterns(listened: str, pattern: str, name: str) -> None:
    """A list of items parses or is rejected, and `*` matches as in a shell."""
    with suppress(InvalidArgumentError, LimitExceededError):
        assert len(read_listened(NAMES, listened)) <= listened.count("\x02") // 2
    assert matches(pattern, name) == fnmatch.fnmatchcase(name, pattern)


@QUICK
@given(st.binary() | st.dictionaries(st.sampled_from(["holder", "weight"]), VALUES).map(json_bytes))
def test_any_foreign_document_is_listed(stored: bytes) -> None:
    """A document that another client wrote cannot break a service's list."""
    foreign = model_pb2.Foreign(protocol="nacos", document=stored)
    instance = model_pb2.Instance(host="h", port=1, foreign=foreign)
    written = document.write_instance(NAMES.service("", "", "s"), instance)
    assert Fields(written).number("weight", -1) >= 0


def test_no_request_fails_with_a_server_error(tmp_path: Path) -> None:
    """Every route and every gRPC request answers arbitrary parameters without an internal error."""
    samples: list[dict[str, Any]] = []

    @settings(max_examples=6, deadline=None, database=None)
    @given(st.lists(CHANGES, min_size=30, max_size=30))
    def collect(changes: list[dict[str, Any]]) -> None:
        samples.extend(USUAL | change for change in changes)

    collect()
    routes = [(method, path) for methods, path, _ in ROUTES for method in methods.split()]
    types = """
        Instance PersistentInstance BatchInstance SubscribeService ServiceQuery ServiceList
        ConfigQuery ConfigPublish ConfigRemove ConfigBatchListen
    """.split()  # noqa: SIM905 - a list would take a line per name

    async def body(served: Served) -> None:
        async with connected(served.ports["nacos"]) as client:

            async def send(number: int, sample: dict[str, Any]) -> None:
                method, path = routes[number % len(routes)]
                form = {
                    name: value if isinstance(value, str) else json_bytes(value).decode()
                    for name, value in sample.items()
                }
                response = await served.http["nacos"].request(method, f"/nacos/{path}", data=form)
                assert response.status_code < 500, (method, path, sample, response.text)
                type_ = f"{types[number % len(types)]}Request"
                sent = {"type": "registerInstance", "instance": sample, **sample}
                assert (await client.ask(type_, **sent))["errorCode"] < 500, (type_, sample)

            numbered = list(enumerate(samples))
            for at in range(0, len(numbered), 8):
                await asyncio.gather(*(send(*entry) for entry in numbered[at : at + 8]))

    with_nacos(tmp_path, body)


def test_a_long_poll_may_be_encoded_twice() -> None:
    """Nacos decodes `Listening-Configs` once more than the other fields of the form."""
    twice = read_listened(NAMES, "app.yaml%02G%02abc%01%E8%8C%B6%02G%02%01")
    assert twice == read_listened(NAMES, "app.yaml\2G\2abc\1茶\2G\2\1")
    assert len(twice) == 2
