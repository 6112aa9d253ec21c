"""Rules from publisher to follower, through a simulated node."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from types import SimpleNamespace
from typing import Any, cast

import pytest
from support.nodes import Stage, config_of, run_world, serving
from support.waiting import until

import ssgovern
from ssgovern import limits
from ssgovern.capabilities.configuration.review.changes import ReviewContext
from ssgovern.capabilities.configuration.review.warnings import review
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.enforcement.followers import (
    followers_of,
    unable_clients,
)
from ssgovern.capabilities.rules.store import RuleStore
from ssgovern.errors import InvalidArgumentError, OverloadedError
from ssgovern.model import ServiceKey
from ssgovern.sdk.calls.governor import Governor
from ssgovern.sdk.calls.subscriptions import rule_feed
from ssgovern.sdk.calls.subscriptions.rule_feed import RuleFeed
from ssgovern.sdk.calls.subscriptions.rule_synchronizer import HOLD_S
from ssgovern.sdk.calls.target import CallTarget
from ssgovern.sdk.client.subscriptions.watches import Watches
from ssgovern.sdk.configuration.review import reviewed
from ssgovern.sdk.configuration.values import Audience
from ssgovern.sdk.rules.language.model import RuleSet
from ssgovern.server.service import push
from ssgovern.transport.worker_queue import WorkerQueue
from ssgovern.wire.pb import native_pb2
from ssgovern.wire.pb.configuration_pb2 import ReviewConfigRequest
from ssgovern_sim.world.runtime import SimRuntime

ORDERS = ServiceKey("default", "default", "orders")
ITEM = "@orders/ssg-rules.route.yaml"
Connect = Callable[..., ssgovern.Registry]


def route(rule: str, head: str = "service: orders") -> str:
    return f"# kept\n{{kind: route, {head}, rules: [{{{rule}}}]}}"


def names(feed: RuleFeed) -> list[str]:
    return [rule.name for rule in feed.rules.routes]


async def followed(
    registry: ssgovern.Registry, on_rules: Callable[[RuleSet], object] = id
) -> RuleFeed:
    feed = RuleFeed(registry, ORDERS, on_rules)
    await feed.start()
    return feed


def with_node(body: Callable[[Stage, Connect, ssgovern.Registry], Awaitable[None]]) -> None:
    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:

            def connect(port: int = stage.ready.port, **options: Any) -> ssgovern.Registry:
                return ssgovern.connect(f"127.0.0.1:{port}", runtime=runtime, **options)

            async with connect() as admin:
                await body(stage, connect, admin)

    run_world(0, life)


def test_every_way_of_publishing_checks_and_compiles() -> None:
    """Publishes, releases and rollbacks reach followers compiled, and bad rules reach nobody."""

    async def body(_stage: Stage, _connect: Connect, admin: ssgovern.Registry) -> None:
        items, feed = admin.configuration, await followed(admin)
        await items.publish(".schema.json", '{"required": ["pool"]}')
        await items.publish(ITEM, route("name: one"), type="text")
        for said, refused in {
            "unknown field": lambda: items.publish(ITEM, route("nam: a"), type="text"),
            "did you mean": lambda: items.release("r", {ITEM: route("nam: a")}),
            "belongs in": lambda: items.publish(ITEM, route("", "service: web")),
            "secret": lambda: items.publish(ITEM, route(""), secret=True),
            "is named": lambda: items.publish("@orders/ssg-rules.x.yaml", route("")),
            "rule 'one' of orders.route comes before": lambda: RuleStore(admin).publish(
                check_text(route("", "service: orders, part: b"))
            ),
        }.items():
            with pytest.raises(InvalidArgumentError, match=said):
                await refused()
        everywhere = check_text(route("name: all", "service: '*'"))
        long = route("name: two") + f"\n#{'x' * 40_000}"
        await items.release("r", {ITEM: long, everywhere.name.item: everywhere.text})
        await until(lambda: names(feed) == ["two", "all"])
        await items.restore(ITEM, 1)
        assert (await items.wait_applied(ITEM)).complete
        assert names(feed) == ["one", "all"]
        await RuleStore(admin).delete(everywhere.name)
        assert (await RuleStore(admin).wait_applied(everywhere.name, 5.0)).complete
        assert names(feed) == ["one"]
        await feed.close()

    with_node(body)


def test_long_checks_wait_in_a_bounded_queue() -> None:
    """An author with too many checks pending is rejected, and another author is still served."""
    text = route("match: {caller: ~a+}")

    async def life(runtime: SimRuntime) -> None:
        async with (
            serving(config_of(), runtime) as stage,
            ssgovern.connect(f"127.0.0.1:{stage.ready.port}", runtime=runtime) as registry,
        ):
            queue = WorkerQueue(runtime)
            ann, bob = (
                RuleStore(registry, author=author, worker_queue=queue) for author in ("ann", "bob")
            )
            checks = [ann.check(text) for _ in range(limits.WORKER_QUEUE_MAX)]
            first, *_, last, other = await asyncio.gather(
                *checks, bob.check(text), return_exceptions=True
            )
            assert isinstance(last, OverloadedError)
            assert first == other == check_text(text)

    run_world(0, life)


def test_trials_and_the_disk() -> None:
    """A trial reaches only its audience, and the last rules are there without a node."""

    async def body(_stage: Stage, connect: Connect, admin: ssgovern.Registry) -> None:
        await admin.configuration.publish(ITEM, route("name: old"))
        async with connect(client_name="chosen", cache_dir="cache") as chosen:
            feeds = [await followed(chosen), await followed(admin)]
            await admin.configuration.publish(
                ITEM, route("name: new"), audience=Audience(("chosen",))
            )
            assert (await admin.configuration.wait_applied(ITEM)).complete
            assert list(map(names, feeds)) == [["new"], ["old"]]
            await asyncio.sleep(5.0)
            for feed in feeds:
                await feed.close()
        async with connect(9, client_name="chosen", cache_dir="cache") as alone:
            feed = await followed(alone)
            assert names(feed) == ["new"]
            await feed.close()

    with_node(body)


def routed_by(target: CallTarget) -> tuple[list[str], list[int]]:
    return [rule.name for rule in target.rules.routes], [
        instance.port for instance in target.instances
    ]


def delay_pushes(monkeypatch: pytest.MonkeyPatch, name: str) -> Callable[[], None]:
    """Keep back the pushes of one topic; return the function that delivers them."""
    late: list[tuple[Any, ...]] = []
    on_push = Watches.on_push

    def delayed(*given: Any) -> None:
        is_late = native_pb2.Current.FromString(given[-1]).service.service == name
        if is_late:
            late.append(given)
        else:
            on_push(*given)

    def deliver() -> None:
        monkeypatch.setattr(Watches, "on_push", on_push)
        for given in late:
            on_push(*given)

    monkeypatch.setattr(Watches, "on_push", delayed)
    return deliver


@pytest.mark.parametrize("deletes", [False, True])
def test_a_rule_waits_for_earlier_instances(monkeypatch: pytest.MonkeyPatch, deletes: bool) -> None:
    """A change of rules that overtakes a registration is held, but for half a second only."""

    async def body(_stage: Stage, connect: Connect, admin: ssgovern.Registry) -> None:
        await admin.register("orders", host="127.0.0.2", port=1)
        await admin.configuration.publish(ITEM, route("name: old"))
        async with connect() as caller:
            target = await Governor(caller).find("orders")
            deliver = delay_pushes(monkeypatch, "orders")
            await admin.register("orders", host="127.0.0.2", port=2)
            if deletes:
                await admin.configuration.delete(ITEM)
            else:
                await admin.configuration.publish(ITEM, route("name: new"))
            await asyncio.sleep(0.2)
            assert routed_by(target) == (["old"], [1])
            await asyncio.sleep(HOLD_S)
            assert routed_by(target) == ([] if deletes else ["new"], [1])
            deliver()
            assert routed_by(target)[1] == [1, 2]

    with_node(body)


def test_new_instances_wait_for_an_earlier_rule(monkeypatch: pytest.MonkeyPatch) -> None:
    """They wait without limit. An instance that leaves meanwhile is dropped after half a second."""

    async def body(_stage: Stage, connect: Connect, admin: ssgovern.Registry) -> None:
        await admin.register("orders", host="127.0.0.2", port=1)
        leaving = await admin.register("orders", host="127.0.0.2", port=2)
        async with connect() as caller:
            target = await Governor(caller).find("orders")
            deliver = delay_pushes(monkeypatch, ITEM)
            await admin.configuration.publish(ITEM, route("name: new"))
            await admin.register("orders", host="127.0.0.2", port=3)
            await leaving.deregister()
            await asyncio.sleep(0.2)
            assert routed_by(target) == ([], [1, 2])
            await asyncio.sleep(20.0)
            assert routed_by(target) == ([], [1])
            deliver()
            assert routed_by(target) == (["new"], [1, 3])

    with_node(body)


def test_a_list_does_not_wait_for_a_deleted_rule() -> None:
    """The list of an earlier subscription names a document that no node will ever push."""

    async def body(_stage: Stage, connect: Connect, admin: ssgovern.Registry) -> None:
        await admin.configuration.publish(ITEM, route("name: old"))
        await admin.register("orders", host="127.0.0.2", port=1)
        async with connect() as caller, caller.subscribe("orders"):
            await admin.configuration.delete(ITEM)
            assert routed_by(await Governor(caller).find("orders")) == ([], [1])

    with_node(body)


def test_a_service_is_linked_only_with_rules_that_exist() -> None:
    """A deletion removes the link, and a new version restores it."""

    async def body(stage: Stage, _connect: Connect, admin: ssgovern.Registry) -> None:
        def linked() -> list[str]:
            parts = stage.node.server.registry.state_of(ORDERS).parts.values()
            return [key.service for part in parts for key in part.companions[ORDERS]]

        for _ in range(2):
            await admin.configuration.publish(ITEM, route("name: old"))
            assert linked() == [ITEM]
            await admin.configuration.delete(ITEM)
            assert linked() == []

    with_node(body)


def test_a_node_without_companions_is_followed(monkeypatch: pytest.MonkeyPatch) -> None:
    """An older node names no revisions, so its lists take effect at once."""
    monkeypatch.setattr(push, "companions_of", lambda *_: None)

    async def body(_stage: Stage, connect: Connect, admin: ssgovern.Registry) -> None:
        await admin.configuration.publish(ITEM, route("name: old"))
        async with connect() as caller:
            target = await Governor(caller).find("orders")
            await admin.register("orders", host="127.0.0.2", port=1)
            await asyncio.sleep(0.02)
            assert routed_by(target) == (["old"], [1])

    with_node(body)


def test_clients_that_cannot_obey_are_named(monkeypatch: pytest.MonkeyPatch) -> None:
    """A client is named if it lacks a feature, or follows the service but no rules."""
    monkeypatch.setattr(rule_feed, "REPORTED_BY_SDK", ("route",))

    async def body(_stage: Stage, connect: Connect, admin: ssgovern.Registry) -> None:
        async with (
            connect(client_name="old") as old,
            connect(client_name="plain") as plain,
            plain.subscribe("orders"),
        ):
            feed = await followed(old)
            await asyncio.sleep(1.0)
            store = RuleStore(admin)
            unable = await unable_clients(store, check_text(route("mirror: {to: {v: 2}}")).document)
            assert [(client.client.client_name, client.reason) for client in unable] == [
                ("old", "it does not know mirror"),
                ("plain", "it follows the service, but no rules"),
            ]
            checked = check_text(route("name: a"))
            assert await unable_clients(store, checked.document, lambda _service: False) == []
            await store.publish(checked)
            await store.wait_applied(checked.name, 5.0)
            assert [follower.versions for follower in await followers_of(store, "orders")] == [
                {"orders.route": 1},
                {},
            ]
            await feed.close()

    with_node(body)


def test_a_review_keeps_to_its_readers_rights_and_to_its_time() -> None:
    """The right to publish rules reveals no instances, and a hanging look-up only cuts it short."""

    async def body(_stage: Stage, _connect: Connect, admin: ssgovern.Registry) -> None:
        async def codes(registry: Any, *rights: str) -> list[str]:
            context = ReviewContext(
                registry, lambda right, _: right in rights, "", cast("Any", None), 0
            )
            return [warning.code for warning in (await review(context, request)).warnings]

        await admin.register("orders", host="127.0.0.2", port=1, version="v1")
        checked = check_text(route("to: {version: v2}, sticky: ip"))
        asked = reviewed("default", checked.name.item, checked.text.encode())
        request = ReviewConfigRequest(items=[asked], patience_ms=1_000)
        assert await codes(admin, "config-publish", "read") == ["ip-at-caller", "no-instance"]
        assert await codes(admin, "config-publish") == ["ip-at-caller"]
        assert await codes(admin) == []
        hanging = SimpleNamespace(namespace="default", configuration=admin.configuration)
        hanging.get = lambda *_, **__: asyncio.Event().wait()
        assert await codes(hanging, "config-publish", "read") == [
            "ip-at-caller",
            "review-incomplete",
        ]

    with_node(body)
