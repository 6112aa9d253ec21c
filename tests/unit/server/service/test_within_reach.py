"""A client with limited read access sees no trace of the other services.

The services that it may not read are named `hidden…` and are interleaved with the rest.
"""

from __future__ import annotations

from itertools import count
from typing import Any

import pytest
from google.protobuf.message import Message
from support.builders import instance
from support.node_cores import Answer, Follower, Rig, Wire

from ssgovern import limits
from ssgovern.core.controller.state import Record, RowsChanged
from ssgovern.core.registry.sessions import ServerSession
from ssgovern.core.registry.subscriptions import within
from ssgovern.errors import LimitExceededError
from ssgovern.model import NodeId, Pattern, Reach, ServiceKey, shard_of
from ssgovern.server.api.native.services import changes_of, page_of_namespaces
from ssgovern.server.service import validation
from ssgovern.server.service.events import EventReads
from ssgovern.wire.codec import key_to_wire, reach_to_wire
from ssgovern.wire.pb import native_pb2

PAY = Reach([ServiceKey("prod", "*", "pay-*")])
ALL = Pattern("prod", "default", "")


def key_of(service: str, namespace: str = "prod") -> ServiceKey:
    return ServiceKey(namespace, "default", service)


def register(rig: Rig, owner: ServerSession, *services: str, namespace: str = "prod") -> None:
    for service in services:
        request = native_pb2.RegisterRequest()
        key = key_to_wire(key_of(service, namespace))
        request.registrations.add(service=key, instance=instance("a"))
        rig.register(owner, request, Answer())
    rig.commit()


def deregister(rig: Rig, owner: ServerSession, service: str) -> None:
    key = key_to_wire(key_of(service))
    request = native_pb2.DeregisterRequest(service=key, instance_id="a")
    rig.registry.deregister(owner, request, Answer())
    rig.commit()


def pages(rig: Rig, reach: Reach | None, **fields: Any) -> list[tuple[list[str], str]]:
    """Return the names and the token of each page of a list."""
    found = []
    request = native_pb2.ListServicesRequest(namespace="prod", **fields)
    while True:
        page = rig.registry.list_services(request, reach)
        names = [service.service.service for service in page.services]
        found.append((names, page.next_page_token))
        if not page.next_page_token:
            return found
        request.page_token = page.next_page_token


def betrays(message: Message) -> bool:
    return b"hidden" in message.SerializeToString()


@pytest.mark.parametrize("size", [1, 2, 3, 7])
def test_pages_are_those_of_a_registry_without_the_others(size: int, rig: Rig) -> None:
    """Filtered pages and tokens equal those of a registry without the hidden services."""
    only = Rig()
    sessions = [target.hello("owner", Wire("0"))[0] for target in (rig, only)]
    names = [f"pay-{number}" for number in range(7)]
    register(only, sessions[1], *names)
    register(rig, sessions[0], "hidden", *names[:5], "pax-hidden", "payhidden", "z-hidden")
    pages(rig, PAY, page_size=size)
    register(rig, sessions[0], "pay", "paz-hidden", *names[5:])
    for fields in ({}, {"prefix": "pay-"}, {"group": "default", "prefix": "pa"}, {"group": "g"}):
        expected = pages(only, None, page_size=size, **fields)
        assert pages(rig, PAY, page_size=size, **fields) == expected
    for target, session in zip((rig, only), sessions, strict=True):
        deregister(target, session, names[3])
    deregister(rig, sessions[0], "hidden")
    assert pages(rig, PAY, page_size=size) == pages(only, None, page_size=size)


def test_pages_look_at_each_name_once(rig: Rig, owner: ServerSession) -> None:
    """Each service name is matched against a reach only once, across pages and requests."""
    looked_at = count()

    class Counted(Reach):
        __slots__ = ()

        def matches(self, key: ServiceKey) -> bool:
            next(looked_at)
            return super().matches(key)

    register(rig, owner, *(f"{kind}-{n:03}" for kind in ("hidden", "pay") for n in range(300)))
    reach = Counted(PAY.patterns)
    assert len(pages(rig, reach, page_size=50)) == 7
    assert len(pages(rig, reach, page_size=50)) == 7
    register(rig, owner, "pay-new")
    assert len(pages(rig, reach, page_size=50)) == 7
    assert next(looked_at) == 601


def test_lists_are_kept_for_a_bounded_number_of_reaches(rig: Rig, owner: ServerSession) -> None:
    """Filtered lists are cached for a limited number of reaches; evicted ones are rebuilt."""
    register(rig, owner, "pay-1", "hidden")
    for number in range(limits.REACHES_KEPT_MAX + 3):
        pages(rig, Reach([key_of(f"pay-{number}")]))
    assert len(rig.registry.directory._parts) == limits.REACHES_KEPT_MAX
    assert pages(rig, Reach([key_of("pay-1")])) == [(["pay-1"], "")]


def test_namespaces_are_those_with_something_to_read(rig: Rig, owner: ServerSession) -> None:
    """A namespace without readable services is not listed."""
    for namespace in ("a-hidden", "b", "c-hidden", "d"):
        register(rig, owner, "pay-1" if "hidden" not in namespace else "x", namespace=namespace)
    reach = Reach([ServiceKey("*", "*", "pay-*")])
    request = native_pb2.NamespacesRequest(page_size=1)
    directory = rig.registry.directory
    first = page_of_namespaces(directory, request, reach)
    request.after = "b"
    second = page_of_namespaces(directory, request, reach)
    assert [(list(response.namespaces), response.more) for response in (first, second)] == [
        (["b"], True),
        (["d"], False),
    ]
    assert len(page_of_namespaces(directory, native_pb2.NamespacesRequest(), None).namespaces) == 4


def test_changes_are_those_of_services_that_may_be_read(rig: Rig, owner: ServerSession) -> None:
    """Both full and incremental change lists contain only readable services."""
    register(rig, owner, "pay-1", "hidden-1")
    pattern = native_pb2.Pattern(namespace="prod", group="default")
    known = [native_pb2.KnownShard(shard=shard) for shard in range(256)]
    for service, later in (("pay-1", "pay-2"), ("pay-2", "pay-3")):
        request = native_pb2.ChangesRequest(pattern=pattern, known=known)
        found = changes_of(rig.registry, request, PAY)
        told = [native_pb2.Delta.FromString(encoded) for encoded in found.services]
        assert [delta.service.service for delta in told] == [service]
        known = list(found.told)
        register(rig, owner, later, f"hidden-{later}")


def test_events_are_those_of_services_that_may_be_read(rig: Rig, owner: ServerSession) -> None:
    """A limited reach hides both cluster events and the events of unreadable services."""
    reads = EventReads(rig.registry.events, b"life", NodeId(1))
    reads.cluster.note(7, 1_000, [Record("hidden is primary", RowsChanged())], {})
    register(rig, owner, "hidden-1", "pay-1", *(f"hidden-{n}" for n in range(2, 9)), "pay-2")
    newest = native_pb2.EventsRequest(newest=True, limit=2, cluster=True)
    page = reads.read(newest, PAY)
    assert [event.service.service for event in page.events] == ["pay-1", "pay-2"]
    assert not betrays(page)
    request = native_pb2.EventsRequest(life=b"life", after=1, cluster=True, limit=10)
    page = reads.read(request, PAY)
    assert [event.service.service for event in page.events] == ["pay-1", "pay-2"]
    reads.advance(request, page)
    assert not reads.has_more(request)
    register(rig, owner, "hidden-9")
    assert not reads.read(request, PAY).events
    request = native_pb2.EventsRequest(newest=True, cluster=True)
    assert len(reads.read(request, None).events) == 12


def test_a_pattern_subscriber_gets_only_readable_services(rig: Rig, owner: ServerSession) -> None:
    """A reach limits one subscriber's pushes without affecting others with the same pattern."""
    register(rig, owner, "pay-1", "hidden-1")
    reader, other = Follower(rig), Follower(rig)
    reader.subscribe(within(ALL, PAY))
    other.subscribe(ALL)
    for follower in (reader, other):
        follower.catch_up()
    register(rig, owner, "pay-2", "hidden-2")
    deregister(rig, owner, "pay-1")
    deregister(rig, owner, "hidden-1")
    rig.tell()
    assert sorted(reader.lists) == [key_of("pay-1"), key_of("pay-2")]
    assert len(other.lists) == 4
    assert all(follower.agrees(key) for follower in (reader, other) for key in follower.lists)
    rig.push.forget(reader, [within(ALL, PAY)])
    rig.push.forget(other, [ALL])
    assert rig.push.subscriptions.count == 0


def test_services_that_became_unreadable_are_emptied(rig: Rig, owner: ServerSession) -> None:
    """Services that became unreadable are pushed as empty, without revealing new positions."""
    register(rig, owner, "pay-1", "hidden-1", "hidden-2")
    reader = Follower(rig)
    reader.subscribe(ALL)
    reader.catch_up()
    rig.push.forget(reader, [ALL])
    register(rig, owner, "hidden-1")
    before = dict(reader.positions)
    reader.may_repeat = True
    reader.story.clear()
    reader.resume(within(ALL, PAY))
    reader.catch_up()
    gone = {key_of("hidden-1"), key_of("hidden-2")}
    assert {key for key, ids in reader.lists.items() if not ids} == gone
    assert all(reader.positions[key] == before[key] for key in gone)
    assert [line for line in reader.story if line.startswith("snapshot")] == [
        f"snapshot {key.service} at {before[key].epoch}/{before[key].revision} []"
        for key in before
        if key in gone
    ]


def test_a_returning_shard_respects_the_reach(rig: Rig, owner: ServerSession) -> None:
    """When a shard returns, only services within the subscriber's reach are pushed."""
    register(rig, owner, "pay-1", "hidden-1")
    reader = Follower(rig)
    reader.may_repeat = True
    reader.subscribe(within(ALL, PAY))
    reader.catch_up()
    for service in ("pay-1", "hidden-1"):
        shard = shard_of(*key_of(service))
        state = rig.registry.state_at(shard)
        rig.registry.drop_shard(shard)
        rig.registry.adopt_shard(shard, state)
    reader.catch_up()
    assert list(reader.lists) == [key_of("pay-1")]


def test_a_reach_on_the_wire_is_bounded() -> None:
    """A reach has at most `REACH_PATTERNS_MAX` patterns, and an empty one is unrestricted."""
    most = limits.REACH_PATTERNS_MAX
    patterns = [ServiceKey("prod", "*", f"pay-{number}") for number in range(most + 1)]
    assert validation.reach(reach_to_wire(Reach(patterns[:most]))) == Reach(patterns[:most])
    with pytest.raises(LimitExceededError):
        validation.reach(reach_to_wire(Reach(patterns)))
    assert validation.reach(reach_to_wire(None)) is None
