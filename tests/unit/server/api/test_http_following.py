"""Watching many services over HTTP from a position, by polling or streaming."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

import pytest
from support.builders import ORDERS
from support.streams import Port, serving
from support.waiting import until
from support.web import FarNodes, Site, in_loop

from ssgovern import limits
from ssgovern.errors import DeadlineExceededError
from ssgovern.model import SHARDS, NodeId, ServiceKey, ShardId, shard_of
from ssgovern.sdk.client.values import Change
from ssgovern.server.api.http import bodies
from ssgovern.server.api.http.answers import Stream
from ssgovern.server.api.http.endpoints import pattern_watches
from ssgovern.server.api.http.parameters import ChangesQuery
from ssgovern.server.api.http.request import EVENTS_MEDIA_TYPE, TIME_EXTENSION, ApiRequest

CHANGES = "/api/v1/namespaces/prod/changes"
PAY = [ServiceKey("prod", "default", f"pay-{number}") for number in range(5)]


def asked(site: Site, after: str = "", prefix: str = "pay-") -> bodies.Changes:
    answer = site.ask(f"{CHANGES}?prefix={prefix}&after={after}")
    assert answer.status_code == 200, answer.text
    return bodies.Changes.model_validate_json(answer.content)


def told(found: bodies.Changes) -> dict[str, tuple[list[str], list[str], bool]]:
    """Return, per service, the added and removed instances and whether it is a snapshot."""
    return {
        service.service: (
            [document["id"] for document in service.upserted],
            service.removed,
            not service.since,
        )
        for service in found.services
    }


def on_port(body: Callable[[Port], Awaitable[None]]) -> None:
    async def run() -> None:
        async with serving(Site()) as port:
            await body(port)

    in_loop(run)


# --- polling ------------------------------------------------------------------------------


def test_what_changed_since_a_position_is_told() -> None:
    """A watch returns everything first, then only the changes to matching services."""
    site = Site()
    for key in PAY:
        site.register("a", "b", key=key)
    site.register("a", key=ORDERS)
    first = asked(site)
    assert (len(first.reset), first.more) == (SHARDS, False)
    assert told(first) == {key.service: (["a", "b"], [], True) for key in PAY}
    again = asked(site, first.position)
    assert (again.reset, again.services) == ([], [])
    site.register("b", key=PAY[0], weight=7.0)
    site.remove("a", key=PAY[1])
    site.remove("a", key=PAY[2])
    site.remove("b", key=PAY[2])
    site.register("b", key=ORDERS)
    site.register("new", key=ServiceKey("prod", "default", "pay-new"))
    then = asked(site, again.position)
    assert then.reset == []
    assert told(then) == {
        "pay-0": (["b"], [], False),
        "pay-1": ([], ["a"], False),
        "pay-2": ([], [], True),
        "pay-new": (["new"], [], True),
    }


def test_a_foreign_position_gets_a_snapshot() -> None:
    """A position that is invalid or from another pattern or cluster gets a marked full snapshot."""
    site = Site()
    site.register("a", key=PAY[0])
    position = asked(site).position
    cluster, _, packed = position.partition("-")
    other = f"{int(cluster, 16) ^ 1:08x}-{packed}"
    for strange in (other, f"{cluster}-AAAA", f"{cluster}-{packed[:-9]}", f"{cluster}-A"):
        assert len(asked(site, strange).reset) == SHARDS
    assert len(asked(site, position, prefix="pay").reset) == SHARDS
    assert asked(site, position).reset == []
    assert site.ask(f"{CHANGES}?after=nonsense").status_code == 400


def test_a_shard_without_history_is_resent() -> None:
    """Only a shard whose history was discarded is resent in full, replacing its known services."""
    site = Site()
    for key in PAY:
        site.register("a", key=key)
    position = asked(site).position
    site.remove("a", key=PAY[0])
    for number in range(limits.HISTORY_CHANGES_PER_SHARD + 1):
        site.register("z", key=PAY[0], weight=float(number))
    site.remove("z", key=PAY[0])
    for number in range(limits.HISTORY_CHANGES_PER_SHARD):
        site.register("z", key=_in_shard_of(PAY[0]), weight=float(number))
    then = asked(site, position)
    assert then.reset == [shard_of(*PAY[0])]
    assert "pay-0" not in told(then)


def _in_shard_of(key: ServiceKey) -> ServiceKey:
    names = (ServiceKey("prod", "default", f"other-{number}") for number in range(100_000))
    return next(other for other in names if shard_of(*other) == shard_of(*key))


def test_a_large_result_is_split() -> None:
    """A large result is split into responses that flag the remainder and contain everything
    once."""
    site = Site()
    many = [f"i{number}" for number in range(limits.CHANGES_INSTANCES_MAX)]
    for key in PAY:
        site.register(*many, key=key)
    found = asked(site)
    seen = [told(found)]
    while found.more:
        found = asked(site, found.position)
        seen.append(told(found))
    services = [name for changes in seen for name in changes]
    assert len(seen) >= len(PAY)
    assert sorted(services) == [key.service for key in PAY]


def test_a_position_fits_into_a_request() -> None:
    """A position fits in a request however high the shards' revisions are."""
    site = Site()
    for shard in range(SHARDS):
        state = site.rig.registry.state_at(ShardId(shard))
        state.position = state.position._replace(
            epoch=(1 << 31) - shard * 7919, revision=limits.REVISION_MAX - shard * 104_729**2
        )
    position = asked(site).position
    assert len(position) <= limits.HTTP_POSITION_CHARS_MAX < limits.HTTP_HEAD_BYTES_MAX
    assert asked(site, position).reset == []


def test_a_long_poll_returns_the_next_change() -> None:
    """A long poll returns the next matching change, or only a newer position on timeout."""

    async def body(port: Port) -> None:
        port.change("a", key=PAY[0])

        async def wait(after: str, how_long: str) -> Any:
            target = f"{CHANGES}?prefix=pay-&after={after}&wait={how_long}"
            return json.loads(await (await port.ask(target)).read())

        first = await wait("", "30s")
        waiting = asyncio.ensure_future(wait(first["position"], "30s"))
        await until(lambda: len(port.site.front.context.prefix_watches) == 1)
        port.change("x", key=ORDERS)
        port.change("b", key=PAY[1])
        found = await waiting
        assert [service["service"] for service in found["services"]] == ["pay-1"]
        port.change("y", key=ORDERS)
        last = await wait(found["position"], "20ms")
        assert (last["services"], last["reset"], last["more"]) == ([], [], False)
        assert last["position"] != found["position"]

    on_port(body)


# --- a stream -----------------------------------------------------------------------------


def test_a_stream_of_many_services() -> None:
    """A stream sends a snapshot, a caught-up marker and changes, and resumes from the last id."""

    async def body(port: Port) -> None:
        target = f"{CHANGES}?prefix=pay-"
        port.change("a", key=PAY[0])
        port.change("a", key=PAY[1])
        events = await port.stream(target=target)
        name, id_, reset = await events.next()
        assert (name, id_, len(reset["shards"])) == ("reset", "", SHARDS)
        first, second = await events.next(), await events.next()
        assert {first[2]["service"], second[2]["service"]} == {"pay-0", "pay-1"}
        assert (first[0], first[1], bool(second[1])) == ("snapshot", "", True)
        assert (await events.next())[:2] == ("current", second[1])
        port.change("b", key=PAY[1])
        name, position, change = await events.next()
        assert (name, [document["id"] for document in change["upserted"]]) == ("delta", ["b"])
        assert change["shard"] == shard_of(*PAY[1])
        port.site.remove("a", key=PAY[0])
        port.site.rig.tell()
        assert (await events.next())[2]["instances"] == []
        resumed = await port.stream(f"last-event-id: {position}", target=target)
        name, _, change = await resumed.next()
        assert (name, change["service"], change["instances"]) == ("snapshot", "pay-0", [])
        assert (await resumed.next())[0] == "current"

    on_port(body)


def test_the_send_timeout_applies_per_event() -> None:
    """A slow reader stays connected as long as it keeps reading events."""
    site = Site()
    for key in PAY:
        site.register("a", key=key)
    given: list[int] = []
    asked = ApiRequest(
        path={"namespace": "prod"},
        query=ChangesQuery(),
        headers={"accept": EVENTS_MEDIA_TYPE},
        scope={"extensions": {TIME_EXTENSION: given.append}},
    )

    async def body() -> None:
        stream = await pattern_watches.services(site.front.context, asked)
        assert isinstance(stream, Stream)
        async for event in stream.events:
            if event.startswith(b"event: current"):
                break
            assert given, event
            given.clear()
        await stream.events.aclose()

    in_loop(body)


def test_a_stream_of_many_ends_when_this_node_lacks_a_shard() -> None:
    """A stream ends when the node loses a shard, so that the client reconnects."""

    async def body(port: Port) -> None:
        events = await port.stream(target=CHANGES)
        while (await events.next())[0] != "current":
            pass
        port.site.rig.places.set(shard_of(*ORDERS), "elsewhere")
        assert await events.ended()

    on_port(body)


@pytest.mark.parametrize("where", ["primary", "elsewhere"])
def test_changes_are_the_same_wherever_they_are_kept(where: str) -> None:
    """A node that lacks a shard fetches the same changes from the primaries."""
    site = Site()
    site.register("a", "b", key=PAY[0])
    site.rig.places.set(shard_of(*ORDERS), where)
    first = asked(site)
    assert told(first) == {"pay-0": (["a", "b"], [], True)}
    site.remove("a", key=PAY[0])
    assert told(asked(site, first.position)) == {"pay-0": ([], ["a"], False)}


class OneHangs(FarNodes):
    """Two nodes, the second of which does not respond."""

    async def ask(self, node: NodeId, *asked: Any, timeout_ms: int = 0) -> Any:
        if node == NodeId(3):
            await asyncio.sleep((timeout_ms or limits.HTTP_FORWARD_MS) / 1000.0)
            raise DeadlineExceededError("it says nothing")
        return await super().ask(node, *asked)


def test_a_hung_node_does_not_delay_other_changes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A hung node does not block other nodes' changes, and the response indicates there may be
    more."""
    monkeypatch.setattr(limits, "HTTP_CHANGES_TIMEOUT_MS", 50)
    site = Site()
    site.cluster_client = OneHangs(site.rig)
    for key in PAY:
        site.register("a", key=key)
    site.rig.places.set(shard_of(*ORDERS), "elsewhere")
    began_s = time.monotonic()
    found = asked(site)
    assert time.monotonic() - began_s < limits.HTTP_FORWARD_MS / 2000.0
    assert set(told(found)) == {key.service for key in PAY if shard_of(*key) % 2 == 0}
    assert found.more


class Many(FarNodes):
    """Sixteen nodes."""

    async def primaries_of(self, shards: Iterable[ShardId]) -> dict[NodeId, list[ShardId]]:
        found: dict[NodeId, list[ShardId]] = {}
        for shard in shards:
            found.setdefault(NodeId(2 + shard % 16), []).append(shard)
        return found


def test_response_size_is_independent_of_node_count(monkeypatch: pytest.MonkeyPatch) -> None:
    """A response does not grow with the number of nodes; the next one carries the remainder."""
    monkeypatch.setattr(limits, "CHANGES_INSTANCES_MAX", 5)
    site = Site()
    site.cluster_client = Many(site.rig)
    services = [ServiceKey("prod", "default", f"pay-{number}") for number in range(100)]
    for key in services:
        site.register("a", "b", "c", "d", "e", key=key)
    site.rig.places.set(shard_of(*ORDERS), "elsewhere")
    found = asked(site)
    seen = [service.service for service in found.services]
    assert len(seen) < 16
    while found.more:
        found = asked(site, found.position)
        seen += [service.service for service in found.services]
    assert sorted(seen) == sorted(key.service for key in services)


class OneLost(FarNodes):
    """A cluster that has permanently lost one service's shard."""

    lost = shard_of(*PAY[1])

    async def primaries_of(self, shards: Iterable[ShardId]) -> dict[NodeId, list[ShardId]]:
        wanted = list(shards)
        found = {
            NodeId(2): [shard for shard in wanted if shard != self.lost],
            NodeId(0): [shard for shard in wanted if shard == self.lost],
        }
        return {node: shards for node, shards in found.items() if shards}


def test_a_shard_that_is_lost_ends_no_stream_of_the_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A stream keeps delivering the other shards however long one shard is lost."""
    monkeypatch.setattr(limits, "HTTP_FORWARD_MS", 100)

    async def body(port: Port) -> None:
        site = port.site
        nodes = site.cluster_client = OneLost(site.rig)
        site.register("a", key=PAY[0])
        site.register("a", key=PAY[1])
        site.rig.places.set(shard_of(*ORDERS), "elsewhere")
        events = await port.stream(target=f"{CHANGES}?prefix=pay-")
        seen = [(await events.next())[0], (await events.next())[2]["service"]]
        assert seen == ["reset", "pay-0"]
        await asyncio.sleep(0.5)
        site.register("b", key=PAY[0])
        nodes.news_of[-1].on_change(Change(PAY[0], (), (), (), 0))
        name, _, change = await events.next()
        assert (name, [document["id"] for document in change["upserted"]]) == ("delta", ["b"])

    on_port(body)
