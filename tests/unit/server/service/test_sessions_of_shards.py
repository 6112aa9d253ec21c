"""Sessions on a node that is primary of some shards, and not always able to write them."""

from __future__ import annotations

import pytest
from support.builders import BILLING, ORDERS, instance, session_of
from support.node_cores import Answer, RetryEnds, Rig, Wire

from ssgovern import limits
from ssgovern.core.registry.sessions import ServerSession
from ssgovern.errors import LimitExceededError, ShardMovedError, ShardUnavailableError
from ssgovern.model import ServiceKey, shard_of
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import log_pb2, native_pb2

SHARD = shard_of(*ORDERS)
OTHER = shard_of(*BILLING)


def register(rig: Rig, session: ServerSession, *ids: str, key: ServiceKey = ORDERS) -> None:
    """Register and commit."""
    request = native_pb2.RegisterRequest()
    for instance_id in ids:
        request.registrations.add(service=key_to_wire(key), instance=instance(instance_id))
    rig.register(session, request, Answer())
    rig.commit()


def claimed(rig: Rig, session: ServerSession, *ids: str) -> list[str]:
    request = native_pb2.ClaimRequest()
    request.claimed.add(service=key_to_wire(ORDERS), instance_ids=ids)
    response = rig.registry.claim(session, request)
    return [instance_id for item in response.missing for instance_id in item.instance_ids]


def run(rig: Rig, until_ms: float) -> None:
    """Advance the clock, committing proposals on every tick."""
    while rig.now_ms + 250 <= until_ms:
        rig.tick(rig.now_ms + 250)
        rig.commit()


def test_an_end_waits_for_the_shard_and_for_no_other(rig: Rig) -> None:
    """An expired session ends immediately in writable shards, and in the others later."""
    session, _, _ = rig.hello("a", Wire("1"))
    register(rig, session, "x")
    register(rig, session, "y", key=BILLING)
    rig.places.set(SHARD, "idle")
    run(rig, 6000)
    assert (rig.ids(ORDERS), rig.ids(BILLING)) == (["x"], [])
    assert rig.sessions.find(session.id) is None
    assert rig.registry.ends_due == 1
    rig.places.set(SHARD, "primary")
    run(rig, 6500)
    assert rig.ids(ORDERS) == []
    assert rig.registry.ends_due == 0


def test_no_session_is_ended_in_a_shard_that_moved(rig: Rig) -> None:
    """A node does not end a session in shards that it no longer leads."""
    session, _, _ = rig.hello("a", Wire("1"))
    register(rig, session, "x")
    register(rig, session, "y", key=BILLING)
    rig.places.set(SHARD, "replica")
    rig.places.set(OTHER, "idle")
    run(rig, 6000)
    assert rig.registry.ends_due == 1
    rig.places.set(OTHER, "replica")
    run(rig, 7000)
    assert rig.registry.ends_due == 0
    assert (rig.ids(ORDERS), rig.ids(BILLING)) == (["x"], ["y"])


def test_a_pending_end_is_dropped_with_its_shard(rig: Rig) -> None:
    """A pending session end is dropped when its shard leaves, even if the shard returns."""
    session, _, _ = rig.hello("a", Wire("1"))
    register(rig, session, "x")
    rig.places.set(SHARD, "idle")
    run(rig, 6000)
    rig.registry.lose_primary([SHARD])
    rig.places.set(SHARD, "primary")
    run(rig, 7000)
    assert rig.ids(ORDERS) == ["x"]


def test_a_pending_end_precedes_new_registrations(rig: Rig) -> None:
    """A pending session end commits before the reconnected session's new registrations."""
    session, _, _ = rig.hello("a", Wire("1"))
    register(rig, session, "x", "y")
    rig.places.set(SHARD, "idle")
    run(rig, 6000)
    again, _, resumed = rig.hello("a", Wire("2"))
    assert not resumed
    with pytest.raises(ShardUnavailableError):
        register(rig, again, "y")
    rig.places.set(SHARD, "primary")
    register(rig, again, "y")
    assert rig.ids(ORDERS) == ["y"]
    run(rig, 8000)
    assert rig.ids(ORDERS) == ["y"]


def test_instances_with_a_pending_end_are_missing(rig: Rig) -> None:
    """A claim reports instances with a pending end as missing, so the client re-registers."""
    session, _, _ = rig.hello("a", Wire("1"))
    register(rig, session, "x", "y")
    rig.places.set(SHARD, "idle")
    run(rig, 6000)
    rig.places.set(SHARD, "primary")
    again, _, _ = rig.hello("a", Wire("2"))
    assert claimed(rig, again, "x") == ["x"]
    register(rig, again, "x")
    assert rig.ids(ORDERS) == ["x"]
    assert claimed(rig, again, "x") == []


def test_an_end_that_the_log_gives_back_is_proposed_again(rig: Rig) -> None:
    """A pending session end that a full disk rejects is retried."""
    session, _, _ = rig.hello("a", Wire("1"))
    register(rig, session, "x")
    rig.places.set(SHARD, "idle")
    run(rig, 6000)
    rig.places.set(SHARD, "primary")
    rig.full = True
    run(rig, 7000)
    assert rig.ids(ORDERS) == ["x"]
    rig.full = False
    run(rig, 8000)
    assert rig.ids(ORDERS) == []


def test_many_ends_are_proposed_in_portions(rig: Rig) -> None:
    """Each tick retries a limited number of session ends, shared among the shards."""
    count = 2 * limits.ENDS_RETRIED_MAX
    for number in range(count):
        rig.registry._pending_ends.add(session_of(f"s{number}"), SHARD, log_pb2.SESSION_END_EXPIRED)
    rig.registry._pending_ends.add(session_of("other"), OTHER, log_pb2.SESSION_END_EXPIRED)
    assert 0 < rig.registry.retry_ends() <= limits.ENDS_RETRIED_MAX
    assert [p.shard for p in rig.queue].count(OTHER) == 1
    rig.commit()
    ticks = 1
    while rig.registry.retry_ends():
        rig.commit()
        ticks += 1
    assert ticks <= 4
    assert rig.registry.ends_due == 0


def test_a_goodbye_waits_only_for_writable_shards(rig: Rig) -> None:
    """A goodbye waits only for writable shards, and is deferred in the others."""
    session, _, _ = rig.hello("a", Wire("1"))
    register(rig, session, "x")
    register(rig, session, "y", key=BILLING)
    rig.places.set(SHARD, "idle")
    answer = Answer()
    assert rig.registry.end_session(session, log_pb2.SESSION_END_GOODBYE, answer) == 1
    rig.commit()
    assert len(answer.outcomes) == 1
    assert rig.registry.ends_due == 1


def test_a_shard_that_arrives_brings_its_sessions(rig: Rig) -> None:
    """A new primary opens every session that owns something, with a full time to live."""
    session, _, _ = rig.hello("a", Wire("1"))
    register(rig, session, "x")
    rig.sessions.end(session)
    run(rig, 10_000)
    assert rig.registry.become_primary([SHARD], rig.now_ms) == 1
    run(rig, 14_500)
    assert rig.ids(ORDERS) == ["x"]
    run(rig, 15_500)
    assert rig.ids(ORDERS) == []


def test_a_shard_that_arrives_saves_a_session_that_had_left_this_node(rig: Rig) -> None:
    """An arriving shard gives a full TTL to a session whose connection just closed."""
    wire = Wire("1")
    session, _, _ = rig.hello("a", wire)
    register(rig, session, "x")
    rig.sessions.remove_shards(session, 1 << SHARD)
    rig.sessions.detach(session, wire, rig.now_ms)
    run(rig, 500)
    rig.registry.become_primary([SHARD], rig.now_ms)
    run(rig, 5000)
    assert rig.ids(ORDERS) == ["x"]
    run(rig, 6500)
    assert rig.ids(ORDERS) == []


def test_a_shard_that_arrives_for_a_session_whose_end_failed(rig: Rig) -> None:
    """A retried session end does not remove instances in a shard that arrived later."""
    session, _, _ = rig.hello("a", Wire("1"))
    register(rig, session, "x")
    register(rig, session, "y", key=BILLING)
    rig.sessions.remove_shards(session, 1 << OTHER)
    rig.full = True
    rig.tick(6000)
    rig.commit()
    rig.full = False
    rig.registry.become_primary([OTHER], rig.now_ms)
    wire = Wire("2")
    again, _, resumed = rig.hello("a", wire)
    assert resumed
    run(rig, 7000)
    assert (rig.ids(ORDERS), rig.ids(BILLING)) == ([], ["y"])
    assert again.shards == 1 << OTHER


def test_shards_that_leave_take_their_claims_along(rig: Rig) -> None:
    """When a shard leaves, its claims and any idle sessions are dropped, but no instances."""
    gone, _, _ = rig.hello("gone", Wire("1"))
    stays, _, _ = rig.hello("stays", Wire("2"))
    both, _, _ = rig.hello("both", Wire("3"))
    for session in (gone, stays, both):
        register(rig, session, f"of-{session.id.hex()[:4]}")
    register(rig, both, "more", key=BILLING)
    gone_wire = gone.connection
    assert gone_wire is not None
    rig.sessions.detach(gone, gone_wire, 0)
    rig.registry.lose_primary([SHARD])
    assert rig.sessions.find(gone.id) is None
    assert rig.sessions.find(stays.id) is stays
    assert (stays.shards, both.shards) == (0, 1 << OTHER)
    run(rig, 20_000)
    assert len(rig.ids(ORDERS)) == 3
    assert rig.ids(BILLING) == []


def test_only_a_serving_primary_answers_a_claim(rig: Rig) -> None:
    """A claim is rejected unless the node is a writable, caught-up primary."""
    session, _, _ = rig.hello("a", Wire("1"))
    for what, error in (
        ("replica", ShardMovedError),
        ("idle", ShardUnavailableError),
        ("unread", ShardUnavailableError),
    ):
        rig.places.set(SHARD, what)
        with pytest.raises(error):
            claimed(rig, session, "x")
    assert session.shards == 0


def test_a_claim_is_bounded(rig: Rig) -> None:
    """A claim with too many instances is rejected."""
    session, _, _ = rig.hello("a", Wire("1"))
    with pytest.raises(LimitExceededError):
        claimed(rig, session, *(f"i{n}" for n in range(2 * limits.REGISTER_BATCH_MAX)))


def test_a_claim_lets_the_session_end_here(rig: Rig) -> None:
    """Claimed instances are removed when the session ends, wherever they were registered."""
    session, _, _ = rig.hello("a", Wire("1"))
    register(rig, session, "x")
    rig.sessions.remove_shards(session, 1 << SHARD)
    assert claimed(rig, session, "x") == []
    rig.registry.end_session(session, log_pb2.SESSION_END_GOODBYE, RetryEnds(rig))
    rig.commit()
    assert rig.ids(ORDERS) == []


def test_instances_with_an_uncommitted_end_are_missing(rig: Rig) -> None:
    """A claim reports instances as missing while their session's end is uncommitted."""
    session, _, _ = rig.hello("a", Wire("1"))
    register(rig, session, "x")
    rig.registry.end_session(session, log_pb2.SESSION_END_EXPIRED, RetryEnds(rig))
    again, _, resumed = rig.hello("a", Wire("2"))
    assert not resumed
    assert claimed(rig, again, "x") == ["x"]
    register(rig, again, "x")
    assert rig.ids(ORDERS) == ["x"]
    assert claimed(rig, again, "x") == []


def test_an_end_that_the_disk_refused_is_not_forgotten_when_the_client_is_back(rig: Rig) -> None:
    """A session end rejected by the disk is retried even if the client has reconnected."""
    session, _, _ = rig.hello("a", Wire("1"))
    request = native_pb2.RegisterRequest()
    request.registrations.add(service=key_to_wire(ORDERS), instance=instance("old"))
    rig.register(session, request, Answer())
    rig.commit()
    assert rig.tick(6_000) == [session.id]
    session, _, resumed = rig.hello("a", Wire("2"))
    assert not resumed
    rig.full = True
    rig.commit()
    rig.full = False
    request.registrations[0].instance.CopyFrom(instance("new"))
    rig.register(session, request, Answer())
    rig.commit()
    assert rig.ids(ORDERS) == ["new"]


def test_large_ends_are_applied_a_few_at_a_time(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """Large sessions that end together never share one commit, and small ones do not wait.

    All in one commit stalled every copy for seconds, and the nodes lost their leases.
    """
    monkeypatch.setattr(limits, "ENDING_INSTANCES_MAX", 40)
    sessions = [rig.hello(name, Wire(name))[0] for name in "abcdefg"]
    for name, session in zip("abcdef", sessions, strict=False):
        register(rig, session, *(f"{name}{number}" for number in range(20)))
    register(rig, sessions[-1], "small")
    proposed = [
        rig.registry.end_session(session, log_pb2.SESSION_END_GOODBYE, Answer())
        for session in sessions
    ]
    assert proposed == [1, 1, 0, 0, 0, 0, 1]
    assert rig.registry.retry_ends() == 0
    left = []
    for _ in range(3):
        rig.commit()
        left.append(len(rig.ids(ORDERS)))
    assert left == [80, 40, 0]
    assert rig.registry.ends_due == 0


def test_a_large_end_that_cannot_commit_delays_no_other_shard(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A shard that has lost its replicas keeps no dead instances listed in the other shards."""
    monkeypatch.setattr(limits, "ENDING_INSTANCES_MAX", 20)
    stuck, other = (rig.hello(name, Wire(name))[0] for name in "ab")
    register(rig, stuck, *(f"a{number}" for number in range(20)))
    register(rig, other, *(f"b{number}" for number in range(20)), key=BILLING)
    for session in (stuck, other):
        rig.registry.end_session(session, log_pb2.SESSION_END_GOODBYE, Answer())
    uncommitted = rig.queue.pop()
    rig.places.set(SHARD, "idle")
    rig.registry.retry_ends()
    rig.commit()
    assert (len(rig.ids(ORDERS)), rig.ids(BILLING)) == (20, [])
    rig.queue.append(uncommitted)
    rig.commit()
    assert rig.ids(ORDERS) == []
