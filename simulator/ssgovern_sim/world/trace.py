"""The trace of a simulation: a digest of all events and, optionally, the events themselves.

Two runs are identical if and only if their digests are equal. Comparing digests therefore shows
that a seed reproduces a failure exactly. The simulation never reads the trace.

Invariant: entries contain virtual times and sequence numbers, never memory addresses, hashes or
names that differ between interpreter runs.
"""

from __future__ import annotations

import enum
import hashlib
import struct
from dataclasses import dataclass
from typing import Final


class TraceKind(enum.IntEnum):
    """The type of an event. Digests are never stored, so the numbers may change."""

    BATCH = 0
    START = 1
    KILL = 2
    POWER_OFF = 3
    PAUSE = 4
    RESUME = 5
    EXIT = 6
    LINK = 7
    CONNECT = 8
    SEGMENT = 9
    RESET = 10
    TIMEOUT = 11
    DISK = 12
    CLOCK = 13
    NOTE = 14


@dataclass(frozen=True, slots=True)
class TraceLine:
    when: float
    kind: TraceKind
    values: tuple[int, ...]
    note: str

    def __str__(self) -> str:
        values = " ".join(map(str, self.values))
        return f"{self.when:12.6f} {self.kind.name:<9} {values} {self.note}".rstrip()


_FLUSH_BYTES: Final = 1 << 16
_PACKERS: Final = tuple(struct.Struct(f"<dB{count}q").pack for count in range(8))
_PACK_BATCH: Final = _PACKERS[2]
_PACK_SEGMENT: Final = _PACKERS[3]
_BATCH: Final = TraceKind.BATCH
_SEGMENT: Final = TraceKind.SEGMENT


class Trace:
    """Computes a digest of all events. If `keep` is set, it also stores the events."""

    def __init__(self, *, keep: bool) -> None:
        self.entries: list[TraceLine] | None = [] if keep else None
        self._hash = hashlib.blake2b(digest_size=16)
        self._buffer = bytearray()

    def add(self, when: float, kind: TraceKind, *values: int, note: str = "") -> None:
        """Record an event with at most seven values. `note` is included in the digest."""
        buffer = self._buffer
        buffer += _PACKERS[len(values)](when, kind, *values)
        if note:
            buffer += note.encode()
        if self.entries is not None:
            self.entries.append(TraceLine(when, kind, values, note))
        if len(buffer) > _FLUSH_BYTES:
            self._hash.update(buffer)
            buffer.clear()

    # The next two methods are special cases of `add`. They record nine in ten events, and the
    # variable arguments of `add` would triple their cost.

    def add_batch(self, when: float, process: int, callbacks: int) -> None:
        """Record a batch of callbacks, exactly as `add` would."""
        if self.entries is None and len(self._buffer) < _FLUSH_BYTES:
            self._buffer += _PACK_BATCH(when, _BATCH, process, callbacks)
        else:
            self.add(when, _BATCH, process, callbacks)

    def add_segment(self, when: float, endpoint: int, start: int, checksum: int) -> None:
        """Record the arrival of a segment, exactly as `add` would."""
        if self.entries is None and len(self._buffer) < _FLUSH_BYTES:
            self._buffer += _PACK_SEGMENT(when, _SEGMENT, endpoint, start, checksum)
        else:
            self.add(when, _SEGMENT, endpoint, start, checksum)

    def digest(self) -> str:
        """Return the digest so far, in hexadecimal."""
        self._hash.update(self._buffer)
        self._buffer.clear()
        return self._hash.hexdigest()
