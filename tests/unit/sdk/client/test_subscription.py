"""Subscriptions: instance lists and the changes between them."""

from __future__ import annotations

import asyncio

import pytest
from fake_cluster import ClusterStage
from stage import ADDRESS, Stage, connect, ids, instance, key, shape
from support.marks import sampled
from support.waiting import until

import ssgovern
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    NotFoundError,
    OverloadedError,
    RemoteProtocolError,
    UnauthenticatedError,
    UnavailableError,
)
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.world.runtime import SimRuntime

ORDERS = key("orders")


def test_a_subscriber_sees_the_list_and_then_each_change() -> None:
    """A subscription has its list on entry and delivers each change once."""
    stage = Stage()
    stage.node.put(ORDERS, instance(1))

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry, registry.subscribe("orders") as orders:
            assert ids(orders.instances) == ["i1"]
            assert orders.is_current
            assert orders.stale_since is None
            stage.at_node(stage.node.put, ORDERS, instance(2))
            assert shape(await anext(orders)) == (["i2"], [], [])
            stage.at_node(stage.node.put, ORDERS, instance(1, weight=1.0))
            assert shape(await anext(orders)) == ([], ["i1"], [])
            stage.at_node(stage.node.take, ORDERS, "i1")
            change = await anext(orders)
            assert shape(change) == ([], [], ["i1"])
            assert change.service == "orders"
            assert change.revision == orders.revision == stage.node.revision
            assert ids(orders.instances) == ["i2"]

    stage.play(program)


def test_a_service_need_not_exist() -> None:
    """An unknown service has an empty list, and its first instance arrives as a change."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry, registry.subscribe("orders") as orders:
            assert orders.instances == ()
            assert orders.is_current
            with pytest.raises(NotFoundError):
                orders.choose()
            stage.at_node(stage.node.put, ORDERS, instance(1))
            assert shape(await anext(orders)) == (["i1"], [], [])
            assert orders.choose().id == "i1"

    stage.play(program)


def test_a_restart_is_not_seen_but_what_changed_meanwhile_is() -> None:
    """The list survives a node restart, and only real differences are reported afterwards."""
    stage = Stage()
    for number in (1, 2):
        stage.node.put(ORDERS, instance(number))

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry, registry.subscribe("orders") as orders:
            stage.restart_node(down_s=1.0)
            stage.node.take(ORDERS, "i1")
            stage.node.put(ORDERS, instance(3))
            await until(lambda: not orders.is_current)
            assert ids(orders.instances) == ["i1", "i2"]
            assert orders.stale_since is not None
            assert orders.choose().id in ("i1", "i2")
            assert shape(await anext(orders)) == (["i3"], [], ["i1"])
            await until(lambda: orders.is_current)
            request = stage.node.last(MessageType.SUBSCRIBE)
            assert isinstance(request, native_pb2.SubscribeRequest)
            assert request.known[0].revision == 2

            # Nothing changed, so no change is delivered.
            stage.restart_node(down_s=1.0)
            await until(lambda: not orders.is_current)
            await until(lambda: orders.is_current)
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(5):
                    await anext(orders)

    stage.play(program)


def test_a_subscription_survives_a_node_address_change() -> None:
    """A subscription at a node's new address survives the late failure of the old connection."""
    stage = Stage()
    stage.world.process("alias", stage.node.main).start()

    async def program(runtime: SimRuntime) -> None:
        seeds = [ADDRESS, "alias:7420"]
        async with (
            ssgovern.connect(seeds, namespace="test", runtime=runtime) as registry,
            registry.subscribe("orders") as orders,
        ):
            used = registry.connection.address.partition(":")[0]
            for way in ("node", "alias"):
                stage.world.network.cut("program1", way)
            await asyncio.sleep(7.0)
            stage.world.network.restore("program1", "alias" if used == "node" else "node")
            await until(lambda: registry.connection.connected)
            await asyncio.sleep(10.0)
            assert orders.is_current
            stage.at_node(stage.node.put, ORDERS, instance(1))
            async with asyncio.timeout(5.0):
                assert shape(await anext(orders)) == (["i1"], [], [])

    stage.play(program)


def test_another_cluster_at_the_same_address_starts_from_a_snapshot() -> None:
    """With a new cluster, the old position is discarded, and the old instances stay a while."""
    stage = Stage()
    for number in range(1, 6):
        stage.node.put(ORDERS, instance(number))

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry, registry.subscribe("orders") as orders:
            stage.restart_node(lossy=True)
            stage.node.put(ORDERS, instance(9))
            change = await anext(orders)
            assert shape(change) == (["i9"], [], [])
            assert change.revision == 1
            assert shape(await anext(orders)) == ([], [], ["i1", "i2", "i3", "i4", "i5"])
            request = stage.node.last(MessageType.SUBSCRIBE)
            assert isinstance(request, native_pb2.SubscribeRequest)
            assert not request.known

    stage.play(program)


def test_a_lost_delta_is_repaired_by_a_snapshot() -> None:
    """A gap makes the client fetch a snapshot and report the difference as one change."""
    stage = Stage()
    stage.node.put(ORDERS, instance(1))

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry, registry.subscribe("orders") as orders:
            stage.node.deltas_lost = 2
            stage.at_node(stage.node.put, ORDERS, instance(2))
            stage.at_node(stage.node.take, ORDERS, "i1")
            stage.at_node(stage.node.put, ORDERS, instance(3))
            assert shape(await anext(orders)) == (["i2", "i3"], [], ["i1"])
            assert orders.is_current
            assert stage.node.count(MessageType.UNSUBSCRIBE) == 1
            [connection] = stage.node.connections
            assert list(connection.targets.values()) == [ORDERS]
            stage.at_node(stage.node.put, ORDERS, instance(4))
            assert shape(await anext(orders)) == (["i4"], [], [])

    stage.play(program)


def test_a_slow_reader_gets_merged_changes_in_bounded_memory() -> None:
    """Thousands of unread changes are merged, and lead to the present list."""
    stage = Stage()
    stage.node.put(ORDERS, instance(0))

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry, registry.subscribe("orders") as orders:
            for number in range(1500):
                stage.at_node(stage.node.put, ORDERS, instance(1, weight=float(number)))
                stage.at_node(stage.node.take, ORDERS, "i0")
                stage.at_node(stage.node.put, ORDERS, instance(0, weight=float(number)))
                if number % 100 == 0:
                    await asyncio.sleep(0.01)
                    assert len(orders._queue) <= 1100
            await until(lambda: orders.revision == stage.node.revision)
            seen = {"i0": instance(0)}
            count = 0
            async with asyncio.timeout(1):
                while len(orders._queue):
                    change = await anext(orders)
                    count += 1
                    for gone in change.removed:
                        del seen[gone.id]
                    for new in (*change.added, *change.changed):
                        seen[new.id] = new
            assert count < 1100
            assert seen == {listed.id: listed for listed in orders.instances}

    stage.play(program)


def test_subscriptions_to_one_service_share_what_is_sent() -> None:
    """Two readers share one subscription on the node, which ends when the last one leaves."""
    stage = Stage()
    stage.node.put(ORDERS, instance(1))

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            async with registry.subscribe("orders") as one:
                async with registry.subscribe("orders") as two:
                    stage.at_node(stage.node.put, ORDERS, instance(2))
                    assert shape(await anext(one)) == shape(await anext(two)) == (["i2"], [], [])
                stage.at_node(stage.node.put, ORDERS, instance(3))
                assert shape(await anext(one)) == (["i3"], [], [])
                assert stage.node.count(MessageType.SUBSCRIBE) == 1
            await until(lambda: stage.node.count(MessageType.UNSUBSCRIBE) == 1)
            assert ids(one.instances) == ["i1", "i2", "i3"]
            # A new subscription gets its list from the node, not from old state.
            stage.at_node(stage.node.put, ORDERS, instance(4))
            async with registry.subscribe("orders") as three:
                assert ids(three.instances) == ["i1", "i2", "i3", "i4"]
            assert one.choose().id in ids(one.instances)

    stage.play(program)


def test_rapid_enter_and_exit_leaks_no_subscription() -> None:
    """After rapid opening and closing, the node has only the subscriptions still wanted."""
    for seed in range(20):
        stage = Stage(seed)
        stage.node.put(ORDERS, instance(1))

        async def program(runtime: SimRuntime, stage: Stage = stage) -> None:
            async with connect(runtime) as registry:
                for _ in range(10):
                    task = asyncio.ensure_future(registry.subscribe("orders").open())
                    await asyncio.sleep(runtime.rng.uniform(0, 0.002))
                    task.cancel()
                    await asyncio.sleep(0)
                    assert task.done()
                async with registry.subscribe("orders") as orders:
                    assert ids(orders.instances) == ["i1"]
                    await asyncio.sleep(1)
                    [connection] = stage.node.connections
                    assert list(connection.targets.values()) == [ORDERS]
                    stage.at_node(stage.node.put, ORDERS, instance(2))
                    assert shape(await anext(orders)) == (["i2"], [], [])

        stage.play(program)


def test_a_refused_subscription_raises() -> None:
    """A permanent rejection raises on entry, and a temporary one is retried."""
    stage = Stage()
    stage.node.put(ORDERS, instance(1))

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            stage.node.refusals[MessageType.SUBSCRIBE] = [LimitExceededError("too many")]
            with pytest.raises(LimitExceededError):
                await registry.subscribe("orders").open()
            stage.node.refusals[MessageType.SUBSCRIBE] = [OverloadedError("later")] * 3
            async with registry.subscribe("orders") as orders:
                assert ids(orders.instances) == ["i1"]
            with pytest.raises(InvalidArgumentError):
                registry.subscribe("or ders")
            with pytest.raises(InvalidArgumentError, match="fastest"):
                registry.subscribe("orders", strategy="fastest")

    stage.play(program)


# --- many services -----------------------------------------------------------------------------


def test_rejected_credentials_fail_immediately() -> None:
    """A subscription fails immediately if every node rejects the credentials."""
    stage = Stage()
    stage.node.refusals[MessageType.HELLO] = [UnauthenticatedError("no token") for _ in range(9)]

    async def program(runtime: SimRuntime) -> None:
        loop = asyncio.get_running_loop()
        began = loop.time()
        async with connect(runtime) as registry:
            for subscription in (registry.subscribe("orders"), registry.subscribe_prefix("")):
                with pytest.raises(UnauthenticatedError, match="no token"):
                    await subscription.open()
        assert loop.time() - began < 5.0

    stage.play(program)


def test_a_prefix_is_entered_whole_and_follows_new_services() -> None:
    """A prefix has all its services on entry, across pages, and reports new ones by name."""
    stage = Stage()
    for name in ("pay-a", "pay-b", "pay-c", "pay-d", "other"):
        stage.node.put(key(name), instance(1))

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry, registry.subscribe_prefix("pay-") as pay:
            assert pay.services == ("pay-a", "pay-b", "pay-c", "pay-d")
            assert pay.is_current
            assert ids(pay.instances("pay-b")) == ["i1"]
            assert pay.instances("other") == pay.instances("nothing") == ()
            stage.at_node(stage.node.put, key("pay-x"), instance(7))
            change = await anext(pay)
            assert (change.service, shape(change)) == ("pay-x", (["i7"], [], []))
            stage.at_node(stage.node.take, key("pay-a"), "i1")
            change = await anext(pay)
            assert (change.service, shape(change)) == ("pay-a", ([], [], ["i1"]))
            assert pay.services == ("pay-b", "pay-c", "pay-d", "pay-x")

            # Removals during the outage are reported too.
            stage.restart_node()
            stage.node.take(key("pay-b"), "i1")
            await until(lambda: not pay.is_current)
            change = await anext(pay)
            assert (change.service, shape(change)) == ("pay-b", ([], [], ["i1"]))
            await until(lambda: pay.is_current)

            stage.restart_node(lossy=True)
            await until(lambda: not pay.is_current)
            await until(lambda: pay.is_current)
            assert pay.services == ("pay-c", "pay-d", "pay-x")
            await until(lambda: not pay.services, 61.0)

    stage.play(program)


@pytest.mark.parametrize("reconnects", [False, True])
def test_a_prefix_forgets_services_that_are_long_gone(*, reconnects: bool) -> None:
    """Removed services do not accumulate in memory, on disk or in subscribe requests."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with (
            connect(runtime, cache_dir="/cache") as registry,
            registry.subscribe_prefix("") as everything,
            registry.subscribe("build-0") as first,
        ):
            for number in range(60):
                service = key(f"build-{number}")
                stage.at_node(stage.node.put, service, instance(1))
                assert (await anext(everything)).added
                stage.at_node(stage.node.take, service, "i1")
                assert (await anext(everything)).removed
                if reconnects and number % 5 == 0:
                    stage.restart_node()
                await asyncio.sleep(60)
            assert len(runtime.process.machine.disk("/cache").names()) < 15
            stage.restart_node()
            await until(lambda: not everything.is_current)
            await until(lambda: everything.is_current)
            asked = [
                message
                for _, message in stage.node.requests
                if isinstance(message, native_pb2.SubscribeRequest)
            ]
            assert max(len(message.known) for message in asked) < 15
            # A returning service is reported as new; one subscribed to by name is never evicted.
            stage.at_node(stage.node.put, key("build-1"), instance(1))
            assert ids((await anext(everything)).added) == ["i1"]
            assert first.revision > 0

    stage.play(program, within_s=7200)


def test_a_prefix_with_a_gap_stays_stale() -> None:
    """A gap in one service keeps the prefix stale until that service's snapshot arrives."""
    stage = Stage()
    for name in ("pay-a", "pay-b"):
        stage.node.put(key(name), instance(1))

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry, registry.subscribe_prefix("pay-") as pay:
            stage.node.refusals[MessageType.SUBSCRIBE] = [OverloadedError("later")] * 3
            stage.node.deltas_lost = 1

            def put_all() -> None:
                for name, number in (("pay-a", 2), ("pay-a", 3), ("pay-b", 2)):
                    stage.node.put(key(name), instance(number))

            [connection] = stage.node.connections
            stage.at_node(connection.in_one_write, put_all)
            assert (await anext(pay)).service == "pay-b"
            assert not pay.is_current
            await until(lambda: pay.is_current)
            assert ids(pay.instances("pay-a")) == ["i1", "i2", "i3"]

    stage.play(program)


def test_a_prefix_is_not_current_until_its_last_service_arrives() -> None:
    """A prefix waits for all its services, both on entry and after reconnecting."""
    stage = Stage()
    for name in ("pay-a", "pay-b", "pay-c"):
        stage.node.put(key(name), instance(1))
    stage.node.catch_up_late_s = 0.3

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry, registry.subscribe_prefix("pay-") as pay:
            assert pay.services == ("pay-a", "pay-b", "pay-c")
            stage.restart_node()
            for name in ("pay-a", "pay-b", "pay-c"):
                stage.node.take(key(name), "i1")
            await until(lambda: not pay.is_current)
            assert pay.services == ("pay-a", "pay-b", "pay-c")
            await until(lambda: pay.is_current)
            assert pay.services == ()

    stage.play(program)


def test_a_prefix_is_not_entered_with_a_partial_list() -> None:
    """With no node reachable, one service's list does not satisfy a prefix subscription."""
    stage = Stage()
    for name in ("pay-a", "pay-b"):
        stage.node.put(key(name), instance(1))

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry, registry.subscribe("pay-a"):
            stage.process.kill()
            with pytest.raises(UnavailableError):
                await registry.subscribe_prefix("pay-").open()
            stage.process.start()
            async with registry.subscribe_prefix("pay-", timeout=20) as pay:
                assert pay.services == ("pay-a", "pay-b")

    stage.play(program)


def test_leaving_during_a_repair_leaks_no_subscription() -> None:
    """Leaving during a gap repair still unsubscribes on the node."""
    for seed in range(sampled(30)):
        stage = Stage(seed)
        stage.node.put(ORDERS, instance(1))

        async def program(runtime: SimRuntime, stage: Stage = stage) -> None:
            async with connect(runtime) as registry:
                for round_number in range(5):
                    async with (
                        registry.subscribe("orders"),
                        registry.subscribe_prefix("") as everything,
                    ):
                        for number in range(12):
                            stage.node.deltas_lost = number % 2
                            stage.at_node(
                                stage.node.put, ORDERS, instance(1, weight=round_number + number)
                            )
                            await asyncio.sleep(runtime.rng.uniform(0, 0.001))
                    assert everything.services == ("orders",)
                await asyncio.sleep(1)
                [connection] = stage.node.connections
                assert connection.targets == {}

        stage.play(program)


def test_a_prefix_and_one_of_its_services_may_both_be_followed() -> None:
    """With overlapping subscriptions, each reader receives each change once."""
    stage = Stage()
    stage.node.put(ORDERS, instance(1))

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry, registry.subscribe("orders") as one:
            async with registry.subscribe_prefix("") as all_of_them:
                for number in range(2, 6):
                    stage.at_node(stage.node.put, ORDERS, instance(number))
                    expected = ([f"i{number}"], [], [])
                    assert shape(await anext(one)) == shape(await anext(all_of_them)) == expected
                # A gap is repaired for both.
                stage.node.deltas_lost = 1
                stage.at_node(stage.node.take, ORDERS, "i1")
                stage.at_node(stage.node.take, ORDERS, "i2")
                assert shape(await anext(one)) == ([], [], ["i1", "i2"])
                assert shape(await anext(all_of_them)) == ([], [], ["i1", "i2"])
                await until(lambda: one.is_current and all_of_them.is_current)
            stage.at_node(stage.node.put, ORDERS, instance(9))
            assert shape(await anext(one)) == (["i9"], [], [])

    stage.play(program)


def test_a_tls_mismatch_fails_immediately() -> None:
    """A plaintext client fails immediately if every address requires TLS, but not if one does
    not."""
    stage = Stage()
    tls = RemoteProtocolError("this port speaks TLS")
    stage.node.refusals[MessageType.HELLO] = [tls] * 99

    async def program(runtime: SimRuntime) -> None:
        loop = asyncio.get_running_loop()
        began = loop.time()
        async with connect(runtime) as registry:
            with pytest.raises(UnavailableError, match="speaks TLS"):
                await registry.get("orders")
            for subscription in (registry.subscribe("orders"), registry.subscribe_prefix("")):
                with pytest.raises(UnavailableError, match="speaks TLS"):
                    await subscription.open()
            assert loop.time() - began < 5.0
            stage.node.refusals.clear()
            await until(lambda: registry.connection.connected)

    stage.play(program)
    for seed in range(4):
        cluster = ClusterStage(seed)
        cluster.cluster.nodes[1].refusals[MessageType.HELLO] = [tls] * 99

        async def other(runtime: SimRuntime, cluster: ClusterStage = cluster) -> None:
            async with cluster.connect(runtime, "n1:7420,n2:7420") as registry:
                await registry.status()

        cluster.play(other)
