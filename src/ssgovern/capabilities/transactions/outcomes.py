"""The outcomes of ended transactions, in 20 bytes each, and the newest results. Pure.

Records are appended to one of 64 buckets, chosen by a hash of the transaction's key, and found by
searching that bucket for the hash. Invariant: each bucket is in the order of the log.
"""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import blake2b
from struct import Struct
from typing import NamedTuple, cast

from ssgovern.sdk.transactions import limits
from ssgovern.wire.pb import transactions_pb2 as pb

_BUCKETS = 64
_RECORD = Struct(">10sIIBB")
"""The key's hash, the end in seconds, the steps' checksum, state and cause, the refused step."""
_SIZE = _RECORD.size


class KeptOutcome(NamedTuple):
    """What is left of an ended transaction."""

    status: pb.Status
    checksum: int

    @property
    def is_dropped_message(self) -> bool:
        """Whether it was a message whose block has committed nothing."""
        status = self.status
        # A saga that a worker has undone names the step; an operator drops committed messages too.
        is_checked = status.cause == pb.WORKER and not status.refused_step
        return status.state == pb.UNDONE and (is_checked or status.cause == pb.INITIATOR)


class Outcomes:
    """A shard's outcomes of one kind."""

    def __init__(self) -> None:
        self._buckets: dict[int, bytearray] = {}

    def __len__(self) -> int:
        return sum(map(len, self._buckets.values())) // _SIZE

    def add(self, key: str, ended: pb.Transaction, count_max: int = 0) -> None:
        """Keep an outcome. With `count_max`, a bucket that exceeds its share drops its oldest."""
        hashed = _hash(key)
        bucket = self._buckets.setdefault(hashed[0] % _BUCKETS, bytearray())
        how = ended.state << 4 | ended.cause
        bucket += _RECORD.pack(
            hashed, ended.changed_ms // 1000, ended.checksum, how, ended.refused_step
        )
        if count_max and len(bucket) > _share_bytes(count_max):
            del bucket[:_SIZE]

    def find(self, key: str) -> KeptOutcome | None:
        """Return an outcome, without its id and reason."""
        hashed = _hash(key)
        bucket = self._buckets.get(hashed[0] % _BUCKETS, b"")
        # From the end, because most questions are about a transaction that has just ended.
        at = bucket.rfind(hashed)
        while at > 0 and at % _SIZE:
            at = bucket.rfind(hashed, 0, at + len(hashed) - 1)
        if at < 0:
            return None
        _, _, checksum, how, step = _RECORD.unpack_from(bucket, at)
        state, cause = cast("pb.State", how >> 4), cast("pb.Cause", how & 15)
        return KeptOutcome(pb.Status(state=state, cause=cause, refused_step=step), checksum)

    def has_older(self, before_ms: int) -> bool:
        """Whether `forget` would drop an outcome."""
        return any(_is_older(bucket, 0, before_ms) for bucket in self._buckets.values())

    def forget(self, before_ms: int, count_max: int = 0) -> None:
        """Drop the outcomes that ended before a time, and the oldest beyond `count_max`."""
        for number, bucket in list(self._buckets.items()):
            del bucket[: _older_bytes(bucket, before_ms)]
            if count_max:
                del bucket[: -_share_bytes(count_max)]
            if not bucket:
                del self._buckets[number]

    def packed(self) -> Iterator[bytes]:
        """Yield a copy of each bucket."""
        return (bytes(bucket) for _, bucket in sorted(self._buckets.items()))

    def restore(self, packed: bytes) -> None:
        """Load one bucket."""
        if packed:
            self._buckets[packed[0] % _BUCKETS] = bytearray(packed)


class KeptResults:
    """The results of a shard's newest ended transactions, within a bound on their memory."""

    def __init__(self) -> None:
        self._encoded: dict[str, bytes] = {}
        """Each an `EndedResults`, in the order of the log."""
        self._size_bytes = 0

    def add(self, key: str, encoded: bytes) -> None:
        """Keep an encoded `EndedResults`."""
        self.drop(key)
        self._encoded[key] = encoded
        self._size_bytes += len(encoded) + limits.ENDED_RESULTS_OVERHEAD_BYTES
        while self._size_bytes > limits.ENDED_RESULTS_BYTES_MAX:
            self.drop(next(iter(self._encoded)))

    def drop(self, key: str) -> None:
        """Forget a transaction's results, if any are kept."""
        if (encoded := self._encoded.pop(key, None)) is not None:
            self._size_bytes -= len(encoded) + limits.ENDED_RESULTS_OVERHEAD_BYTES

    def find(self, key: str) -> list[pb.StepResult]:
        """Return a transaction's results."""
        encoded = self._encoded.get(key)
        return [] if encoded is None else list(pb.EndedResults.FromString(encoded).results)

    def forget(self, before_ms: int) -> None:
        """Drop the results of transactions that ended before a time."""
        while self._encoded:
            oldest = pb.EndedResults.FromString(next(iter(self._encoded.values())))
            if oldest.ended_ms >= before_ms:
                return
            self.drop(oldest.key)

    def packed(self) -> tuple[bytes, ...]:
        """Return each encoded `EndedResults`, the oldest first."""
        return tuple(self._encoded.values())


def _share_bytes(count_max: int) -> int:
    return (count_max // _BUCKETS + 1) * _SIZE


def _older_bytes(bucket: bytearray, before_ms: int) -> int:
    # Not a binary search, because the clocks of successive primaries differ.
    at = 0
    while at < len(bucket) and _is_older(bucket, at, before_ms):
        at += _SIZE
    return at


def _hash(key: str) -> bytes:
    return blake2b(key.encode(), digest_size=10).digest()


def _is_older(bucket: bytearray, at: int, before_ms: int) -> bool:
    ended_s: int = _RECORD.unpack_from(bucket, at)[1]
    return (ended_s + 1) * 1000 <= before_ms
