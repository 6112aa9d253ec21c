"""The size limit on one service's instance list."""

from __future__ import annotations

import pytest
from support.builders import BILLING, ORDERS, instance
from support.node_cores import Answer, Rig, Wire

from ssgovern import limits
from ssgovern.core.registry.sessions import ServerSession
from ssgovern.errors import LimitExceededError
from ssgovern.model import ServiceKey
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import native_pb2

TEXT = "x" * 1000


@pytest.fixture(autouse=True)
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SERVICE_BYTES_MAX", 3500)


def register(
    rig: Rig, session: ServerSession, name: str, text: str = TEXT, key: ServiceKey = ORDERS
) -> None:
    request = native_pb2.RegisterRequest()
    request.registrations.add(
        service=key_to_wire(key), instance=instance(name, metadata={"text": text})
    )
    rig.register(session, request, Answer())
    rig.commit()


def change(rig: Rig, session: ServerSession, name: str, **fields: object) -> None:
    request = native_pb2.UpdateRequest(
        service=key_to_wire(ORDERS),
        instance_id=name,
        change=native_pb2.InstanceChange(**fields),  # type: ignore[arg-type]
    )
    rig.registry.update(session, request, Answer())
    rig.commit()


def test_a_service_that_is_full_keeps_working(rig: Rig, owner: ServerSession) -> None:
    """A service at its size limit rejects growth, but still allows all other changes."""
    for name in "abc":
        register(rig, owner, name)
    with pytest.raises(LimitExceededError, match="shorten their metadata") as refused:
        register(rig, owner, "d")
    assert refused.value.fields["limit"] == "3500"
    register(rig, owner, "d", key=BILLING)
    restarted, _, _ = rig.hello("restarted", Wire("1"))
    register(rig, restarted, "a")
    register(rig, owner, "b")
    change(rig, owner, "b", weight=2.0)
    change(rig, owner, "b", metadata_set={"text": "y" * 1000})
    with pytest.raises(LimitExceededError):
        change(rig, owner, "b", metadata_set={"text": "y" * 1001})
    with pytest.raises(LimitExceededError):
        register(rig, owner, "b", TEXT + "x" * 100)
    request = native_pb2.DeregisterRequest(service=key_to_wire(ORDERS), instance_id="b")
    for name in "bc":
        request.instance_id = name
        rig.registry.deregister(owner, request, Answer())
    rig.commit()
    register(rig, owner, "d")


def test_owners_of_one_instance_count_each(rig: Rig, owner: ServerSession) -> None:
    """Each owner of a shared instance counts towards the service's size limit."""
    register(rig, owner, "a")
    for number in range(3):
        session, _, _ = rig.hello(f"s{number}", Wire(f"{number}"))
        if number < 2:
            register(rig, session, "a")
            continue
        with pytest.raises(LimitExceededError):
            register(rig, session, "a")


def test_a_service_is_as_long_after_a_restart(rig: Rig, owner: ServerSession) -> None:
    """Stored instances still count towards the size limit after a restart."""
    for name in "abc":
        register(rig, owner, name)
    rig.restart()
    assert rig.ids(ORDERS) == ["a", "b", "c"]
    session, _, _ = rig.hello("owner", Wire("1"))
    with pytest.raises(LimitExceededError):
        register(rig, session, "d")
