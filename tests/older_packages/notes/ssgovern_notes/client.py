"""The notes SDK: `Notes(registry)`, where `registry` comes from `ssgovern.connect`."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from dataclasses import dataclass

from google.protobuf.struct_pb2 import Struct

from ssgovern import Registry
from ssgovern.model import ServiceKey
from ssgovern.wire.pb import model_pb2


@dataclass(frozen=True)
class Note:
    """A note on a service."""

    text: str
    by: str
    at_ms: int


class Notes:
    """Reads, writes and follows notes."""

    def __init__(self, registry: Registry) -> None:
        self._client = registry.capability("notes")

    async def write(self, service: str, text: str) -> Note:
        """Set a service's note, replacing any previous one."""
        return await self._ask("write", self._client.key(service), text=text)

    async def read(self, service: str) -> Note:
        """Return the note on a service. Raises NotFoundError if there is none."""
        return await self._ask("read", self._client.key(service))

    async def follow(self, service: str) -> AsyncIterator[Note | None]:
        """Yield the current note (None if there is none yet), then every change."""
        async for documents in self._client.follow(self._client.key(service)):
            yield _read(documents[0].encoded) if documents else None

    async def _ask(self, operation: str, key: ServiceKey, **more: str) -> Note:
        request = Struct()
        request.update({**key._asdict(), **more})
        found = await self._client.ask(
            operation, request, model_pb2.Document, key=key, repeatable=True
        )
        return _read(found.SerializeToString())


def _read(encoded: bytes) -> Note:
    return Note(**json.loads(model_pb2.Document.FromString(encoded).body))
