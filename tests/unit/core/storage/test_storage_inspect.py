"""Inspection agrees with recovery, and touches nothing."""

from __future__ import annotations

import pytest
from storage_drive import disk_on, entry, recover, run

from ssgovern.core.storage import epoch_promise
from ssgovern.core.storage.format import SEGMENT_HEADER_BYTES
from ssgovern.core.storage.inspect import EndSeen, LogEnding, RecordSeen, SegmentSeen, inspect_wal
from ssgovern.errors import CorruptionError
from ssgovern_sim.world.disk import DiskImage


def log_of(image: DiskImage) -> None:
    wal, _ = recover(image, segment_bytes=150)
    run(wal.append([entry(1, 1), epoch_promise(2, 5)]))
    run(wal.append([entry(1, 2), entry(3, 1)]))
    run(wal.append([entry(1, 3)]))
    run(wal.append([entry(1, 4)]))
    run(wal.mark())


def end_of(image: DiskImage) -> EndSeen:
    before = {name: image.read(name) for name in image.names()}
    *_, end = inspect_wal(disk_on(image))
    assert isinstance(end, EndSeen)
    assert {name: image.read(name) for name in image.names()} == before
    return end


def test_segments_and_records_are_listed_in_order() -> None:
    """Inspection lists every segment and record in order, including markers and promises."""
    image = DiskImage()
    log_of(image)
    seen = list(inspect_wal(disk_on(image)))
    segments = [item for item in seen if isinstance(item, SegmentSeen)]
    assert [segment.name for segment in segments] == image.names()
    records = [item for item in seen if isinstance(item, RecordSeen)]
    assert [(r.kind_name, r.record.shard, r.record.revision) for r in records] == [
        ("entry", 1, 1),
        ("epoch", 2, 0),
        ("entry", 1, 2),
        ("entry", 3, 1),
        ("epoch", 2, 0),
        ("entry", 1, 3),
        ("entry", 1, 4),
        ("mark", 0, 0),
    ]
    assert records[0].offset == SEGMENT_HEADER_BYTES
    assert end_of(image).ending is LogEnding.CLEAN


def test_an_empty_directory_has_no_log() -> None:
    """Inspecting an empty directory reports that there is no log."""
    assert end_of(DiskImage()).message == "there is no log"


@pytest.mark.parametrize("segment", [0, 1])
def test_the_ending_is_that_of_recovery(segment: int) -> None:
    """For damage at any byte, inspection reports corrupt exactly when recovery fails."""
    pristine = DiskImage()
    log_of(pristine)
    name = pristine.names()[segment]
    endings: list[LogEnding] = []
    for offset in range(pristine.size(name)):
        image = DiskImage()
        for file_name in pristine.names():
            image.append(file_name, [pristine.read(file_name)])
        image.flip_bit(name, offset, 3)
        end = end_of(image)
        endings.append(end.ending)
        if end.ending is LogEnding.CORRUPT:
            with pytest.raises(CorruptionError) as caught:
                recover(image)
            assert (caught.value.segment, caught.value.offset) == (end.segment, end.offset)
        else:
            recover(image)
    assert LogEnding.CORRUPT in endings
    assert (LogEnding.TORN in endings) == (segment == 1)
