"""The results of an operation: a document, an event stream or a WebSocket."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable
from dataclasses import dataclass

from pydantic import BaseModel

from ssgovern.server.api.http.websocket import Session, WebSocketHandler


@dataclass(frozen=True, slots=True)
class Answer:
    """A complete, non-streaming response. `tag` is its ETag, which is the same on every node."""

    body: BaseModel | bytes
    """A model, or an already encoded body."""
    tag: str = ""
    status: int = 200
    """201 if something was created; 304 if the client's version is still current."""
    media_type: str = ""
    """The media type of raw content; empty for a JSON document."""


@dataclass(frozen=True, slots=True)
class Stream:
    """A stream of server-sent events, which ends with its generator."""

    events: AsyncGenerator[bytes]


@dataclass(frozen=True, slots=True)
class Upgrade:
    """Turns the connection into a WebSocket. `accept` returns the WebSocket's handler."""

    accept: Callable[[Session], WebSocketHandler]
