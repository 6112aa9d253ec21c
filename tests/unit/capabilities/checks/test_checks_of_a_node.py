"""TTL checks on a whole node in virtual time, used through the cluster client."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from support.builders import ORDERS, instance
from support.nodes import RefusedError, Stage, config_of, for_real, run_world, serving, simulate

from ssgovern import HealthCheck, connect, limits
from ssgovern.capabilities.checks import limits as check_limits
from ssgovern.capabilities.checks.scheduler import CheckChange, CheckResult
from ssgovern.core.registry.health import full_checks
from ssgovern.core.replication.proposals import NO_WAITER
from ssgovern.errors import InvalidArgumentError, NotFoundError
from ssgovern.model import SessionId, shard_of
from ssgovern.sdk.client.registrations.registrar import LeaseGrant, LeaseRegistrar
from ssgovern.server.node.config.load import load_config
from ssgovern.wire.pb import log_pb2, model_pb2, native_pb2
from ssgovern.wire.pb.model_pb2 import (
    CHECK_KIND_TCP,
    CHECK_STATE_CRITICAL,
    CHECK_STATE_PASSING,
    CHECK_STATE_WARNING,
)
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World


def ttl(seconds: int = 5, **fields: Any) -> model_pb2.Check:
    return model_pb2.Check(id="ttl", interval_ms=seconds * 1000, **fields)


async def stored(registrar: LeaseRegistrar) -> model_pb2.Instance:
    found = await registrar.find(ORDERS, "a")
    assert found is not None
    return found


@pytest.mark.parametrize("owner", ["session", "lease", "nobody"])
def test_a_ttl_check_decides_health_whoever_owns_the_instance(owner: str) -> None:
    """An instance is healthy while its check is reported, and unhealthy after a silent TTL."""

    async def body(stage: Stage) -> None:
        registrar = LeaseRegistrar(stage.node.cluster_client)
        wanted = instance(checks=[ttl()], persistent=owner == "nobody")
        if owner == "session":
            await (await stage.client("s")).register("a", checks=[ttl()])
        else:
            lease = LeaseGrant(b"x" * 16, 600_000) if owner == "lease" else None
            await registrar.register(ORDERS, wanted, lease)
        assert (await stored(registrar)).unhealthy
        for state in (CHECK_STATE_PASSING, CHECK_STATE_WARNING) * 2:
            assert not (await registrar.report_check(ORDERS, "a", "ttl", state, "ok")).unhealthy
            await asyncio.sleep(4.9)
            assert not (await stored(registrar)).unhealthy
        await asyncio.sleep(1.0)
        found = await stored(registrar)
        assert found.unhealthy
        assert found.unhealthy_since_ms
        assert found.checks[0].output.startswith("TTL expired")

    simulate(body, session={"ttl_ms": 60_000})


def test_repeated_reports_do_not_fill_the_log() -> None:
    """An unchanged report writes nothing, and a changing output only a few entries."""

    async def body(stage: Stage) -> None:
        registrar = LeaseRegistrar(stage.node.cluster_client)
        await registrar.register(ORDERS, instance(checks=[ttl()], persistent=True), None)

        async def entries_of(outputs: list[str]) -> int:
            before = stage.node.registry.position(shard_of(*ORDERS)).revision
            for output in outputs:
                await registrar.report_check(ORDERS, "a", "ttl", CHECK_STATE_PASSING, output)
            return stage.node.registry.position(shard_of(*ORDERS)).revision - before

        assert await entries_of(["same"] * 20) == 1
        assert (
            await entries_of([str(index) for index in range(50)]) == check_limits.CHECK_OUTPUT_BURST
        )
        found = await registrar.report_check(ORDERS, "a", "ttl", CHECK_STATE_CRITICAL, "é" * 9_000)
        assert found.checks[0].output == "é" * (limits.CHECK_OUTPUT_BYTES_MAX // 2)

    simulate(body)


def test_only_existing_ttl_checks_can_be_reported(tmp_path: Path) -> None:
    """An unknown instance or check is not found, and a probed check takes no report."""

    async def body(stage: Stage) -> None:
        registrar = LeaseRegistrar(stage.node.cluster_client)
        tcp = model_pb2.Check(id="tcp", kind=CHECK_KIND_TCP, interval_ms=60_000)
        tcp.target = f"127.0.0.1:{stage.ready.port}"
        await (await stage.client("s")).register("a", host="127.0.0.1", checks=[tcp])
        for names in (("b", "tcp"), ("a", "other")):
            with pytest.raises(NotFoundError):
                await registrar.report_check(ORDERS, *names, CHECK_STATE_PASSING)
        with pytest.raises(InvalidArgumentError, match="only TTL checks"):
            await registrar.report_check(ORDERS, "a", "tcp", CHECK_STATE_PASSING)

    for_real(body, tmp_path)


def test_a_client_cannot_name_the_origin_itself(tmp_path: Path) -> None:
    """A check of another host is rejected, even if it claims to come from that host."""

    async def body(stage: Stage) -> None:
        check = model_pb2.Check(
            id="c", kind=CHECK_KIND_TCP, target="127.0.0.2:80", interval_ms=1000, origin="127.0.0.2"
        )
        with pytest.raises(RefusedError, match=r"checks\.allowed_networks"):
            await (await stage.client("s")).register("a", checks=[check])

    for_real(body, tmp_path)


def test_a_persistent_instance_that_keeps_failing_is_removed_after_its_own_time() -> None:
    """`remove_after_ms` counts from when a check turned critical; without it the instance stays."""

    async def body(stage: Stage) -> None:
        registrar = LeaseRegistrar(stage.node.cluster_client)
        check = ttl(20, state=CHECK_STATE_PASSING)
        for name, after_ms in (("a", 30_000), ("b", 0)):
            wanted = instance(name, checks=[check], persistent=True, remove_after_ms=after_ms)
            await registrar.register(ORDERS, wanted, None)
        await asyncio.sleep(49.0)
        assert (await stored(registrar)).unhealthy
        await asyncio.sleep(8.0)
        assert await (await stage.client("s")).ids() == ["b"]
        # Regression: the event said `deregistered`, as if a person or the program had asked.
        registry = await stage.node.cluster_client.registry(ORDERS.namespace)
        assert (await registry.events(ORDERS.service)).events[-1].kind == "expired"

    simulate(body)


def test_a_restarted_node_waits_for_clients_to_find_it() -> None:
    """After a restart, a passing TTL check stays passing for the grace time, and no longer."""

    async def first(runtime: SimRuntime) -> None:
        async with serving(config_of("/data"), runtime) as stage:
            wanted = instance(checks=[ttl(state=CHECK_STATE_PASSING)], persistent=True)
            await LeaseRegistrar(stage.node.cluster_client).register(ORDERS, wanted, None)

    async def second(runtime: SimRuntime) -> None:
        async with serving(config_of("/data"), runtime) as stage:
            registrar = LeaseRegistrar(stage.node.cluster_client)
            await asyncio.sleep(check_limits.CHECK_FAILOVER_GRACE_MS / 1000.0)
            assert not (await stored(registrar)).unhealthy
            await asyncio.sleep(2.0)
            assert (await stored(registrar)).unhealthy

    run_world(0, first, second)


def test_a_report_that_follows_an_expiry_in_flight_wins() -> None:
    """A report is logged, though it equals the committed state, if an expiry is not applied yet."""

    async def body(stage: Stage) -> None:
        registrar, service = (
            LeaseRegistrar(stage.node.cluster_client),
            stage.node.server.services["checks"],
        )
        wanted = instance(checks=[ttl(state=CHECK_STATE_PASSING)], persistent=True)
        await registrar.register(ORDERS, wanted, None)
        report = native_pb2.ReportCheckRequest(
            instance_id="a", check_id="ttl", state=CHECK_STATE_PASSING
        )
        assert service.report(ORDERS, report)[1] is None
        expiry = CheckChange(ORDERS, "a", "ttl", 0, CheckResult(CHECK_STATE_CRITICAL, ""))
        service.propose(expiry, NO_WAITER)
        service.propose(service.report(ORDERS, report)[1], NO_WAITER)
        await asyncio.sleep(1.0)
        assert not (await stored(registrar)).unhealthy

    simulate(body)


@pytest.mark.parametrize("stall_s", [1.9, 20.0])
def test_a_stalled_node_fails_no_check(stall_s: float) -> None:
    """The time for which a node stands still does not count against a TTL."""
    states: list[bool] = []

    async def life(runtime: SimRuntime) -> None:
        async with serving(config_of(), runtime) as stage:
            registrar = LeaseRegistrar(stage.node.cluster_client)
            wanted = instance(checks=[ttl(2, state=CHECK_STATE_PASSING)], persistent=True)
            await registrar.register(ORDERS, wanted, None)
            states.append((await stored(registrar)).unhealthy)
            await asyncio.sleep(stall_s + 1.2)
            states.append((await stored(registrar)).unhealthy)

    with World(0) as world:
        node = world.process("node", life)
        node.start()
        assert world.run_until(lambda: bool(states), 60.0)
        node.pause()
        world.run(world.now + stall_s)
        node.resume()
        assert world.run_until(lambda: bool(world.exits), world.now + 60.0)
    assert states == [False, False]


def test_a_restored_registration_has_its_whole_checks_and_last_reports() -> None:
    """After an update and a lost session, the SDK registers the definitions that it was given."""

    async def life(runtime: SimRuntime) -> None:
        settings = {"data_dir": "data", "listen.port": "0", "http.port": "0"}
        config = load_config(None, {}, {**settings, "checks.allowed_networks": "127.0.0.9"})
        async with (
            serving(config, runtime) as stage,
            connect(f"127.0.0.1:{stage.ready.port}", namespace="prod", runtime=runtime) as sdk,
        ):
            web = HealthCheck.http("/", headers={"a": "b"})
            checks = [HealthCheck.ttl(600), web]
            mine = await sdk.register("orders", host="127.0.0.9", port=1, checks=checks)
            await mine.report_check()
            await mine.update(weight=1.0)
            registry = stage.node.registry
            session = registry.sessions.find(SessionId(bytes.fromhex(sdk.session_id)))
            assert session is not None
            registry.end_session(session, log_pb2.SESSION_END_EXPIRED, NO_WAITER)
            await asyncio.sleep(10.0)
            [entry] = registry.state_of(ORDERS).checked.values()
            reported, probed = full_checks(entry.encoded, entry.definitions)
            assert probed.revision > mine.revision
            assert (reported.state, probed.headers) == (CHECK_STATE_PASSING, {"a": "b"})

    run_world(0, life)
