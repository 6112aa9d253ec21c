"""TTL checks on a whole node in virtual time, registered and reported through the gateway."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from builders import ORDERS, instance
from nodes import RefusedError, Stage, config_of, for_real, run_world, serving, simulate

from ssgovern import limits
from ssgovern.client.registering.registrar import LeaseGrant, Registrar
from ssgovern.errors import InvalidArgumentError, NotFoundError
from ssgovern.model import shard_of
from ssgovern.sim.world.runtime import SimRuntime
from ssgovern.wire.pb import model_pb2
from ssgovern.wire.pb.model_pb2 import (
    CHECK_KIND_TCP,
    CHECK_STATE_CRITICAL,
    CHECK_STATE_PASSING,
    CHECK_STATE_WARNING,
)


def ttl(seconds: int = 5, **fields: Any) -> model_pb2.Check:
    return model_pb2.Check(id="ttl", interval_ms=seconds * 1000, **fields)


async def stored(registrar: Registrar) -> model_pb2.Instance:
    found = await registrar.find(ORDERS, "a")
    assert found is not None
    return found


@pytest.mark.parametrize("owner", ["session", "lease", "nobody"])
def test_a_ttl_check_decides_health_whoever_owns_the_instance(owner: str) -> None:
    """An instance is healthy while its check is reported, and unhealthy after a silent TTL."""

    async def body(stage: Stage) -> None:
        registrar = Registrar(stage.node.gateway)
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
        registrar = Registrar(stage.node.gateway)
        await registrar.register(ORDERS, instance(checks=[ttl()], persistent=True), None)

        async def entries_of(outputs: list[str]) -> int:
            before = stage.node.registry.position(shard_of(*ORDERS)).revision
            for output in outputs:
                await registrar.report_check(ORDERS, "a", "ttl", CHECK_STATE_PASSING, output)
            return stage.node.registry.position(shard_of(*ORDERS)).revision - before

        assert await entries_of(["same"] * 20) == 1
        assert await entries_of([str(each) for each in range(50)]) == limits.CHECK_OUTPUT_BURST
        found = await registrar.report_check(ORDERS, "a", "ttl", CHECK_STATE_CRITICAL, "é" * 9_000)
        assert found.checks[0].output == "é" * (limits.CHECK_OUTPUT_BYTES_MAX // 2)

    simulate(body)


def test_only_existing_ttl_checks_can_be_reported(tmp_path: Path) -> None:
    """An unknown instance or check is not found, and a probed check takes no report."""

    async def body(stage: Stage) -> None:
        registrar = Registrar(stage.node.gateway)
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
        registrar = Registrar(stage.node.gateway)
        check = ttl(20, state=CHECK_STATE_PASSING)
        for name, after_ms in (("a", 30_000), ("b", 0)):
            wanted = instance(name, checks=[check], persistent=True, remove_after_ms=after_ms)
            await registrar.register(ORDERS, wanted, None)
        await asyncio.sleep(49.0)
        assert (await stored(registrar)).unhealthy
        await asyncio.sleep(8.0)
        assert await (await stage.client("s")).ids() == ["b"]

    simulate(body)


def test_a_restarted_node_waits_for_clients_to_find_it() -> None:
    """After a restart, a passing TTL check stays passing for the takeover time, and no longer."""

    async def first(runtime: SimRuntime) -> None:
        async with serving(config_of("/data"), runtime) as stage:
            wanted = instance(checks=[ttl(state=CHECK_STATE_PASSING)], persistent=True)
            await Registrar(stage.node.gateway).register(ORDERS, wanted, None)

    async def second(runtime: SimRuntime) -> None:
        async with serving(config_of("/data"), runtime) as stage:
            registrar = Registrar(stage.node.gateway)
            await asyncio.sleep(limits.CHECK_TAKEOVER_MS / 1000.0)
            assert not (await stored(registrar)).unhealthy
            await asyncio.sleep(2.0)
            assert (await stored(registrar)).unhealthy

    run_world(0, first, second)
