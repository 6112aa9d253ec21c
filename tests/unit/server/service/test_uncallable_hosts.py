"""New instances with uncallable hosts are rejected, but existing ones are kept."""

from __future__ import annotations

import logging

import pytest
from support.builders import ORDERS, instance
from support.node_cores import Answer, Rig, Wire

from ssgovern.core.registry.sessions import ServerSession
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import shard_of
from ssgovern.server.service.hosts import Hosts
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import model_pb2, native_pb2


def register(rig: Rig, session: ServerSession, host: str, *, restored: bool = False) -> Answer:
    condition = native_pb2.Condition(none=True, or_joins=True) if restored else None
    request = native_pb2.RegisterRequest()
    request.registrations.add(
        service=key_to_wire(ORDERS), instance=instance("a", host=host), condition=condition
    )
    answer = Answer()
    rig.register(session, request, answer)
    rig.commit()
    return answer


def host_there(rig: Rig) -> str:
    [entry] = rig.registry.state_at(shard_of(*ORDERS)).services[ORDERS].instances.values()
    return model_pb2.Instance.FromString(entry.encoded).host


def test_a_new_instance_needs_a_host_that_can_be_called(rig: Rig) -> None:
    """The node rejects an uncallable host, and strips the brackets from an IPv6 host."""
    session, _, _ = rig.hello("a", Wire("1"))
    with pytest.raises(InvalidArgumentError, match="nobody can call that"):
        register(rig, session, "0.0.0.0")
    register(rig, session, "[2001:db8::1]")
    assert host_there(rig) == "2001:db8::1"


def test_a_returning_client_may_restore_an_uncallable_host(
    rig: Rig, caplog: pytest.LogCaptureFixture
) -> None:
    """A client that reconnects can restore and re-register an uncallable host, with one warning."""
    session, _, _ = rig.hello("a", Wire("1"))
    with caplog.at_level(logging.WARNING, "ssgovern.service"):
        register(rig, session, "0.0.0.0", restored=True)
        register(rig, session, "0.0.0.0")
    assert host_there(rig) == "0.0.0.0"
    [warning] = caplog.messages
    assert "a of prod/default/orders stays registered, but its host '0.0.0.0' means" in warning
    with pytest.raises(InvalidArgumentError, match="is a URL"):
        register(rig, session, "http://web-1")


def test_stored_uncallable_hosts_cause_one_warning(
    rig: Rig, caplog: pytest.LogCaptureFixture
) -> None:
    """Stored instances with uncallable hosts cause one warning, with an example."""
    session, _, _ = rig.hello("a", Wire("1"))
    register(rig, session, "0.0.0.0", restored=True)
    with caplog.at_level(logging.WARNING, "ssgovern.service"):
        Hosts().warn_of_stored(rig.states)
    [warning] = caplog.messages[1:]
    assert "instances of 1 services stay registered at hosts that cannot be called" in warning
    assert "as a of prod/default/orders at 0.0.0.0" in warning
