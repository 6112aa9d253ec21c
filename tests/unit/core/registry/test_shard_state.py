"""The effect of each kind of record on a shard, and the changes that subscribers receive."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from support.builders import (
    BILLING,
    ORDERS,
    Shard,
    deregistered,
    ended,
    epoch_started,
    registered,
    session_of,
    updated,
)

from ssgovern import limits
from ssgovern.core.registry.decisions import OUT_OF_SERVICE
from ssgovern.errors import ErrorCode
from ssgovern.model import LogPosition, Outcome, ServiceKey
from ssgovern.wire.pb import log_pb2, model_pb2, native_pb2
from ssgovern.wire.records import APPLY_VERSION

Build = Callable[..., log_pb2.Record]


def instances(shard: Shard, key: ServiceKey = ORDERS) -> dict[str, model_pb2.Instance]:
    service = shard.state.services.get(key)
    found = () if service is None else service.instances.values()
    return {entry.id: model_pb2.Instance.FromString(entry.encoded) for entry in found}


def code_of(outcome: Outcome) -> ErrorCode | None:
    return None if outcome.error is None else outcome.error.code


# --- registering ---------------------------------------------------------------------------


def test_a_registration_is_stored_with_what_the_node_sets(shard: Shard) -> None:
    """The node sets revision, time, health and admin state; other fields are the client's."""
    shard.apply(epoch_started())
    lie = {"revision": 99, "unhealthy": 1, "out_of_service": 1, "registered_at_ms": 7}
    shard.apply(registered("s", "a", time_ms=1234, metadata={"lane": "gray"}, **lie))
    found = instances(shard)["a"]
    assert found.revision == 2
    assert found.registered_at_ms == 1234
    assert not found.unhealthy
    assert not found.out_of_service
    assert dict(found.metadata) == {"lane": "gray"}
    assert shard.state.services[ORDERS].available == 1


def test_registering_again_replaces(shard: Shard) -> None:
    """Registering an id again replaces the instance's fields."""
    shard.apply(registered("s", "a", weight=1.0), registered("s", "a", weight=2.0))
    assert shard.state.instances == 1
    assert instances(shard)["a"].weight == 2.0
    assert len(shard.state.owned[session_of("s")]) == 1


def test_another_session_takes_over(shard: Shard) -> None:
    """The last session to register an id owns it, and the first owner's end has no effect."""
    shard.apply(registered("old", "a"), registered("new", "a"))
    assert session_of("old") not in shard.state.owned
    shard.apply(ended("old"))
    assert list(instances(shard)) == ["a"]
    shard.apply(ended("new"))
    assert instances(shard) == {}


def test_the_last_registration_decides_persistence(shard: Shard) -> None:
    """A persistent instance re-registered as ephemeral is removed when its session ends."""
    shard.apply(registered("s", "a", persistent=True), registered("s", "a"), ended("s"))
    assert instances(shard) == {}


# --- the end of sessions -------------------------------------------------------------------


def test_the_end_of_a_session_removes_what_it_owned(shard: Shard) -> None:
    """Ending a session removes its ephemeral instances from all services, and no others."""
    shard.apply(
        registered("s", "a"),
        registered("s", "b", key=BILLING),
        registered("t", "c"),
    )
    assert shard.apply(ended("s")).removed
    assert list(instances(shard)) == ["c"]
    assert instances(shard, BILLING) == {}
    assert shard.state.instances == 1


def test_persistent_instances_become_unhealthy(shard: Shard) -> None:
    """A persistent instance outlives its session, unhealthy and owned by nobody."""
    shard.apply(registered("s", "a", persistent=True), ended("s"))
    assert instances(shard)["a"].unhealthy
    assert shard.state.services[ORDERS].available == 0
    assert shard.state.owned == {}
    shard.apply(registered("s", "a", persistent=True))
    assert not instances(shard)["a"].unhealthy


def test_any_session_may_change_an_ownerless_instance(shard: Shard) -> None:
    """Any session may update or deregister an instance that has no owner."""
    shard.apply(registered("s", "a", persistent=True), ended("s"))
    assert code_of(shard.apply(updated("t", "a", weight=5.0))) is None
    assert shard.apply(deregistered("t", "a")).removed


def test_the_end_of_an_unknown_session_changes_nothing(shard: Shard) -> None:
    """Ending an unknown session uses a revision but changes no instance."""
    shard.apply(registered("s", "a"))
    assert not shard.apply(ended("t")).removed
    assert shard.revision == 2
    assert list(instances(shard)) == ["a"]


# --- rejections ----------------------------------------------------------------------------


@pytest.mark.parametrize("build", [deregistered, updated])
def test_only_the_owner_may_change(shard: Shard, build: Build) -> None:
    """A change by another session is rejected unless it sets `any_owner`."""
    shard.apply(registered("s", "a"))
    before = instances(shard)
    assert code_of(shard.apply(build("t", "a"))) == ErrorCode.NOT_OWNER
    assert instances(shard) == before
    assert shard.revision == 2
    assert code_of(shard.apply(build("t", "a", any_owner=True))) is None


@pytest.mark.parametrize("build", [deregistered, updated])
def test_a_change_requires_a_matching_revision(shard: Shard, build: Build) -> None:
    """With `if_revision`, a change succeeds only if the instance is at that revision."""
    shard.apply(registered("s", "a"), registered("s", "b"))
    refused = shard.apply(build("s", "a", if_revision=2))
    assert code_of(refused) == ErrorCode.REVISION_CONFLICT
    assert refused.error is not None
    assert refused.error.fields["revision"] == "1"
    assert code_of(shard.apply(build("s", "a", if_revision=1))) is None


@pytest.mark.parametrize(
    ("condition", "there", "holds"),
    [
        ({"none": True}, 0, True),
        ({"none": True}, 1, False),
        ({"any": True}, 0, False),
        ({"any": True}, 1, True),
        ({"revision": 1}, 0, False),
        ({"revision": 1}, 1, True),
        ({"revision": 1}, 2, False),
    ],
)
def test_a_registration_with_a_condition(
    condition: dict[str, Any], there: int, holds: bool, shard: Shard
) -> None:
    """A registration's condition is evaluated against the state when the entry is applied."""
    for _ in range(there):
        shard.apply(registered("s", "a", port=1))
    record = registered("s", "a", port=2)
    record.registered.condition.CopyFrom(native_pb2.Condition(**condition))
    outcome = shard.apply(record)
    assert code_of(outcome) is (None if holds else ErrorCode.REVISION_CONFLICT)
    if holds:
        assert bool(outcome.before) is bool(there)
    else:
        assert outcome.error is not None
        assert outcome.error.fields["revision"] == str(there)
    ports = [
        model_pb2.Instance.FromString(instance.encoded).port for instance in shard.state.entries()
    ]
    assert ports == ([2] if holds else [1] * bool(there))


def test_deregistering_what_is_not_there_is_no_error(shard: Shard) -> None:
    """A second deregistration succeeds and reports that nothing was removed."""
    shard.apply(registered("s", "a"))
    assert shard.apply(deregistered("s", "a")).removed
    again = shard.apply(deregistered("s", "a"))
    assert not again.removed
    assert again.error is None


def test_updating_a_missing_instance_fails(shard: Shard) -> None:
    """Updating a missing instance fails with `NOT_FOUND`."""
    assert code_of(shard.apply(updated("s", "a", weight=1.0))) == ErrorCode.NOT_FOUND


def test_entries_commit_in_order(shard: Shard) -> None:
    """Applying an entry after a gap fails an assertion."""
    with pytest.raises(AssertionError, match="commit in order"):
        shard.state.apply(1, 2, epoch_started())


def test_a_record_of_an_unknown_kind_is_not_skipped(shard: Shard) -> None:
    """A record of an unknown kind fails an assertion, since skipping it would diverge."""
    with pytest.raises(AssertionError, match="unknown kind"):
        shard.state.apply(1, 1, log_pb2.Record())


# --- updates -------------------------------------------------------------------------------


def test_an_update_changes_only_what_it_names(shard: Shard) -> None:
    """Absent fields stay; metadata is cleared, removed and set in this order."""
    shard.apply(registered("s", "a", metadata={"x": "1", "y": "2"}, zone="z"))
    shard.apply(updated("s", "a", weight=0.0))
    found = instances(shard)["a"]
    assert (found.weight, found.zone, found.revision) == (0.0, "z", 2)
    assert shard.state.services[ORDERS].available == 0
    change = native_pb2.InstanceChange(metadata_remove=["x", "y"], metadata_set={"y": "3"})
    shard.apply(updated("s", "a", change))
    assert dict(instances(shard)["a"].metadata) == {"y": "3"}
    change = native_pb2.InstanceChange(metadata_clear=True, metadata_set={"w": "4"})
    shard.apply(updated("s", "a", change))
    assert dict(instances(shard)["a"].metadata) == {"w": "4"}


def test_an_update_keeps_the_owner(shard: Shard) -> None:
    """An operator's change does not make the operator's session the owner."""
    shard.apply(registered("s", "a"), updated("operator", "a", any_owner=True, weight=1.0))
    shard.apply(ended("operator"))
    assert list(instances(shard)) == ["a"]
    shard.apply(ended("s"))
    assert instances(shard) == {}


def test_out_of_service_survives_a_new_registration(shard: Shard) -> None:
    """An instance stays out of service across registrations until an operator enables it."""
    shard.apply(registered("s", "a"))
    shard.apply(updated("operator", "a", any_owner=True, out_of_service=True))
    assert shard.state.services[ORDERS].available == 0
    shard.apply(ended("s"))
    shard.apply(registered("t", "a", out_of_service=0))
    assert instances(shard)["a"].out_of_service
    shard.apply(updated("operator", "a", any_owner=True, out_of_service=False))
    shard.apply(registered("t", "a"))
    assert not instances(shard)["a"].out_of_service
    assert shard.state.services[ORDERS].available == 1


def test_an_operators_removal_clears_out_of_service(shard: Shard) -> None:
    """An operator's removal clears out-of-service, but the owner's deregistration does not.

    A deployment drains and removes an instance, and the new process may reuse its id.
    """
    shard.apply(registered("s", "a"))
    shard.apply(updated("operator", "a", any_owner=True, out_of_service=True))
    shard.apply(deregistered("s", "a"))
    shard.apply(registered("t", "a"))
    assert instances(shard)["a"].out_of_service
    shard.apply(deregistered("operator", "a", any_owner=True))
    shard.apply(registered("u", "a"))
    assert not instances(shard)["a"].out_of_service


def test_too_much_metadata_by_updates(shard: Shard) -> None:
    """Updates cannot grow an instance beyond the limits for a registration."""
    shard.apply_version = APPLY_VERSION
    pairs = {f"k{n}": "v" for n in range(limits.METADATA_PAIRS_MAX)}
    shard.apply(registered("s", "a", metadata=pairs))
    one_more = native_pb2.InstanceChange(metadata_set={"more": "v"})
    assert code_of(shard.apply(updated("s", "a", one_more))) == ErrorCode.LIMIT_EXCEEDED
    long = native_pb2.InstanceChange(metadata_set={f"k{n}": "v" * 4000 for n in range(132)})
    assert code_of(shard.apply(updated("s", "a", long))) == ErrorCode.LIMIT_EXCEEDED
    assert dict(instances(shard)["a"].metadata) == pairs


def test_the_largest_instance_can_be_taken_out_of_service(shard: Shard) -> None:
    """Fields that the node adds do not count towards an instance's size limit."""
    shard.apply_version = APPLY_VERSION
    pairs = {f"k{n}": "v" * 4000 for n in range(130)}
    largest = registered("s", "a", metadata=pairs)
    missing = limits.INSTANCE_BYTES_MAX - largest.registered.instance.ByteSize()
    largest.registered.instance.zone = "z" * (missing - 3)
    assert largest.registered.instance.ByteSize() == limits.INSTANCE_BYTES_MAX
    shard.apply(largest)
    assert code_of(shard.apply(updated("o", "a", any_owner=True, out_of_service=True))) is None


# --- limits of a shard ---------------------------------------------------------------------


def test_the_last_operators_mark_can_be_set_twice(shard: Shard) -> None:
    """At the limit of overrides, existing ones can be set again but new ones are rejected."""
    names = [f"i{n}" for n in range(limits.ADMIN_STATES_PER_SERVICE_MAX)]
    shard.apply(*(registered("s", name) for name in names))
    shard.state.services[ORDERS].decisions.update(dict.fromkeys(names[:-1], OUT_OF_SERVICE))
    assert code_of(shard.apply(updated("s", names[-1], out_of_service=True))) is None
    assert code_of(shard.apply(updated("s", names[-1], out_of_service=True))) is None
    shard.apply(registered("s", "b"))
    refused = shard.apply(updated("s", "b", out_of_service=True))
    assert code_of(refused) == ErrorCode.LIMIT_EXCEEDED
    assert not instances(shard)["b"].out_of_service


def test_overrides_of_removed_instances_are_evicted(shard: Shard) -> None:
    """At the limit, a new override evicts the oldest one whose instance is gone."""
    shard.apply(registered("s", "a"), updated("s", "a", out_of_service=True))
    marks = shard.state.services[ORDERS].decisions
    gone = [f"gone{n}" for n in range(limits.ADMIN_STATES_PER_SERVICE_MAX - 1)]
    marks.update(dict.fromkeys(gone, OUT_OF_SERVICE))
    shard.apply(registered("s", "b"))
    assert code_of(shard.apply(updated("s", "b", out_of_service=True))) is None
    assert "gone0" not in marks
    assert all(name in marks for name in ("a", "gone1", "b"))


def test_a_session_at_its_limit_can_still_renew(shard: Shard) -> None:
    """A session at its instance limit can still re-register its existing instances."""
    # The owned set is filled by hand: a hundred thousand registrations take too long here.
    shard.apply(registered("s", "a"))
    owned = shard.state.owned[session_of("s")]
    entry = next(iter(owned))
    fillers = [object() for _ in range(limits.INSTANCES_PER_SESSION_MAX - 1)]
    owned.update(dict.fromkeys(fillers))  # type: ignore[arg-type]
    try:
        assert code_of(shard.apply(registered("s", "b"))) == ErrorCode.LIMIT_EXCEEDED
        assert code_of(shard.apply(registered("s", "a", weight=5.0))) is None
        assert entry not in owned
    finally:
        for filler in fillers:
            del owned[filler]  # type: ignore[arg-type]


# --- changes for subscribers ---------------------------------------------------------------


def test_changes_of_one_tick_are_one(shard: Shard) -> None:
    """`take_changes` returns one change per service, with each instance's latest state."""
    shard.apply(registered("s", "a"), registered("s", "x", key=BILLING))
    shard.state.take_changes()
    shard.apply(
        registered("s", "b"),
        registered("s", "a", weight=3.0),
        deregistered("s", "b"),
        registered("s", "c"),
    )
    (change,) = shard.state.take_changes()
    assert (change.since, change.revision, change.whole) == (1, 6, False)
    assert list(change.upserted) == ["a", "c"]
    assert list(change.removed) == ["b"]
    assert shard.state.take_changes() == []


def test_the_first_change_of_an_empty_service_is_whole(shard: Shard) -> None:
    """The first change of an empty service is marked as its full list."""
    shard.apply(registered("s", "a"), registered("s", "b"))
    (change,) = shard.state.take_changes()
    assert change.whole
    assert list(change.upserted) == ["a", "b"]


def test_changes_merge_like_one(shard: Shard) -> None:
    """Merging two changes gives their combined net effect."""
    shard.apply(registered("s", "a"))
    shard.state.take_changes()
    shard.apply(registered("s", "b"), deregistered("s", "a"))
    (first,) = shard.state.take_changes()
    shard.apply(registered("s", "a"), deregistered("s", "b"))
    (second,) = shard.state.take_changes()
    first.merge(second)
    assert (first.since, first.revision) == (1, 5)
    assert list(first.upserted) == ["a"]
    assert list(first.removed) == ["b"]


# --- catching up ---------------------------------------------------------------------------


def at(revision: int, epoch: int = 1) -> LogPosition:
    return LogPosition(epoch, revision)


def test_a_new_subscriber_gets_a_snapshot(shard: Shard) -> None:
    """A subscriber without a position gets a snapshot at the shard's current revision."""
    shard.apply(epoch_started(), registered("s", "a"), registered("s", "x", key=BILLING))
    missing = shard.state.catch_up(ORDERS, at(0, 0))
    assert (missing.kind, missing.revision) == ("snapshot", 3)
    assert len(missing.upserted) == 1


def test_an_up_to_date_subscriber_is_current(shard: Shard) -> None:
    """Entries for other services do not make a subscriber stale."""
    shard.apply(epoch_started(), registered("s", "a"), registered("s", "x", key=BILLING))
    missing = shard.state.catch_up(ORDERS, at(2))
    assert (missing.kind, missing.revision) == ("current", 3)


def test_a_lagging_subscriber_gets_a_delta(shard: Shard) -> None:
    """A delta contains only the changed instances, each once."""
    shard.apply(epoch_started(), *(registered("s", f"i{n}") for n in range(5)))
    shard.apply(registered("s", "i0", weight=1.0), registered("s", "i0", weight=2.0))
    shard.apply(deregistered("s", "i1"))
    missing = shard.state.catch_up(ORDERS, at(6))
    assert (missing.kind, missing.since, missing.revision) == ("delta", 6, 9)
    assert [model_pb2.Instance.FromString(document).weight for document in missing.upserted] == [
        2.0
    ]
    assert missing.removed == ["i1"]


def test_a_delta_of_all_instances_becomes_a_snapshot(shard: Shard) -> None:
    """If every instance changed, a snapshot is sent instead of a delta."""
    shard.apply(epoch_started(), registered("s", "a"), registered("s", "a", weight=1.0))
    assert shard.state.catch_up(ORDERS, at(2)).kind == "snapshot"


def test_a_service_that_is_gone_is_an_empty_snapshot(shard: Shard) -> None:
    """A service without instances yields an empty snapshot from any position."""
    shard.apply(epoch_started(), registered("s", "a"), deregistered("s", "a"))
    for known in (at(0, 0), at(2), at(3)):
        missing = shard.state.catch_up(ORDERS, known)
        assert (missing.kind, missing.upserted, missing.revision) == ("snapshot", [], 3)


def test_beyond_the_history_there_is_a_snapshot(shard: Shard) -> None:
    """A position before the retained history gets a snapshot; one at its start gets a delta."""
    kept = limits.HISTORY_CHANGES_PER_SHARD
    shard.apply(epoch_started(), *(registered("s", f"i{n}") for n in range(20)))
    # The next changes fill the history and evict revisions 1 to 21.
    shard.apply(*(registered("s", f"i{n % 10}") for n in range(kept)))
    assert shard.state.history_floor == 21
    assert shard.state.catch_up(ORDERS, at(20)).kind == "snapshot"
    assert shard.state.catch_up(ORDERS, at(21)).kind == "delta"


def test_a_service_is_forgotten_with_its_history(shard: Shard) -> None:
    """An empty service is dropped once its last change leaves the history."""
    shard.apply(registered("s", "a"), deregistered("s", "a"))
    assert ORDERS in shard.state.services
    shard.apply(
        *(registered("s", "b", key=BILLING) for _ in range(limits.HISTORY_CHANGES_PER_SHARD))
    )
    assert ORDERS not in shard.state.services


def test_an_operators_mark_keeps_a_service_known(shard: Shard) -> None:
    """An override on a removed instance outlives the service's history."""
    shard.apply(registered("s", "a"), updated("s", "a", out_of_service=True))
    shard.apply(deregistered("s", "a"))
    shard.apply(
        *(registered("s", "b", key=BILLING) for _ in range(limits.HISTORY_CHANGES_PER_SHARD))
    )
    shard.apply(registered("t", "a"))
    assert instances(shard)["a"].out_of_service


def test_one_end_larger_than_the_history(shard: Shard) -> None:
    """If a session's end overflows the history, earlier positions get a snapshot."""
    count = limits.HISTORY_CHANGES_PER_SHARD + 88
    shard.apply(epoch_started(), *(registered("s", f"i{n}") for n in range(count)))
    shard.apply(registered("t", "stays"))
    before = shard.revision
    shard.apply(ended("s"))
    assert list(instances(shard)) == ["stays"]
    assert shard.state.catch_up(ORDERS, at(before)).kind == "snapshot"
    assert shard.state.catch_up(ORDERS, at(before + 1)).kind == "current"


# --- epochs --------------------------------------------------------------------------------


def test_a_position_of_a_lost_branch_is_not_trusted(shard: Shard) -> None:
    """A position that is not on this log's history gets a snapshot."""
    shard.apply(epoch_started(), registered("s", "a"), registered("s", "b"))
    shard.epoch = 2
    shard.apply(epoch_started(), registered("s", "a"))
    assert shard.state.catch_up(ORDERS, at(3, 1)).kind == "delta"
    assert shard.state.catch_up(ORDERS, at(4, 1)).kind == "snapshot"
    assert shard.state.catch_up(ORDERS, at(5, 2)).kind == "current"
    assert shard.state.catch_up(ORDERS, at(6, 2)).kind == "snapshot"
    assert shard.state.catch_up(ORDERS, at(3, 2)).kind == "snapshot"
    assert shard.state.catch_up(ORDERS, at(3, 7)).kind == "snapshot"


def test_epochs_remembered_are_bounded(shard: Shard) -> None:
    """Only recent epoch starts are kept, and older positions get a snapshot."""
    shard.apply(epoch_started(), registered("s", "a"))
    for epoch in range(2, limits.EPOCH_STARTS_KEPT + 5):
        shard.epoch = epoch
        shard.apply(epoch_started())
    assert len(shard.state.epoch_starts) == limits.EPOCH_STARTS_KEPT
    assert shard.state.catch_up(ORDERS, at(2, 1)).kind == "snapshot"
    newest = LogPosition(shard.epoch, shard.revision)
    assert shard.state.catch_up(ORDERS, newest).kind == "current"
