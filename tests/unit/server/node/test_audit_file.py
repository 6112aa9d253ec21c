"""The audit log on disk: rotation, a full disk, and restarts."""

from __future__ import annotations

import asyncio
import json
import logging

import pytest
from google.protobuf.json_format import MessageToDict
from support.waiting import until

from ssgovern import limits
from ssgovern.errors import NotFoundError
from ssgovern.server.node.access.audit_log import AuditLog
from ssgovern.server.service.access import Principal
from ssgovern.server.service.audit import Audit
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.world.disk import DiskImage, SimDisk

FILE = "audit.jsonl"
ANN = Principal("ann", "user ann")


async def at_once(_operation: str) -> None:
    """No latency."""


class Life:
    """The audit log of one run of a node."""

    def __init__(self, image: DiskImage, file_bytes: int = limits.AUDIT_FILE_BYTES) -> None:
        self.now_ms = 1_000
        self.audit = Audit(lambda: self.now_ms)
        self.log = AuditLog(self.audit, file_bytes)
        self.log.open(SimDisk(image, at_once), 1)

    def note(self, *targets: str) -> None:
        """Record changes, flushing after each."""
        for target in targets:
            self.audit.note(ANN, "10.0.0.1", "http", "put", target)
            asyncio.run(self.log.flush())

    def seen(self) -> list[tuple[int, str]]:
        page = self.audit.page(native_pb2.AuditRequest())
        return [(entry.number, entry.target) for entry in reversed(page.entries)]


def written(image: DiskImage, name: str = FILE) -> list[str]:
    """Return the target of each valid line in the file."""
    found = []
    for line in image.read(name).splitlines():
        try:
            found.append(json.loads(line)["target"])
        except ValueError:
            continue
    return found


def test_entries_survive_a_restart() -> None:
    """Audit entries survive a restart, and numbering continues from the last one."""
    image = DiskImage()
    Life(image).note("a", "b")
    second = Life(image)
    second.note("c")
    assert second.seen() == [(1, "a"), (2, "b"), (3, "c")]
    assert written(image) == ["a", "b", "c"]


def test_a_line_is_the_json_form_of_its_entry() -> None:
    """Each line equals protobuf's JSON mapping of its entry, with all fields set or with few."""
    image = DiskImage()
    life = Life(image)
    changes = [("line 1", 'a "b"\n', "订单"), ("line 2", "", "c"), ("", "", "")]
    life.audit.note(
        ANN,
        "10.0.0.1",
        "http",
        "put",
        "a",
        detail="why",
        changes=changes,
        operation="b",
        subject="c",
    )
    life.note("")
    few, full = life.audit.page(native_pb2.AuditRequest()).entries

    assert len(full.ListFields()) == len(full.DESCRIPTOR.fields)
    assert image.read(FILE).decode().splitlines() == [
        json.dumps(MessageToDict(entry, preserving_proto_field_name=True), sort_keys=True)
        for entry in (full, few)
    ]


def test_full_files_are_rotated() -> None:
    """Rotation keeps a fixed number of the newest files, in order and without duplicates."""
    image = DiskImage()
    life = Life(image, file_bytes=1)
    targets = [f"t{number}" for number in range(limits.AUDIT_FILES_KEPT + 5)]
    life.note(*targets)
    names = ["audit.jsonl", *(f"audit.{n}.jsonl" for n in range(1, limits.AUDIT_FILES_KEPT))]
    assert sorted(image.names()) == sorted(names)
    kept = [target for name in reversed(names) for target in written(image, name)]
    assert kept == targets[-limits.AUDIT_FILES_KEPT :]


def test_numbering_continues_after_rotation() -> None:
    """Numbering continues even if the node stopped right after a rotation."""
    image = DiskImage()
    Life(image).note("a", "b")
    image.rename(FILE, "audit.1.jsonl")
    second = Life(image)
    second.note("c")
    assert second.seen() == [(1, "a"), (2, "b"), (3, "c")]


def test_a_full_disk_loses_only_unwritten_entries(caplog: pytest.LogCaptureFixture) -> None:
    """Entries lost to a full disk are counted, logged and still listed; later ones are saved."""
    image = DiskImage()
    life = Life(image)
    life.note("a")
    # A part of the next line fits.
    image.capacity_bytes = image.used_bytes + 10
    with caplog.at_level(logging.ERROR, "ssgovern.node"):
        life.note("b", "c")
    assert life.audit.lost == 2
    assert "1 entries of the audit are not on disk: no space left" in caplog.text
    image.capacity_bytes += 100_000
    life.note("d", "e")
    assert [target for _, target in life.seen()] == ["a", "b", "c", "d", "e"]
    assert written(image) == ["a", "d", "e"]
    assert life.audit.lost == 2


def test_a_torn_line_costs_no_other() -> None:
    """After a restart, a torn last line does not corrupt the next entry."""
    image = DiskImage()
    Life(image).note("a", "b")
    image.truncate(FILE, image.size(FILE) - 5)
    second = Life(image)
    second.note("c")
    third = Life(image)
    assert third.seen() == [(1, "a"), (2, "c")]
    assert written(image) == ["a", "c"]


def test_queue_overflow_is_counted() -> None:
    """Entries beyond the limit of the write queue are counted as lost."""
    life = Life(DiskImage())
    for number in range(limits.AUDIT_WAITING_MAX + 3):
        life.audit.note(ANN, "10.0.0.1", "http", "put", f"t{number}")
    assert life.audit.lost == 3


def test_early_entries_are_written_on_open() -> None:
    """Entries recorded before the file is open are written as soon as it opens."""

    async def program() -> None:
        image = DiskImage()
        audit = Audit(lambda: 1_000)
        audit_log = AuditLog(audit)
        running = asyncio.create_task(audit_log.run())
        audit.note(None, "10.0.0.1", "http", "put", "early")
        await until(lambda: not audit_log._woken.is_set())
        audit_log.open(SimDisk(image, at_once), 1)
        await until(lambda: FILE in image.names())
        running.cancel()
        assert written(image) == ["early"]

    asyncio.run(program())


def test_anonymous_failures_evict_no_other_entries() -> None:
    """Failed anonymous requests never evict the entries of authenticated users."""
    image = DiskImage()
    life = Life(image, file_bytes=1)
    life.note("a")
    for minute in range(limits.AUDIT_FILES_KEPT + 3):
        life.now_ms = minute * 60_000
        for number in range(limits.AUDIT_ENTRIES_KEPT):
            address = f"10.0.{number % 7}.1:{number}"
            life.audit.note(None, address, "native", "x", error=NotFoundError("nothing is here"))
        asyncio.run(life.log.flush())
    life.note("b")
    assert written(image, "audit.1.jsonl") + written(image) == ["a", "b"]
    known = [target for _, target in life.seen() if target]
    assert known == ["b"], "one page holds the newest of all"
    second = Life(image)
    page = second.audit.page(native_pb2.AuditRequest(who="ann"))
    assert [entry.target for entry in page.entries] == ["b", "a"]
    assert life.audit.lost == 0
