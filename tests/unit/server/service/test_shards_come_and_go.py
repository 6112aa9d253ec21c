"""Subscribers, lists and sessions when shards leave a node and return."""

from __future__ import annotations

import gc

import pytest
from support.builders import BILLING, ORDERS, instance
from support.node_cores import Answer, Follower, Rig

from ssgovern.core.registry.entries import Service
from ssgovern.core.registry.sessions import ServerSession
from ssgovern.core.registry.snapshot import capture, encode_chunks, restore
from ssgovern.core.registry.state import ShardState
from ssgovern.core.registry.subscriptions import MaskedPattern, Target
from ssgovern.errors import ShardMovedError
from ssgovern.model import SHARDS, LogPosition, Pattern, ServiceKey, ShardId, shard_of
from ssgovern.server.components import make_part
from ssgovern.server.service import push
from ssgovern.server.service.placement import mask_of, mask_to_wire
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import log_pb2, native_pb2

ALL = Pattern("prod", "default", "")
SHARD = shard_of(*ORDERS)
OTHER = shard_of(*BILLING)


def register(rig: Rig, session: ServerSession, *ids: str, key: ServiceKey = ORDERS) -> None:
    """Register and commit."""
    request = native_pb2.RegisterRequest()
    for instance_id in ids:
        request.registrations.add(service=key_to_wire(key), instance=instance(instance_id))
    rig.register(session, request, Answer())
    rig.commit()


def deregister(
    rig: Rig, session: ServerSession, instance_id: str, *, key: ServiceKey = ORDERS
) -> None:
    """Deregister and commit."""
    request = native_pb2.DeregisterRequest(service=key_to_wire(key), instance_id=instance_id)
    rig.registry.deregister(session, request, Answer())
    rig.commit()


def followed(rig: Rig, target: Target = ORDERS) -> Follower:
    """Return a follower that is up to date."""
    follower = Follower(rig)
    follower.subscribe(target)
    follower.catch_up()
    return follower


def copied(state: ShardState) -> ShardState:
    """Return a copy of the state, made by a snapshot and restore."""
    copy = ShardState(state.shard, make_part)
    restore(copy, state.position, encode_chunks(capture(state)))
    return copy


def begin_epoch(rig: Rig, shard: ShardId) -> None:
    """Start and commit the shard's next epoch."""
    rig.begin_epoch(shard)
    rig.commit()


def leave(rig: Rig, shard: ShardId = SHARD) -> ShardState:
    """Remove a shard from the node and return its state."""
    state = rig.states[shard]
    rig.places.set(shard, "elsewhere")
    rig.registry.drop_shard(shard)
    return state


def come_back(rig: Rig, state: ShardState) -> None:
    """Return a shard to the node with the given state."""
    rig.places.set(state.shard, "primary")
    rig.registry.adopt_shard(state.shard, state)


def told(follower: Follower) -> list[str]:
    """Return a summary of the pushes received since the last call."""
    lines, follower.story = follower.story, []
    return lines


@pytest.mark.parametrize("target", [ORDERS, ALL, MaskedPattern(ALL, 1 << SHARD)])
def test_a_shard_that_leaves_empties_nobodys_list(
    rig: Rig, owner: ServerSession, target: Target
) -> None:
    """When a shard leaves, its subscribers receive nothing and keep their lists."""
    register(rig, owner, "a", "b")
    follower = followed(rig, target)
    told(follower)
    leave(rig)
    rig.tell()
    follower.catch_up()
    assert told(follower) == []
    assert sorted(follower.lists[ORDERS]) == ["a", "b"]
    assert len(rig.registry.directory) == 0


@pytest.mark.parametrize("target", [ORDERS, ALL, MaskedPattern(ALL, 1 << SHARD)])
def test_a_shard_that_returns_brings_its_followers_up_to_date(
    rig: Rig, owner: ServerSession, target: Target
) -> None:
    """When a shard returns, subscribers receive the missed changes and all later ones."""
    register(rig, owner, "a", "b")
    follower = followed(rig, target)
    state = leave(rig)
    away = copied(state)
    record = log_pb2.Record()
    record.session_ended.session_id = owner.id
    away.apply(state.position.epoch, state.position.revision + 1, record)
    come_back(rig, away)
    follower.catch_up()
    assert follower.lists[ORDERS] == {}
    begin_epoch(rig, SHARD)
    register(rig, owner, "c")
    rig.tell()
    assert follower.agrees(ORDERS)


def test_a_shard_that_returns_unchanged_costs_no_list(rig: Rig, owner: ServerSession) -> None:
    """When a shard returns unchanged, its subscribers receive only `current`."""
    register(rig, owner, "a")
    follower = followed(rig)
    told(follower)
    come_back(rig, copied(leave(rig)))
    follower.catch_up()
    assert [line.split()[0] for line in told(follower)] == ["current"]


def test_dropping_a_shard_scans_no_others(
    rig: Rig, owner: ServerSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Dropping a shard does not scan the cached snapshots of other shards."""
    keys = [ServiceKey("prod", "default", f"s{number}") for number in range(100)]
    for key in (ORDERS, *keys):
        register(rig, owner, "a", key=key)
    followed(rig, ALL)
    asked = 0

    def counted(*key: str) -> ShardId:
        nonlocal asked
        asked += 1
        return shard_of(*key)

    monkeypatch.setattr(push, "shard_of", counted)
    leave(rig)
    assert asked < len(keys) / 2


def test_a_shard_that_leaves_leaves_no_memory_behind(rig: Rig, owner: ServerSession) -> None:
    """A dropped shard's services are freed by reference counting, without the cycle collector."""

    def services() -> int:
        return sum(type(value) is Service for value in gc.get_objects())

    register(rig, owner, "a", "b")
    gc.collect()
    gc.disable()
    try:
        before = services()
        leave(rig)
        assert services() == before - 1
    finally:
        gc.enable()


def test_a_service_that_vanished_meanwhile(rig: Rig, owner: ServerSession) -> None:
    """A service that is absent from the returned shard is pushed as an empty list."""
    register(rig, owner, "a")
    follower = followed(rig, ALL)
    leave(rig)
    state = ShardState(SHARD, make_part)
    state.position = LogPosition(9, 100)
    state.epoch_starts = [LogPosition(9, 50)]
    come_back(rig, state)
    follower.catch_up()
    assert follower.lists[ORDERS] == {}


def test_nothing_is_pushed_before_the_shard_resumes(rig: Rig, owner: ServerSession) -> None:
    """Nothing is pushed from a shard that is still catching up."""
    register(rig, owner, "a")
    follower = followed(rig)
    never_told = Follower(rig)
    never_told.subscribe(ORDERS)
    leave(rig)
    never_told.catch_up()
    rig.registry.adopt_shard(SHARD, ShardState(SHARD, make_part))
    told(follower)
    begin_epoch(rig, SHARD)
    rig.places.set(SHARD, "primary")
    register(rig, owner, "b", "c")
    rig.tell()
    for subscriber in (follower, never_told):
        subscriber.catch_up()
        assert told(subscriber) == []
    rig.registry.resume_shard(SHARD)
    for subscriber in (follower, never_told):
        subscriber.catch_up()
        assert subscriber.agrees(ORDERS)


def test_a_replaced_state_updates_subscribers(rig: Rig, owner: ServerSession) -> None:
    """Installing a snapshot over a lagging state brings subscribers up to date."""
    register(rig, owner, "a")
    behind = copied(rig.states[SHARD])
    follower = followed(rig)
    register(rig, owner, "b")
    newer = copied(rig.states[SHARD])
    # As if the snapshot had come to a replica that knew of "a" only.
    rig.push.offer([])
    rig.push._pending.clear()
    rig.registry._states[SHARD] = behind
    rig.places.set(SHARD, "replica")
    rig.registry.adopt_shard(SHARD, newer)
    follower.catch_up()
    assert follower.agrees(ORDERS)
    assert len(rig.registry.directory) == 1


@pytest.mark.parametrize("later", [False, True])
def test_pending_pushes_survive_a_replaced_state(
    rig: Rig, owner: ServerSession, later: bool
) -> None:
    """A change that is queued or partly pushed still arrives after the state is replaced."""
    register(rig, owner, "a", "z")
    followers = [followed(rig) for _ in range(3)]
    for follower in followers:
        follower.may_repeat = True
    register(rig, owner, "b")
    telling = rig.push.next_change()
    assert telling is not None
    change, frames, audience = telling
    rig.push.deliver(audience[0], change, frames)
    if later:
        deregister(rig, owner, "a")
    rig.registry.adopt_shard(SHARD, copied(rig.states[SHARD]))
    for subscriber in audience[1:]:
        rig.push.deliver(subscriber, change, frames)
    rig.tell()
    for follower in followers:
        follower.catch_up()
        assert follower.agrees(ORDERS), follower.story


def test_an_unqueued_change_survives_a_replaced_state(rig: Rig, owner: ServerSession) -> None:
    """A change applied just before the state was replaced still reaches subscribers."""
    register(rig, owner, "a")
    follower = followed(rig)
    state = rig.states[SHARD]
    record = log_pb2.Record()
    record.session_ended.session_id = owner.id
    state.apply(1, state.position.revision + 1, record)
    rig.registry.adopt_shard(SHARD, copied(state))
    follower.catch_up()
    assert follower.lists[ORDERS] == {}
    assert len(rig.registry.directory) == 0
    begin_epoch(rig, SHARD)


def test_a_diverged_subscriber_gets_a_snapshot(rig: Rig, owner: ServerSession) -> None:
    """A subscriber that saw entries which the returned log lacks gets a snapshot."""
    register(rig, owner, "a")
    other_branch = copied(rig.states[SHARD])
    register(rig, owner, "b")
    follower = followed(rig)
    leave(rig)
    other_branch.position = LogPosition(2, other_branch.position.revision + 5)
    other_branch.epoch_starts.append(LogPosition(2, other_branch.position.revision - 4))
    come_back(rig, other_branch)
    told(follower)
    follower.catch_up()
    assert [line.split()[0] for line in told(follower)] == ["snapshot"]
    assert sorted(follower.lists[ORDERS]) == ["a"]


def test_a_shard_diverges_during_a_push(rig: Rig, owner: ServerSession) -> None:
    """A partly pushed change that the returned log lacks is undone for every subscriber."""
    register(rig, owner, "a", "z")
    other_branch = copied(rig.states[SHARD])
    followers = [followed(rig) for _ in range(3)]
    register(rig, owner, "b")
    telling = rig.push.next_change()
    assert telling is not None
    change, frames, audience = telling
    rig.push.deliver(audience[0], change, frames)
    leave(rig)
    rig.push.deliver(audience[1], change, frames)
    come_back(rig, other_branch)
    rig.push.deliver(audience[2], change, frames)
    for _ in range(3):
        begin_epoch(rig, SHARD)
    register(rig, owner, "c")
    for follower in followers:
        follower.catch_up()
        assert follower.agrees(ORDERS), follower.story


def test_a_list_that_was_encoded_before_an_epoch_began(rig: Rig, owner: ServerSession) -> None:
    """A subscriber that saw lost entries gets a list of the new epoch, not a cached older one."""
    register(rig, owner, "a")
    followed(rig)
    follower = Follower(rig)
    here = rig.states[SHARD].position
    # Pushed by the previous primary, which had entries that it never replicated.
    follower.positions[ORDERS] = LogPosition(here.epoch, here.revision + 5)
    follower.lists[ORDERS] = {"a": here.revision, "lost": here.revision + 5}
    begin_epoch(rig, SHARD)
    follower.resume(ORDERS)
    follower.catch_up()
    assert follower.agrees(ORDERS)


def test_unsubscribing_from_a_shard_that_is_away(rig: Rig, owner: ServerSession) -> None:
    """A client can unsubscribe while the shard is away, and gets nothing when it returns."""
    register(rig, owner, "a")
    follower = followed(rig)
    state = leave(rig)
    rig.push.unsubscribe(follower, ORDERS)
    told(follower)
    come_back(rig, copied(state))
    follower.catch_up()
    assert told(follower) == []
    assert rig.push.subscriptions.count == 0


def test_a_slow_follower_of_a_shard_that_leaves(rig: Rig, owner: ServerSession) -> None:
    """A lagging subscriber gets nothing while the shard is away, and catches up afterwards."""
    register(rig, owner, "a", "z")
    follower = followed(rig)
    follower.takes = False
    register(rig, owner, "b")
    rig.tell()
    state = leave(rig)
    follower.takes = True
    told(follower)
    follower.catch_up()
    assert told(follower) == []
    come_back(rig, copied(state))
    follower.catch_up()
    assert follower.agrees(ORDERS)


def test_a_follower_that_is_slow_all_the_while(rig: Rig, owner: ServerSession) -> None:
    """A subscriber that is stalled throughout a shard's absence still catches up."""
    register(rig, owner, "a", "z")
    follower = followed(rig)
    follower.takes = False
    register(rig, owner, "b")
    rig.tell()
    come_back(rig, copied(leave(rig)))
    follower.takes = True
    follower.catch_up()
    assert follower.agrees(ORDERS)


def test_an_epoch_that_begins_costs_followers_no_list(rig: Rig, owner: ServerSession) -> None:
    """A position pushed during an epoch change can be resumed without a snapshot."""
    register(rig, owner, *(f"i{n}" for n in range(5)))
    follower = followed(rig)
    register(rig, owner, "i1")
    begin_epoch(rig, SHARD)
    rig.tell()
    assert follower.positions[ORDERS].epoch == 1
    rig.push.forget(follower, [ORDERS])
    follower.resume(ORDERS)
    told(follower)
    follower.catch_up()
    assert [line.split()[0] for line in told(follower)] == ["current"]


def test_a_list_of_some_shards(rig: Rig, owner: ServerSession) -> None:
    """A list with a mask has the services of these shards and no others."""
    register(rig, owner, "a")
    register(rig, owner, "x", key=BILLING)
    for shards, names in (
        ([SHARD], ["orders"]),
        ([OTHER], ["billing"]),
        ([SHARD, OTHER], ["billing", "orders"]),
        ([], ["billing", "orders"]),
    ):
        mask = mask_to_wire(mask_of(shards)) if shards else b""
        request = native_pb2.ListServicesRequest(namespace="prod", shards=mask)
        page = rig.registry.list_services(request, None)
        assert [service.service.service for service in page.services] == names


# --- subscriptions ------------------------------------------------------------------------


@pytest.mark.parametrize("target", [ORDERS, ALL, MaskedPattern(ALL, 1 << OTHER | 1 << SHARD)])
def test_subscribing_to_an_absent_shard_fails(rig: Rig, target: Target) -> None:
    """A subscription is refused if a shard it covers is not held, and leaves nothing behind."""
    leave(rig)
    follower = Follower(rig)
    with pytest.raises(ShardMovedError) as refused:
        follower.subscribe(target)
    assert refused.value.fields["shard"] == str(SHARD)
    assert follower.behind == {}
    assert rig.push.subscriptions.count == 0


def test_a_mask_narrows_a_pattern(rig: Rig, owner: ServerSession) -> None:
    """A masked pattern receives only its own shards and does not need the others."""
    leave(rig, ShardId((SHARD + 1) % SHARDS))
    register(rig, owner, "a")
    register(rig, owner, "x", key=BILLING)
    follower = followed(rig, MaskedPattern(ALL, 1 << SHARD))
    register(rig, owner, "b")
    register(rig, owner, "y", key=BILLING)
    rig.tell()
    assert list(follower.lists) == [ORDERS]
    assert follower.agrees(ORDERS)


def test_masks_of_one_subscriber_overlap(rig: Rig, owner: ServerSession) -> None:
    """Overlapping masks cover a service once, until the last of them is unsubscribed."""
    both, one = MaskedPattern(ALL, 1 << SHARD | 1 << OTHER), MaskedPattern(ALL, 1 << SHARD)
    follower = Follower(rig)
    follower.subscribe(both)
    follower.subscribe(one)
    register(rig, owner, "a")
    register(rig, owner, "x", key=BILLING)
    assert rig.push.subscriptions.audience(ORDERS) == [follower]
    rig.push.unsubscribe(follower, both)
    assert rig.push.subscriptions.audience(BILLING) == []
    assert not rig.push.subscriptions.has_audience(BILLING)
    assert rig.push.subscriptions.audience(ORDERS) == [follower]
    rig.push.unsubscribe(follower, one)
    assert rig.push.subscriptions.audience(ORDERS) == []
