"""The results of an operation: a document or an event stream."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from dataclasses import dataclass

from pydantic import BaseModel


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
