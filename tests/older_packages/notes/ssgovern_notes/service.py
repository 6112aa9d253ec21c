"""Reads and writes notes on a node, independent of the protocol."""

from __future__ import annotations

import json

from ssgovern.errors import InvalidArgumentError, NotFoundError
from ssgovern.model import ServiceKey, shard_of
from ssgovern.model.topics import topic_of
from ssgovern.replication.primary import Waiter
from ssgovern.service.registry import RegistryService
from ssgovern.wire.pb import log_pb2

CHARS_MAX = 2_000


class NotesService:
    """The notes of one node, in the shards that it shares with the registry."""

    def __init__(self, registry: RegistryService) -> None:
        self._registry = registry

    def write(self, service: ServiceKey, text: str, by: str, waiter: Waiter) -> None:
        """Propose a note; `waiter` receives the outcome."""
        if not 1 <= len(text) <= CHARS_MAX:
            raise InvalidArgumentError(f"a note has 1 to {CHARS_MAX} characters", field="text")
        shard = shard_of(*topic_of("notes", service))
        self._registry.placement.check_write(shard)
        body = json.dumps({"service": service, "text": text, "by": by}).encode()
        entry = log_pb2.CapabilityEntry(name="notes", body=body)
        self._registry.propose(shard, len(body), entry, waiter)

    def read(self, service: ServiceKey) -> bytes:
        """Return the encoded document of a note."""
        topic = topic_of("notes", service)
        shard = shard_of(*topic)
        self._registry.placement.check_read(shard, replica_too=False)
        found = self._registry.state_at(shard).topic(topic)
        if found is None:
            raise NotFoundError(f"there is no note on {service.service}", name=service.service)
        encoded: bytes = found.documents["note"].encoded
        return encoded
