"""Session and registration recovery after a lost connection, in virtual time."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from fake_node import FakeNode
from stage import ADDRESS, Stage, connect, ids, instance, key
from support.waiting import now, until

import ssgovern
from ssgovern import Instance
from ssgovern.errors import (
    DiskFullError,
    OverloadedError,
    ShuttingDownError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.wire.frames import Kind, MessageType, encode_frame
from ssgovern.wire.pb import native_pb2
from ssgovern_sim.world.runtime import SimRuntime

ORDERS = key("orders")


def test_a_restarted_node_resumes_the_session() -> None:
    """No registration is resent to a node that resumes the session."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.register("orders", port=8080)
            stage.restart_node(down_s=2.0)
            await asyncio.sleep(0.01)
            assert len(await registry.get("orders", timeout=10)) == 1
            assert stage.node.hellos == 2
            assert stage.node.count(MessageType.REGISTER) == 1

    stage.play(program)


def test_a_replaced_token_is_sent_with_the_next_hello(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The next hello uses a replaced token without a client restart."""
    stage = Stage()
    file = tmp_path / "token"
    file.write_text("first\n")
    monkeypatch.delenv("SS_GOVERN_TOKEN", raising=False)
    monkeypatch.setenv("SS_GOVERN_TOKEN_FILE", str(file))
    shown: list[str] = []

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            for change in (lambda: file.write_text("second\n"), file.unlink, lambda: None):
                await registry.status()
                hello = stage.node.last(MessageType.HELLO)
                assert isinstance(hello, native_pb2.HelloRequest)
                shown.append(hello.token)
                change()
                stage.restart_node()
                await until(lambda: not registry.connection.connected)

    stage.play(program)
    # If the file is missing, the last token is reused.
    assert shown == ["first", "second", "second"]


@pytest.mark.parametrize("fault", [OSError("no way to the vault"), KeyError("token"), None])
def test_a_failing_token_callback_reuses_the_last_token(fault: Exception | None) -> None:
    """If the token callback raises or returns an invalid value, the last token is reused."""
    stage = Stage()
    broken = False

    def token(_session_id: bytes) -> Any:
        if broken and fault is not None:
            raise fault
        return None if broken else "first"

    async def program(runtime: SimRuntime) -> None:
        nonlocal broken
        async with connect(runtime, token=token) as registry:
            await registry.status()
            broken = True
            stage.restart_node()
            await until(lambda: not registry.connection.connected)
            await registry.status()
            hello = stage.node.last(MessageType.HELLO)
            assert isinstance(hello, native_pb2.HelloRequest)
            assert hello.token == "first"

    stage.play(program)


def test_a_lost_session_is_registered_again_before_anything_else() -> None:
    """After a lost session, instances are registered again before any other request is sent."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            kept = await registry.register("orders", port=1)
            await registry.register("orders", port=2)
            gone = await registry.register("orders", port=3)
            await kept.update(weight=42.0)
            await gone.deregister()
            async with registry.subscribe("orders") as orders:
                stage.restart_node(lossy=True)
                stage.node.requests.clear()
                await asyncio.sleep(0.01)
                found = await registry.get("orders", timeout=10)
                assert [(listed.port, listed.weight) for listed in found] == [(1, 42.0), (2, 100.0)]
                upkeep = (MessageType.HEARTBEAT, MessageType.SHARD_MAP)
                kinds = [type_ for type_, _ in stage.node.requests if type_ not in upkeep]
                assert kinds[:2] == [MessageType.HELLO, MessageType.REGISTER]
                await until(lambda: orders.is_current)
                assert ids(orders.instances) == ids(found)

    stage.play(program)


def test_a_full_disk_keeps_nobody_from_reading() -> None:
    """A client can read while a full disk blocks re-registration, which completes once there is
    space."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry, registry.subscribe("users") as users:
            await registry.register("orders", port=1)
            full: list[SsGovernError] = [DiskFullError("no space") for _ in range(1000)]
            stage.node.refusals[MessageType.REGISTER] = full
            stage.restart_node(lossy=True)
            await until(lambda: not registry.connection.connected)
            assert await registry.get("orders", timeout=5.0) == ()
            await until(lambda: users.is_current, 1.0)
            full.clear()
            await until(lambda: bool(stage.node.services.get(ORDERS)), 5.0)

    stage.play(program)


def test_writes_that_hang_keep_nobody_from_reading() -> None:
    """Hanging re-registrations neither block reads nor close the connection."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry, registry.subscribe("users") as users:
            await registry.register("orders", port=1)
            stage.node.hung[MessageType.REGISTER] = None
            stage.restart_node(lossy=True)
            await until(lambda: not registry.connection.connected)
            await until(lambda: users.is_current, 15.0)
            hellos = stage.node.hellos
            for _ in range(60):
                await asyncio.sleep(1.0)
                assert users.is_current
            assert stage.node.hellos == hellos
            stage.node.hung.clear()
            await until(lambda: bool(stage.node.services.get(ORDERS)), 15.0)

    stage.play(program)


def test_a_lost_answer_to_a_hello_does_not_lose_registrations() -> None:
    """Resuming an empty session opened by an unanswered hello still triggers re-registration."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.register("orders", port=1)
            stage.node.cut[MessageType.HELLO] = 1
            stage.restart_node(lossy=True)
            await asyncio.sleep(0.01)
            assert len(await registry.get("orders", timeout=10)) == 1

    stage.play(program)


def test_a_node_made_from_a_backup_gets_instances_as_they_are() -> None:
    """The client overwrites its outdated instances on a node restored from a backup."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.register("orders", port=1, instance_id="i1", version="2")
            stage.node.cluster_id = b"restored".ljust(16)
            stage.node.services[ORDERS]["i1"].version = "1"
            stage.restart_node()
            await asyncio.sleep(3.0)
            [found] = await registry.get("orders")
            assert found.version == "2"

    stage.play(program)


def test_interrupted_reregistration_completes() -> None:
    """Re-registration completes even if the connection is lost halfway."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            many = [("orders", Instance(id="", host="h", port=port)) for port in range(1, 2501)]
            await registry.register_all(many)
            stage.node.cut[MessageType.REGISTER] = 2
            stage.node.refusals[MessageType.REGISTER] = [OverloadedError("later")] * 2
            stage.restart_node(lossy=True)
            await asyncio.sleep(0.01)
            assert len(await registry.get("orders", timeout=20)) == 2500

    stage.play(program)


def test_a_deregistered_instance_is_not_restored() -> None:
    """An instance whose deregistration had an unknown outcome is not registered again."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            gone = await registry.register("orders", port=1)
            await registry.register("orders", port=2)
            stage.process.kill()
            with pytest.raises(UnavailableError):
                await gone.deregister(timeout=1)
            stage.node.restart_lossy()
            stage.process.start()
            assert [order.port for order in await registry.get("orders", timeout=20)] == [2]

    stage.play(program)


def test_an_expired_session_is_noticed_by_its_heartbeat() -> None:
    """A session that expires while connected is reopened and its instances are registered again."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.register("orders", port=1)
            stage.at_node(stage.node.end_session, bytes.fromhex(registry.session_id))
            await until(lambda: not stage.node.services[ORDERS])
            await until(lambda: bool(stage.node.services[ORDERS]), 5.0)

    stage.play(program)


def test_silence_is_noticed_within_three_heartbeats() -> None:
    """The client drops an unresponsive node after two to three heartbeats."""
    stage = Stage()
    states: list[ssgovern.ConnectionState] = []

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime, on_connection=states.append) as registry:
            await registry.wait_connected()
            await asyncio.sleep(10.5)
            assert [state.connected for state in states] == [True]
            stage.node.ignores_all = True
            started = now()
            await until(lambda: not registry.connection.connected)
            assert 1.9 <= now() - started <= 3.2
            assert "silent" in registry.connection.reason
            stage.node.ignores_all = False
            await registry.wait_connected(timeout=20)
            assert stage.node.count(MessageType.REGISTER) == 0

    stage.play(program)


def test_a_long_request_over_a_slow_line_is_no_silence() -> None:
    """A node that is still receiving a long request does not count as unresponsive."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.wait_connected()
            stage.world.network.set_link("program1", "node", bytes_per_second=200e3)
            many = [("orders", instance(n, metadata={"k": "v" * 1000})) for n in range(900)]
            outcomes = await registry.register_all(many, timeout=30)
            assert not [error for error in outcomes if isinstance(error, Exception)]
            assert stage.node.hellos == 1

    stage.play(program)


def test_a_paused_client_keeps_its_connection() -> None:
    """After a pause shorter than its time to live the client keeps its connection."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.wait_connected()
            process = runtime.process
            stage.world.after(0.5, process.pause)
            stage.world.after(4.5, process.resume)
            await asyncio.sleep(10)
            assert stage.node.hellos == 1

    stage.play(program)


@pytest.mark.parametrize(
    "type_", [MessageType.SHARD_MAP, MessageType.DEREGISTER, MessageType.SNAPSHOT]
)
def test_an_invalid_push_only_closes_the_connection(
    type_: MessageType,
) -> None:
    """An invalid push makes the client reconnect and continue."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.register("orders", port=1)
            [connection] = stage.node.connections
            stage.at_node(connection.send, encode_frame(Kind.PUSH, type_, 0, b"\xff"))
            await until(lambda: not registry.connection.connected)
            assert len(await registry.get("orders")) == 1

    stage.play(program)


def test_redialling_backs_off() -> None:
    """Dialling backs off while no node responds, yet finds a returning node within seconds."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.wait_connected()
            await asyncio.sleep(20)
            stage.process.kill()
            events = stage.world.events
            await asyncio.sleep(300)
            # 1.5 to 3 seconds between dials; a dial costs a few dozen events.
            assert stage.world.events - events < 300 / 1.5 * 60
            stage.process.start()
            started = now()
            await registry.wait_connected(timeout=20)
            assert now() - started < 3.2

    stage.play(program, within_s=600)


def test_a_node_that_refuses_every_hello_is_not_hammered() -> None:
    """Rejected hellos count as failures and increase the backoff."""
    stage = Stage()
    stage.node.refusals[MessageType.HELLO] = [ShuttingDownError("stopping")] * 1000

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            with pytest.raises(UnavailableError, match="stopping"):
                await registry.get("orders", timeout=60)
        assert stage.node.count(MessageType.HELLO) < 50

    stage.play(program)


def test_all_seed_addresses_are_tried() -> None:
    """The only live node among the seeds is found immediately, whichever it is."""
    for seed in range(4):
        stage = Stage(seed)

        async def program(runtime: SimRuntime) -> None:
            addresses = ["dead1:7420", "node:1", ADDRESS]
            async with ssgovern.connect(addresses, namespace="test", runtime=runtime) as registry:
                state = await registry.wait_connected(timeout=10)
                assert state.address == ADDRESS
                assert state.node_name == "fake"

        stage.play(program)


def test_a_node_that_hangs_is_left_for_another() -> None:
    """A hello that times out counts as a failure, so the client tries another node."""
    for seed in range(4):
        stage = Stage(seed)
        hanging = FakeNode()
        hanging.ignores_all = True
        stage.world.process("hanging", hanging.main).start()

        async def program(runtime: SimRuntime) -> None:
            addresses = ["hanging:7420", ADDRESS]
            async with ssgovern.connect(addresses, namespace="test", runtime=runtime) as registry:
                state = await registry.wait_connected(timeout=10)
                assert state.address == ADDRESS

        stage.play(program)


def test_a_denied_reregistration_does_not_block_the_rest() -> None:
    """After a rights change, session recovery restores the instances that are still allowed."""
    stage = Stage()

    async def program(runtime: SimRuntime) -> None:
        async with connect(runtime) as registry:
            await registry.register_all([(f"s{number}", instance(1)) for number in range(9)])
            stage.node.forbidden = {"s3": None, "s7": None}
            stage.restart_node(lossy=True)
            await until(lambda: not registry.connection.connected)
            assert len(await registry.get("s8", timeout=5)) == 1
            there = {found.service for found in stage.node.services if stage.node.services[found]}
            assert there == {f"s{number}" for number in range(9) if number not in (3, 7)}

    stage.play(program)
