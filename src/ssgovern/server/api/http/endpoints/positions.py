"""Encodes a reader's positions in all shards as one opaque token.

Each shard has its own revisions, so there is no single number to resume from. A token is bound to
the cluster, the pattern and the reader's reach, and is ignored if any of them differs. Invariant:
decoding has a bounded cost, even for a forged token.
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
    """Return the shard positions of a reader that has not read anything yet."""
    return {ShardId(shard): ORIGIN for shard in range(SHARDS)}


def _bound_to(cluster_id: bytes, reach: Reach | None) -> str:
    """Return the token prefix that makes a token valid only for this cluster and this reach."""
    if reach is not None:
        cluster_id = sha256(cluster_id + repr(reach.patterns).encode()).digest()
    return cluster_id.hex()[:_BOUND_DIGITS]


def position_of(cluster_id: bytes, reach: Reach | None, pattern: Pattern, known: Known) -> str:
    """Encode a reader's positions as a token."""
    message = native_pb2.ChangesRequest(
        pattern=pattern_to_wire(pattern),
        known=[
            native_pb2.KnownShard(shard=shard, epoch=at.epoch, revision=at.revision)
            for shard, at in sorted(known.items())
        ],
    )
    packed = urlsafe_b64encode(zlib.compress(message.SerializeToString()))
    return f"{_bound_to(cluster_id, reach)}-{packed.decode().rstrip('=')}"


def known_at(cluster_id: bytes, reach: Reach | None, pattern: Pattern, position: str) -> Known:
    """Decode a token. An invalid or mismatched token yields the positions of a new reader."""
    known = nothing_known()
    bound, _, packed = position.partition("-")
    if bound != _bound_to(cluster_id, reach):
        return known
    try:
        raw = urlsafe_b64decode(packed)
        message = native_pb2.ChangesRequest.FromString(
            zlib.decompressobj().decompress(raw, _RAW_BYTES_MAX)
        )
    except binascii.Error, ValueError, zlib.error, DecodeError:
        return known
    if pattern_from_wire(message.pattern) == pattern:
        known.update(
            (ShardId(at.shard), LogPosition(at.epoch, at.revision))
            for at in message.known
            if at.shard < SHARDS
        )
    return known
