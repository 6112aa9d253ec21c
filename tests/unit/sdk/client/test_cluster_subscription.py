"""Subscriptions in a cluster: node selection, gapless moves and monotonic lists."""

from __future__ import annotations

import asyncio
from collections import Counter

import pytest
from fake_cluster import ClusterStage, Row, led_by
from stage import ids, instance, key
from support.marks import sampled
from support.waiting import now, until

from ssgovern.errors import PermissionDeniedError, ShardMovedError
from ssgovern.model import SHARDS, ServiceKey, shard_of
from ssgovern.wire.frames import MessageType
from ssgovern_sim.world.runtime import SimRuntime

ORDERS = key("orders")


def follows(stage: ClusterStage, service: ServiceKey = ORDERS) -> list[int]:
    return stage.cluster.followers_of(service)


# --- node selection ----------------------------------------------------------------------------


def test_subscriptions_of_one_client_share_a_node_and_clients_spread() -> None:
    """A client needs one node for all its lists; many clients use all nodes about equally."""
    used: Counter[int] = Counter()
    for seed in range(45):
        stage = ClusterStage(seed)

        async def program(runtime: SimRuntime, stage: ClusterStage = stage) -> None:
            async with stage.connect(runtime) as registry:
                for number in range(20):
                    subscription = registry.subscribe(f"s{number}")
                    await subscription.open()
                nodes = {node_id for n in range(20) for node_id in follows(stage, key(f"s{n}"))}
                assert len(nodes) == 1
                used.update(nodes)

        stage.play(program)
    assert sorted(used) == [1, 2, 3]
    assert min(used.values()) >= 7, used


def test_a_lost_node_is_left_at_once() -> None:
    """When its node is lost, a subscription keeps its list and resumes on another node."""
    stage = ClusterStage()
    stage.cluster.nodes[1].put(ORDERS, instance(1))

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry, registry.subscribe("orders") as orders:
            [node] = follows(stage)
            stage.kill(node)
            started = now()
            while follows(stage) in ([], [node]) or not orders.is_current:
                assert ids(orders.instances) == ["i1"]
                await asyncio.sleep(0.001)
            assert now() - started < 0.5
            stage.at_node(stage.cluster.nodes[node].put, ORDERS, instance(2))
            change = await anext(orders)
            assert (ids(change.added), ids(change.removed)) == (["i2"], [])

    stage.play(program)


def test_all_holders_gone_and_one_back_is_found() -> None:
    """While no holder of the shard responds, all are tried in turn."""
    stage = ClusterStage()
    stage.cluster.nodes[1].put(ORDERS, instance(1))

    async def program(runtime: SimRuntime) -> None:
        async with (
            stage.connect(runtime, "n1:7420,n2:7420,n3:7420") as registry,
            registry.subscribe("orders") as orders,
        ):
            for back in (1, 2, 3):
                for number in (1, 2, 3):
                    stage.kill(number)
                await until(lambda: not orders.is_current)
                await asyncio.sleep(10)
                events = stage.world.events
                await asyncio.sleep(60)
                assert stage.world.events - events < 60 * 200, "dials like a storm"
                stage.cluster.processes[back].start()
                await until(lambda: orders.is_current, 10.0)
                for number in (1, 2, 3):
                    if number != back:
                        stage.cluster.processes[number].start()

    stage.play(program, within_s=600)


@pytest.mark.slow
def test_a_subscription_returns_to_a_recovered_node() -> None:
    """Subscriptions return to a recovered node after 5 to 30 seconds, staggered and without a
    gap."""
    returns: list[float] = []
    for seed in range(8):
        stage = ClusterStage(seed)
        stage.cluster.nodes[1].put(ORDERS, instance(1))

        async def program(runtime: SimRuntime, stage: ClusterStage = stage) -> None:
            async with stage.connect(runtime) as registry, registry.subscribe("orders") as orders:
                [node] = follows(stage)
                stage.kill(node)
                stage.cluster.fail_over(node)
                # No subscription moves while the node is dead.
                await asyncio.sleep(60)
                [other] = follows(stage)
                stage.cluster.processes[node].start()
                stage.cluster.refund(node)
                started = now()
                while follows(stage) != [node]:
                    assert other in follows(stage) or node in follows(stage)
                    assert orders.is_current
                    await asyncio.sleep(0.001)
                returns.append(now() - started)
                stage.at_node(stage.cluster.nodes[1].put, ORDERS, instance(2))
                assert ids((await anext(orders)).added) == ["i2"]

        stage.play(program)
    assert all(4.9 <= delay_s <= 31.0 for delay_s in returns), returns
    assert max(returns) - min(returns) > 3.0


def test_a_node_that_fell_behind_is_left_for_one_in_sync() -> None:
    """A subscription leaves a node that drops out of the in-sync set, and stays current
    throughout."""
    stage = ClusterStage()

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry, registry.subscribe("orders") as orders:
            [node] = follows(stage)

            def shrink(shard: int, row: Row) -> bool:
                row.in_sync = [number for number in row.in_sync if number != node]
                row.primary = row.in_sync[0]
                row.epoch += 1
                return True

            stage.cluster.change(shrink)
            while node in follows(stage):
                assert orders.is_current
                await asyncio.sleep(0.001)
            assert len(follows(stage)) == 1

    stage.play(program)


def test_a_list_that_ended_on_its_way_to_another_node_is_not_current() -> None:
    """A subscription rejected by its new node ends and reports since when it is stale."""
    stage = ClusterStage()

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            orders = registry.subscribe("orders")
            await orders.open()
            [left] = follows(stage)
            for node in stage.cluster.nodes.values():
                node.refusals[MessageType.SUBSCRIBE] = [PermissionDeniedError("not any more")]

            def shrink(shard: int, row: Row) -> bool:
                row.in_sync = [number for number in row.in_sync if number != left]
                return True

            stage.cluster.change(shrink)
            with pytest.raises(PermissionDeniedError):
                await orders.next_change()
            assert not orders.is_current
            assert orders.stale_since is not None

    stage.play(program)


@pytest.mark.parametrize("prefix", [False, True])
def test_a_node_with_stale_rights_ends_no_subscription(prefix: bool) -> None:
    """A subscription denied by one node tries the others, and fails only if all deny it."""
    stage = ClusterStage()
    stage.cluster.nodes[1].put(ORDERS, instance(1))

    async def program(runtime: SimRuntime) -> None:
        nodes = stage.cluster.nodes.values()
        async with stage.connect(runtime) as registry:
            subscribe = registry.subscribe_prefix if prefix else registry.subscribe
            async with registry.subscribe("other"):
                [late] = follows(stage, key("other"))
            denied = [PermissionDeniedError("you lack the right 'read'") for _ in range(9)]
            stage.cluster.nodes[late].refusals[MessageType.SUBSCRIBE] = denied
            async with subscribe("orders", timeout=5) as orders:
                assert orders.is_current
                assert late not in follows(stage)
            for node in nodes:
                node.refusals[MessageType.SUBSCRIBE] = list(denied)
            with pytest.raises(PermissionDeniedError):
                async with subscribe("orders", timeout=5):
                    pass

    stage.play(program)


def test_a_shard_that_left_the_node_is_followed() -> None:
    """A subscription leaves a node that lost the shard, even if rejected before the map changes."""
    stage = ClusterStage(size=4, copies=2)
    shard_number = shard_of(*ORDERS)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry, registry.subscribe("orders") as orders:
            row = cluster.row(ORDERS)
            old = list(row.holders)
            fresh = [number for number in (1, 2, 3, 4) if number not in old]

            def move(shard: int, row: Row) -> bool:
                if shard != shard_number:
                    return False
                row.holders, row.in_sync, row.primary = fresh, list(fresh), fresh[0]
                row.epoch += 1
                return True

            cluster.change(move)
            await until(lambda: follows(stage)[0] in fresh and len(follows(stage)) == 1)
            await until(lambda: orders.is_current)

            fresh, old = old, fresh
            cluster.change(move, tell=False)
            async with registry.subscribe_prefix("ord", timeout=5) as both:
                assert both.is_current
            await until(lambda: orders.is_current)
            stage.at_node(cluster.nodes[fresh[0]].put, ORDERS, instance(5))
            assert ids((await anext(orders)).added) == ["i5"]

    stage.play(program)


# --- never backwards ---------------------------------------------------------------------------


def test_a_lagging_node_does_not_roll_back_the_list() -> None:
    """A lagging node's older list is ignored, and the subscription is stale until it catches up."""
    stage = ClusterStage()
    stage.cluster.nodes[1].put(ORDERS, instance(1))

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry, registry.subscribe("orders") as orders:
            [node] = follows(stage)
            others = [number for number in (1, 2, 3) if number != node]
            for number in others:
                cluster.nodes[number].lag()
            stage.at_node(cluster.nodes[node].put, ORDERS, instance(2))
            await anext(orders)
            stage.kill(node)
            await until(lambda: not orders.is_current)
            await asyncio.sleep(8.0)
            assert ids(orders.instances) == ["i1", "i2"]
            assert not orders.is_current
            assert cluster.count(MessageType.GET) < 20
            for number in others:
                cluster.nodes[number].catch_up()
            started = now()
            await until(lambda: orders.is_current)
            assert now() - started < 2.1
            stage.at_node(cluster.nodes[others[0]].put, ORDERS, instance(3))
            change = await anext(orders)
            assert (ids(change.added), ids(change.removed)) == (["i3"], [])

    stage.play(program)


def test_a_newer_epoch_rolls_back_lost_entries() -> None:
    """A newer epoch with a lower revision rolls the list back to match the truncated log."""
    stage = ClusterStage()
    for number in (1, 2, 3):
        stage.cluster.nodes[1].put(ORDERS, instance(number))

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry, registry.subscribe("orders") as orders:
            assert orders.revision == 3
            [node] = follows(stage)
            stage.kill(node)
            del cluster.services[ORDERS]["i3"]
            cluster.changed[ORDERS].pop()
            cluster.revision = 2
            cluster.fail_over(node)
            for row in cluster.rows:
                row.epoch += 1
            change = await anext(orders)
            assert ids(change.removed) == ["i3"]
            await until(lambda: orders.is_current)

    stage.play(program)


# --- many services -----------------------------------------------------------------------------


@pytest.mark.parametrize(("size", "copies"), [(3, 3), (5, 2), (4, 1)])
def test_a_prefix_is_followed_at_as_many_nodes_as_it_takes(size: int, copies: int) -> None:
    """A prefix spanning several nodes is complete on entry and delivers each change once."""
    stage = ClusterStage(size=size, copies=copies)
    names = sorted(f"pay-{number}" for number in range(40))
    for name in names:
        stage.cluster.nodes[1].put(key(name), instance(1))

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry, registry.subscribe_prefix("pay-") as pay:
            assert list(pay.services) == names
            assert pay.is_current
            for number in range(5):
                fresh = key(f"pay-new{number}")
                stage.at_node(stage.cluster.nodes[1].put, fresh, instance(7))
                change = await anext(pay)
                assert (change.service, ids(change.added)) == (fresh.service, ["i7"])
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(3):
                    await anext(pay)

    stage.play(program)


def test_a_prefix_survives_each_node_in_turn() -> None:
    """A prefix subscription survives the loss of any node without reporting false removals."""
    stage = ClusterStage(size=4, copies=2)
    names = sorted(f"pay-{number}" for number in range(30))
    for name in names:
        stage.cluster.nodes[1].put(key(name), instance(1))

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with (
            stage.connect(runtime, "n1:7420,n2:7420") as registry,
            registry.subscribe_prefix("pay-") as pay,
        ):
            for number in (1, 2, 3, 4):
                stage.kill(number)
                await asyncio.sleep(1.0)
                cluster.fail_over(number)
                await until(lambda: pay.is_current, 10.0)
                assert list(pay.services) == names
                fresh = key(f"pay-{number}")
                stage.at_node(
                    cluster.primary_of(fresh).put, fresh, instance(1, weight=float(number))
                )
                change = await anext(pay)
                assert (change.service, ids(change.changed)) == (fresh.service, ["i1"])
                cluster.processes[number].start()
                cluster.refund(number)
                await asyncio.sleep(40)
                assert pay.is_current
            assert list(pay.services) == names

    stage.play(program, within_s=400)


def test_a_prefix_over_two_nodes_is_whole_at_the_one_that_is_left() -> None:
    """A prefix split over two nodes becomes complete on the surviving one."""
    stage = ClusterStage(size=2, copies=2)
    names = sorted(f"pay-{number}" for number in range(30))
    for name in names:
        stage.cluster.nodes[1].put(key(name), instance(1))

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with (
            stage.connect(runtime, "n1:7420,n2:7420") as registry,
            registry.subscribe_prefix("pay-") as pay,
        ):
            # Split the subscription's shards over two nodes.
            halves = {1: range(0, SHARDS, 2), 2: range(1, SHARDS, 2)}
            for node, shards in halves.items():
                cluster.change(lambda shard, row, n=node, s=shards: keep_only(shard, row, n, s))
            await asyncio.sleep(60)
            assert {n for name in names for n in cluster.followers_of(key(name))} == {1, 2}
            cluster.leave(2)
            stage.kill(2)
            stage.kill(1)
            await asyncio.sleep(1.0)
            cluster.processes[1].start()
            await until(lambda: pay.is_current, 20.0)
            assert list(pay.services) == names

    stage.play(program, within_s=200)


def test_a_shard_moved_before_its_snapshot_is_not_awaited() -> None:
    """A prefix is current once each shard's current node has sent its lists."""
    stage = ClusterStage()
    names = [f"pay-{number}" for number in range(8)]
    for name in names:
        stage.cluster.nodes[1].put(key(name), instance(1))
    for node in stage.cluster.nodes.values():
        node.catch_up_late_s = 0.2
    last = key(names[-1])

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry, asyncio.TaskGroup() as group:
            pay = registry.subscribe_prefix("pay-", timeout=8.0)
            entering = group.create_task(pay.open())
            await until(lambda: bool(follows(stage, last)))
            await asyncio.sleep(0.5)
            [node] = follows(stage, last)
            leave_to(stage, last, node % 3 + 1)
            await entering
            assert pay.is_current
            assert list(pay.services) == names

    stage.play(program)


def test_a_shard_that_moves_away_from_a_node_that_lags_is_not_awaited_there() -> None:
    """A prefix becomes current when a shard moves off a node that never caught up."""
    stage = ClusterStage()
    for name in ("pay-a", "pay-b"):
        stage.cluster.nodes[1].put(key(name), instance(1))
    changed = key("pay-a")

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry, registry.subscribe_prefix("pay-") as pay:
            [first] = follows(stage, changed)
            others = {1, 2, 3} - {first}
            for number in others:
                cluster.nodes[number].lag()
            stage.at_node(cluster.nodes[first].put, changed, instance(2))
            await anext(pay)
            stage.kill(first)
            await until(lambda: follows(stage, changed) not in ([], [first]))
            await asyncio.sleep(0.5)
            assert not pay.is_current
            [lagging] = follows(stage, changed)
            [other] = others - {lagging}
            cluster.nodes[other].catch_up()
            leave_to(stage, changed, other)
            await until(lambda: pay.is_current, 5.0)
            assert ids(pay.instances("pay-a")) == ["i1", "i2"]

    stage.play(program)


@pytest.mark.parametrize("is_busy", [False, True])
def test_entries_lost_in_failover_leave_every_list(is_busy: bool) -> None:
    """Entries that a new primary never received vanish from all lists, even if its log is now
    longer."""
    stage = ClusterStage()
    shard = shard_of(*key("pay-0"))
    names = [f"pay-{n}" for n in range(2000) if shard_of(*key(f"pay-{n}")) == shard][:3]
    for name in names:
        stage.cluster.nodes[1].put(key(name), instance(1))

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry, registry.subscribe_prefix("pay-") as pay:
            [first] = follows(stage, key(names[0]))
            others = [number for number in (1, 2, 3) if number != first]
            for number in others:
                cluster.nodes[number].lag()
            for name in names:
                stage.at_node(cluster.nodes[first].put, key(name), instance(2))
                await anext(pay)
            stage.kill(first)
            await until(lambda: follows(stage, key(names[0])) not in ([], [first]))
            await asyncio.sleep(3.0)
            assert not pay.is_current
            past = cluster.nodes[others[0]].past
            assert past is not None
            cluster.services, cluster.changed, cluster.revision = past
            for node in cluster.nodes.values():
                node.past, node.epoch_began = None, cluster.revision + 1
            for row in cluster.rows:
                row.epoch += 1
            cluster.fail_over(first)
            if is_busy:
                for number in range(9):
                    cluster.nodes[others[0]].put(ORDERS, instance(number))
                cluster.nodes[others[0]].put(key(names[0]), instance(3))
            await asyncio.sleep(5.0)
            assert pay.is_current
            for name in names:
                assert ids(pay.instances(name)) == sorted(cluster.services[key(name)]), name

    stage.play(program)


def leave_to(stage: ClusterStage, service: ServiceKey, node: int) -> None:
    """Make one node the only holder of a service's shard."""
    shards = range(shard_of(*service), shard_of(*service) + 1)
    stage.cluster.change(lambda shard, row: keep_only(shard, row, node, shards))


def keep_only(shard: int, row: Row, node: int, shards: range) -> bool:
    """Make one node the only holder of some shards."""
    if shard not in shards:
        return False
    row.holders = row.in_sync = [node]
    row.epoch += row.primary != node
    row.primary = node
    return True


def test_whatever_happens_lists_converge_and_nothing_is_left_behind() -> None:
    """After random failures, moves and changes, every list is correct and current."""
    for seed in range(sampled(8)):
        stage = ClusterStage(seed, size=4, copies=2)
        names = [f"s{number}" for number in range(12)]

        async def program(
            runtime: SimRuntime, stage: ClusterStage = stage, names: list[str] = names
        ) -> None:
            cluster = stage.cluster
            rng = runtime.rng
            async with stage.connect(runtime, "n1:7420,n2:7420,n3:7420,n4:7420") as registry:
                lists = [registry.subscribe(name, timeout=30) for name in names[:6]]
                for subscription in lists:
                    await subscription.open()
                async with registry.subscribe_prefix("s", timeout=30) as everything:
                    down = 0
                    for step in range(60):
                        service = key(names[rng.randrange(len(names))])
                        node = cluster.primary_of(service)
                        if rng.random() < 0.7:
                            node.put(service, instance(rng.randrange(5), weight=float(step)))
                        else:
                            node.take(service, f"i{rng.randrange(5)}")
                        if rng.random() < 0.15 and not down:
                            down = 1 + rng.randrange(4)
                            stage.kill(down)
                            cluster.fail_over(down, tell=rng.random() < 0.5)
                        elif down and rng.random() < 0.3:
                            cluster.processes[down].start()
                            cluster.refund(down)
                            down = 0
                        await asyncio.sleep(rng.uniform(0.0, 3.0))
                    if down:
                        cluster.processes[down].start()
                        cluster.refund(down)
                    await asyncio.sleep(100)
                    for subscription in lists:
                        assert subscription.is_current
                        there = sorted(cluster.services.get(key(subscription.service), {}))
                        assert ids(subscription.instances) == there
                    assert everything.is_current
                    for name in names:
                        there = sorted(cluster.services.get(key(name), {}))
                        assert ids(everything.instances(name)) == there
                for subscription in lists:
                    subscription.close()
                await asyncio.sleep(5)
                left = [
                    connection.targets
                    for node in cluster.nodes.values()
                    for connection in node.connections
                    if connection.targets
                ]
                assert left == []

        stage.play(program, within_s=600)


def test_a_refused_subscription_is_not_made_current_by_another() -> None:
    """A temporarily rejected subscription is retried even if a prefix delivered its list."""
    stage = ClusterStage(size=1, copies=1)
    stage.cluster.nodes[1].put(key("orders"), instance(1))

    async def program(runtime: SimRuntime) -> None:
        node = stage.cluster.nodes[1]
        async with stage.connect(runtime) as registry, asyncio.TaskGroup() as group:
            await registry.wait_connected()
            node.refusals[MessageType.SUBSCRIBE] = [ShardMovedError("not yet")]
            orders = registry.subscribe("orders")
            entering = group.create_task(orders.__aenter__())
            await asyncio.sleep(0)
            async with registry.subscribe_prefix("ord"):
                node.refusals[MessageType.SUBSCRIBE] = [ShardMovedError("not yet")] * 4
                await entering
            await asyncio.sleep(5)
            stage.at_node(node.put, key("orders"), instance(2))
            await until(lambda: len(orders.instances) == 2, 5.0)
            await orders.__aexit__(None, None, None)

    stage.play(program, within_s=60)


def test_subscriptions_join_the_primary_of_a_later_registration() -> None:
    """A client ends up with one connection, which also supplies the map, and then stays there."""
    stage = ClusterStage()

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry, registry.subscribe("orders") as found:
            primary = follows(stage)[0] % 3 + 1
            [service] = led_by(stage, primary)
            await registry.register(service.service, port=1)
            await asyncio.sleep(65.0)
            connected = [number for number, node in stage.cluster.nodes.items() if node.connections]
            assert follows(stage) == connected == [primary]
            assert stage.cluster.nodes[primary].connections.keys() <= stage.cluster.followers.keys()
            subscribed = stage.cluster.count(MessageType.SUBSCRIBE)
            stage.cluster.change(lambda _shard, _row: True)
            await asyncio.sleep(35.0)
            assert found.is_current
            assert stage.cluster.count(MessageType.SUBSCRIBE) == subscribed == 2

    stage.play(program)
