"""Watching one configuration item, or a prefix, over HTTP."""

from __future__ import annotations

import asyncio
import json
from typing import Any

import pytest
from support.streams import serving
from support.waiting import until
from support.web import Site, in_loop

from ssgovern.errors import ErrorCode
from ssgovern.model import ServiceKey, shard_of
from ssgovern.model.topics import topic_of
from ssgovern.sdk.client.values import Change
from ssgovern.sdk.configuration import limits

CHANGES = "/api/v1/namespaces/prod/config-changes?prefix=shop-"
ITEM = "/api/v1/namespaces/prod/config/default/shop-a"


def item(name: str) -> ServiceKey:
    return ServiceKey("prod", "default", name)


def contents(found: dict[str, Any]) -> dict[str, str | None]:
    """Return contents by item name, with None for a deleted item."""
    return {
        entry["name"]: entry["present"] and entry["present"]["content"] for entry in found["items"]
    }


@pytest.mark.parametrize("where", ["primary", "elsewhere"])
def test_what_changed_since_a_position_is_told(where: str) -> None:
    """A watch returns all items first, then publications and deletions, but no trials."""
    site = Site()
    site.rig.places.set(shard_of(*topic_of("config", item("shop-a"))), where)
    site.register("a", key=item("shop-a"))
    for name in ("shop-a", "shop-b", "other"):
        site.publish(f"{name} 1", key=item(name))
    first = site.ask(CHANGES).json()
    assert contents(first) == {"shop-a": "shop-a 1", "shop-b": "shop-b 1"}
    site.publish("x" * (limits.CONFIG_PUSH_BYTES_MAX + 1), key=item("shop-b"))
    second = site.ask(f"{CHANGES}&after={first['position']}").json()
    [change] = second["items"]
    assert (change["present"]["version"], change["present"]["content"]) == (2, None)
    assert change["shard"] == shard_of(*topic_of("config", item("shop-b")))

    trial = {"content": "new", "audience": {"percent": 10}}
    assert site.ask(ITEM, "PUT", json=trial).json()["version"] == 2
    third = site.ask(f"{CHANGES}&after={second['position']}").json()
    assert (third["items"], third["reset"]) == ([], [])
    assert site.ask(ITEM, "DELETE").status_code == 200
    last = site.ask(f"{CHANGES}&after={third['position']}").json()
    assert contents(last) == {"shop-a": None}


def test_a_prefix_is_streamed() -> None:
    """A prefix stream sends all items, a caught-up marker, and then changes."""

    async def body() -> None:
        async with serving(Site()) as port:
            port.site.publish("1", key=item("shop-a"))
            events = await port.stream(target=CHANGES)
            assert (await events.next())[0] == "reset"
            name, position, told = await events.next()
            assert (name, told["name"], told["present"]["content"]) == ("item", "shop-a", "1")
            assert (await events.next())[:2] == ("current", position)
            port.site.publish("2", key=item("shop-a"))
            port.site.rig.tell()
            assert (await events.next())[2]["present"]["content"] == "2"
            resumed = await port.stream(f"last-event-id: {position}", target=CHANGES)
            assert (await resumed.next())[2]["present"]["content"] == "2"

    in_loop(body)


def test_one_item_is_waited_for() -> None:
    """A long poll returns when the item has another version, or 304 on timeout."""

    async def body() -> None:
        site = Site()
        async with serving(site) as port:

            async def ask(after: int, wait: str) -> Any:
                text = await (await port.ask(f"{ITEM}?after={after}&wait={wait}")).read()
                return json.loads(text) if text else None

            assert await ask(0, "10ms") is None
            assert port.status == 304
            waiting = asyncio.ensure_future(ask(0, "30s"))
            await until(lambda: len(port.site.front.context.watches) == 1)
            site.publish("1", key=item("shop-a"))
            tell(site)
            assert (await waiting)["content"] == "1"
            assert (await ask(0, "30s"))["version"] == 1

    in_loop(body)


def tell(site: Site) -> None:
    """Notify the node's internal client of a change."""
    change = Change(topic_of("config", item("shop-a")), (), (), (), 1)
    site.cluster_client.news_of[-1].on_change(change)


def test_one_item_is_streamed() -> None:
    """An item stream sends the current and later versions, and resumes from the last event id."""

    async def body() -> None:
        site = Site()
        async with serving(site) as port:
            site.publish("1", key=item("shop-a"))
            events = await port.stream(target=ITEM)
            name, id_, told = await events.next()
            assert (name, id_, told["present"]["content"]) == ("item", "1", "1")
            site.publish("2", key=item("shop-a"))
            tell(site)
            assert (await events.next())[1] == "2"
            resumed = await port.stream("last-event-id: 1", target=ITEM)
            assert (await resumed.next())[2]["present"]["content"] == "2"

    in_loop(body)


def test_an_incomplete_request_is_explained() -> None:
    site = Site()
    for query, field in (("wait=1s", "after"), ("wait=1s&after=1&version=2", "after")):
        refused = site.ask(f"{ITEM}?{query}")
        assert (refused.status_code, refused.json()["code"]) == (400, ErrorCode.INVALID_ARGUMENT)
        assert refused.json()["fields"]["field"] == field
    assert site.ask(f"{ITEM}?raw=true", headers={"accept": "text/event-stream"}).status_code == 400
