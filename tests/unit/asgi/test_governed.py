"""The ASGI wrapper behaves like its application and registers only once a server listens."""

from __future__ import annotations

import asyncio
import inspect
import signal
import socket
from pathlib import Path
from typing import Any

import pytest

from ssgovern import asgi
from ssgovern.asgi.governed import Message, Receive, Scope, Send
from ssgovern.sdk.client.registrations.listening_sockets import listening_at
from ssgovern.sdk.client.registry import connect
from ssgovern.sdk.hooks.served_service import Connecting

START, STOP = {"type": "lifespan.startup"}, {"type": "lifespan.shutdown"}


def live(app: asgi.Governed) -> list[Message]:
    """Run an application's lifespan without listening; return the messages it sent."""
    told = iter((START, STOP))
    answers: list[Message] = []

    async def receive() -> Message:
        return dict(next(told))

    async def send(message: Message) -> None:
        answers.append(message)

    asyncio.run(app({"type": "lifespan"}, receive, send))  # type: ignore[arg-type]
    return answers


async def without_lifespan(scope: Scope, receive: Receive, send: Send) -> None:
    assert scope["type"] == "http"


async def with_lifespan(scope: Scope, receive: Receive, send: Send) -> None:
    for name in ("startup", "shutdown"):
        assert (await receive())["type"] == f"lifespan.{name}"
        await send({"type": f"lifespan.{name}.complete"})


@pytest.mark.parametrize("app", [without_lifespan, with_lifespan])
def test_it_starts_and_stops_without_a_registry(app: Any) -> None:
    """The wrapper starts and stops with or without lifespan support, leaving signal handlers
    intact."""
    before = signal.getsignal(signal.SIGINT)
    answers = live(asgi.govern(app, service="payments", port=1, addresses="127.0.0.1:1"))
    assert answers == [
        {"type": "lifespan.startup.complete"},
        {"type": "lifespan.shutdown.complete"},
    ]
    assert signal.getsignal(signal.SIGINT) is before


def test_an_invalid_registration_fails_startup() -> None:
    """An invalid registration fails at startup instead of going unnoticed."""
    [answer] = live(asgi.govern(with_lifespan, service="pay ments", port=8000))
    assert answer["type"] == "lifespan.startup.failed"
    assert "pay ments" in answer["message"]


def test_an_unknown_option_is_rejected_immediately() -> None:
    """An unknown option fails at construction, since servers ignore exceptions from lifespan."""
    with pytest.raises(TypeError, match="unexpected keyword argument 'wieght'"):
        asgi.govern(with_lifespan, service="payments", port=8000, wieght=5)  # type: ignore[call-arg]


def test_it_accepts_the_options_of_connect() -> None:
    """The wrapper accepts every `connect` option that `register` does not also have."""
    taken = set(inspect.signature(connect).parameters)
    assert Connecting.__optional_keys__ == taken - {"zone", "on_connection", "runtime"}


def test_it_exposes_the_applications_attributes() -> None:
    """The wrapper delegates attribute access to the application."""

    class App:
        state = "its own"

        async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
            raise NotImplementedError

    assert asgi.govern(App(), service="payments", port=8000).state == "its own"


def test_a_server_listens_when_its_socket_does(tmp_path: Path) -> None:
    """A socket that is only bound does not count as listening."""
    path = str(tmp_path / "app.sock")
    with socket.socket() as tcp, socket.socket(socket.AF_UNIX) as unix:
        tcp.bind(("127.0.0.1", 0))
        unix.bind(path)
        port = tcp.getsockname()[1]
        assert (listening_at(port), listening_at(path)) == (None, None)
        tcp.listen()
        unix.listen()
        assert (listening_at(port).address, listening_at(path).address) == ("127.0.0.1", path)


def test_a_server_without_asyncio_is_told(caplog: pytest.LogCaptureFixture) -> None:
    """Under trio the application's own lifespan still runs, and the log says what to change."""
    scopes = []

    async def app(scope: Scope, receive: Any, send: Any) -> None:
        scopes.append(scope["type"])

    with pytest.raises(StopIteration):
        asgi.govern(app, service="payments", port=8000)({"type": "lifespan"}, None, None).send(None)
    assert scopes == ["lifespan"]
    assert "must use asyncio or uvloop" in caplog.text
