"""Watching one service over HTTP, by long polling or streaming."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

from support.builders import ORDERS
from support.streams import SERVICE, Port, serving
from support.waiting import until
from support.web import Site, in_loop

from ssgovern import limits
from ssgovern.errors import ErrorCode
from ssgovern.model import shard_of
from ssgovern.sdk.client.values import Change


def on_port(body: Callable[[Port], Awaitable[None]]) -> None:
    async def run() -> None:
        async with serving(Site()) as port:
            await body(port)

    in_loop(run)


def ids(told: dict[str, Any], name: str = "instances") -> list[str]:
    return [instance["id"] for instance in told[name]]


def let_be_forgotten(port: Port, *names: str) -> None:
    """Empty a service, then write to its shard until the service's history is discarded."""
    for name in names:
        port.site.remove(name)
    others = (ORDERS._replace(service=f"other-{number}") for number in range(10_000))
    other = next(key for key in others if shard_of(*key) == shard_of(*ORDERS))
    for number in range(limits.HISTORY_CHANGES_PER_SHARD):
        port.site.register("x", key=other, weight=float(number))
    assert ORDERS not in port.site.rig.registry.state_of(ORDERS).services
    port.site.rig.tell()


def after_the_log(port: Port) -> str:
    """Return a position that the log of the service never had."""
    position = port.site.rig.registry.state_of(ORDERS).position
    return f"{position.epoch + 7}.1"


# --- long polling -------------------------------------------------------------------------


def test_a_foreign_position_returns_immediately() -> None:
    """Any node answers a position from another registry immediately, even with a higher epoch."""

    async def body(port: Port) -> None:
        port.change("a")
        target = f"{SERVICE}?after={after_the_log(port)}&wait=30s"
        for place in ("primary", "replica", "elsewhere"):
            port.site.rig.places.set(shard_of(*ORDERS), place)
            async with asyncio.timeout(5.0):
                assert ids(json.loads(await (await port.ask(target)).read())) == ["a"]
        port.site.rig.places.set(shard_of(*ORDERS), "primary")
        name, _, told = await (await port.stream(f"last-event-id: {after_the_log(port)}")).next()
        assert (name, ids(told)) == ("snapshot", ["a"])

    on_port(body)


def test_a_long_poll_returns_on_change() -> None:
    """A long poll returns as soon as the service changes, and not before."""

    async def body(port: Port) -> None:
        port.change("a")
        now = port.site.rig.registry.state_of(ORDERS)
        after = f"{now.position.epoch}.{now.position.revision}"
        waiting = asyncio.ensure_future(port.ask(f"{SERVICE}?after={after}&wait=30s"))
        await until(lambda: len(port.site.front.context.watches) == 1)
        port.change("b")
        told = json.loads(await (await waiting).read())
        assert ids(told) == ["a", "b"]
        assert port.status == 200

    on_port(body)


def test_a_long_poll_works_for_a_remote_service() -> None:
    """A poll of a remote service returns any change, even one racing its start, or 304 on
    timeout."""

    async def body(port: Port) -> None:
        site = port.site
        site.register("a")
        site.rig.places.set(shard_of(*ORDERS), "elsewhere")
        page = json.loads(await (await port.ask(SERVICE)).read())
        target = f"{SERVICE}?after={page['epoch']}.{page['revision']}"
        await port.ask(f"{target}&wait=20ms")
        assert port.status == 304
        waiting = asyncio.ensure_future(port.ask(f"{target}&wait=30s"))
        await until(lambda: len(site.cluster_client.news_of) == 2)
        # The initial snapshot is not a change.
        site.cluster_client.news_of[-1].on_change(Change(ORDERS, (), (), (), 1))
        await until(lambda: not site.cluster_client.news_of[-1].has_any)
        assert not waiting.done()
        site.rig.places.set(shard_of(*ORDERS), "primary")
        site.register("b")
        site.rig.places.set(shard_of(*ORDERS), "elsewhere")
        site.cluster_client.news_of[-1].on_change(Change(ORDERS, (), (), (), 2))
        assert ids(json.loads(await (await waiting).read())) == ["a", "b"]

    on_port(body)


def test_an_old_position_returns_immediately() -> None:
    """A long poll from an outdated position returns immediately."""

    async def body(port: Port) -> None:
        port.change("a")
        told = json.loads(await (await port.ask(f"{SERVICE}?after=1.1&wait=30s")).read())
        assert ids(told) == ["a"]

    on_port(body)


def test_nothing_new_is_304_when_the_time_is_over() -> None:
    """A long poll times out with 304 if its service is unchanged or absent, whatever else
    changed."""

    async def body(port: Port) -> None:
        port.change("a")
        for target in (SERVICE, SERVICE.replace("orders", "nobody")):
            page = json.loads(await (await port.ask(target)).read())
            await port.ask(f"{target}?after={page['epoch']}.{page['revision']}&wait=20ms")
            assert port.status == 304

    on_port(body)


def test_a_page_gives_the_position_to_poll_from() -> None:
    """Polling from a page's epoch and revision reports no change."""

    async def body(port: Port) -> None:
        port.change("a")
        page = json.loads(await (await port.ask(SERVICE)).read())
        await port.ask(f"{SERVICE}?after={page['epoch']}.{page['revision']}&wait=20ms")
        assert port.status == 304

    on_port(body)


def test_a_wait_that_is_not_understood_is_refused() -> None:
    """A long poll with an excessive or invalid duration, or without a position, is rejected."""

    async def body(port: Port) -> None:
        queries = (
            "after=1.1&wait=61s",
            "after=1&wait=1s",
            "after=1.1&wait=1h",
            "wait=-1",
            "wait=1s",
        )
        for query in queries:
            await port.ask(f"{SERVICE}?{query}")
            assert port.status == 400

    on_port(body)


def test_a_purged_service_is_reported_empty() -> None:
    """A poll for a purged service returns an empty list immediately, and only once."""

    async def body(port: Port) -> None:
        port.change("a")
        page = json.loads(await (await port.ask(SERVICE)).read())
        let_be_forgotten(port, "a")
        target = f"{SERVICE}?after={page['epoch']}.{page['revision']}&wait=20ms"
        told = json.loads(await (await port.ask(target)).read())
        assert (port.status, ids(told)) == (200, [])
        await port.ask(f"{SERVICE}?after={told['epoch']}.{told['revision']}&wait=20ms")
        assert port.status == 304

    on_port(body)


# --- a stream -----------------------------------------------------------------------------


def test_a_stream_begins_with_the_list_and_goes_on_with_changes() -> None:
    """A stream sends a snapshot, then deltas with their positions and the removed instances."""

    async def body(port: Port) -> None:
        port.change("a", "b")
        events = await port.stream()
        name, first_id, told = await events.next()
        assert (name, ids(told)) == ("snapshot", ["a", "b"])
        port.change("b", weight=7.0)
        name, second_id, told = await events.next()
        assert (name, ids(told, "upserted"), told["removed"]) == ("delta", ["b"], [])
        assert told["upserted"][0]["weight"] == 7.0
        assert f"{told['epoch']}.{told['revision']}" == second_id > first_id
        port.site.remove("a")
        port.site.rig.tell()
        name, _, told = await events.next()
        assert (name, told["removed"]) == ("delta", ["a"])
        port.site.remove("b")
        port.site.rig.tell()
        name, _, told = await events.next()
        assert (name, told["instances"]) == ("snapshot", [])

    on_port(body)


def test_unread_changes_are_merged() -> None:
    """Unread changes are merged into one event instead of being queued."""

    async def body(port: Port) -> None:
        port.change("a", "z")
        events = await port.stream()
        await events.next()
        for number in range(50):
            port.change("a", weight=float(number))
        name, _, told = await events.next()
        assert (name, told["upserted"][0]["weight"]) == ("delta", 49.0)

    on_port(body)


def test_a_stream_resumes() -> None:
    """A resumed stream sends the missed changes, a confirmation if none, or a snapshot if
    unknown."""

    async def body(port: Port) -> None:
        port.change("a", "b")
        _, position, _ = await (await port.stream()).next()
        name, _, _ = await (await port.stream(f"last-event-id: {position}")).next()
        assert name == "current"
        port.change("c")
        name, _, told = await (await port.stream(f"last-event-id: {position}")).next()
        assert (name, ids(told, "upserted")) == ("delta", ["c"])
        for unknown in ("9.999999", "x", "1.2.3", "", "9" * 30 + ".1"):
            name, _, told = await (await port.stream(f"last-event-id: {unknown}")).next()
            assert (name, ids(told)) == ("snapshot", ["a", "b", "c"])

    on_port(body)


def test_a_lagging_replica_sends_no_older_state() -> None:
    """A replica sends nothing until it has caught up with the client's position."""

    async def body(port: Port) -> None:
        port.change("a")
        _, position, _ = await (await port.stream()).next()
        epoch, _, revision = position.partition(".")
        places = port.site.rig.places
        places.set(shard_of(*ORDERS), "replica")
        further = await port.stream(f"last-event-id: {epoch}.{int(revision) + 1}")
        telling = asyncio.ensure_future(further.next())
        await asyncio.sleep(0.05)
        assert not telling.done()
        places.set(shard_of(*ORDERS), "primary")
        port.change("b")
        assert (await telling)[0] == "current"

    on_port(body)


def test_a_slow_reader_sees_a_purged_service_as_empty() -> None:
    """A slow reader learns that a service is empty even after its history was discarded."""

    async def body(port: Port) -> None:
        port.change("a")
        events = await port.stream()
        await events.next()
        let_be_forgotten(port, "a")
        name, _, told = await events.next()
        assert (name, ids(told)) == ("snapshot", [])

    on_port(body)


def test_a_long_list_comes_in_parts() -> None:
    """A long snapshot is sent in parts, and only the last has an event id."""

    async def body(port: Port) -> None:
        many = [f"i{number:04}" for number in range(limits.HTTP_EVENT_INSTANCES_MAX + 1)]
        port.change(*many)
        events = await port.stream()
        _, first_id, first = await events.next()
        _, second_id, second = await events.next()
        assert ids(first) + ids(second) == many
        assert (first_id, bool(second_id), first["parts"], second["part"]) == ("", True, 2, 2)

    on_port(body)


def test_a_stream_of_a_shard_that_left_ends() -> None:
    """A stream ends when its shard leaves the node, so that the client reconnects."""

    async def body(port: Port) -> None:
        port.change("a")
        events = await port.stream()
        await events.next()
        port.site.rig.places.set(shard_of(*ORDERS), "elsewhere")
        assert await events.ended()

    on_port(body)


CHANGES = "/api/v1/namespaces/prod/changes"


async def why_not_now(port: Port, target: str = SERVICE) -> int:
    """Request a stream that is currently unavailable and return the error code."""
    refused = await port.ask(target, "accept: text/event-stream")
    # A browser's EventSource reconnects only after this status.
    assert port.status == 200
    first, again, end = (await refused.read()).decode().split("\n\n")
    retry, name, said = first.split("\n")
    assert (retry, name, end) == ("retry: 2000", "event: error", "")
    assert again == f"event: failure\n{said}"
    code: int = json.loads(said.removeprefix("data: "))["code"]
    return code


def test_a_browser_reconnects_to_a_starting_node() -> None:
    """A starting node lets EventSource retry; plain and invalid requests get an error status."""

    async def body(port: Port) -> None:
        port.site.is_starting = True
        assert await why_not_now(port, CHANGES) == ErrorCode.UNAVAILABLE
        await port.ask(CHANGES)
        assert port.status == 503
        await port.ask(f"{CHANGES}?after=1&after=2&other=3", "accept: text/event-stream")
        assert port.status == 400

    on_port(body)


def test_streams_are_limited() -> None:
    """A stream over the limit gets a reason and a retry delay, and a closed stream frees a slot."""

    async def body(port: Port) -> None:
        port.site.front.context.watches._shares.room = 2
        for _ in range(2):
            await (await port.stream()).next()
        assert await why_not_now(port) == ErrorCode.OVERLOADED
        port.hang_up()
        await until(lambda: len(port.site.front.context.watches) == 0, 5)
        await (await port.stream()).next()

    on_port(body)


def test_a_stopping_node_notifies_its_streams() -> None:
    """A stopping node notifies its streams and ends them immediately."""

    async def body(port: Port) -> None:
        events = await port.stream()
        await events.next()
        port.site.front.stop()
        name, _, told = await events.next()
        assert (name, told["code"]) == ("error", 22)
        # Browsers call a lost connection `error`, too.
        assert await events.next() == ("failure", "", told)
        assert await events.ended()

    on_port(body)


def test_a_stream_has_no_filters() -> None:
    """A stream rejects filters, because deltas of a filtered list would mislead."""

    async def body(port: Port) -> None:
        await port.ask(f"{SERVICE}?zone=east", "accept: text/event-stream")
        assert port.status == 400

    on_port(body)
