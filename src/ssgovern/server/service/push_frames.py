"""Encodes pushes. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from ssgovern.core.registry.topics import TopicChange
from ssgovern.model import ServiceKey
from ssgovern.wire import handmade
from ssgovern.wire.codec import encode, key_to_wire
from ssgovern.wire.frames import Kind, MessageType, encode_message
from ssgovern.wire.pb import native_pb2, raw_pb2


def change_frames(
    change: TopicChange, epoch: int, companions: native_pb2.Companions | None
) -> list[bytes]:
    """Return a change as a delta, or as a snapshot if it has the whole topic."""
    key, documents = change.topic.key, change.upserted.values()
    if change.whole:
        return snapshot_frames(key, epoch, change.revision, documents, 0, companions)
    body = handmade.delta(key, epoch, change.since, change.revision, documents, change.removed)
    if companions is not None:
        # Appending the bytes adds the field, because protobuf merges concatenated messages.
        body += raw_pb2.RawDelta(companions=companions).SerializeToString()
    return encode_message(Kind.PUSH, MessageType.DELTA, 0, body)


def snapshot_frames(
    key: ServiceKey,
    epoch: int,
    revision: int,
    encoded: Iterable[bytes],
    changed_at: int = 0,
    companions: native_pb2.Companions | None = None,
) -> list[bytes]:
    """Return a topic's documents as a snapshot."""
    body = raw_pb2.RawSnapshot(
        service=key_to_wire(key),
        epoch=epoch,
        revision=revision,
        instances=encoded,
        service_revision=changed_at,
        companions=companions,
    ).SerializeToString()
    return encode_message(Kind.PUSH, MessageType.SNAPSHOT, 0, body)


def current_frames(key: ServiceKey, epoch: int, revision: int) -> list[bytes]:
    """Return the push for a subscriber that lacks nothing."""
    current = native_pb2.Current(service=key_to_wire(key), epoch=epoch, revision=revision)
    return encode_message(Kind.PUSH, MessageType.CURRENT, 0, encode(current))
