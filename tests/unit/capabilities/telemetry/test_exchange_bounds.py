"""Exchanges with other processes end in time, and their answers share a bound on bytes."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress

import pytest

from ssgovern.capabilities.telemetry import exchange, limits
from ssgovern.collector.store.remote import RemoteSystem
from ssgovern.errors import LimitExceededError, OverloadedError, UnavailableError
from ssgovern.sdk.telemetry import http_sender
from ssgovern.wire.pb import telemetry_pb2 as pb

OK = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok"
ENDLESS = [b"HTTP/1.1 200 OK\r\nx: ", b"HTTP/1.1 200 OK\r\ncontent-length: 4000\r\n\r\n"]
Serve = Callable[[socket.socket], object]


@contextmanager
def serving(*connections: Serve) -> Iterator[int]:
    """Serve one connection with each function in turn; yield the port."""

    def run() -> None:
        for serve in connections:
            with suppress(OSError), listener.accept()[0] as connection:
                serve(connection)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(20)
        thread = threading.Thread(target=run)
        thread.start()
        try:
            yield listener.getsockname()[1]
        finally:
            thread.join()


def answering(*answers: bytes) -> Serve:
    """Answer requests without bodies."""
    return lambda connection: [
        connection.recv(4_096) and connection.sendall(answer) for answer in answers
    ]


def trickling(head: bytes) -> Serve:
    def serve(connection: socket.socket) -> None:
        connection.sendall(head)
        while not threading.Event().wait(0.01):
            connection.sendall(b"x")

    return serve


@pytest.mark.parametrize("head", ENDLESS, ids=["headers", "body"])
def test_a_trickling_answer_times_out(head: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    """Both the reporter and the client of other systems stop, although bytes keep arriving."""
    monkeypatch.setattr(http_sender, "_EXCHANGE_S", 0.1)
    with serving(trickling(head), trickling(head)) as port:
        with pytest.raises(UnavailableError, match="timed out"):
            RemoteSystem(f"http://127.0.0.1:{port}").post("/", b"", {}, 0.1, 1 << 20)
        endpoint = http_sender.CollectorEndpoint("a", "127.0.0.1", port, None, "")
        with (
            http_sender.connect(endpoint) as open_,
            pytest.raises(UnavailableError, match="timed out"),
        ):
            http_sender.post(open_, endpoint, pb.TelemetryReport())


def test_connections_are_reused_until_the_other_system_closes_them() -> None:
    """A closed one is replaced without an error; an answer that is cut or too long is one."""
    was_closed = threading.Event()

    def twice(connection: socket.socket) -> None:
        answering(OK, OK)(connection)
        connection.close()
        was_closed.set()

    with (
        serving(twice, answering(OK, OK[:-1]), answering(OK)) as port,
        closing(RemoteSystem(f"http://127.0.0.1:{port}")) as remote,
    ):
        for count in range(3):
            assert count < 2 or was_closed.wait(20)
            assert remote.post("/", b"", {}, 20, 2).body == b"ok"
        with pytest.raises(UnavailableError, match="IncompleteRead"):
            remote.post("/", b"", {}, 20, 2)
        with pytest.raises(LimitExceededError):
            remote.post("/", b"", {}, 20, 1)


def test_a_refusal_before_the_end_of_the_body_is_read() -> None:
    """The other system's status is reported, not the broken connection."""
    with (
        serving(answering(OK.replace(b"200", b"413"))) as port,
        closing(RemoteSystem(f"http://127.0.0.1:{port}")) as remote,
    ):
        assert remote.post("/", bytes(32 << 20), {}, 20, 2).status == 413


def test_answers_share_a_bound_on_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    """An answer that does not fit beside the others is refused, until their queries end."""
    monkeypatch.setattr(limits, "TELEMETRY_ANSWERS_BYTES_MAX", 3)
    answers = exchange.AnswerBytes()

    def ask(reserve: Callable[[int], None]) -> bytes:
        collector = pb.CollectorAddress(host="127.0.0.1", port=port)
        return asyncio.run(exchange.post(collector, None, "/", "key", b"", 20_000, reserve))

    with serving(*[answering(OK)] * 3) as port:
        with answers.share() as first, answers.share() as second:
            assert ask(first) == b"ok"
            with pytest.raises(OverloadedError):
                ask(second)
        with answers.share() as third:
            assert ask(third) == b"ok"
