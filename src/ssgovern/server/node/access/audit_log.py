"""Writes audit entries to rotating JSON-lines files in the data directory.

`audit.jsonl` is current; `audit.1.jsonl` and higher are older. Entries are fsynced in batches. A
failed write is counted and logged, and does not stop the node. Failed requests of unauthenticated
callers go to `audit.strangers.jsonl`, so a flood of them cannot rotate out other entries.

Invariant: a line torn by a full disk or a crash does not corrupt any other line.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections import deque

from google.protobuf.json_format import ParseDict, ParseError

from ssgovern import limits
from ssgovern.runtime import Disk
from ssgovern.server.service.audit import Audit, is_anonymous_failure
from ssgovern.wire.pb import native_pb2

log = logging.getLogger("ssgovern.node")

_JSON = json.JSONEncoder(sort_keys=True)


class AuditLog:
    """Writes audit entries to disk.

    Call `open` once the directory exists, then start `run` as a task.
    """

    def __init__(self, audit: Audit, file_bytes: int = limits.AUDIT_FILE_BYTES) -> None:
        self._audit = audit
        self._disk: Disk | None = None
        self._files = _Files("audit", file_bytes)
        self._unauthenticated = _Files("audit.strangers", file_bytes)
        self._woken = asyncio.Event()
        audit.on_entry = self._on_entry

    def open(self, disk: Disk, node_id: int) -> None:
        """Load the newest entries of earlier runs, skipping torn lines."""
        self._disk = disk
        self._audit.node_id = node_id
        entries = [*self._files.open(disk), *self._unauthenticated.open(disk)]
        self._audit.restore(sorted(entries, key=lambda entry: entry.number))
        if self._files.queued or self._unauthenticated.queued:
            self._woken.set()

    def _on_entry(self, entry: native_pb2.AuditEntry) -> None:
        queued = (self._unauthenticated if is_anonymous_failure(entry) else self._files).queued
        if len(queued) >= limits.AUDIT_WAITING_MAX:
            self._audit.lost += 1
            return
        queued.append(_JSON.encode(_fields(entry)).encode() + b"\n")
        self._woken.set()

    async def run(self) -> None:
        """Write new entries until cancelled."""
        while True:
            await self._woken.wait()
            self._woken.clear()
            await self.flush()

    async def flush(self) -> None:
        """Write the queued entries."""
        if self._disk is None:
            return
        for files in (self._files, self._unauthenticated):
            self._audit.lost += await files.flush(self._disk)


class _Files:
    """The current audit file and its numbered predecessors."""

    def __init__(self, name: str, file_bytes: int) -> None:
        self._name = name
        self._file_bytes = file_bytes
        self._bytes = 0
        self._torn = False
        """Whether the file may end in a partial line."""
        self.queued: deque[bytes] = deque()

    def open(self, disk: Disk) -> list[native_pb2.AuditEntry]:
        """Read the existing files and return their newest entries."""
        names = disk.names()
        found: list[native_pb2.AuditEntry] = []
        # Read the previous file too: rotation may have happened just before the node stopped.
        for name in (self._numbered(1), self._numbered(0)):
            if name in names:
                start = max(0, disk.size(name) - limits.AUDIT_READ_BYTES)
                lines = disk.read(name, start).split(b"\n")[1 if start else 0 :]
                found += [entry for line in lines if (entry := _parsed(line)) is not None]
        current = self._numbered(0)
        if current in names:
            self._bytes = disk.size(current)
            self._torn = self._bytes > 0 and disk.read(current, self._bytes - 1) != b"\n"
        return found

    async def flush(self, disk: Disk) -> int:
        """Write the queued entries; return how many could not be written."""
        if not self.queued:
            return 0
        lines = list(self.queued)
        self.queued.clear()
        try:
            if self._bytes >= self._file_bytes:
                await self._rotate(disk)
                self._bytes, self._torn = 0, False
            written = [b"\n", *lines] if self._torn else lines
            self._torn = True
            await disk.append(self._numbered(0), written, sync=True)
            self._torn = False
            self._bytes += sum(map(len, written))
        except OSError as error:
            log.error(
                "%d entries of the audit are not on disk: %s", len(lines), error.strerror or error
            )
            return len(lines)
        return 0

    async def _rotate(self, disk: Disk) -> None:
        names = disk.names()
        for number in range(limits.AUDIT_FILES_KEPT - 1, -1, -1):
            name = self._numbered(number)
            if name not in names:
                continue
            if number == limits.AUDIT_FILES_KEPT - 1:
                await disk.remove(name)
            else:
                await disk.rename(name, self._numbered(number + 1))
        await disk.sync_directory()

    def _numbered(self, number: int) -> str:
        return f"{self._name}.jsonl" if number == 0 else f"{self._name}.{number}.jsonl"


def _fields(message: native_pb2.AuditEntry | native_pb2.AuditField) -> dict[str, object]:
    """Return a message in protobuf's JSON mapping, in which 64-bit numbers are strings.

    `MessageToDict` returns the same, but takes several times as long.
    """
    return {
        field.name: [*map(_fields, value)] if field.name == "changes" else str(value)
        for field, value in message.ListFields()
    }


def _parsed(line: bytes) -> native_pb2.AuditEntry | None:
    try:
        return ParseDict(json.loads(line), native_pb2.AuditEntry(), ignore_unknown_fields=True)
    except (ValueError, ParseError):
        return None
