"""Runs: the short form of appends and acknowledgements between copies that are in step (ADR 40).

A replica is in step if it has been sent every entry that was sent to any replica.

A batch of writes touches many shards with one to three entries each, so throughput depends on the
cost per shard. A run keeps that cost low: it is a plain tuple in memory and a fixed header on the
wire, and needs no message or effect objects. Its acknowledgement, `RunAck`, is just as small.

A run means the same as the general message `AppendEntries`, and a `RunAck` the same as `Appended`.
Whenever the fast path cannot handle one of them, it is converted to that general message.

    runs    u16 shard | u16 count | u32 epoch | u64 after | u64 committed
            count times: u32 length | body
    held    u16 shard | u32 epoch | u64 held | u64 row version

Integers are little-endian, and items follow each other without padding.

Invariant: decoded numbers fit the disk format. Any other input raises `RemoteProtocolError`.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Sequence
from itertools import starmap
from typing import Final

from ssgovern import limits
from ssgovern.compiled import twin
from ssgovern.core.replication.messages import Appended, AppendEntries, LogItem
from ssgovern.core.replication.proposals import Proposal
from ssgovern.core.storage.format import ENTRY, LogEntry
from ssgovern.errors import RemoteProtocolError
from ssgovern.model import SHARDS, LogPosition, NodeId, ShardId

type Run = tuple[ShardId, int, int, int, Sequence[LogItem]]
"""Consecutive entries of one shard: (shard, epoch, after, committed, entries).

The entries follow revision `after`. They were all written in `epoch`, and so was the entry at
revision `after`. `committed` is the primary's commit position. A run without entries only announces
that position, and needs no acknowledgement.
"""
type ReceivedRun = tuple[ShardId, int, int, int, list[LogEntry]]
"""A decoded `Run`. The same entry objects go to the shard's log and to the WAL."""
type RunAck = tuple[ShardId, int, int, int]
"""A replica's acknowledgement of a run.

The fields are the shard, the epoch, the last revision that is on the replica's disk, and the
version of the shard's row in the replica's shard map.
"""

_RUN: Final = struct.Struct("<HHIQQ")
_LENGTH: Final = struct.Struct("<I")
_RUN_ACK: Final = struct.Struct("<HIQQ")
_EPOCH_MAX: Final = limits.EPOCH_MAX
_REVISION_MAX: Final = limits.REVISION_MAX
_ENTRIES_MAX: Final = limits.BATCH_ENTRIES_MAX
_BODY_BYTES_MAX: Final = limits.WAL_RECORD_BYTES_MAX
_ITEMS_MAX: Final = limits.REPLICATION_BATCH_MESSAGES_MAX


def append_of(source: NodeId, run: Run) -> AppendEntries:
    """Expand a compact run into a full `AppendEntries` message."""
    shard, epoch, after, committed, entries = run
    return AppendEntries(shard, source, epoch, LogPosition(epoch, after), entries, committed)


def appended_of(source: NodeId, node_epoch: int, ack: RunAck) -> Appended:
    """Expand the compact acknowledgement `ack` into a full `Appended` message."""
    shard, epoch, revision, version = ack
    return Appended(shard, source, node_epoch, epoch, revision, version)


@twin(Proposal)
def encode_run(run: Run) -> bytes:
    """Encode one run. Encoded runs may be concatenated."""
    shard, epoch, after, committed, entries = run
    parts = [_RUN.pack(shard, len(entries), epoch, after, committed)]
    for entry in entries:
        body = entry.body
        parts += (_LENGTH.pack(len(body)), body)
    return b"".join(parts)


def _run_limits() -> tuple[int, int, int, int, int, int]:
    """Return the limits that `decode_runs` checks, for the C version of that function."""
    return SHARDS, _ENTRIES_MAX, _EPOCH_MAX, _REVISION_MAX, _BODY_BYTES_MAX, _ITEMS_MAX


@twin(LogEntry, ENTRY=ENTRY, run_limits=_run_limits)
def decode_runs(encoded: bytes) -> list[ReceivedRun]:
    """Decode concatenated runs. Raises RemoteProtocolError."""
    runs: list[ReceivedRun] = []
    # For speed, entries are built with `tuple.__new__`. That skips the named tuple's constructor,
    # which is written in Python.
    new, header_at, length_at = tuple.__new__, _RUN.unpack_from, _LENGTH.unpack_from
    header_bytes, length_bytes = _RUN.size, _LENGTH.size
    at, end = 0, len(encoded)
    try:
        while at < end:
            shard, count, epoch, after, committed = header_at(encoded, at)
            at += header_bytes
            revision, last = after, after + count
            if (
                shard >= SHARDS
                or count > _ENTRIES_MAX
                or epoch > _EPOCH_MAX
                or last > _REVISION_MAX
                or committed > _REVISION_MAX
            ):
                raise RemoteProtocolError(
                    f"shard {shard}, epoch {epoch}: a run of {count} entries after revision "
                    f"{after}, committed {committed}: a number is out of range"
                )
            if len(runs) >= _ITEMS_MAX:
                raise RemoteProtocolError("a batch of too many runs", limit=_ITEMS_MAX)
            entries: list[LogEntry] = []
            while revision < last:
                (length,) = length_at(encoded, at)
                if length > _BODY_BYTES_MAX:
                    raise RemoteProtocolError(
                        f"shard {shard}: an entry of {length} bytes", limit=_BODY_BYTES_MAX
                    )
                start = at + length_bytes
                at = start + length
                revision += 1
                entries.append(new(LogEntry, (shard, epoch, revision, encoded[start:at], ENTRY)))
            runs.append((shard, epoch, after, committed, entries))
    except struct.error:
        raise RemoteProtocolError("a run is cut short") from None
    if at > end:
        raise RemoteProtocolError("a run is cut short")
    return runs


def encode_run_acks(acks: Iterable[RunAck]) -> bytes:
    """Encode acknowledgements."""
    return b"".join(starmap(_RUN_ACK.pack, acks))


def decode_run_acks(encoded: bytes) -> list[RunAck]:
    """Decode acknowledgements. Raises RemoteProtocolError."""
    count, rest = divmod(len(encoded), _RUN_ACK.size)
    if rest:
        raise RemoteProtocolError("an acknowledgement is cut short")
    if count > _ITEMS_MAX:
        raise RemoteProtocolError(f"a batch of {count} acknowledgements", limit=_ITEMS_MAX)
    acks: list[RunAck] = list(_RUN_ACK.iter_unpack(encoded))
    for shard, epoch, revision, _ in acks:
        if shard >= SHARDS or epoch > _EPOCH_MAX or revision > _REVISION_MAX:
            raise RemoteProtocolError(
                f"shard {shard}: an acknowledgement of {epoch}/{revision} is out of range"
            )
    return acks
