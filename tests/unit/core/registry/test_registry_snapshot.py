"""Shard snapshots: complete, in bounded chunks, and identical for equal states."""

from __future__ import annotations

import pytest
from support.builders import (
    BILLING,
    ORDERS,
    Shard,
    deregistered,
    ended,
    registered,
    session_of,
    updated,
)

from ssgovern import limits
from ssgovern.core.registry.decisions import OUT_OF_SERVICE
from ssgovern.core.registry.snapshot import capture, digest_chunks, encode_chunks, restore
from ssgovern.core.registry.state import ShardState
from ssgovern.model import LogPosition, ServiceKey, ShardId
from ssgovern.server.components import make_part
from ssgovern.wire.records import APPLY_VERSION


def restored(shard: Shard) -> ShardState:
    state = ShardState(ShardId(7), make_part)
    restore(state, shard.state.position, list(encode_chunks(capture(shard.state))))
    state.validate()
    return state


def test_an_empty_shard_has_one_chunk(shard: Shard) -> None:
    """An empty shard is encoded as one empty chunk."""
    assert list(encode_chunks(capture(shard.state))) == [b""]


def test_everything_comes_back(shard: Shard) -> None:
    """Owners, admin state, availability, position and counts survive a round trip."""
    shard.apply(
        registered("s", "a"),
        registered("t", "b", persistent=True),
        registered("s", "x", key=BILLING, weight=0.0),
        updated("o", "b", any_owner=True, out_of_service=True),
        registered("s", "gone"),
        updated("s", "gone", out_of_service=True),
        deregistered("s", "gone"),
    )
    state = restored(shard)
    assert state.position == LogPosition(1, 7)
    assert state.history_floor == 7
    assert state.instances == 3
    assert set(state.owned) == {session_of("s"), session_of("t")}
    assert state.services[ORDERS].available == 1
    assert set(state.services[ORDERS].decisions) == {"b", "gone"}
    assert digest_chunks(state) == digest_chunks(shard.state)


def test_a_long_service_is_cut_into_chunks(shard: Shard) -> None:
    """A large service is split into bounded chunks and reassembled in order."""
    for n in range(1200):
        shard.apply(registered("s", f"i{n}", metadata={"k": "v" * 500}))
    chunks = list(encode_chunks(capture(shard.state)))
    assert len(chunks) > 2
    assert max(map(len, chunks)) < 3 * limits.SNAPSHOT_CHUNK_BYTES
    state = restored(shard)
    assert list(state.services[ORDERS].instances) == [f"i{n}" for n in range(1200)]


def test_owners_fill_chunks_too() -> None:
    """An instance's additional owners count towards the chunk size."""
    shard = Shard(APPLY_VERSION)
    for n in range(100):
        for worker in range(5):
            shard.apply(registered(f"w{worker}", f"i{n}", metadata={"k": "v" * 4000}))
    chunks = list(encode_chunks(capture(shard.state)))
    assert max(map(len, chunks)) < 2 * limits.SNAPSHOT_CHUNK_BYTES
    state = restored(shard)
    assert digest_chunks(state) == digest_chunks(shard.state)


def test_the_same_decision_is_forgotten_after_a_restore(monkeypatch: pytest.MonkeyPatch) -> None:
    """A restored replica evicts the same override as the original."""
    monkeypatch.setattr(limits, "ADMIN_STATES_PER_SERVICE_MAX", 2)
    shard, copy = Shard(APPLY_VERSION), Shard(APPLY_VERSION)
    shard.apply(registered("s", "a"), updated("operator", "a", any_owner=True, weight=1.0))
    shard.apply(registered("s", "b"), updated("operator", "b", any_owner=True, out_of_service=True))
    shard.apply(ended("s"))
    copy.state = restored(shard)
    for target in (shard, copy):
        target.apply(registered("s", "c"), updated("operator", "c", any_owner=True, weight=1.0))
        assert list(target.state.services[ORDERS].decisions) == ["b", "c"]
    assert digest_chunks(copy.state) == digest_chunks(shard.state)


def test_operators_marks_fill_chunks_too(shard: Shard) -> None:
    """Operator overrides count towards the chunk size."""
    for n in range(4):
        key = ServiceKey("prod", "default", f"s{n}")
        shard.apply(registered("s", "a", key=key), updated("s", "a", key=key, out_of_service=True))
        marks = {
            f"{gone:0200}": OUT_OF_SERVICE for gone in range(limits.SNAPSHOT_CHUNK_BYTES // 200)
        }
        shard.state.services[key].decisions.update(marks)
    chunks = list(encode_chunks(capture(shard.state)))
    assert max(map(len, chunks)) < 2 * limits.SNAPSHOT_CHUNK_BYTES


def test_digests_ignore_order_and_history(shard: Shard) -> None:
    """States that hold the same have the same digest, however they got there."""
    other = Shard()
    shard.apply(registered("s", "a"), registered("s", "b"), registered("s", "b"))
    other.apply(registered("s", "a"), registered("s", "a"), registered("s", "b"))
    assert digest_chunks(shard.state) != digest_chunks(other.state)
    other.apply(registered("s", "a"), registered("s", "b"))
    shard.apply(registered("s", "b"), registered("s", "a"))
    shard.apply(registered("s", "a"), registered("s", "b"))
    other.apply(registered("s", "a"), registered("s", "b"))
    assert digest_chunks(shard.state) == digest_chunks(other.state)


def test_resuming_after_a_restore(shard: Shard) -> None:
    """A restored shard has no history, so a subscriber that is behind gets a snapshot."""
    shard.apply(registered("s", "a"), registered("s", "b"), registered("s", "x", key=BILLING))
    state = restored(shard)
    state.epoch_starts.append(LogPosition(1, 1))
    assert state.catch_up(ORDERS, LogPosition(1, 2)).kind == "current"
    assert state.catch_up(ORDERS, LogPosition(1, 1)).kind == "snapshot"


def test_equal_instances_have_equal_bytes(shard: Shard) -> None:
    """An instance's stored bytes do not depend on the order of its metadata."""
    other = Shard()
    pairs = {f"k{n}": str(n) for n in range(20)}
    shard.apply(registered("s", "a", metadata=pairs))
    other.apply(registered("s", "a", metadata=dict(reversed(pairs.items()))))
    assert digest_chunks(shard.state) == digest_chunks(other.state)
