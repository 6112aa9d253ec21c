"""The short form of replication on the wire: round trips, limits and damaged input."""

from __future__ import annotations

import contextlib
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssgovern import limits
from ssgovern.core.replication.messages import ShardEntry
from ssgovern.core.replication.runs import (
    Run,
    RunAck,
    decode_run_acks,
    decode_runs,
    encode_run,
    encode_run_acks,
)
from ssgovern.core.storage.format import LogEntry
from ssgovern.errors import RemoteProtocolError
from ssgovern.model import SHARDS, ShardId

shards = st.integers(0, SHARDS - 1).map(ShardId)
epochs = st.integers(0, limits.EPOCH_MAX)
revisions = st.integers(0, limits.REVISION_MAX - 4)


@st.composite
def runs(draw: st.DrawFn) -> Run:
    epoch, after = draw(epochs), draw(revisions)
    bodies = draw(st.lists(st.binary(max_size=12), max_size=4))
    entries = [ShardEntry(epoch, after + at, body) for at, body in enumerate(bodies, 1)]
    return draw(shards), epoch, after, draw(revisions), entries


def header(
    shard: int = 1, count: int = 0, epoch: int = 1, after: int = 1, committed: int = 1
) -> bytes:
    return struct.pack("<HHIQQ", shard, count, epoch, after, committed)


@given(st.lists(runs(), max_size=4))
def test_runs_survive_the_wire(sent: list[Run]) -> None:
    """Concatenated runs decode to the same numbers, with entries that the WAL can write."""
    assert decode_runs(b"".join(map(encode_run, sent))) == [
        (*run[:4], [LogEntry(run[0], item.epoch, item.revision, item.body) for item in run[4]])
        for run in sent
    ]


@given(st.lists(st.tuples(shards, epochs, revisions, revisions), max_size=4))
def test_acknowledgements_survive_the_wire(sent: list[RunAck]) -> None:
    """An answer decodes to the acknowledgements that it was made of."""
    assert decode_run_acks(encode_run_acks(sent)) == sent


@given(runs())
def test_a_run_that_is_cut_short_is_rejected(run: Run) -> None:
    """No proper prefix of a run decodes."""
    encoded = encode_run(run)
    for size in range(1, len(encoded)):
        with pytest.raises(RemoteProtocolError, match="cut short"):
            decode_runs(encoded[:size])


@given(st.lists(runs(), min_size=1, max_size=3), st.data())
def test_damaged_runs_are_rejected_or_well_formed(sent: list[Run], data: st.DataObject) -> None:
    """Damaged bytes raise only a protocol error, and decoded runs encode to the same bytes."""
    damaged = bytearray(b"".join(map(encode_run, sent)))
    for _ in range(data.draw(st.integers(1, 3))):
        damaged[data.draw(st.integers(0, len(damaged) - 1))] = data.draw(st.integers(0, 255))
    with contextlib.suppress(RemoteProtocolError):
        assert b"".join(map(encode_run, decode_runs(bytes(damaged)))) == damaged


BAD_RUNS = {
    "shard": header(shard=SHARDS),
    "epoch": header(epoch=limits.EPOCH_MAX + 1),
    "revision": header(count=1, after=limits.REVISION_MAX) + bytes(4),
    "commit": header(committed=limits.REVISION_MAX + 1),
    "entries": header(count=limits.BATCH_ENTRIES_MAX + 1) + bytes(4 * limits.BATCH_ENTRIES_MAX + 4),
    "body": header(count=1)
    + struct.pack("<I", limits.WAL_RECORD_BYTES_MAX + 1)
    + bytes(limits.WAL_RECORD_BYTES_MAX + 1),
    "runs": header() * (limits.REPLICATION_BATCH_MESSAGES_MAX + 1),
}
BAD_ANSWERS = {
    "shard": encode_run_acks([(ShardId(SHARDS), 1, 1, 1)]),
    "epoch": encode_run_acks([(ShardId(1), limits.EPOCH_MAX + 1, 1, 1)]),
    "revision": encode_run_acks([(ShardId(1), 1, limits.REVISION_MAX + 1, 1)]),
    "short": encode_run_acks([(ShardId(1), 1, 1, 1)])[:-1],
    "count": encode_run_acks([(ShardId(1), 1, 1, 1)]) * (limits.REPLICATION_BATCH_MESSAGES_MAX + 1),
}


@pytest.mark.parametrize("name", BAD_RUNS)
def test_runs_beyond_a_limit_are_rejected(name: str) -> None:
    """A number that the disk format cannot hold is the peer's error."""
    with pytest.raises(RemoteProtocolError):
        decode_runs(BAD_RUNS[name])


@pytest.mark.parametrize("name", BAD_ANSWERS)
def test_answers_beyond_a_limit_are_rejected(name: str) -> None:
    """A malformed answer is the peer's error."""
    with pytest.raises(RemoteProtocolError):
        decode_run_acks(BAD_ANSWERS[name])
