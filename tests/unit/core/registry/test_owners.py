"""Instances with several owners, and operator overrides."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from support.builders import ORDERS, Shard, deregistered, ended, registered, session_of, updated

from ssgovern import limits
from ssgovern.core.registry.snapshot import capture, digest_chunks, encode_chunks, restore
from ssgovern.core.registry.state import ShardState
from ssgovern.errors import ErrorCode
from ssgovern.server.components import make_part
from ssgovern.wire.pb import log_pb2, model_pb2, native_pb2
from ssgovern.wire.records import APPLY_VERSION

DAY_MS = 24 * 3_600_000


@pytest.fixture
def shard() -> Iterator[Shard]:
    """A shard with the latest apply version; teardown also checks a snapshot round trip."""
    shard = Shard(APPLY_VERSION)
    yield shard
    shard.state.validate()
    copy = ShardState(shard.state.shard, make_part)
    restore(copy, shard.state.position, encode_chunks(capture(shard.state)))
    copy.validate()
    assert digest_chunks(copy) == digest_chunks(shard.state)


def told(shard: Shard, instance_id: str = "a") -> model_pb2.Instance | None:
    """Return an instance as subscribers see it."""
    entry = shard.state.services[ORDERS].instances.get(instance_id)
    return None if entry is None else model_pb2.Instance.FromString(entry.encoded)


def changes(shard: Shard) -> list[str]:
    """Return the ids of the instances upserted since the last call."""
    return [name for change in shard.state.take_changes() for name in change.upserted]


# --- several owners ------------------------------------------------------------------------


def test_an_instance_stays_as_long_as_one_owner_lives(shard: Shard) -> None:
    """An instance with several owners remains until the last owner is gone."""
    shard.apply(registered("w1", "a"), registered("w2", "a"), registered("w3", "a"))
    assert changes(shard) == ["a"]
    shard.apply(ended("w3"), deregistered("w1", "a"))
    assert changes(shard) == []
    assert told(shard) is not None
    assert list(shard.state.owned) == [session_of("w2")]
    shard.apply(ended("w2"))
    assert told(shard) is None


def test_the_newest_owner_that_is_up_defines_the_instance(shard: Shard) -> None:
    """Subscribers see the registration of the newest live owner whose status is up."""
    shard.apply(registered("old", "a", version="1"))
    shard.apply(registered("new", "a", version="2", status=model_pb2.STATUS_STARTING))
    assert told(shard).version == "1"
    shard.apply(updated("new", "a", status=model_pb2.STATUS_UP))
    assert told(shard).version == "2"
    shard.apply(ended("new"))
    assert told(shard).version == "1"


def test_repeating_a_registration_changes_nothing(shard: Shard) -> None:
    """A repeated registration keeps the revision and notifies no subscriber."""
    shard.apply(registered("s", "a", time_ms=1))
    changes(shard)
    outcome = shard.apply(registered("s", "a", time_ms=2))
    assert outcome.instance_revision == 1
    assert changes(shard) == []
    assert told(shard).revision == 1


def test_repeated_registrations_do_not_flap(shard: Shard) -> None:
    """Owners that repeat differing registrations do not make the instance flap."""
    shard.apply(registered("old", "a", version="1"), registered("new", "a", version="2"))
    changes(shard)
    for _ in range(2):
        shard.apply(registered("old", "a", version="1"), registered("new", "a", version="2"))
    assert changes(shard) == []
    assert told(shard).version == "2"
    shard.apply(registered("old", "a", version="3"))
    assert told(shard).version == "3"


def test_another_address_replaces_all_owners(shard: Shard) -> None:
    """Registering the same id at another address replaces all previous owners."""
    shard.apply(registered("w1", "a", port=1), registered("w2", "a", port=1))
    shard.apply(registered("s", "a", port=2))
    assert list(shard.state.owned) == [session_of("s")]
    assert told(shard).port == 2


def test_a_returning_owner_has_the_lowest_priority(shard: Shard) -> None:
    """An owner that re-registers after an outage does not override the current owners."""
    back = registered("old", "a", version="1")
    back.registered.condition.CopyFrom(native_pb2.Condition(none=True, or_joins=True))
    shard.apply(registered("new", "a", version="2"))
    assert shard.apply(back).error is None
    assert told(shard).version == "2"
    shard.apply(ended("new"))
    assert told(shard).version == "1"
    elsewhere = log_pb2.Record()
    elsewhere.CopyFrom(back)
    elsewhere.registered.instance.port = 9
    refused = shard.apply(elsewhere).error
    assert refused is not None
    assert refused.code == ErrorCode.REVISION_CONFLICT


def test_an_owner_that_drains_takes_out_only_itself(shard: Shard) -> None:
    """One owner's draining leaves the instance available while another owner is up."""
    shard.apply(registered("w1", "a"), registered("w2", "a"))
    changes(shard)
    outcome = shard.apply(updated("w2", "a", status=model_pb2.STATUS_STOPPING))
    own = model_pb2.Instance.FromString(outcome.encoded)
    assert own.status == model_pb2.STATUS_STOPPING
    assert changes(shard) == []
    assert shard.state.services[ORDERS].available == 1
    # The owner can deregister with the revision from its own reply.
    assert shard.apply(deregistered("w2", "a", if_revision=own.revision)).removed
    shard.apply(updated("w1", "a", status=model_pb2.STATUS_STOPPING))
    assert shard.state.services[ORDERS].available == 0


def test_an_operator_removes_it_for_all_owners(shard: Shard) -> None:
    """An operator's removal applies to all owners and lists them for notification."""
    shard.apply(registered("w1", "a"), registered("w2", "a"))
    outcome = shard.apply(deregistered("operator", "a", any_owner=True))
    assert outcome.owners == (session_of("w1"), session_of("w2"))
    assert told(shard) is None


def test_a_foreign_session_is_no_owner(shard: Shard) -> None:
    """A session cannot deregister an instance that it does not own."""
    shard.apply(registered("w1", "a"), registered("w2", "a"))
    refused = shard.apply(deregistered("other", "a")).error
    assert refused is not None
    assert refused.code == ErrorCode.NOT_OWNER


def test_a_persistent_instance_is_lost_with_its_last_owner(shard: Shard) -> None:
    """A persistent instance is unhealthy from its last owner's end to the next registration."""
    shard.apply(registered("w1", "a", persistent=True), registered("w2", "a", persistent=True))
    shard.apply(ended("w2"))
    assert not told(shard).unhealthy
    end = ended("w1")
    end.time_ms = 5000
    shard.apply(end)
    assert told(shard).unhealthy
    assert told(shard).unhealthy_since_ms == 5000
    shard.apply(registered("w3", "a", persistent=True))
    assert not told(shard).unhealthy
    assert not told(shard).unhealthy_since_ms
    assert not shard.state.services[ORDERS].owners


def test_an_instance_that_was_declared_outlives_the_process_that_joined(shard: Shard) -> None:
    """A declared instance reverts to its declaration when the process that joined it ends."""
    shard.apply(registered("", "a", persistent=True, version="declared"))
    shard.apply(registered("s", "a", version="running"))
    assert told(shard).version == "running"
    shard.apply(ended("s"))
    assert told(shard).version == "declared"


def test_the_oldest_of_too_many_owners_leaves(shard: Shard) -> None:
    """At the limit of owners per instance, a new owner evicts the oldest."""
    most = limits.OWNERS_PER_INSTANCE_MAX
    shard.apply(*(registered(f"s{n}", "a") for n in range(most + 1)))
    assert len(shard.state.services[ORDERS].owners["a"]) == most
    assert session_of("s0") not in shard.state.owned
    back = registered("s0", "a")
    back.registered.condition.CopyFrom(native_pb2.Condition(none=True, or_joins=True))
    shard.apply(back)
    assert len(shard.state.services[ORDERS].owners["a"]) == most


def test_of_two_changes_at_one_revision_an_owner_makes_one(shard: Shard) -> None:
    """An owner's second update at the same revision conflicts, even if it is not the newest."""
    shard.apply(registered("w1", "a"), registered("w2", "a"))
    revision = told(shard).revision
    assert shard.apply(updated("w1", "a", if_revision=revision, weight=1.0)).error is None
    refused = shard.apply(updated("w1", "a", if_revision=revision, weight=2.0)).error
    assert refused is not None
    assert refused.code == ErrorCode.REVISION_CONFLICT


# --- operator overrides --------------------------------------------------------------------


def test_overrides_survive_a_new_registration(shard: Shard) -> None:
    """Overrides of weight, metadata and out-of-service apply to later registrations."""
    shard.apply(registered("s", "a", weight=10.0, metadata={"lane": "blue", "x": "1"}))
    change = native_pb2.InstanceChange(
        weight=1.0, out_of_service=True, metadata_set={"lane": "gray"}, metadata_remove=["x"]
    )
    shard.apply(updated("operator", "a", change, any_owner=True))
    shard.apply(ended("s"))
    shard.apply(registered("t", "a", weight=20.0, metadata={"lane": "red", "x": "2", "y": "3"}))
    found = told(shard)
    assert (found.weight, found.out_of_service) == (1.0, True)
    assert dict(found.metadata) == {"lane": "gray", "y": "3"}
    assert found.own.weight == 20.0
    assert dict(found.own.metadata.pairs) == {"lane": "red", "x": "2", "y": "3"}


def test_an_override_can_be_reset(shard: Shard) -> None:
    """A reset restores the owner's values but leaves out-of-service unchanged."""
    shard.apply(registered("s", "a", weight=10.0, metadata={"lane": "blue"}))
    change = native_pb2.InstanceChange(weight=1.0, metadata_clear=True, out_of_service=True)
    shard.apply(updated("operator", "a", change, any_owner=True))
    assert dict(told(shard).metadata) == {}
    shard.apply(updated("operator", "a", any_owner=True, reset=True))
    found = told(shard)
    assert (found.weight, dict(found.metadata)) == (10.0, {"lane": "blue"})
    assert found.out_of_service
    assert not found.HasField("own")
    shard.apply(updated("operator", "a", any_owner=True, out_of_service=False))
    assert not shard.state.services[ORDERS].decisions


def test_an_owners_update_stays_below_the_override(shard: Shard) -> None:
    """An owner's weight change takes effect only after the operator's override is reset."""
    shard.apply(registered("s", "a", weight=10.0))
    shard.apply(updated("operator", "a", any_owner=True, weight=1.0))
    shard.apply(updated("s", "a", weight=30.0))
    assert told(shard).weight == 1.0
    shard.apply(updated("operator", "a", any_owner=True, reset=True))
    assert told(shard).weight == 30.0


def test_an_owner_that_expired_decides_nothing(shard: Shard) -> None:
    """An expired owner's update is no override, so its next registration replaces it."""
    shard.apply(registered("s", "a", persistent=True, weight=10.0), ended("s"))
    shard.apply(updated("s", "a", weight=99.0))
    assert told(shard).weight == 99.0
    shard.apply(registered("s", "a", persistent=True, weight=20.0))
    assert told(shard).weight == 20.0


def test_an_ownerless_instance_is_updated_directly(shard: Shard) -> None:
    """An update to an ownerless instance is no override, so the next declaration replaces it."""
    shard.apply(registered("", "a", persistent=True, weight=10.0))
    shard.apply(updated("operator", "a", any_owner=True, weight=1.0))
    assert told(shard).weight == 1.0
    shard.apply(registered("", "a", persistent=True, weight=10.0))
    assert told(shard).weight == 10.0


def test_a_decision_holds_for_a_process_behind_a_declaration(shard: Shard) -> None:
    """An override on a declared instance with a live owner survives that owner's restart."""
    shard.apply(registered("s", "a"), registered("", "a", persistent=True))
    shard.apply(updated("operator", "a", any_owner=True, weight=1.0))
    shard.apply(ended("s"), registered("t", "a"))
    assert told(shard).weight == 1.0


@pytest.mark.parametrize(("days", "holds"), [(6, True), (8, False)])
def test_a_decision_lapses_long_after_the_last_owner(shard: Shard, days: int, holds: bool) -> None:
    """An override expires about a week after the last owner is gone."""
    shard.apply(registered("s", "a", weight=10.0))
    shard.apply(updated("operator", "a", any_owner=True, weight=1.0, out_of_service=True))
    end = ended("s")
    end.time_ms = DAY_MS
    shard.apply(end, registered("t", "a", weight=10.0, time_ms=(1 + days) * DAY_MS))
    assert told(shard).weight == (1.0 if holds else 10.0)
    assert told(shard).out_of_service is holds


def test_decisions_keep_to_the_limits_of_an_instance(shard: Shard) -> None:
    """An override is subject to the same metadata limits as a registration."""
    pairs = {f"k{n}": "v" for n in range(limits.METADATA_PAIRS_MAX)}
    shard.apply(registered("s", "a", metadata=pairs))
    for change in (
        native_pb2.InstanceChange(metadata_set={"more": "v"}),
        native_pb2.InstanceChange(metadata_set={f"k{n}": "v" * 4000 for n in range(132)}),
    ):
        refused = shard.apply(updated("operator", "a", change, any_owner=True)).error
        assert refused is not None
        assert refused.code == ErrorCode.LIMIT_EXCEEDED
    assert dict(told(shard).metadata) == pairs
