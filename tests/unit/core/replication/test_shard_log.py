"""The in-memory tail of a shard's log."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from ssgovern.core.replication.messages import ShardEntry
from ssgovern.core.replication.shard_log import ShardLog
from ssgovern.model import LogPosition, ShardId


@pytest.fixture
def log() -> Iterator[ShardLog]:
    """Base 2/10; then 11 and 12 of epoch 2, 13 of epoch 3, 14 and 15 of epoch 5."""
    epochs = (2, 2, 3, 5, 5)
    entries = [ShardEntry(epoch, 11 + index, b"four") for index, epoch in enumerate(epochs)]
    made = ShardLog(ShardId(7), LogPosition(2, 10), entries)
    yield made
    made.validate()


def test_positions(log: ShardLog) -> None:
    """`position_at` covers the base through the tail, and returns None outside them."""
    assert log.tail == LogPosition(5, 15)
    assert log.position_at(10) == LogPosition(2, 10)
    assert log.position_at(13) == LogPosition(3, 13)
    assert log.position_at(9) is None
    assert log.position_at(16) is None


@pytest.mark.parametrize(
    ("limit", "found"),
    [
        (LogPosition(9, 99), LogPosition(5, 15)),
        (LogPosition(4, 99), LogPosition(3, 13)),
        (LogPosition(5, 14), LogPosition(5, 14)),
        (LogPosition(2, 99), LogPosition(2, 12)),
        (LogPosition(2, 10), LogPosition(2, 10)),
        (LogPosition(1, 99), None),
        (LogPosition(5, 9), None),
    ],
)
def test_where_two_logs_may_agree(
    log: ShardLog, limit: LogPosition, found: LogPosition | None
) -> None:
    """`last_up_to` returns the last position within both the given epoch and revision."""
    assert log.last_up_to(limit) == found


def test_a_batch_is_bounded_but_not_empty(log: ShardLog) -> None:
    """A batch obeys its limits, except that an oversized entry is sent alone."""
    assert [item.revision for item in log.entries(11, 2, 100)] == [12, 13]
    assert [item.revision for item in log.entries(11, 9, 8)] == [12, 13]
    assert [item.revision for item in log.entries(11, 9, 1)] == [12]
    assert log.entries(15, 9, 9) == []


def test_release_and_truncate(log: ShardLog) -> None:
    """Releasing moves the base and truncating moves the tail, but never below the base."""
    log.release(13)
    assert log.base == LogPosition(3, 13)
    log.truncate(14)
    assert log.tail == LogPosition(5, 14)
    log.release(99)
    assert log.tail == LogPosition(5, 14)
    with pytest.raises(AssertionError, match="truncate to 12"):
        log.truncate(12)
