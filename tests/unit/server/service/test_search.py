"""Searching for instances by address, by id, or by a part of either."""

from __future__ import annotations

import pytest
from support.builders import instance
from support.node_cores import Answer, Rig

from ssgovern import limits
from ssgovern.core.registry.sessions import ServerSession
from ssgovern.model import Reach, ServiceKey
from ssgovern.server.service.search import SearchText, find
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import native_pb2

THERE = {
    "orders": [
        ("orders-1", "10.0.0.5", 8080),
        ("orders-10", "10.0.0.50", 8080),
        ("10.0.0.51:8080", "10.0.0.51", 8080),
        ("Upper", "WEB.example", 80),
    ],
    "pay": [("10.0.0.5:9090", "10.0.0.5", 9090), ("v6", "fd00::5", 443)],
    "stock": [("orders-1", "110.0.0.5", 8080), ("named-10.0.0.5", "stock", 1)],
}


@pytest.fixture
def filled(rig: Rig, owner: ServerSession) -> Rig:
    for service, instances in THERE.items():
        request = native_pb2.RegisterRequest()
        key = key_to_wire(ServiceKey("prod", "default", service))
        for id_, host, port in instances:
            it = instance(id_, host=host, port=port, metadata={"note": "10.9.9.9"})
            request.registrations.add(service=key, instance=it)
        rig.register(owner, request, Answer())
    rig.commit()
    return rig


def found(rig: Rig, text: str, reach: Reach | None = None) -> list[tuple[str, str]]:
    request = native_pb2.FindInstancesRequest(text=text)
    response = find(rig.registry, request, reach)
    assert not response.HasField("looked_at")
    return [
        (found_instance.service.service, found_instance.instance.id)
        for found_instance in response.instances
    ]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("10.0.0.5", ["orders-1", "10.0.0.5:9090", "named-10.0.0.5"]),
        ("10.0.0.5:8080", ["orders-1"]),
        ("10.0.0.5:9090", ["10.0.0.5:9090"]),
        ("10.0.0.5:80", []),
        ("10.0.0.51:8080", ["10.0.0.51:8080"]),
        ("0.0.51", ["10.0.0.51:8080"]),
        ("orders-10", ["orders-10"]),
        ("upper", ["Upper"]),
        ("web.EXAMPLE:80", ["Upper"]),
        ("fd00::5", ["v6"]),
        ("[fd00::5]:443", ["v6"]),
        ("[fd00::5]:444", []),
        (":", ["10.0.0.51:8080", "10.0.0.5:9090", "v6"]),
        ("10.9.9.9", []),
    ],
)
def test_an_instance_is_found_by_address_or_id(filled: Rig, text: str, expected: list[str]) -> None:
    """A full address matches only that address, while a fragment matches as a substring."""
    assert [id_ for _, id_ in found(filled, text)] == expected


def test_the_id_that_was_typed_comes_first(filled: Rig) -> None:
    """Within a service, an exact id match is listed before prefix matches."""
    assert found(filled, "orders-1") == [
        ("orders", "orders-1"),
        ("orders", "orders-10"),
        ("stock", "orders-1"),
    ]


def test_nothing_is_found_outside_a_reach(filled: Rig) -> None:
    """A search returns only instances of services that the caller may read."""
    reach = Reach([ServiceKey("prod", "*", "pay")])
    assert found(filled, "10.0.0.5", reach) == [("pay", "10.0.0.5:9090")]


def test_a_page_is_bounded_and_the_next_goes_on(
    filled: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each page scans a limited number of instances, and the next resumes after it."""
    monkeypatch.setattr(limits, "FIND_SCAN_MAX", 1)
    request, names = native_pb2.FindInstancesRequest(text="10.0.0.5"), []
    while True:
        page = find(filled.registry, request, None)
        names.append([found_instance.instance.id for found_instance in page.instances])
        if not page.HasField("looked_at"):
            break
        request.after.CopyFrom(page.looked_at)
    assert names == [["orders-1"], ["10.0.0.5:9090"], ["named-10.0.0.5"], []]


def test_a_filter_also_searches_metadata() -> None:
    """A filter also searches metadata, and matches a full address only exactly."""
    it = instance("a", host="10.0.0.5", port=8080, metadata={"rack": "R7", "peer": "10.0.0.70"})
    encoded = it.SerializeToString()
    for text in ("r7", "10.0.0.5", "10.0.0.5:8080", "10.0.0.70", "10.0.0", "peer"):
        assert SearchText(text).is_in(encoded), text
    for text in ("10.0.0.7", "10.0.0.5:808", "r8"):
        assert not SearchText(text).is_in(encoded), text
