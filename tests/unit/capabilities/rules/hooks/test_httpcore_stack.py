"""The blocking pool of connections to one instance, with stand-ins for httpcore's connections."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from typing import Any

import httpcore
import pytest

from ssgovern.capabilities.rules.hooks.httpcore_stack import ConnectionStack


class FakeConnection:
    def __init__(self) -> None:
        self.is_busy = self.is_closed = self.is_expired = False

    def handle_request(self, request: httpcore.Request) -> httpcore.Response:
        assert self.is_available()
        if request.method == b"FAIL":
            raise httpcore.ReadError
        self.is_busy = True
        return httpcore.Response(200, content=FakeBody(self), extensions={"on": self})

    def has_expired(self) -> bool:
        return self.is_expired

    def is_available(self) -> bool:
        return not (self.is_busy or self.is_closed)

    def close(self) -> None:
        self.is_closed = True


class FakeBody:
    def __init__(self, connection: FakeConnection) -> None:
        self._connection = connection

    def __iter__(self) -> Any:
        return iter(())

    def close(self) -> None:
        self._connection.is_busy = False


def stack_of(size_max: int) -> tuple[ConnectionStack, list[FakeConnection]]:
    made: list[FakeConnection] = []

    def connect(_origin: object) -> FakeConnection:
        made.append(FakeConnection())
        return made[-1]

    return ConnectionStack(httpcore, connect, size_max), made


def send(stack: ConnectionStack, method: str = "GET", wait_s: float = 60.0) -> Any:
    timeouts = {"timeout": {"pool": wait_s}}
    return stack.handle_request(httpcore.Request(method, "http://orders/", extensions=timeouts))


def test_threads_share_the_allowed_connections() -> None:
    """No connection has two requests, no waiter is forgotten, and no more than two are made."""
    stack, made = stack_of(2)
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(lambda _: send(stack).close(), range(1000)))
    assert 1 <= len(made) <= 2


def test_a_failed_connection_frees_its_place() -> None:
    """A full pool times out, but only while its connection is in use."""
    stack, made = stack_of(1)
    with pytest.raises(httpcore.ReadError):
        send(stack, "FAIL")
    held = send(stack)
    with pytest.raises(httpcore.PoolTimeout):
        send(stack, wait_s=0.001)
    held.close()
    assert send(stack).extensions["on"] is made[1]
    assert [each.is_closed for each in made] == [True, False]


def test_expired_connections_are_closed_also_below_the_top() -> None:
    """After a peak, one busy connection does not keep the others open."""
    stack, made = stack_of(2)
    for response in [send(stack), send(stack)]:
        response.close()
    made[0].is_expired = True
    assert send(stack).extensions["on"] is made[1]
    assert made[0].is_closed
    stack.close()
    assert made[1].is_closed
