"""Writes audit entries to rotating JSON-lines files in the data directory, and searches them.

`audit.jsonl` is current; `audit.1.jsonl` and higher are older. Entries are fsynced in batches. A
failed write is counted and logged, and does not stop the node. Failed requests of unauthenticated
callers go to `audit.strangers.jsonl`, so a flood of them cannot rotate out other entries.

Invariant: a line torn by a full disk or a crash does not corrupt any other line.
"""

from __future__ import annotations

import asyncio
import json
import logging
import re
from collections import deque
from collections.abc import Iterator

from google.protobuf.json_format import ParseDict, ParseError

from ssgovern import limits
from ssgovern.errors import StorageFailedError, UnavailableError
from ssgovern.runtime import Disk
from ssgovern.server.service.audit import OK, Audit, is_anonymous_failure, matches
from ssgovern.wire.pb import native_pb2

log = logging.getLogger("ssgovern.node")

_JSON = json.JSONEncoder(sort_keys=True)
_BLOCK_BYTES = 64 << 10
_PLAIN = re.compile(r"[A-Za-z0-9._-]+")
"""Text that is the same in JSON and in a URL."""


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
        audit.on_entry, audit.search_files = self._on_entry, self._search

    def open(self, disk: Disk, node_id: int) -> None:
        """Load the newest entries of earlier runs, skipping torn lines."""
        self._disk = disk
        self._audit.node_id = node_id
        entries = []
        for files in (self._files, self._unauthenticated):
            newest, has_older = files.open(disk)
            entries += newest
            if newest and has_older:
                self._audit.forgotten = max(self._audit.forgotten, newest[0].number - 1)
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

    async def _search(self, request: native_pb2.AuditRequest) -> native_pb2.AuditResponse:
        """Read both kinds of file backwards, a block in each turn of the loop."""
        assert self._disk is not None, "entries are forgotten only after `open`"
        loop, response = asyncio.get_running_loop(), native_pb2.AuditResponse()
        found: list[native_pb2.AuditEntry] = []
        tokens = self._audit.tokens_named(request.who)
        for files in (self._files, self._unauthenticated):
            deadline_s, own = loop.time() + limits.AUDIT_SEARCH_MS / 2000, 0
            rotations = files.rotations
            for lines in files.backwards(self._disk):
                oldest = next(filter(None, map(_parsed, lines)), None)
                if oldest is not None and oldest.number < request.before:
                    entries = filter(None, map(_parsed, _candidates(lines, request, tokens)))
                    matching = [entry for entry in entries if matches(entry, request, tokens)]
                    found, own = found + matching, own + len(matching)
                await asyncio.sleep(0)
                if own >= request.limit:
                    break
                if oldest is not None and (
                    loop.time() > deadline_s or files.rotations != rotations
                ):
                    response.stopped_at_ms = max(response.stopped_at_ms, oldest.time_ms)
                    break
        found.sort(key=lambda entry: -entry.number)
        # Older matches of the other files would make the next page skip what was not searched.
        covered = [entry for entry in found if entry.time_ms >= response.stopped_at_ms]
        response.entries.extend(covered[: request.limit])
        if len(covered) >= request.limit:
            response.stopped_at_ms = 0
        return response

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
        self.rotations = 0

    def open(self, disk: Disk) -> tuple[list[native_pb2.AuditEntry], bool]:
        """Return the newest entries of the existing files, and whether there are older ones."""
        names = disk.names()
        found: list[native_pb2.AuditEntry] = []
        has_older = self._numbered(2) in names
        # Read the previous file too: rotation may have happened just before the node stopped.
        for name in (self._numbered(1), self._numbered(0)):
            if name in names:
                start = max(0, disk.size(name) - limits.AUDIT_READ_BYTES)
                lines = disk.read(name, start).split(b"\n")[1 if start else 0 :]
                if start:
                    # What is kept has no gap, so that a search knows where to go on.
                    found, has_older = [], True
                found += [entry for line in lines if (entry := _parsed(line)) is not None]
        current = self._numbered(0)
        if current in names:
            self._bytes = disk.size(current)
            self._torn = self._bytes > 0 and disk.read(current, self._bytes - 1) != b"\n"
        return found, has_older

    def backwards(self, disk: Disk) -> Iterator[list[bytes]]:
        """Yield blocks of whole lines, the newest block first. Raises UnavailableError."""
        for name in map(self._numbered, range(limits.AUDIT_FILES_KEPT)):
            try:
                end, rest = disk.size(name) if name in disk.names() else 0, b""
                while end:
                    start = max(0, end - _BLOCK_BYTES)
                    lines = (disk.read(name, start, end - start) + rest).split(b"\n")
                    end, rest = start, lines.pop(0) if start else b""
                    yield lines
            except (OSError, StorageFailedError) as error:
                raise UnavailableError(f"{name} cannot be read now: {error}") from error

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
        self.rotations += 1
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


def _candidates(
    lines: list[bytes], request: native_pb2.AuditRequest, tokens: set[str]
) -> list[bytes]:
    """Leave out the lines that cannot match. That is far cheaper than parsing them."""
    for text in ("" if tokens else request.who, request.namespace, request.item, request.service):
        if plain := max(_PLAIN.findall(text), key=len, default="").lower().encode():
            lines = [line for line in lines if plain in line.lower()]
    if request.outcome:
        lines = [line for line in lines if (b'"outcome": "ok"' in line) == (request.outcome == OK)]
    return lines


def _parsed(line: bytes) -> native_pb2.AuditEntry | None:
    try:
        return ParseDict(json.loads(line), native_pb2.AuditEntry(), ignore_unknown_fields=True)
    except ValueError, ParseError:
        return None
