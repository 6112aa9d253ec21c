"""The registry service: its proposals, rejections and guarantees."""

from __future__ import annotations

from typing import Any

import pytest
from support.builders import BILLING, ORDERS, instance, session_of
from support.node_cores import Answer, Rig, Wire

from ssgovern import limits
from ssgovern.core.registry.sessions import ServerSession
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    OverloadedError,
    SsGovernError,
    UnsupportedVersionError,
)
from ssgovern.model import ServiceKey, shard_of
from ssgovern.server.service import validation
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.frames import FrameReader, Kind, MessageType
from ssgovern.wire.pb import log_pb2, model_pb2, native_pb2


def request_of(
    *instances: model_pb2.Instance, key: ServiceKey = ORDERS
) -> native_pb2.RegisterRequest:
    request = native_pb2.RegisterRequest()
    for item in instances:
        request.registrations.add(service=key_to_wire(key), instance=item)
    return request


def register(rig: Rig, session: ServerSession, *ids: str, key: ServiceKey = ORDERS) -> Answer:
    answer = Answer()
    rig.register(session, request_of(*(instance(i) for i in ids), key=key), answer)
    return answer


def two_shards() -> tuple[ServiceKey, ServiceKey]:
    assert shard_of(*ORDERS) != shard_of(*BILLING)
    return ORDERS, BILLING


def test_node_owned_fields_are_ignored_from_clients() -> None:
    """A client's values for `own` and `unhealthy_since_ms` are discarded."""
    lie = instance("a", own=model_pb2.Own(weight=5.0), unhealthy_since_ms=7)
    said = validation.registered(ORDERS, lie, session_of("s"), 1)
    assert model_pb2.Instance.FromString(said.instance) == instance("a")


def test_an_sdk_rejoins_as_an_owner_unless_it_is_too_old(rig: Rig) -> None:
    """One that cannot ask to join an existing owner would silently lose its instance."""
    stayed, _, _ = rig.hello("a", Wire("1"))
    back, _, _ = rig.hello("b", Wire("2"))
    register(rig, stayed, "i")
    again = request_of(instance("i"))
    again.registrations[0].condition.none = True
    with pytest.raises(UnsupportedVersionError, match="this SDK is too old: upgrade"):
        rig.register(back, again, Answer())
    again.registrations[0].condition.or_joins = True
    answer = Answer()
    rig.register(back, again, answer)
    rig.commit()
    assert [outcome.error for _, outcome in answer.outcomes] == [None]
    rig.registry.end_session(stayed, log_pb2.SESSION_END_GOODBYE, Answer())
    rig.commit()
    assert rig.registry.totals() == (1, 1)


def test_a_batch_is_proposed_whole_or_not_at_all(rig: Rig) -> None:
    """One bad instance in a batch, or too little room, leaves nothing in the log."""
    session, _, _ = rig.hello("a", Wire("1"))
    bad = request_of(instance("x"), instance("y", port=0))
    with pytest.raises(InvalidArgumentError):
        rig.register(session, bad, Answer())
    rig.room = 1
    with pytest.raises(OverloadedError):
        register(rig, session, "x", "y")
    assert rig.queue == []


def test_an_instance_twice_in_a_batch(rig: Rig) -> None:
    """A batch may not repeat an id within one service, even if one of them is generated."""
    session, _, _ = rig.hello("a", Wire("1"))
    twice = request_of(instance("10.0.0.1:8080"), instance(""))
    with pytest.raises(InvalidArgumentError):
        rig.register(session, twice, Answer())
    request = request_of(instance("x"))
    request.MergeFrom(request_of(instance("x"), key=BILLING))
    assert len(rig.register(session, request, Answer())) == 2
    rig.commit()


@pytest.mark.parametrize("count", [0, limits.REGISTER_BATCH_MAX + 1])
def test_size_of_a_batch(rig: Rig, count: int) -> None:
    """An empty batch and one beyond the limit are refused."""
    session, _, _ = rig.hello("a", Wire("1"))
    with pytest.raises(SsGovernError):
        register(rig, session, *(f"i{n}" for n in range(count)))


def test_the_end_of_a_session_covers_what_is_in_flight(rig: Rig) -> None:
    """A session's end also removes its registrations that were not yet committed."""
    session, _, _ = rig.hello("a", Wire("1"))
    register(rig, session, "x")
    rig.registry.end_session(session, log_pb2.SESSION_END_GOODBYE, Answer())
    rig.commit()
    assert rig.ids(ORDERS) == []
    assert rig.sessions.find(session.id) is None


def test_a_session_that_starts_anew_keeps_what_it_then_registers(rig: Rig) -> None:
    """A session's end does not remove instances registered later under the same id."""
    session, _, _ = rig.hello("a", Wire("1"))
    register(rig, session, "x")
    rig.registry.end_session(session, log_pb2.SESSION_END_EXPIRED, Answer())
    again, _, resumed = rig.hello("a", Wire("2"))
    assert not resumed
    register(rig, again, "y")
    rig.commit()
    assert rig.ids(ORDERS) == ["y"]


def test_an_end_the_log_refused_is_repeated(rig: Rig) -> None:
    """A session whose end did not fit on the disk ends when there is space again."""
    one, other = two_shards()
    session, _, _ = rig.hello("a", Wire("1"))
    register(rig, session, "x", key=one)
    register(rig, session, "y", key=other)
    rig.commit()
    rig.full = True
    rig.tick(6000)
    rig.commit()
    assert rig.ids(one) == ["x"]
    rig.full = False
    rig.tick(20_000)
    rig.commit()
    assert rig.ids(one) == rig.ids(other) == []
    assert len(rig.sessions) == 0


def test_a_session_that_ended_in_part_is_not_resumed(rig: Rig) -> None:
    """A session whose end committed in only some shards is not resumed."""
    one, other = two_shards()
    wire = Wire("1")
    session, _, _ = rig.hello("a", wire)
    register(rig, session, "x", key=one)
    register(rig, session, "y", key=other)
    rig.commit()
    rig.tick(6000)
    rig.commit(1)
    rig.full = True
    rig.commit()
    assert len(rig.ids(one) + rig.ids(other)) == 1
    rig.full = False
    again, _, resumed = rig.hello("a", Wire("2"))
    assert not resumed
    register(rig, again, "x", key=one)
    rig.commit()
    # The end also completed in the other shard, where nothing was registered again.
    assert (rig.ids(one), rig.ids(other)) == (["x"], [])
    assert rig.hello("a", Wire("3"))[2]


def test_superseding(rig: Rig) -> None:
    """A second connection resumes the session, and the first is returned to be closed."""
    first, second = Wire("1"), Wire("2")
    session, before, resumed = rig.hello("a", first)
    assert (before, resumed) == (None, False)
    again, before, resumed = rig.hello("a", second)
    assert (again, before, resumed) == (session, first, True)


def test_reads_see_only_what_is_committed(rig: Rig) -> None:
    """A proposed instance is invisible to reads until it is committed."""
    session, _, _ = rig.hello("a", Wire("1"))
    register(rig, session, "x")
    request = native_pb2.GetRequest(service=key_to_wire(ORDERS))
    before = native_pb2.GetResponse.FromString(rig.registry.get(request))
    assert list(before.instances) == []
    rig.commit()
    after = native_pb2.GetResponse.FromString(rig.registry.get(request))
    assert [found.id for found in after.instances] == ["x"]
    assert (after.epoch, after.revision) == (1, before.revision + 1)


def listed(rig: Rig, **fields: Any) -> tuple[list[str], str]:
    request = native_pb2.ListServicesRequest(namespace="prod", **fields)
    page = rig.registry.list_services(request, None)
    return [f"{s.service.group}/{s.service.service}" for s in page.services], page.next_page_token


def test_listing_filters(rig: Rig) -> None:
    """Listing filters by namespace, group and prefix, and omits empty services."""
    session, _, _ = rig.hello("a", Wire("1"))
    for namespace, group, service in [
        ("prod", "g1", "orders"),
        ("prod", "g1", "order-log"),
        ("prod", "g1", "billing"),
        ("prod", "g2", "orders"),
        ("test", "g1", "orders"),
    ]:
        register(rig, session, "x", key=ServiceKey(namespace, group, service))
    rig.commit()
    assert listed(rig)[0] == ["g1/billing", "g1/order-log", "g1/orders", "g2/orders"]
    assert listed(rig, group="g1", prefix="order")[0] == ["g1/order-log", "g1/orders"]
    assert listed(rig, prefix="orders")[0] == ["g1/orders", "g2/orders"]
    assert listed(rig, group="g3")[0] == []
    request = native_pb2.DeregisterRequest(
        service=key_to_wire(ServiceKey("prod", "g1", "billing")), instance_id="x"
    )
    rig.registry.deregister(session, request, Answer())
    rig.commit()
    assert listed(rig)[0] == ["g1/order-log", "g1/orders", "g2/orders"]


@pytest.mark.parametrize(
    "fields", [{"group": "a*"}, {"prefix": "a b"}, {"prefix": "x" * 600}, {"group": "@@"}]
)
def test_invalid_list_filters_are_rejected(rig: Rig, fields: dict[str, str]) -> None:
    """A filter that no name could match is an error, not an empty list."""
    with pytest.raises((InvalidArgumentError, LimitExceededError)):
        listed(rig, **fields)


def test_an_owner_is_notified_of_a_removal(rig: Rig) -> None:
    """Only the owner is notified of an operator's removal, once, so it does not re-register."""
    wires = [Wire("1"), Wire("2")]
    (owner, _, _), (operator, _, _) = (rig.hello(wire.name, wire) for wire in wires)
    register(rig, owner, "x")
    rig.commit()
    request = native_pb2.DeregisterRequest(
        service=key_to_wire(ORDERS), instance_id="x", any_owner=True
    )
    for _ in range(2):
        rig.registry.deregister(operator, request, Answer())
        rig.commit()
    reader = FrameReader()
    reader.receive_data(b"".join(wires[0].told))
    frame = reader.next_frame()
    assert frame is not None
    assert (frame[0], frame[2]) == (Kind.PUSH, MessageType.DEREGISTER)
    told = native_pb2.DeregisterRequest.FromString(frame[4])
    assert (told.service, told.instance_id) == (request.service, "x")
    assert reader.next_frame() is None
    assert not wires[1].told
