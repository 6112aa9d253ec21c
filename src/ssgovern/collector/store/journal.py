"""The requests that were answered, but are not in the databases yet (ADR 91).

An entry is a checksum, two lengths, a JSON header and the request's body. Invariant: an entry is on
disk when `append` returns. Only the writer's thread uses the file.
"""

from __future__ import annotations

import json
import os
import struct
import zlib
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from ssgovern.collector.ingest.deliveries import TelemetryDelivery
from ssgovern.errors import StorageFailedError
from ssgovern.model import Reach, ServiceKey

_HEAD = struct.Struct("<III")

JournalEntry = tuple[TelemetryDelivery, int]
"""A request, and the time of its arrival in milliseconds."""


def encode_entry(delivery: TelemetryDelivery, at_ms: int) -> tuple[bytes, bytes]:
    """Return an entry in two pieces, so that its body is not copied."""
    patterns = None if delivery.writable is None else delivery.writable.patterns
    fields = (
        delivery.signal,
        delivery.namespace,
        patterns,
        delivery.sender,
        delivery.is_samples_only,
    )
    header = json.dumps((*fields, at_ms)).encode()
    checksum = zlib.crc32(delivery.body, zlib.crc32(header))
    return _HEAD.pack(checksum, len(header), len(delivery.body)) + header, delivery.body


def decode_entries(content: bytes) -> tuple[list[JournalEntry], int]:
    """Return the whole entries, and the offset at which they end."""
    entries: list[JournalEntry] = []
    end = 0
    while (start := end + _HEAD.size) <= len(content):
        checksum, header_bytes, body_bytes = _HEAD.unpack_from(content, end)
        entry = content[start : start + header_bytes + body_bytes]
        if not header_bytes or zlib.crc32(entry) != checksum:
            break
        signal, namespace, patterns, sender, skips, at_ms = json.loads(entry[:header_bytes])
        writable = None if patterns is None else Reach(ServiceKey(*pattern) for pattern in patterns)
        delivery = TelemetryDelivery(signal, entry[header_bytes:], namespace, writable)
        entries.append((delivery._replace(sender=sender, is_samples_only=skips), at_ms))
        end = start + len(entry)
    return entries, end


class RequestJournal:
    """The journal in a collector's directory. Methods raise StorageFailedError."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / "journal"
        self.size_bytes = 0
        """The end of the last whole entry. Call `read` before the first `append`."""

    @contextmanager
    def _opened(self) -> Iterator[BinaryIO]:
        try:
            if not self._path.exists():
                self._path.touch()
                folder = os.open(self._path.parent, os.O_RDONLY)
                try:
                    os.fsync(folder)
                finally:
                    os.close(folder)
            with self._path.open("r+b") as file:
                yield file
        except OSError as error:
            raise StorageFailedError(f"{self._path}: {error.strerror}") from error

    def read(self) -> list[JournalEntry]:
        """Return the entries. A torn one at the end was never answered, and is left out."""
        self.size_bytes = 0
        if not self._path.exists():
            return []
        with self._opened() as file:
            content = file.read()
        entries, self.size_bytes = decode_entries(content)
        return entries

    def append(self, entries: Iterable[JournalEntry]) -> None:
        """Add requests, whose bodies must be plain protobuf."""
        with self._opened() as file:
            # This overwrites whatever a failed call has left.
            file.seek(self.size_bytes)
            for entry in entries:
                file.writelines(encode_entry(*entry))
            file.truncate()
            os.fsync(file.fileno())
            self.size_bytes = file.tell()

    def clear(self) -> None:
        """Remove all entries. If a power cut undoes that, their receipts make them harmless."""
        if self.size_bytes:
            with self._opened() as file:
                file.truncate(0)
            self.size_bytes = 0
