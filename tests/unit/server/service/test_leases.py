"""Requests made on behalf of a lease, and the lifecycle of leases."""

from __future__ import annotations

import pytest
from support.builders import BILLING, ORDERS, instance, secret_of, session_of
from support.node_cores import Answer, RetryEnds, Rig, Wire

from ssgovern import limits
from ssgovern.core.registry.sessions import ServerSession
from ssgovern.errors import (
    DiskFullError,
    ErrorCode,
    InvalidArgumentError,
    LimitExceededError,
    NotOwnerError,
    OutcomeUnknownError,
    OverloadedError,
    SessionForeignError,
    ShardMovedError,
    ShardUnavailableError,
)
from ssgovern.model import Outcome, ServiceKey, shard_of
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import native_pb2

SHARD = shard_of(*ORDERS)
TTL = 4_000


def lease_of(name: str, ttl_ms: int = TTL) -> native_pb2.Lease:
    return native_pb2.Lease(
        session_id=session_of(name), session_secret=secret_of(name), ttl_ms=ttl_ms
    )


def registration(
    lease: native_pb2.Lease, *ids: str, key: ServiceKey = ORDERS, persistent: bool = False
) -> native_pb2.RegisterRequest:
    request = native_pb2.RegisterRequest(lease=lease)
    for instance_id in ids:
        request.registrations.add(
            service=key_to_wire(key), instance=instance(instance_id, persistent=persistent)
        )
    return request


def propose(rig: Rig, request: native_pb2.RegisterRequest) -> Answer:
    answer = Answer()
    rig.registry.leases.register(request, answer, RetryEnds(rig), rig.now_ms)
    return answer


def register(
    rig: Rig, name: str, *ids: str, ttl_ms: int = TTL, key: ServiceKey = ORDERS, port: int = 8080
) -> None:
    request = registration(lease_of(name, ttl_ms), *ids, key=key)
    for entry in request.registrations:
        entry.instance.port = port
    answer = propose(rig, request)
    rig.commit()
    assert [outcome.error for _, outcome in answer.outcomes] == [None] * len(ids)


def renew(rig: Rig, name: str, key: ServiceKey = ORDERS) -> native_pb2.RenewResult:
    request = native_pb2.RenewRequest()
    request.renewals.add(
        service=key_to_wire(key), session_id=session_of(name), session_secret=secret_of(name)
    )
    [result] = rig.registry.leases.renew(request, rig.now_ms).results
    return result


def run(rig: Rig, until_ms: float) -> None:
    """Advance the clock, committing proposals on every tick."""
    while rig.now_ms + 250 <= until_ms:
        rig.tick(rig.now_ms + 250)
        rig.commit()


def lease(rig: Rig, name: str) -> ServerSession:
    found = rig.sessions.find(session_of(name))
    assert found is not None
    return found


# --- lifecycle ------------------------------------------------------------------------------


def test_a_renewed_lease_stays_alive(rig: Rig) -> None:
    """A lease's instances are removed only after a full TTL without a renewal."""
    register(rig, "l", "a", "b")
    for second in (3, 6, 9):
        run(rig, second * 1000.0)
        assert renew(rig, "l") == native_pb2.RenewResult(known=True, ttl_ms=TTL)
    run(rig, 12_900)
    assert rig.ids(ORDERS) == ["a", "b"]
    run(rig, 13_500)
    assert rig.ids(ORDERS) == []
    assert renew(rig, "l") == native_pb2.RenewResult()


def test_registering_renews(rig: Rig) -> None:
    """Registering an instance under a lease renews the lease."""
    register(rig, "l", "a")
    run(rig, 3_000)
    register(rig, "l", "b")
    run(rig, 6_500)
    assert rig.ids(ORDERS) == ["a", "b"]


def test_the_ttl_has_a_default(rig: Rig) -> None:
    """A lease without a TTL gets the default, which the renewal response reports."""
    register(rig, "l", "a", ttl_ms=0)
    assert renew(rig, "l").ttl_ms == limits.LEASE_TTL_MS_DEFAULT


def test_the_longest_ttl_applies(rig: Rig) -> None:
    """A later registration with a shorter TTL does not shorten the lease."""
    register(rig, "l", "a", ttl_ms=10_000)
    register(rig, "l", "b", ttl_ms=2_000)
    assert renew(rig, "l").ttl_ms == 10_000
    run(rig, 9_750)
    assert rig.ids(ORDERS) == ["a", "b"]


def test_a_lease_with_nothing_left_is_forgotten(rig: Rig) -> None:
    """A lease is dropped once its last instance is removed or replaced."""
    session, _, _ = rig.hello("client", Wire("1"))
    for name, taken in (("l", "a"), ("m", "b"), ("n", "c")):
        register(rig, name, taken)
    removal = native_pb2.DeregisterRequest(service=key_to_wire(ORDERS), instance_id="a")
    removal.lease.CopyFrom(lease_of("l"))
    rig.registry.deregister(session, removal, Answer())
    removal = native_pb2.DeregisterRequest(
        service=key_to_wire(ORDERS), instance_id="b", any_owner=True
    )
    rig.registry.deregister(session, removal, Answer())
    register(rig, "o", "c", port=9)
    rig.commit()
    assert rig.ids(ORDERS) == ["c"]
    for name in ("l", "m", "n"):
        assert rig.sessions.find(session_of(name)) is None
        assert not renew(rig, name).known
    assert renew(rig, "o").known
    assert len(rig.registry.leases) == 1


def test_a_lease_whose_registration_was_refused_is_forgotten(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A registration that is rejected when applied leaves no lease."""
    monkeypatch.setattr(limits, "INSTANCES_PER_SERVICE_MAX", 1)
    register(rig, "l", "a")
    answer = propose(rig, registration(lease_of("m"), "b"))
    rig.commit()
    [(_, outcome)] = answer.outcomes
    assert isinstance(outcome.error, LimitExceededError)
    assert rig.sessions.find(session_of("m")) is None


def test_a_lease_whose_registration_the_disk_refused_is_forgotten(rig: Rig) -> None:
    """A registration rejected by a full disk leaves no lease."""
    rig.full = True
    answer = propose(rig, registration(lease_of("l"), "a"))
    rig.commit()
    [(_, outcome)] = answer.outcomes
    assert isinstance(outcome.error, DiskFullError)
    assert rig.sessions.find(session_of("l")) is None
    assert not renew(rig, "l").known


def test_an_unknown_outcome_keeps_the_lease_until_expiry(rig: Rig) -> None:
    """After an unknown outcome the lease is kept, so its expiry removes a late commit."""
    propose(rig, registration(lease_of("l"), "a"))
    [proposal] = rig.queue
    proposal.waiter.on_outcome(proposal, Outcome(error=OutcomeUnknownError("who knows")))
    assert rig.sessions.find(session_of("l")) is not None
    rig.tick(5_000)
    assert rig.sessions.find(session_of("l")) is None
    rig.commit()
    assert rig.ids(ORDERS) == []
    last = rig.records[-1][1]
    assert last.session_ended.session_id == session_of("l")


def test_a_registration_under_way_keeps_its_lease(rig: Rig) -> None:
    """A lease whose only registration is still uncommitted can be renewed."""
    propose(rig, registration(lease_of("l"), "a"))
    assert renew(rig, "l").known
    rig.commit()
    propose(rig, registration(lease_of("l"), "b"))
    removal = native_pb2.DeregisterRequest(service=key_to_wire(ORDERS), instance_id="a")
    removal.lease.CopyFrom(lease_of("l"))
    session, _, _ = rig.hello("client", Wire("1"))
    rig.registry.deregister(session, removal, Answer())
    rig.commit()
    assert rig.ids(ORDERS) == ["b"]
    assert renew(rig, "l").known


def test_nothing_is_registered_after_its_end(rig: Rig) -> None:
    """If a lease registers again right after expiring, only the new instances remain."""
    register(rig, "l", "a", "b")
    rig.tick(5_000)
    assert rig.sessions.find(session_of("l")) is None
    assert not renew(rig, "l").known
    propose(rig, registration(lease_of("l"), "a"))
    rig.commit()
    assert rig.ids(ORDERS) == ["a"]
    assert renew(rig, "l").known
    run(rig, 8_500)
    assert rig.ids(ORDERS) == ["a"]


def test_a_rejected_end_precedes_the_next_registration(rig: Rig) -> None:
    """A lease's end that a full disk rejected is committed before its next registration."""
    register(rig, "l", "a", "b")
    rig.full = True
    run(rig, 5_000)
    rig.full = False
    assert rig.ids(ORDERS) == ["a", "b"]
    assert not renew(rig, "l").known
    register(rig, "l", "a")
    assert rig.ids(ORDERS) == ["a"]
    assert renew(rig, "l").known


# --- shards come and go -----------------------------------------------------------------------


def test_a_new_primary_gives_a_lease_its_own_time(rig: Rig) -> None:
    """A new primary gives a lease the full TTL stored with its instances."""
    register(rig, "l", "a", ttl_ms=20_000)
    rig.places.set(SHARD, "replica")
    rig.registry.lose_primary([SHARD])
    assert rig.sessions.find(session_of("l")) is None
    run(rig, 30_000)
    rig.places.set(SHARD, "primary")
    assert rig.registry.become_primary([SHARD], rig.now_ms) == 1
    assert renew(rig, "l") == native_pb2.RenewResult(known=True, ttl_ms=20_000)
    run(rig, 49_750)
    assert rig.ids(ORDERS) == ["a"]
    run(rig, 50_500)
    assert rig.ids(ORDERS) == []


def test_only_the_primary_renews_a_lease(rig: Rig) -> None:
    """A replica answers renewals and registrations with `SHARD_MOVED`."""
    register(rig, "l", "a")
    rig.places.set(SHARD, "replica")
    rig.registry.lose_primary([SHARD])
    assert renew(rig, "l").error.code == ErrorCode.SHARD_MOVED
    with pytest.raises(ShardMovedError):
        propose(rig, registration(lease_of("l"), "a"))
    assert rig.sessions.find(session_of("l")) is None


def test_a_renewal_counts_while_the_shard_is_unavailable(rig: Rig) -> None:
    """A renewal on an unavailable shard returns an error but still keeps the lease alive."""
    register(rig, "l", "a")
    rig.places.set(SHARD, "idle")
    for second in range(1, 20):
        run(rig, second * 1000.0)
        assert renew(rig, "l").error.code == ErrorCode.SHARD_UNAVAILABLE
    with pytest.raises(ShardUnavailableError):
        propose(rig, registration(lease_of("new"), "b"))
    assert rig.sessions.find(session_of("new")) is None
    rig.places.set(SHARD, "primary")
    assert renew(rig, "l").known
    run(rig, 22_000)
    assert rig.ids(ORDERS) == ["a"]


def test_a_primary_that_is_catching_up_rejects_renewals(rig: Rig) -> None:
    """A primary that is still catching up reports unavailable, not an unknown lease."""
    rig.places.set(SHARD, "unread")
    assert renew(rig, "l").error.code == ErrorCode.SHARD_UNAVAILABLE


# --- identity ---------------------------------------------------------------------------------


def test_a_wrong_secret_is_rejected(rig: Rig) -> None:
    """Every kind of lease request is rejected if the secret is wrong."""
    register(rig, "l", "a")
    forged = native_pb2.Lease(session_id=session_of("l"), session_secret=secret_of("m"))
    session, _, _ = rig.hello("client", Wire("1"))
    with pytest.raises(SessionForeignError):
        propose(rig, registration(forged, "b"))
    named = {"service": key_to_wire(ORDERS), "instance_id": "a", "lease": forged}
    with pytest.raises(SessionForeignError):
        rig.registry.deregister(session, native_pb2.DeregisterRequest(**named), Answer())
    with pytest.raises(SessionForeignError):
        rig.registry.update(session, native_pb2.UpdateRequest(**named), Answer())
    request = native_pb2.RenewRequest()
    request.renewals.add(
        service=key_to_wire(ORDERS), session_id=session_of("l"), session_secret=secret_of("m")
    )
    [result] = rig.registry.leases.renew(request, 0.0).results
    assert result.error.code == ErrorCode.SESSION_FOREIGN
    assert not result.known
    rig.commit()
    assert rig.ids(ORDERS) == ["a"]


def test_ownership_is_checked_against_the_lease(rig: Rig) -> None:
    """Ownership is checked against the lease in the request, not the sending session."""
    register(rig, "l", "a")
    session, _, _ = rig.hello("client", Wire("1"))
    refused, removed = Answer(), Answer()
    named = {"service": key_to_wire(ORDERS), "instance_id": "a"}
    rig.registry.deregister(
        session, native_pb2.DeregisterRequest(lease=lease_of("m"), **named), refused
    )
    rig.registry.deregister(
        session, native_pb2.DeregisterRequest(lease=lease_of("l"), **named), removed
    )
    rig.commit()
    assert isinstance(refused.outcomes[0][1].error, NotOwnerError)
    assert removed.outcomes[0][1].removed


def test_a_client_supplied_lease_ms_is_ignored(rig: Rig) -> None:
    """`lease_ms` is ignored on an instance that a session registers."""
    session, _, _ = rig.hello("client", Wire("1"))
    request = native_pb2.RegisterRequest()
    request.registrations.add(
        service=key_to_wire(ORDERS), instance=instance("a", lease_ms=3_600_000)
    )
    rig.register(session, request, Answer())
    rig.commit()
    [entry] = rig.states[SHARD].entries()
    assert entry.lease_ms == 0


def test_a_lease_and_a_client_are_not_one(rig: Rig) -> None:
    """A session's credentials cannot be used for a lease, nor the reverse."""
    rig.hello("client", Wire("1"))
    with pytest.raises(InvalidArgumentError):
        propose(rig, registration(lease_of("client"), "a"))
    register(rig, "l", "a")
    with pytest.raises(InvalidArgumentError):
        rig.hello("l", Wire("2"))
    assert renew(rig, "l").known
    assert not renew(rig, "client").known


def test_a_client_with_a_leases_secret_does_not_inherit_it_in_a_failover(rig: Rig) -> None:
    """A client that connected to a replica under a lease's id cannot keep its instances alive."""
    register(rig, "x", "a")
    rig.registry.lose_primary([SHARD])
    lease = rig.sessions.find(session_of("x"))
    if lease is not None:
        rig.sessions.end(lease)
    client, _, _ = rig.registry.hello(session_of("x"), Wire("x"), rig.now_ms, RetryEnds(rig))
    rig.registry.become_primary([SHARD], rig.now_ms)
    found = rig.sessions.find(session_of("x"))
    assert found is not None
    assert (found.is_lease, client.connection) == (True, None)


def test_one_lease_is_of_one_shard(rig: Rig) -> None:
    """A registration that would make a lease span two shards is rejected entirely."""
    request = registration(lease_of("l"), "a")
    request.MergeFrom(registration(lease_of("l"), "b", key=BILLING))
    with pytest.raises(InvalidArgumentError):
        propose(rig, request)
    assert rig.sessions.find(session_of("l")) is None
    register(rig, "l", "a")
    with pytest.raises(InvalidArgumentError):
        propose(rig, registration(lease_of("l"), "b", key=BILLING))
    assert not renew(rig, "l", BILLING).known
    rig.commit()
    assert rig.ids(BILLING) == []


@pytest.mark.parametrize("ttl_ms", [1, limits.LEASE_TTL_MS_MIN - 1, limits.LEASE_TTL_MS_MAX + 1])
def test_a_time_to_live_has_limits(rig: Rig, ttl_ms: int) -> None:
    """A TTL outside the allowed range is rejected."""
    with pytest.raises(InvalidArgumentError):
        propose(rig, registration(lease_of("l", ttl_ms), "a"))
    assert rig.sessions.find(session_of("l")) is None


@pytest.mark.parametrize(
    "lease",
    [
        native_pb2.Lease(session_id=b"short", session_secret=secret_of("l")),
        native_pb2.Lease(session_id=session_of("l"), session_secret=b"short"),
        native_pb2.Lease(session_id=session_of("l")),
        native_pb2.Lease(ttl_ms=TTL),
    ],
)
def test_an_incomplete_lease_is_rejected(rig: Rig, lease: native_pb2.Lease) -> None:
    """A lease needs both an id and a secret of the right length."""
    with pytest.raises(InvalidArgumentError):
        propose(rig, registration(lease, "a", persistent=True))


def test_an_ownerless_instance_must_be_persistent(rig: Rig) -> None:
    """An instance without an owner must be persistent, and never expires."""
    with pytest.raises(InvalidArgumentError):
        propose(rig, registration(native_pb2.Lease(), "a"))
    propose(rig, registration(native_pb2.Lease(), "p", persistent=True))
    rig.commit()
    run(rig, 60_000)
    assert rig.ids(ORDERS) == ["p"]
    assert len(rig.sessions) == 0


def test_too_much_at_once_is_refused(rig: Rig) -> None:
    """Oversized and empty requests are rejected, and an overloaded log leaves no lease."""
    renewal = native_pb2.Renewal(service=key_to_wire(ORDERS))
    with pytest.raises(LimitExceededError):
        rig.registry.leases.renew(
            native_pb2.RenewRequest(renewals=[renewal] * (limits.RENEWALS_MAX + 1)), 0.0
        )
    with pytest.raises(InvalidArgumentError):
        propose(rig, registration(lease_of("l")))
    rig.room = 0
    with pytest.raises(OverloadedError):
        propose(rig, registration(lease_of("l"), "a"))
    assert rig.sessions.find(session_of("l")) is None


def test_a_bad_renewal_spares_the_others(rig: Rig) -> None:
    """In one request each renewal has its own outcome."""
    register(rig, "l", "a")
    request = native_pb2.RenewRequest()
    request.renewals.add(session_id=b"", session_secret=b"")
    request.renewals.add(
        service=key_to_wire(ORDERS), session_id=session_of("l"), session_secret=secret_of("l")
    )
    bad, good = rig.registry.leases.renew(request, 0.0).results
    assert bad.error.code == ErrorCode.INVALID_ARGUMENT
    assert good.known
    assert rig.registry.leases.renewals == 2
