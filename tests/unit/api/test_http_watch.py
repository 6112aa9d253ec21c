"""Waiting for changes over HTTP: one answer when there is news, or a stream of them."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

from builders import ORDERS
from streams import SERVICE, Port, serving
from waiting import until
from web import Site, in_loop

from ssgovern import limits
from ssgovern.client.values import Change
from ssgovern.errors import ErrorCode
from ssgovern.model import shard_of


def on_port(body: Callable[[Port], Awaitable[None]]) -> None:
    async def run() -> None:
        async with serving(Site()) as port:
            await body(port)

    in_loop(run)


def ids(told: dict[str, Any], name: str = "instances") -> list[str]:
    return [each["id"] for each in told[name]]


def let_be_forgotten(port: Port, *names: str) -> None:
    """Remove what a service has, and let so much happen in its shard that it leaves no trace."""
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


# --- one answer ---------------------------------------------------------------------------


def test_who_names_a_position_of_another_registry_is_answered_at_once() -> None:
    """Also if its epochs were higher, by a clock that was set back since; by any node."""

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


def test_who_waits_is_answered_when_the_service_changes() -> None:
    """At once with what is new, and not before."""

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


def test_who_waits_for_what_another_node_holds_is_answered_when_it_changes() -> None:
    """Also by what changes as the wait begins; with 304 when the time is over."""

    async def body(port: Port) -> None:
        site = port.site
        site.register("a")
        site.rig.places.set(shard_of(*ORDERS), "elsewhere")
        page = json.loads(await (await port.ask(SERVICE)).read())
        target = f"{SERVICE}?after={page['epoch']}.{page['revision']}"
        await port.ask(f"{target}&wait=20ms")
        assert port.status == 304
        waiting = asyncio.ensure_future(port.ask(f"{target}&wait=30s"))
        await until(lambda: len(site.gateway.news_of) == 2)
        # A list that comes with the beginning is no news.
        site.gateway.news_of[-1].on_change(Change(ORDERS, (), (), (), 1))
        await until(lambda: not site.gateway.news_of[-1].has_any)
        assert not waiting.done()
        site.rig.places.set(shard_of(*ORDERS), "primary")
        site.register("b")
        site.rig.places.set(shard_of(*ORDERS), "elsewhere")
        site.gateway.news_of[-1].on_change(Change(ORDERS, (), (), (), 2))
        assert ids(json.loads(await (await waiting).read())) == ["a", "b"]

    on_port(body)


def test_who_names_something_old_is_answered_at_once() -> None:
    """There was news while nobody waited."""

    async def body(port: Port) -> None:
        port.change("a")
        told = json.loads(await (await port.ask(f"{SERVICE}?after=1.1&wait=30s")).read())
        assert ids(told) == ["a"]

    on_port(body)


def test_nothing_new_is_304_when_the_time_is_over() -> None:
    """Of a service that is there, of one that is not, and of one whose news were elsewhere."""

    async def body(port: Port) -> None:
        port.change("a")
        for target in (SERVICE, SERVICE.replace("orders", "nobody")):
            page = json.loads(await (await port.ask(target)).read())
            await port.ask(f"{target}?after={page['epoch']}.{page['revision']}&wait=20ms")
            assert port.status == 304

    on_port(body)


def test_a_page_says_what_to_wait_after() -> None:
    """Its epoch and revision are news to nobody who has it."""

    async def body(port: Port) -> None:
        port.change("a")
        page = json.loads(await (await port.ask(SERVICE)).read())
        await port.ask(f"{SERVICE}?after={page['epoch']}.{page['revision']}&wait=20ms")
        assert port.status == 304

    on_port(body)


def test_a_wait_that_is_not_understood_is_refused() -> None:
    """Too long, no time at all, or nothing that is to change."""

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


def test_who_has_a_list_of_a_service_that_is_forgotten_is_told_that_it_is_empty() -> None:
    """At once, and once: then there is nothing new."""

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
    """Each with the position it leads to; what was removed is named."""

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


def test_changes_that_nobody_read_become_one() -> None:
    """However many there were: the reader is told what became of it, and nothing is kept."""

    async def body(port: Port) -> None:
        port.change("a", "z")
        events = await port.stream()
        await events.next()
        for number in range(50):
            port.change("a", weight=float(number))
        name, _, told = await events.next()
        assert (name, told["upserted"][0]["weight"]) == ("delta", 49.0)

    on_port(body)


def test_a_stream_goes_on_where_it_broke_off() -> None:
    """With what was missed; with word that nothing was; with the list if that is not known."""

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


def test_who_comes_from_a_node_that_is_further_is_not_told_what_was_before() -> None:
    """A replica learns a moment later what is committed: it tells nothing until then."""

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


def test_a_slow_reader_is_told_that_a_service_is_empty_and_forgotten() -> None:
    """Other services of its shard changed so often that nobody remembers its last instance."""

    async def body(port: Port) -> None:
        port.change("a")
        events = await port.stream()
        await events.next()
        let_be_forgotten(port, "a")
        name, _, told = await events.next()
        assert (name, ids(told)) == ("snapshot", [])

    on_port(body)


def test_a_long_list_comes_in_parts() -> None:
    """Only the last has the id from which to go on."""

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
    """It is not silent: who reads comes again and is answered from elsewhere."""

    async def body(port: Port) -> None:
        port.change("a")
        events = await port.stream()
        await events.next()
        port.site.rig.places.set(shard_of(*ORDERS), "elsewhere")
        assert await events.ended()

    on_port(body)


CHANGES = "/api/v1/namespaces/prod/changes"


async def why_not_now(port: Port, target: str = SERVICE) -> int:
    """Ask for a stream that cannot be had at present; return the code of why."""
    refused = await port.ask(target, "accept: text/event-stream")
    # A browser's EventSource comes again after this status alone.
    assert port.status == 200
    first, again, end = (await refused.read()).decode().split("\n\n")
    retry, name, said = first.split("\n")
    assert (retry, name, end) == ("retry: 2000", "event: error", "")
    assert again == f"event: failure\n{said}"
    code: int = json.loads(said.removeprefix("data: "))["code"]
    return code


def test_a_browser_comes_again_to_a_node_that_was_starting() -> None:
    """Who asks for no stream is told so by a status, and so is who may not have one."""

    async def body(port: Port) -> None:
        port.site.is_starting = True
        assert await why_not_now(port, CHANGES) == ErrorCode.UNAVAILABLE
        await port.ask(CHANGES)
        assert port.status == 503
        await port.ask(f"{CHANGES}?after=1&after=2&other=3", "accept: text/event-stream")
        assert port.status == 400

    on_port(body)


def test_there_are_only_so_many_streams() -> None:
    """One more is told why not, and when to come again; one that ends makes room."""

    async def body(port: Port) -> None:
        port.site.front.context.watches._shares.room = 2
        for _ in range(2):
            await (await port.stream()).next()
        assert await why_not_now(port) == ErrorCode.OVERLOADED
        port.hang_up()
        await until(lambda: len(port.site.front.context.watches) == 0, 5)
        await (await port.stream()).next()

    on_port(body)


def test_a_node_that_stops_says_so_to_its_streams() -> None:
    """They end at once."""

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
    """Deltas of a part of a list would lead astray."""

    async def body(port: Port) -> None:
        await port.ask(f"{SERVICE}?zone=east", "accept: text/event-stream")
        assert port.status == 400

    on_port(body)
