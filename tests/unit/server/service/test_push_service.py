"""The pushes that fast and slow subscribers receive."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from support.builders import BILLING, ORDERS, instance
from support.node_cores import Answer, Follower, Rig

from ssgovern import limits
from ssgovern.core.registry.sessions import ServerSession
from ssgovern.core.registry.topics import Topic
from ssgovern.errors import LimitExceededError, OverloadedError
from ssgovern.model import LogPosition, Pattern, ServiceKey, shard_of
from ssgovern.server.service.push import SnapshotCache
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import log_pb2, native_pb2

ALL = Pattern("prod", "default", "")


def register(
    rig: Rig,
    session: ServerSession,
    *ids: str,
    key: ServiceKey = ORDERS,
    pad: int = 0,
    weight: float = 100.0,
) -> None:
    """Register and commit."""
    for instance_id in ids:
        request = native_pb2.RegisterRequest()
        request.registrations.add(
            service=key_to_wire(key),
            instance=instance(instance_id, weight=weight, metadata={"pad": "x" * pad}),
        )
        rig.register(session, request, Answer())
    rig.commit()


def deregister(rig: Rig, session: ServerSession, *ids: str, key: ServiceKey = ORDERS) -> None:
    """Deregister and commit."""
    for instance_id in ids:
        request = native_pb2.DeregisterRequest(service=key_to_wire(key), instance_id=instance_id)
        rig.registry.deregister(session, request, Answer())
    rig.commit()


def kinds(follower: Follower) -> list[str]:
    return [line.split()[0] for line in follower.story]


def test_first_a_snapshot_then_deltas(rig: Rig, owner: ServerSession) -> None:
    """A subscriber gets the list once, and then only what changes."""
    register(rig, owner, "a")
    follower = Follower(rig)
    follower.subscribe(ORDERS)
    follower.catch_up()
    register(rig, owner, "b", "c")
    rig.tell()
    deregister(rig, owner, "a")
    rig.tell()
    assert kinds(follower) == ["snapshot", "delta", "delta"]
    assert follower.agrees(ORDERS)


def test_a_service_that_is_not_there_yet(rig: Rig, owner: ServerSession) -> None:
    """An unknown service is pushed as an empty list, and its first instance as a snapshot."""
    follower = Follower(rig)
    follower.subscribe(ORDERS)
    follower.catch_up()
    assert follower.lists[ORDERS] == {}
    register(rig, owner, "a")
    rig.tell()
    assert kinds(follower) == ["snapshot", "snapshot"]
    assert follower.agrees(ORDERS)


def test_changes_while_subscribing_are_sent_once(rig: Rig, owner: ServerSession) -> None:
    """A change included in the first snapshot is not pushed again."""
    register(rig, owner, "a")
    follower = Follower(rig)
    follower.subscribe(ORDERS)
    register(rig, owner, "b")
    rig.tell()
    follower.catch_up()
    rig.tell()
    assert kinds(follower) == ["snapshot"]
    assert follower.agrees(ORDERS)


def test_a_slow_subscriber_gets_one_delta_for_many(rig: Rig, owner: ServerSession) -> None:
    """Changes that a slow subscriber missed are merged into one delta, not queued."""
    register(rig, owner, *(f"i{n}" for n in range(10)))
    slow, fast = Follower(rig), Follower(rig)
    for follower in (slow, fast):
        follower.subscribe(ORDERS)
        follower.catch_up()
    slow.takes = False
    for n in range(20):
        register(rig, owner, f"i{n % 3}", weight=n)
        rig.tell()
    assert len(slow.behind) == 1
    slow.takes = True
    slow.catch_up()
    assert kinds(slow) == ["snapshot", "delta"]
    assert kinds(fast) == ["snapshot"] + ["delta"] * 20
    assert slow.agrees(ORDERS)
    assert fast.agrees(ORDERS)


def test_resuming_from_a_revision(rig: Rig, owner: ServerSession) -> None:
    """A resuming subscriber gets a delta, or `current` if it missed nothing."""
    register(rig, owner, *(f"i{n}" for n in range(10)))
    follower = Follower(rig)
    follower.subscribe(ORDERS)
    follower.catch_up()
    rig.push.forget(follower, [ORDERS])
    follower.resume(ORDERS)
    follower.catch_up()
    rig.push.forget(follower, [ORDERS])
    register(rig, owner, "i3")
    deregister(rig, owner, "i4")
    follower.resume(ORDERS)
    follower.catch_up()
    assert kinds(follower) == ["snapshot", "current", "delta"]
    assert follower.agrees(ORDERS)


def test_resuming_on_a_restarted_node(rig: Rig, owner: ServerSession) -> None:
    """A new epoch alone does not force a resuming subscriber to reload its list."""
    register(rig, owner, *(f"i{n}" for n in range(10)))
    follower = Follower(rig)
    follower.subscribe(ORDERS)
    follower.catch_up()
    rig.push.forget(follower, [ORDERS])
    rig.restart()
    follower.resume(ORDERS)
    follower.catch_up()
    register(rig, owner, "new")
    rig.tell()
    assert kinds(follower) == ["snapshot", "current", "delta"]
    assert follower.agrees(ORDERS)


def test_a_change_from_before_all_epochs_that_are_remembered(
    rig: Rig, owner: ServerSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A change pushed after its epoch start was evicted still arrives as a delta."""
    monkeypatch.setattr(limits, "EPOCH_STARTS_KEPT", 1)
    register(rig, owner, "a")
    follower = Follower(rig)
    follower.subscribe(ORDERS)
    follower.catch_up()
    register(rig, owner, "b")
    rig.restart()
    rig.tell()
    register(rig, owner, "c")
    rig.tell()
    assert kinds(follower) == ["snapshot", "delta", "delta"]
    assert follower.agrees(ORDERS)


def test_a_pattern_covers_what_comes_later(rig: Rig, owner: ServerSession) -> None:
    """A prefix subscription covers both existing and future services."""
    register(rig, owner, "a")
    follower = Follower(rig)
    follower.subscribe(Pattern("prod", "default", "ord"))
    follower.catch_up()
    register(rig, owner, "b", key=ServiceKey("prod", "default", "ordinary"))
    register(rig, owner, "c", key=BILLING)
    rig.tell()
    assert sorted(key.service for key in follower.lists) == ["orders", "ordinary"]
    assert all(follower.agrees(key) for key in follower.lists)


def test_a_resumed_pattern_learns_of_removed_services(rig: Rig, owner: ServerSession) -> None:
    """A service that vanished while its subscriber was away is pushed as an empty list."""
    register(rig, owner, "a")
    follower = Follower(rig)
    follower.subscribe(ALL)
    follower.catch_up()
    rig.push.forget(follower, [ALL])
    deregister(rig, owner, "a")
    follower.resume(ALL)
    follower.catch_up()
    assert follower.lists[ORDERS] == {}


def test_overlapping_subscriptions_push_once(rig: Rig, owner: ServerSession) -> None:
    """A subscriber receives each change once, however many subscriptions cover it."""
    follower = Follower(rig)
    follower.subscribe(ORDERS)
    follower.subscribe(ALL)
    follower.catch_up()
    register(rig, owner, "a")
    rig.tell()
    rig.push.unsubscribe(follower, ORDERS)
    register(rig, owner, "b")
    rig.tell()
    assert kinds(follower) == ["snapshot", "snapshot", "delta"]
    rig.push.unsubscribe(follower, ALL)
    register(rig, owner, "c")
    rig.tell()
    assert len(follower.story) == 3


def test_frames_of_one_message_stay_together(rig: Rig, owner: ServerSession) -> None:
    """The frames of a long snapshot are not interleaved with later changes."""
    register(rig, owner, *(f"i{n}" for n in range(300)), pad=3500)
    follower = Follower(rig)
    follower.subscribe(ORDERS)
    follower.credit = 2
    follower.catch_up()
    assert follower.story == []
    register(rig, owner, "i7")
    register(rig, owner, "x", key=BILLING)
    rig.tell()
    follower.credit = None
    follower.catch_up()
    assert kinds(follower) == ["snapshot", "delta"]
    assert follower.agrees(ORDERS)


def test_a_subscriber_that_left_is_forgotten(rig: Rig, owner: ServerSession) -> None:
    """Forgetting a subscriber frees all its state, including unsent frames."""
    register(rig, owner, *(f"i{n}" for n in range(300)), pad=3500)
    follower = Follower(rig)
    follower.subscribe(ORDERS)
    follower.credit = 1
    follower.catch_up()
    rig.push.forget(follower, [ORDERS])
    assert follower.behind == {}
    assert rig.push._unsent_frames == {}
    assert rig.push.subscriptions.count == 0


def test_pending_changes_are_merged_per_service(rig: Rig, owner: ServerSession) -> None:
    """Pending changes of one service are merged into one."""
    follower = Follower(rig)
    follower.subscribe(ORDERS)
    follower.catch_up()
    for n in range(50):
        register(rig, owner, f"i{n}")
    assert len(rig.push._pending) == 1
    rig.tell()
    assert follower.agrees(ORDERS)


def test_the_snapshots_of_services_that_are_gone_are_evicted() -> None:
    """Each would keep its topic alive until 32 MiB of tiny frames had come together."""
    cache, topics = SnapshotCache(), [Topic[int](ORDERS) for _ in range(100)]
    for topic in topics:
        topic.documents["a"] = 1
        cache.put(topic, 1, [b"frame"])
        if topic is not topics[0]:
            topic.documents.clear()
    assert cache.get(topics[0], 1)
    assert sum(bool(cache.get(candidate, 1)) for candidate in topics) < 5


def test_a_snapshot_is_encoded_once_for_many(rig: Rig, owner: ServerSession) -> None:
    """Subscribers of an unchanged service get the very same bytes."""
    register(rig, owner, *(f"i{n}" for n in range(20)))
    taken: list[bytes] = []
    for _ in range(5):
        follower = Follower(rig)
        follower.send_push = taken.append  # type: ignore[method-assign]
        follower.subscribe(ORDERS)
        follower.catch_up()
    assert all(frame is taken[0] for frame in taken)


def test_a_service_that_came_again_under_its_name(rig: Rig, owner: ServerSession) -> None:
    """A service that is dropped and recreated within one batch is pushed correctly."""
    register(rig, owner, "a")
    follower = Follower(rig)
    follower.subscribe(ORDERS)
    follower.catch_up()
    shard = shard_of(*ORDERS)
    neighbour = next(
        key
        for n in range(10_000)
        if shard_of(*(key := ServiceKey("prod", "default", f"n{n}"))) == shard
    )
    # One commit: the registrations in between evict the old service from the history.
    request = native_pb2.DeregisterRequest(service=key_to_wire(ORDERS), instance_id="a")
    rig.registry.deregister(owner, request, Answer())
    for n in range(limits.HISTORY_CHANGES_PER_SHARD + 1):
        one = native_pb2.RegisterRequest()
        one.registrations.add(service=key_to_wire(neighbour), instance=instance(f"i{n}"))
        rig.register(owner, one, Answer())
    again = native_pb2.RegisterRequest()
    again.registrations.add(service=key_to_wire(ORDERS), instance=instance("b"))
    rig.register(owner, again, Answer())
    rig.commit()
    rig.tell()
    follower.catch_up()
    assert sorted(follower.lists[ORDERS]) == ["b"]
    assert follower.agrees(ORDERS)


def test_a_position_of_a_lost_branch_is_answered_with_a_snapshot(
    rig: Rig, owner: ServerSession
) -> None:
    """Resuming from a position that this log never had yields a snapshot."""
    register(rig, owner, "a")
    follower = Follower(rig)
    follower.positions[ORDERS] = LogPosition(0, 99)
    follower.resume(ORDERS)
    follower.catch_up()
    assert kinds(follower) == ["snapshot"]


def test_the_end_of_a_session_is_one_change_per_service(rig: Rig, owner: ServerSession) -> None:
    """A session's end causes one push per service, however many instances it removes."""
    register(rig, owner, *(f"i{n}" for n in range(50)))
    follower = Follower(rig)
    follower.subscribe(ORDERS)
    follower.catch_up()
    rig.registry.end_session(owner, log_pb2.SESSION_END_GOODBYE, Answer())
    rig.commit()
    rig.tell()
    assert kinds(follower) == ["snapshot", "delta"]
    assert follower.lists[ORDERS] == {}


class Watched(dict[ServiceKey, LogPosition]):
    """A dict that counts how often it is iterated."""

    walks = 0

    def __iter__(self) -> Iterator[ServiceKey]:
        self.walks += 1
        return super().__iter__()


def test_catch_up_iterates_in_slices(rig: Rig) -> None:
    """Catch-up iterates its backlog once per slice, since once per item would be quadratic."""
    follower = Follower(rig)
    follower.subscribe(
        ALL, {ServiceKey("prod", "default", f"s{n}"): LogPosition(1, 1) for n in range(1000)}
    )
    follower.behind = Watched(follower.behind)
    follower.catch_up()
    assert len(follower.lists) == 1000
    assert follower.behind.walks <= 1000 / limits.CATCH_UP_SLICE + 2


def test_a_pattern_that_covers_too_much(rig: Rig) -> None:
    """A pattern over more services than the limit is refused and leaves nothing behind."""
    most = limits.SERVICES_PER_PATTERN_MAX
    rig.registry.directory.fill(ServiceKey("prod", "default", f"s{n:06}") for n in range(most + 1))
    follower = Follower(rig)
    with pytest.raises(LimitExceededError):
        follower.subscribe(ALL)
    assert (len(follower.behind), rig.push.subscriptions.count) == (0, 0)
    rig.registry.directory.fill([])


def test_a_stalled_subscribers_backlog_is_bounded(rig: Rig) -> None:
    """A subscriber that reads nothing cannot grow its backlog without limit by resubscribing."""
    follower = Follower(rig)
    follower.takes = False

    def ask(number: int) -> None:
        known = {
            ServiceKey("prod", "default", f"s{number}-{n}"): LogPosition(1, 1)
            for n in range(30_000)
        }
        follower.subscribe(ALL, known)
        rig.push.unsubscribe(follower, ALL)

    for number in range(4):
        ask(number)
    with pytest.raises(OverloadedError):
        ask(4)
