"""Marks: overrides that were set through another registry's protocol."""

from __future__ import annotations

from typing import Any

import pytest
from support.builders import ORDERS, Shard, deregistered, ended, registered, updated

from ssgovern.core.registry.snapshot import capture, encode_chunks, restore
from ssgovern.core.registry.state import ShardState
from ssgovern.server.components import make_part
from ssgovern.wire.pb import model_pb2
from ssgovern.wire.records import APPLY_VERSION

LEFT_MS = 1_000_000


def marked(*changes: dict[str, Any], apply_version: int = APPLY_VERSION) -> Shard:
    shard = Shard(apply_version)
    shard.apply(registered("old", "a", weight=10.0))
    for change in changes:
        assert shard.apply(updated("other", "a", any_owner=True, **change)).error is None
    return shard


def shown(shard: Shard) -> tuple[bool, float]:
    instance = model_pb2.Instance.FromString(shard.state.services[ORDERS].instances["a"].encoded)
    return instance.out_of_service, instance.weight


def successor(shard: Shard, after_ms: int) -> tuple[bool, float]:
    """End the instance, restore the shard from a snapshot, and register a new process."""
    end = ended("old")
    end.time_ms = LEFT_MS
    shard.apply(end)
    copy = ShardState(shard.state.shard, make_part)
    restore(copy, shard.state.position, encode_chunks(capture(shard.state)))
    shard.state = copy
    shard.apply(registered("new", "a", weight=10.0, time_ms=LEFT_MS + after_ms))
    copy.validate()
    return shown(shard)


@pytest.mark.parametrize(
    ("kept_ms", "after_ms", "holds"),
    [(0, 0, False), (60_000, 60_000, True), (60_000, 60_001, False)],
)
def test_a_mark_ends_after_its_instance(kept_ms: int, after_ms: int, holds: bool) -> None:
    """A mark survives re-registration, and outlives its instance only by its own time."""
    shard = marked({"out_of_service": True, "weight": 1.0, "mark_kept_ms": kept_ms})
    shard.apply(registered("old", "a", weight=20.0))
    assert shown(shard) == (True, 1.0)
    assert successor(shard, after_ms) == ((True, 1.0) if holds else (False, 10.0))


@pytest.mark.parametrize("order", [1, -1])
def test_an_operators_decision_outlasts_a_mark(order: int) -> None:
    """An operator's drain remains when a mark ends, whichever was set first."""
    changes = [{"out_of_service": True}, {"out_of_service": True, "weight": 1.0, "mark_kept_ms": 0}]
    assert successor(marked(*changes[::order]), 1) == (True, 10.0)


def test_enabling_through_any_protocol_is_final() -> None:
    """A drain that a mark has ended does not return when the mark ends."""
    enable = {"out_of_service": False, "weight": 1.0, "mark_kept_ms": 0}
    assert successor(marked({"out_of_service": True}, enable), 1) == (False, 10.0)


def test_older_entries_are_applied_as_older_nodes_apply_them() -> None:
    """Before apply version 4, a mark is an ordinary override, and updates have the old limits."""
    shard = marked({"out_of_service": True, "mark_kept_ms": 0}, apply_version=3)
    assert successor(shard, 100_000) == (True, 10.0)
    for change in ({str(n): "" for n in range(65)}, {"k": "v" * 17_000}):
        for version, is_accepted in ((3, False), (4, True)):
            shard.apply_version = version
            outcome = shard.apply(updated("new", "a", metadata_set=change, metadata_clear=True))
            assert (outcome.error is None) is is_accepted


@pytest.mark.parametrize(
    ("apply_version", "kept_ms", "weight"), [(5, 1, 10), (6, 0, 10), (6, 1, 1)]
)
def test_a_lasting_mark_needs_no_owner(apply_version: int, kept_ms: int, weight: float) -> None:
    """From apply version 6 on it survives re-registration, and hides no operator's later change."""
    shard = Shard(apply_version)
    ownerless = registered("old", "a", weight=10.0, persistent=True)
    ownerless.registered.session_id = b""
    shard.apply(ownerless)
    shard.apply(updated("other", "a", any_owner=True, weight=1.0, mark_kept_ms=kept_ms))
    shard.apply(ownerless)
    assert shown(shard) == (False, weight)
    shard.apply(updated("other", "a", any_owner=True, weight=2.0))
    assert shown(shard) == (False, 2.0)


_CONSUL = {"foreign": {"protocol": "consul"}, "persistent": True}
_LEASED = {"lease_ms": 30_000}


@pytest.mark.parametrize(
    ("fields", "owner", "remover", "next_owner", "holds"),
    [
        pytest.param({}, "old", "other", "old", False, id="the SDK"),
        pytest.param(_LEASED, "old", "other", "old", True, id="the same lease"),
        pytest.param(_LEASED, "old", "other", "new", False, id="a successor's lease"),
        pytest.param(_CONSUL, "", "other", "", True, id="another registry's client"),
        pytest.param({"persistent": True}, "old", "", "new", True, id="removed by the node"),
    ],
)
@pytest.mark.parametrize("apply_version", [7, APPLY_VERSION])
def test_a_removal_keeps_the_overrides_for_a_program_that_returns_by_itself(
    fields: dict[str, Any],
    owner: str,
    remover: str,
    next_owner: str,
    holds: bool,
    apply_version: int,
) -> None:
    """Regression: a drained Nacos instance returned to traffic. Older entries replay as before."""
    shard = Shard(apply_version)
    shard.apply(registered(owner, "a", weight=10.0, **fields))
    shard.apply(updated("other", "a", any_owner=True, out_of_service=True, weight=1.0))
    shard.apply(deregistered(remover, "a", any_owner=True))
    copy = ShardState(shard.state.shard, make_part)
    restore(copy, shard.state.position, encode_chunks(capture(shard.state)))
    shard.state = copy
    shard.apply(registered(next_owner, "a", weight=10.0, **fields))
    assert shown(shard) == ((True, 1.0) if holds and apply_version > 7 else (False, 10.0))


@pytest.mark.parametrize("is_drained_again", [False, True])
def test_a_removed_lease_that_returned_passes_on_only_a_new_drain(is_drained_again: bool) -> None:
    """The successor of a drained and removed process is up, although that process came back."""
    shard, drain = Shard(APPLY_VERSION), {"any_owner": True, "out_of_service": True}
    shard.apply(registered("old", "a", **_LEASED), updated("other", "a", **drain))
    shard.apply(deregistered("other", "a", any_owner=True), registered("old", "a", **_LEASED))
    if is_drained_again:
        shard.apply(updated("other", "a", **drain))
    assert successor(shard, 1) == (is_drained_again, 10.0)
