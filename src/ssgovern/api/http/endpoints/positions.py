"""Where a reader of many services is: what it knows of each shard, as one opaque word.

Every shard has revisions of its own, so there is no single number to resume from. The word is
bound to the cluster, to the pattern and to what its reader may read: of another it says nothing.
Invariant: what it costs to read one is bounded, whoever made it.
"""

from __future__ import annotations

import binascii
import zlib
from base64 import urlsafe_b64decode, urlsafe_b64encode
from hashlib import sha256

from google.protobuf.message import DecodeError

from ssgovern.model import ORIGIN, SHARDS, LogPosition, Pattern, Reach, ShardId
from ssgovern.wire.codec import pattern_from_wire, pattern_to_wire
from ssgovern.wire.pb import native_pb2

Known = dict[ShardId, LogPosition]
_BOUND_DIGITS = 8
_RAW_BYTES_MAX = 64 << 10


def nothing_known() -> Known:
    """Return what somebody knows who begins."""
    return {ShardId(shard): ORIGIN for shard in range(SHARDS)}


def _bound_to(cluster_id: bytes, reach: Reach | None) -> str:
    """Return what a word begins with that says something of this cluster to a reader."""
    if reach is not None:
        cluster_id = sha256(cluster_id + repr(reach.patterns).encode()).digest()
    return cluster_id.hex()[:_BOUND_DIGITS]


def position_of(cluster_id: bytes, reach: Reach | None, pattern: Pattern, known: Known) -> str:
    """Return what a reader knows as a word."""
    said = native_pb2.ChangesRequest(
        pattern=pattern_to_wire(pattern),
        known=[
            native_pb2.KnownShard(shard=shard, epoch=at.epoch, revision=at.revision)
            for shard, at in sorted(known.items())
        ],
    )
    packed = urlsafe_b64encode(zlib.compress(said.SerializeToString()))
    return f"{_bound_to(cluster_id, reach)}-{packed.decode().rstrip('=')}"


def known_at(cluster_id: bytes, reach: Reach | None, pattern: Pattern, position: str) -> Known:
    """Return what a word says of this cluster's shards; nothing, if it is about something else."""
    known = nothing_known()
    bound, _, packed = position.partition("-")
    if bound != _bound_to(cluster_id, reach):
        return known
    try:
        raw = urlsafe_b64decode(packed + "=" * (-len(packed) % 4))
        said = native_pb2.ChangesRequest.FromString(
            zlib.decompressobj().decompress(raw, _RAW_BYTES_MAX)
        )
    except (binascii.Error, ValueError, zlib.error, DecodeError):
        return known
    if pattern_from_wire(said.pattern) == pattern:
        known.update(
            (ShardId(at.shard), LogPosition(at.epoch, at.revision))
            for at in said.known
            if at.shard < SHARDS
        )
    return known
