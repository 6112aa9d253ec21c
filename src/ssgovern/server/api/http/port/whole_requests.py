"""Recognizes a small POST that arrives in one piece, as those of telemetry agents do.

An agent repeats its head except for the length, so a head is read only once. That and the absence
of ASGI's objects halve the cost of such a request. Anything unusual is left to the parser.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping
from functools import lru_cache
from http import HTTPStatus
from typing import Protocol, runtime_checkable

from starlette.types import Receive

from ssgovern import limits

_HEAD_BYTES_MAX = 2_048
_split_at_length = re.compile(rb"\r\n[Cc]ontent-[Ll]ength: ([0-9]{1,5})(?=\r\n|\Z)").split
_is_plain = re.compile(r"POST /[/a-z0-9]* HTTP/1\.1(?:\r\n[A-Za-z0-9-]+: [ -~]*)+").fullmatch
_OF_FRAMING = {"content-length", "transfer-encoding", "expect", "upgrade", "proxy-connection"}
_STATUS_LINES = {e.value: f"HTTP/1.1 {e.value} {e.phrase}".encode() for e in HTTPStatus}

Reply = tuple[int, list[tuple[bytes, bytes]], bytes]
"""A response's status, headers and body. The headers give its length, and hold no client's text."""


@runtime_checkable
class WholeApp(Protocol):
    """An ASGI application that can also answer a request without ASGI's scope and messages."""

    async def reply(
        self, method: str, path: str, headers: Mapping[str, str], receive: Receive, sender: str
    ) -> Reply:
        """Return the response, also to a request that fails. `headers` must not be changed."""


class WholeRequest:
    """A request with its body, and the attributes by which uvicorn follows a request."""

    __slots__ = ("body", "disconnected", "headers", "keep_alive", "path", "response_complete")
    response_started = False
    message_event = asyncio.Event()

    def __init__(self, path: str, headers: Mapping[str, str], body: bytes) -> None:
        self.path, self.headers, self.body = path, headers, body
        self.keep_alive, self.disconnected, self.response_complete = True, False, False

    async def receive(self) -> dict[str, object]:
        """Return the body as ASGI's message."""
        return {"type": "http.request", "body": self.body}

    def encoded(self, reply: Reply, defaults: list[tuple[bytes, bytes]]) -> bytes:
        """Return the bytes of the response."""
        status, headers, body = reply
        pairs = defaults + headers + ([] if self.keep_alive else [(b"connection", b"close")])
        return b"\r\n".join([_STATUS_LINES[status], *map(b": ".join, pairs), b"", body])


def whole_request(received: bytes) -> WholeRequest | None:
    """Return the request if the bytes are exactly one usual request, and otherwise None."""
    end = received.find(b"\r\n\r\n", 0, _HEAD_BYTES_MAX)
    parts, size = _split_at_length(received[: max(end, 0)]), len(received) - end - 4
    if len(parts) != 3 or not int(parts[1]) == size <= limits.HTTP_BODY_BYTES_MAX:
        return None
    head = _usual_head(parts[0] + parts[2])
    return None if head is None else WholeRequest(*head, received[end + 4 :])


@lru_cache(4_096)
def _usual_head(head: bytes) -> tuple[str, dict[str, str]] | None:
    if not _is_plain(text := head.decode("latin-1")):
        return None
    first, *lines = text.split("\r\n")
    headers = {k.lower(): v.strip() for k, _, v in (each.partition(":") for each in lines)}
    is_kept_alive = headers.get("connection", "keep-alive").lower() == "keep-alive"
    is_usual = is_kept_alive and "host" in headers and _OF_FRAMING.isdisjoint(headers)
    return (first.split()[1], headers) if is_usual and len(headers) == len(lines) else None
