"""A search of the audit log goes on in its files, or says how far it has looked."""

from __future__ import annotations

import pytest
from support.nodes import run_world

from ssgovern import limits
from ssgovern.errors import UnauthenticatedError
from ssgovern.server.node.access import audit_log
from ssgovern.server.node.access.audit_log import AuditLog
from ssgovern.server.service.access import Principal
from ssgovern.server.service.audit import Audit
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.world.runtime import SimRuntime

ANN = Principal("ann", "user:ann")


def test_pages_cover_memory_and_files(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each match comes once and in order, across blocks, files and a restart."""
    monkeypatch.setattr(limits, "AUDIT_ENTRIES_KEPT", 10)
    monkeypatch.setattr(limits, "AUDIT_READ_BYTES", 1_000)
    monkeypatch.setattr(audit_log, "_BLOCK_BYTES", 700)

    async def numbers(audit: Audit, item: str) -> list[int]:
        request, found = native_pb2.AuditRequest(limit=7, item=item, with_files=True), list[int]()
        while entries := (await audit.search(request)).entries:
            found += [entry.number for entry in entries]
            request.before = found[-1]
        return found[::-1]

    async def life(runtime: SimRuntime) -> None:
        disk, times = runtime.open_disk("/data"), iter(range(1, 1_000))
        audit = Audit(lambda: next(times))
        log = AuditLog(audit, file_bytes=4_000)
        log.open(disk, 1)
        for number in range(1, 121):
            error = None if number % 4 else UnauthenticatedError("no")
            subject = f"prod/g/{'other' if number % 3 else '订单.yaml'}"
            who = None if error else ANN
            audit.note(
                who, "::1", "http", "put", error=error, operation="config.publish", subject=subject
            )
            await log.flush()
        assert "audit.2.jsonl" in disk.names()
        restarted = Audit(lambda: 0)
        AuditLog(restarted).open(disk, 1)
        for searched in (audit, restarted):
            assert await numbers(searched, "") == list(range(1, 121))
            assert await numbers(searched, "订单.yaml") == list(range(3, 121, 3))
        monkeypatch.setattr(limits, "AUDIT_SEARCH_MS", -1)
        page = await audit.search(native_pb2.AuditRequest(item="absent", with_files=True))
        assert (len(page.entries), page.stopped_at_ms > 100) == (0, True)

    run_world(0, life)
