"""The SDK against several nodes: routes, the map, connections. In virtual time."""

from __future__ import annotations

import asyncio
from itertools import groupby

import pytest
from fake_cluster import ClusterStage, Row, led_by
from stage import instance, key
from support.waiting import now, until

from ssgovern import Registration
from ssgovern.errors import (
    ClosedError,
    NotOwnerError,
    OverloadedError,
    ShardUnavailableError,
    UnauthenticatedError,
    UnavailableError,
)
from ssgovern.model import ServiceKey, shard_of
from ssgovern.wire.frames import MessageType
from ssgovern_sim.world.runtime import SimRuntime

# --- routes ------------------------------------------------------------------------------------


def test_one_seed_is_enough_to_reach_every_primary() -> None:
    """Each request goes to the primary of its shard, and nowhere else."""
    stage = ClusterStage()

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            for number in (1, 2, 3):
                [service] = led_by(stage, number)
                handle = await registry.register(service.service, port=1)
                await handle.update(weight=2.0)
                assert len(await registry.get(service.service)) == 1
                await handle.deregister()
                node = stage.cluster.nodes[number]
                for type_ in (
                    MessageType.REGISTER,
                    MessageType.UPDATE,
                    MessageType.GET,
                    MessageType.DEREGISTER,
                ):
                    assert node.count(type_) == 1
            hellos = [
                message
                for node in stage.cluster.nodes.values()
                for type_, message in node.requests
                if type_ is MessageType.HELLO
            ]
            assert len(hellos) == 3
            assert all(hello == hellos[0] for hello in hellos)

    stage.play(program)


def test_many_registrations_are_split_by_primary_and_answered_in_order() -> None:
    """A batch becomes one request per primary, and results keep the input order."""
    stage = ClusterStage()

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            await registry.wait_connected()
            wanted = [(f"s{n}", instance(n)) for n in range(60)]
            outcomes = await registry.register_all(wanted)
            assert [(o.key.service, o.instance.id) for o in outcomes] == [
                (service, registered.id) for service, registered in wanted
            ]
            assert stage.cluster.count(MessageType.REGISTER) == 3

            refusing = stage.cluster.nodes[2]
            refusing.refusals[MessageType.REGISTER] = [NotOwnerError("not yours")]
            outcomes = await registry.register_all(wanted)
            for (service, _), outcome in zip(wanted, outcomes, strict=True):
                theirs = stage.cluster.row(key(service)).primary == 2
                assert isinstance(outcome, NotOwnerError if theirs else Registration)

    stage.play(program)


def test_an_unwritable_shard_blocks_no_other() -> None:
    """Only registrations for an unwritable shard fail, although a node rejects whole batches."""
    stage = ClusterStage()
    stuck = {shard_of(*service_key): None for service_key in led_by(stage, 2, 3)}
    stage.cluster.nodes[2].unavailable.update(stuck)

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            wanted = [(f"s{n}", instance(n)) for n in range(60)]
            outcomes = await registry.register_all(wanted, timeout=3.0)
            for (service, _), outcome in zip(wanted, outcomes, strict=True):
                failed = shard_of(*key(service)) in stuck
                assert isinstance(outcome, ShardUnavailableError if failed else Registration)

    stage.play(program)


def test_a_read_with_little_time_is_repeated_like_any_other() -> None:
    """A read with a one-second timeout is still retried on another node."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            await registry.register(service.service, port=1)
            for node in stage.cluster.nodes.values():
                node.refusals[MessageType.GET] = [OverloadedError("busy")]
            assert len(await registry.get(service.service, stale_ok=True, timeout=0.9)) == 1

    stage.play(program)


def test_a_moved_shard_is_found() -> None:
    """A request for a moved shard refreshes the map and is sent to the new primary."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            await registry.register(service.service, port=1)

            def move(shard: int, row: Row) -> bool:
                if shard != shard_of(*service):
                    return False
                row.primary, row.epoch = 3, row.epoch + 1
                return True

            stage.cluster.change(move, tell=False)
            started = now()
            assert len(await registry.get(service.service)) == 1
            assert now() - started < 0.5
            # Batches too: the whole request was refused, nothing was done.
            stage.cluster.change(move, tell=False)
            others = [(service_key.service, instance(7)) for service_key in led_by(stage, 3, 3)]
            stage.cluster.rows[shard_of(*service)].primary = 1
            outcomes = await registry.register_all([(service.service, instance(1)), *others])
            assert all(isinstance(outcome, Registration) for outcome in outcomes)

    stage.play(program)


def test_services_are_listed_from_all_primaries_in_order() -> None:
    """A listing covers every shard once and is sorted."""
    stage = ClusterStage(size=4, copies=2)
    names = sorted(f"s{n}" for n in range(40))
    for name in names:
        stage.cluster.nodes[1].put(key(name), instance(1))

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            assert [line.service for line in await registry.services()] == names
            # A shard that has moved is listed from its new primary.

            def move(shard: int, row: Row) -> bool:
                row.primary, row.epoch = row.holders[1], row.epoch + 1
                return True

            stage.cluster.change(move, tell=False)
            assert [line.service for line in await registry.services("s1")] == [
                name for name in names if name.startswith("s1")
            ]

    stage.play(program)


def test_a_listing_notices_that_one_node_became_several() -> None:
    """A listing started on a single node continues on all the nodes that now hold shards."""
    stage = ClusterStage(size=2, copies=1)
    cluster = stage.cluster
    names = sorted(f"s{n}" for n in range(10))
    for name in names:
        cluster.nodes[1].put(key(name), instance(1))
    alone = cluster.update(0)
    del alone.nodes[1:]
    for row in alone.rows:
        row.primary = 1
    for node in cluster.nodes.values():
        node.map_lags = alone

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            await registry.wait_connected()
            listing = asyncio.ensure_future(registry.services())
            await asyncio.sleep(1.0)
            assert not listing.done()
            for node in cluster.nodes.values():
                node.map_lags = None
            cluster.change(lambda _shard, row: _lead(row, row.holders[0], True))
            assert [line.service for line in await listing] == names

    stage.play(program)


def test_stale_reads_use_any_holder() -> None:
    """While the primary is dead, a replica serves only reads with `stale_ok`."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)
    stage.cluster.nodes[1].put(service, instance(1))

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            await registry.wait_connected()
            assert len(await registry.get(service.service)) == 1
            stage.kill(2)
            started = now()
            assert len(await registry.get(service.service, stale_ok=True)) == 1
            assert now() - started < 3.0
            with pytest.raises(UnavailableError, match=r"node 2 at n2:7420"):
                await registry.get(service.service, timeout=1.0)

    stage.play(program)


# --- the map and connections -------------------------------------------------------------------


def test_if_no_known_node_answers_the_seeds_are_tried() -> None:
    """After all nodes go down, the client finds whichever one returns."""
    stage = ClusterStage()

    async def program(runtime: SimRuntime) -> None:
        states: list[bool] = []
        async with stage.connect(
            runtime, on_connection=lambda state: states.append(state.connected)
        ) as registry:
            await registry.wait_connected()
            for number in (1, 2, 3):
                stage.kill(number)
            await until(lambda: not registry.connection.connected)
            stage.cluster.processes[3].start()
            state = await registry.wait_connected(timeout=10)
            assert state.node_name == "n3"
            await asyncio.sleep(0)
            # Every reason is reported, but the outage and the recovery only once.
            assert [value for value, _ in groupby(states)] == [True, False, True]

    stage.play(program)


def test_one_node_rejecting_the_token_is_not_fatal() -> None:
    """If only one node rejects the token, requests wait for the other nodes."""
    stage = ClusterStage(size=2)
    refusal = UnauthenticatedError("no such token")
    stage.cluster.nodes[1].refusals[MessageType.HELLO] = [refusal] * 1000

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime, "n1:7420,n2:7420") as registry:
            await registry.status()
            stage.kill(2)
            await asyncio.sleep(1.0)
            stage.world.after(2.0, stage.cluster.processes[2].start)
            await registry.status()
            stage.kill(2)
            with pytest.raises(UnavailableError, match="no such token"):
                await registry.status(timeout=1.0)

    stage.play(program)


def test_losing_home_is_no_disconnection_while_another_node_answers() -> None:
    """The client counts as connected while any node responds."""
    stage = ClusterStage()
    [service] = led_by(stage, 3)

    async def program(runtime: SimRuntime) -> None:
        states: list[bool] = []
        async with stage.connect(
            runtime, on_connection=lambda state: states.append(state.connected)
        ) as registry:
            await registry.register(service.service, port=1)
            stage.kill(1)
            await until(lambda: registry.connection.node_name == "n3")
            await asyncio.sleep(1.0)
            assert all(states)
            # The map comes from there now.
            stage.cluster.fail_over(1)
            await asyncio.sleep(0.1)
            [was_led_by_1] = [
                service_key
                for service_key in (key(f"s{n}") for n in range(99))
                if shard_of(*service_key) % 3 == 0
            ][:1]
            started = now()
            await registry.register(was_led_by_1.service, port=1)
            assert now() - started < 0.5

    stage.play(program)


def test_connections_that_nobody_needs_are_closed() -> None:
    """Unused connections are closed after half a minute, but at least one is kept."""
    stage = ClusterStage()
    [held] = led_by(stage, 3)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry:
            handle = await registry.register(held.service, port=1)
            for number in (1, 2):
                await registry.get(led_by(stage, number)[0].service)
            assert [len(node.connections) for node in cluster.nodes.values()] == [1, 1, 1]
            await asyncio.sleep(40)
            assert [len(node.connections) for node in cluster.nodes.values()] == [0, 0, 1]
            assert registry.connection.node_name == "n3"
            assert registry.connection.connected
            await handle.deregister()
            await asyncio.sleep(60)
            assert [len(node.connections) for node in cluster.nodes.values()] == [0, 0, 1]
            assert cluster.nodes[3].count(MessageType.GOODBYE) == 0

    stage.play(program)


def test_close_says_goodbye_to_every_node() -> None:
    """Closing removes the client's instances from every node."""
    stage = ClusterStage()

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            for number in (1, 2, 3):
                await registry.register(led_by(stage, number)[0].service, port=1)
        assert not any(stage.cluster.services.values())
        assert len(asyncio.all_tasks()) == 1

    stage.play(program)


def test_a_node_of_another_cluster_is_not_talked_to() -> None:
    """A node with another cluster id receives no requests, even at an address in the map."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            await registry.wait_connected()
            stage.cluster.nodes[2].cluster_id = b"x" * 16
            with pytest.raises(UnavailableError, match="another cluster"):
                await registry.register(service.service, port=1, timeout=2.0)
            assert stage.cluster.nodes[2].count(MessageType.REGISTER) == 0

    stage.play(program)


def test_map_refreshes_are_rate_limited() -> None:
    """The map is fetched only a few times a second, however many requests wait for a primary."""
    stage = ClusterStage()
    services = led_by(stage, 2, 50)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry:
            await registry.get(services[0].service)
            for service in services:
                cluster.nodes[2].unavailable[shard_of(*service)] = None
            maps = cluster.count(MessageType.SHARD_MAP)

            async def register(service: ServiceKey) -> None:
                await registry.register(service.service, port=1)

            stage.world.after(5.0, lambda: cluster.fail_over(2))
            async with asyncio.TaskGroup() as group:
                for service in services:
                    group.create_task(register(service))
            assert cluster.count(MessageType.SHARD_MAP) - maps < 5.5 / 0.2 + 3
            for service in services:
                assert len(await registry.get(service.service)) == 1

    stage.play(program)


def test_a_slow_map_response_is_awaited() -> None:
    """The client waits for a slow map response instead of reconnecting."""
    stage = ClusterStage()
    for node in stage.cluster.nodes.values():
        node.late_s[MessageType.SHARD_MAP] = 2.0

    async def program(runtime: SimRuntime) -> None:
        async with stage.connect(runtime) as registry:
            await registry.wait_connected(timeout=3.0)
            assert stage.cluster.count(MessageType.HELLO) == 1

    stage.play(program)


def test_a_lost_push_of_the_map_is_noticed() -> None:
    """A newer version in a heartbeat, or a gap in pushes, triggers a map refresh."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry:
            await registry.register(service.service, port=1)
            session = bytes.fromhex(registry.session_id)
            cluster.nodes[3].sessions[session] = {}

            def move(shard: int, row: Row) -> bool:
                if shard != shard_of(*service):
                    return False
                row.primary, row.epoch = 3, row.epoch + 1
                return True

            cluster.change(move, tell=False)
            cluster.change(lambda shard, row: shard == 0)
            await until(lambda: cluster.nodes[3].count(MessageType.CLAIM) == 1, 1.5)
            cluster.change(move, tell=False)
            await until(lambda: cluster.nodes[3].count(MessageType.CLAIM) == 2, 3.5)

    stage.play(program)


def test_an_older_map_is_ignored() -> None:
    """The client ignores a map older than its own."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry:
            await registry.wait_connected()
            older = cluster.update(0)
            for node in cluster.nodes.values():
                node.map_lags = older
            cluster.fail_over(2)
            await asyncio.sleep(0.1)
            stage.kill(1)
            await asyncio.sleep(1.0)
            started = now()
            await registry.register(service.service, port=1)
            assert now() - started < 0.5

    stage.play(program)


def test_the_map_is_fetched_elsewhere_if_home_is_stale() -> None:
    """If the home node's map is stale, the client gets the current one from another node."""
    stage = ClusterStage()
    [service] = led_by(stage, 2)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        async with stage.connect(runtime) as registry:
            for number in (1, 2, 3):
                await registry.get(led_by(stage, number)[0].service)
            home = cluster.nodes[1]
            assert registry.connection.node_name == "n1"
            home.map_lags = cluster.update(0)
            cluster.followers.clear()
            stage.kill(2)
            cluster.fail_over(2)
            if cluster.row(service).primary == 1:
                cluster.change(lambda shard, row: _lead(row, 3, shard == shard_of(*service)))
            started = now()
            await registry.register(service.service, port=1)
            assert now() - started < 1.5

    stage.play(program)


def _lead(row: Row, primary: int, wanted: bool) -> bool:
    if wanted:
        row.primary, row.epoch = primary, row.epoch + 1
    return wanted


def test_a_node_that_leads_again_is_dialled_soon_however_long_it_was_down() -> None:
    """A node that becomes primary again is dialled promptly, regardless of accumulated backoff."""
    for seed in range(4):
        stage = ClusterStage(seed)
        services = led_by(stage, 2, 4)

        async def program(
            runtime: SimRuntime, stage: ClusterStage = stage, services: list[ServiceKey] = services
        ) -> None:
            async with stage.connect(runtime) as registry:
                await registry.register_all(
                    [(service_key.service, instance(1)) for service_key in services]
                )
                stage.kill(2)
                # Long enough to reach the maximum backoff; its shards are not reassigned.
                await asyncio.sleep(20.0)
                stage.cluster.processes[2].start()
                hellos = stage.cluster.nodes[2].count(MessageType.HELLO)

                def again(_: int, row: Row) -> bool:
                    row.epoch += row.primary == 2
                    return row.primary == 2

                stage.cluster.change(again)
                started = now()
                await until(
                    lambda: stage.cluster.nodes[2].count(MessageType.HELLO) > hellos, seconds=1.0
                )
                assert now() - started < 0.6

        stage.play(program)


def test_close_ends_although_a_dial_succeeds_meanwhile() -> None:
    """A connection attempt that succeeds during close does not block the close."""
    for tenths in range(30, 90, 4):
        stage = ClusterStage()
        [service] = led_by(stage, 2)

        async def program(
            runtime: SimRuntime,
            stage: ClusterStage = stage,
            service: ServiceKey = service,
            away_s: float = tenths / 10.0,
        ) -> None:
            machine = stage.cluster.processes[2]
            async with stage.connect(runtime) as registry:
                await registry.register(service.service, port=1)
                machine.kill(power=True)
                # Wait so that some runs dial the node while its machine is off.
                await asyncio.sleep(away_s)
                stage.world.after(0.05, machine.start)
                started = now()
            assert now() - started < 2.0
            assert len(asyncio.all_tasks()) == 1

        stage.play(program)


def test_requests_during_close_restore_no_instances() -> None:
    """Concurrent requests during a slow close do not register instances again."""
    stage = ClusterStage()
    [mine], [other] = led_by(stage, 1), led_by(stage, 3)

    async def program(runtime: SimRuntime) -> None:
        cluster = stage.cluster
        registry = stage.connect(runtime)
        await registry.open()
        await registry.register(mine.service, port=1)
        await registry.get(other.service)

        async def ask() -> None:
            while True:
                try:
                    await registry.get(mine.service)
                except ClosedError:
                    return

        async with asyncio.TaskGroup() as group:
            group.create_task(ask())
            await asyncio.sleep(0.1)
            cluster.nodes[3].ignores_all = True
            closing = group.create_task(registry.close())
            await until(lambda: not cluster.services[mine])
            while not closing.done():
                assert not cluster.services[mine]
                await asyncio.sleep(0.001)

    stage.play(program)
