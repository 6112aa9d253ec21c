"""Hands out consistent copies of a collector's counts, piece by piece, for `telemetry backup`."""

from __future__ import annotations

import asyncio
import json
import os
from concurrent.futures import Future, ThreadPoolExecutor

from ssgovern.capabilities.telemetry.exchange import BACKUP_FILES
from ssgovern.collector.store.counts import ORIGIN, CountStore
from ssgovern.collector.store.directory import CollectorDirectory
from ssgovern.collector.store.metrics import MetricStore
from ssgovern.collector.writer import TelemetryWriter
from ssgovern.errors import DiskFullError, InvalidArgumentError, NotFoundError

_PIECE_BYTES, _KEPT_S = 768 << 10, 60.0


class CountSnapshots:
    """Holds one copy at a time, in an unlinked file. Use it only from the event loop."""

    def __init__(self, writer: TelemetryWriter, place: CollectorDirectory, free_bytes: int) -> None:
        self._stores: dict[str, CountStore | MetricStore] = dict(
            zip(BACKUP_FILES, (writer.counts, writer.metrics), strict=True)
        )
        self._directory, self._free_bytes = place, free_bytes
        self._thread, self._held = ThreadPoolExecutor(1, "backup"), dict[str, Future[int]]()
        self._timer = asyncio.get_running_loop().call_soon(self._discard)

    async def piece(self, body: bytes) -> bytes:
        """Answer `[ticket, file, offset]` with the copy's size in 8 bytes, and a piece of it.

        A new ticket begins a copy. The answer is empty until that is ready.
        """
        try:
            ticket, name, offset = json.loads(body)
            store, ticket, offset = self._stores[name], str(ticket), int(offset) % (1 << 62)
        except ValueError, TypeError, KeyError, OverflowError:
            raise InvalidArgumentError("this is no request for a piece of a backup") from None
        if not store.disk_bytes:
            return bytes(8)
        if ticket not in self._held:
            if offset:
                raise NotFoundError("the collector has restarted, or another backup has begun")
            self._discard()
            self._held[ticket] = self._thread.submit(self._copy, name)
        self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(_KEPT_S, self._discard)
        if not (copying := self._held[ticket]).done():
            return b""
        file = copying.result()
        return os.fstat(file).st_size.to_bytes(8) + os.pread(file, _PIECE_BYTES, offset)

    def _discard(self) -> None:
        for copying in self._held.values():
            copying.add_done_callback(
                lambda future: None if future.exception() else os.close(future.result())
            )
        self._held.clear()

    def _copy(self, name: str) -> int:
        store, path = self._stores[name], self._directory.path / "backup.tmp"
        path.unlink(missing_ok=True)
        if self._directory.free_bytes < store.disk_bytes + self._free_bytes:
            raise DiskFullError(f"the collector's disk has no room for a copy of {name}")
        try:
            store.database.copy_to(str(path), ORIGIN + self._directory.id)
            return os.open(path, os.O_RDONLY)
        finally:
            path.unlink(missing_ok=True)
