"""Serves consistent snapshots of shards for backups, one chunk at a time.

A snapshot is captured when its first chunk is requested. That is cheap, because only references are
copied. The chunks are encoded as they are read, while the shard keeps changing.

Invariants: a snapshot holds only committed state. Each reader has at most one open snapshot, and
the total number of open snapshots is limited.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence

from ssgovern import limits
from ssgovern.core.registry.snapshot import capture, encode_chunks
from ssgovern.core.registry.state import ShardState
from ssgovern.errors import InvalidArgumentError, NotFoundError, OverloadedError
from ssgovern.model import SHARDS, LogPosition, ShardId
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.pb import native_pb2


class _Reading:
    """A shard snapshot that a client is reading."""

    __slots__ = (
        "_chunks",
        "_next",
        "expires_ms",
        "instances",
        "left_out",
        "number",
        "position",
        "shard",
    )

    def __init__(self, state: ShardState, left_out: Sequence[str]) -> None:
        captured = capture(state)
        parts = tuple(part for part in captured.parts if part[0] not in left_out)
        captured, self.left_out = captured._replace(parts=parts), left_out
        self.shard = state.shard
        self.position: LogPosition = captured.position
        self.instances = state.instances
        self.expires_ms = 0.0
        self.number = 0
        """Index of the next chunk."""
        self._chunks: Iterator[bytes] = encode_chunks(captured)
        self._next: bytes | None = next(self._chunks)

    def take(self) -> tuple[bytes, bool]:
        """Return the next chunk, and whether it is the last."""
        chunk = self._next
        assert chunk is not None, "a snapshot has at least one chunk and is dropped after the last"
        self._next = next(self._chunks, None)
        self.number += 1
        return chunk, self._next is None


class ShardReads[R: Hashable]:
    """Serves shard snapshots in chunks, and keeps each reader's snapshot between its requests."""

    def __init__(self, registry: RegistryService) -> None:
        self._registry = registry
        self._readings: dict[R, _Reading] = {}

    def __len__(self) -> int:
        return len(self._readings)

    def read(
        self,
        reader: R,
        request: native_pb2.ReadShardRequest,
        now_ms: float,
        left_out: Sequence[str] = (),
    ) -> native_pb2.ReadShardResponse:
        """Return one chunk. A new snapshot lacks the data of the capabilities `left_out`.

        Raises ShardMovedError or ShardUnavailableError if the client must try another node, and
        NotFoundError if the snapshot was dropped and the client must restart at chunk 0.
        """
        if request.number:
            reading = self._continue(reader, request)
        else:
            self._drop_idle(now_ms)
            reading = self._begin(reader, request, left_out)
        reading.expires_ms = now_ms + limits.BACKUP_READ_IDLE_MS
        self._drop_idle(now_ms)
        chunk, done = reading.take()
        if done:
            self.forget(reader)
        return native_pb2.ReadShardResponse(
            epoch=reading.position.epoch,
            revision=reading.position.revision,
            instances=reading.instances,
            chunk=chunk,
            done=done,
            left_out=reading.left_out,
        )

    def forget(self, reader: R) -> None:
        """Drop a reader's snapshot."""
        self._readings.pop(reader, None)

    def _begin(
        self, reader: R, request: native_pb2.ReadShardRequest, left_out: Sequence[str]
    ) -> _Reading:
        if request.shard >= SHARDS:
            raise InvalidArgumentError(f"there are {SHARDS} shards", field="shard")
        shard = ShardId(request.shard)
        self._registry.placement.check_read(shard, replica_too=False)
        self.forget(reader)
        if len(self._readings) >= limits.BACKUP_READS_MAX:
            raise OverloadedError(
                f"{len(self._readings)} backups are already reading from this node",
                limit=limits.BACKUP_READS_MAX,
            )
        reading = self._readings[reader] = _Reading(self._registry.state_at(shard), left_out)
        return reading

    def _continue(self, reader: R, request: native_pb2.ReadShardRequest) -> _Reading:
        reading = self._readings.get(reader)
        if reading is None or (reading.shard, reading.number) != (request.shard, request.number):
            raise NotFoundError(
                f"chunk {request.number} of shard {request.shard} is out of sequence: begin with "
                "chunk 0 again"
            )
        return reading

    def _drop_idle(self, now_ms: float) -> None:
        for reader, reading in list(self._readings.items()):
            if reading.expires_ms < now_ms:
                del self._readings[reader]
