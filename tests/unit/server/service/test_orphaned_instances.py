"""Persistent instances without a live owner are removed after a configured time."""

from __future__ import annotations

import pytest
from support.builders import BILLING, ORDERS, instance
from support.node_cores import Answer, Rig, Wire

from ssgovern import limits
from ssgovern.model import ServiceKey
from ssgovern.server.node.config.values import parse_keeping
from ssgovern.server.service.orphaned_instances import OrphanedInstances
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import log_pb2, native_pb2

HOUR_MS = 3_600_000


def register(rig: Rig, name: str, key: ServiceKey = ORDERS) -> None:
    session, _, _ = rig.hello(name, Wire(name))
    request = native_pb2.RegisterRequest()
    request.registrations.add(service=key_to_wire(key), instance=instance(name, persistent=True))
    rig.register(session, request, Answer())
    rig.commit()


def end(rig: Rig, name: str) -> None:
    session, _, _ = rig.hello(name, Wire(name))
    rig.registry.end_session(session, log_pb2.SESSION_END_GOODBYE, Answer())
    rig.commit()


def test_the_lost_are_removed_after_their_time(rig: Rig) -> None:
    """Only lost instances of services with a retention rule are removed when it expires."""
    lost = OrphanedInstances(rig.registry, parse_keeping("prod/orders=2h"), rig.wall_ms)
    for name, key in (("a", ORDERS), ("b", ORDERS), ("c", BILLING)):
        register(rig, name, key)
    end(rig, "a")
    end(rig, "c")
    began_ms = rig.wall_ms
    assert lost.remove(rig.states, began_ms + HOUR_MS) == 0
    assert not lost.is_due(began_ms + 2 * HOUR_MS - 1_000)
    assert lost.is_due(began_ms + 2 * HOUR_MS)
    assert lost.remove(rig.states, began_ms + 3 * HOUR_MS) == 1
    rig.commit()
    assert rig.ids(ORDERS) == ["b"]
    assert rig.ids(BILLING) == ["c"]
    assert lost.remove(rig.states, began_ms + 3 * HOUR_MS) == 0


def test_one_that_comes_back_stays(rig: Rig) -> None:
    """An instance that registers again before its removal commits is kept."""
    lost = OrphanedInstances(rig.registry, parse_keeping("*=1s"), rig.wall_ms)
    register(rig, "a")
    end(rig, "a")
    session, _, _ = rig.hello("again", Wire("again"))
    request = native_pb2.RegisterRequest()
    request.registrations.add(service=key_to_wire(ORDERS), instance=instance("a", persistent=True))
    rig.register(session, request, Answer())
    assert lost.remove(rig.states, rig.wall_ms + HOUR_MS) == 1
    rig.commit()
    assert rig.ids(ORDERS) == ["a"]


def test_a_service_is_scanned_only_while_it_has_lost_instances(rig: Rig) -> None:
    """A service leaves the index when its lost instance returns, and re-enters with the next."""
    lost = OrphanedInstances(rig.registry, parse_keeping("*=1s"), rig.wall_ms)
    register(rig, "a")
    register(rig, "b")
    end(rig, "a")
    register(rig, "a")
    assert lost.remove(rig.states, rig.wall_ms + HOUR_MS) == 0
    assert not any(state.lost_in for state in rig.states)
    end(rig, "b")
    assert lost.remove(rig.states, rig.wall_ms + HOUR_MS) == 1
    rig.commit()
    assert rig.ids(ORDERS) == ["a"]


def test_a_long_scan_continues_in_later_calls(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each call checks a few instances, and one that returns before its turn is kept."""
    monkeypatch.setattr(limits, "LOST_CHECKS_MAX", 2)
    lost = OrphanedInstances(rig.registry, parse_keeping("*=1s"), rig.wall_ms)
    for name in "abcde":
        register(rig, name)
        end(rig, name)
    later_ms = rig.wall_ms + HOUR_MS
    assert (lost.remove(rig.states, later_ms), lost.is_due(later_ms)) == (2, True)
    register(rig, "d")
    assert (lost.remove(rig.states, later_ms), lost.is_due(later_ms)) == (2, True)
    assert (lost.remove(rig.states, later_ms), lost.is_due(later_ms)) == (1, False)
    rig.commit()
    assert rig.ids(ORDERS) == ["d"]


@pytest.mark.parametrize("text", ["prod", "prod=1", "prod=1w", "a/b/c/d=1h", "/=1h", "x = y"])
def test_an_invalid_retention_rule_is_rejected(text: str) -> None:
    """A malformed retention rule is rejected with an example of the syntax."""
    with pytest.raises(ValueError, match="is not like"):
        parse_keeping(text)
