"""A node's on-disk formats and durability rules: the write-ahead log and snapshots.

The only I/O goes through `ssgovern.runtime.Disk`.
"""

from ssgovern.core.storage.envelope import IDENTITY_BYTES
from ssgovern.core.storage.format import (
    COMMITTED,
    CUT,
    ENTRY,
    EPOCH,
    MARK,
    LogEntry,
    WalRecord,
    committed_record,
    cut_record,
    epoch_promise,
)
from ssgovern.core.storage.recovery import RecoveryProgress
from ssgovern.core.storage.snapshot import SnapshotFile, load_snapshots, write_snapshot
from ssgovern.core.storage.wal import SegmentSize, Wal

__all__ = [
    "COMMITTED",
    "CUT",
    "ENTRY",
    "EPOCH",
    "IDENTITY_BYTES",
    "MARK",
    "LogEntry",
    "RecoveryProgress",
    "SegmentSize",
    "SnapshotFile",
    "Wal",
    "WalRecord",
    "committed_record",
    "cut_record",
    "epoch_promise",
    "load_snapshots",
    "write_snapshot",
]
