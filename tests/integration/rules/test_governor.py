"""A governor and a real node: subscriptions, first waits, and working without the node."""

from __future__ import annotations

import asyncio
import logging
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.call_cores import text_of
from support.ports import free_port
from support.processes import NodeProcess
from support.waiting import until, wait_until

import ssgovern
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.errors import ClosedError
from ssgovern.sdk.calls.context import ANONYMOUS
from ssgovern.sdk.calls.governor import Governor, governor_of
from ssgovern.sdk.calls.target import CallTarget
from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language.request import PlainRequest

SWITCH = "{name: off, on: true, answer: {status: 418}}"


@pytest.fixture(autouse=True)
def unnamed_process(monkeypatch: pytest.MonkeyPatch) -> None:
    """New governors adopt the name of the default one, which other modules' tests have set."""
    monkeypatch.setattr(governor_of(None)._runtime, "identity", ANONYMOUS)


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    one = NodeProcess(tmp_path_factory.mktemp("governor") / "node")
    one.start()
    with ssgovern.blocking.connect(one.address) as registry:
        registry.wait_connected(timeout=120.0)
    yield one
    one.kill()


async def publish(registry: ssgovern.Registry, service: str, kind: str, rules: str) -> None:
    text = text_of(kind, rules, service)
    await registry.configuration.publish(check_text(text).name.item, text, timeout=60.0)


def called(target: CallTarget, status: int = 200) -> int:
    """Make a call; return the instance's port, or the status of the refusal."""
    call = target.begin(PlainRequest(method="POST", path="/"))
    try:
        if call.refusal is not None:
            return call.refusal.status
        call.answered(status)
        return call.upstream.port
    finally:
        call.end()


async def found(governor: Governor, host: str) -> CallTarget:
    """Look a service up; on a loaded machine, its list may come after the first call's patience."""
    target = await governor.find(host)
    await until(lambda: bool(target.instances))
    return target


@pytest.mark.stage("smoke")
def test_drains_and_rules_are_obeyed_when_they_are_acknowledged(node: NodeProcess) -> None:
    """Once a drain returns no call goes to the instance; rules reach the caller and the callee."""

    async def program() -> None:
        async with ssgovern.connect(node.address) as admin, ssgovern.connect(node.address) as own:
            first = await admin.register("orders", port=1001)
            await admin.register("orders", port=1002)
            governor = governor_of(own)
            assert governor.target("orders") is None
            target = await found(governor, "orders")
            assert governor.target("orders") is target
            assert {called(target) for _ in range(60)} == {1001, 1002}

            await admin.drain("orders", first.instance.id, timeout=60.0)
            assert {called(target) for _ in range(60)} == {1002}

            guard = await governor.load_guard("orders")
            await publish(admin, "orders", "switch", SWITCH)
            await publish(admin, "orders", "limit", "{name: one, concurrency: 1}")
            await until(lambda: called(target) == 418 and bool(guard.limits))
            held, second = (guard.admit(PlainRequest(), {}) for _ in range(2))
            assert (held.refusal, second.refusal is not None) == (None, True)
            [usage] = governor.state().limits
            assert (usage.rule, usage.in_use, usage.rejected) == ("orders.limit#one", 1, 1)
        assert called(target) == 418
        with pytest.raises(ClosedError):
            await governor.find("payments")

    asyncio.run(program())


def test_unknown_hosts_are_external_until_they_appear(
    node: NodeProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Unknown hosts pass in a bounded table; an instance or a rule makes a name a service."""
    monkeypatch.setattr(limits, "EXTERNAL_HOSTS_MAX", 8)

    async def program() -> None:
        async with ssgovern.connect(node.address) as admin:
            # This client is opened by its first use.
            own = ssgovern.connect(node.address)
            governor = governor_of(own)
            for host in ("127.0.0.2", "[::1]", "localhost", "localhost:80", "", "a b", "x" * 999):
                assert (await governor.find(host)).is_passthrough
            assert own._upkeep is None
            late, dotted, ruled = [await governor.find(n) for n in ("late", "late.v1", "ruled")]
            assert (late.is_passthrough, dotted.is_passthrough, ruled.is_passthrough) == (True,) * 3
            await admin.register("late", port=1003)
            await admin.register("late.v1", port=1004)
            await admin.register("late", port=1005, group="other")
            await publish(admin, "ruled", "switch", SWITCH)
            await until(
                lambda: not (late.is_passthrough or dotted.is_passthrough or ruled.is_passthrough)
            )
            assert [called(target) for target in (late, dotted, ruled)] == [1003, 1004, 418]
            assert called(await found(governor, "other@@late")) == 1005

            for number in range(40):
                await governor.find(f"host-{number}.example")
            state = governor.state()
            assert state.services == ("late", "late", "late.v1", "ruled")
            assert len(state.external_hosts) == 8
            await until(lambda: len(own._capability_tasks) == 12)
            await own.close()

    asyncio.run(program())


def test_a_paused_node_delays_one_external_host_at_most(node: NodeProcess) -> None:
    """After one lookup has timed out, the next needs only a few turns of the loop."""

    async def program() -> None:
        async with ssgovern.connect(node.address) as registry:
            await registry.wait_connected(timeout=60.0)
            governor = governor_of(registry)
            node.send(signal.SIGSTOP)
            try:
                assert (await governor.find("first.example")).is_passthrough
                second = asyncio.create_task(governor.find("second.example"))
                for _ in range(20):
                    await asyncio.sleep(0)
                assert second.result().is_passthrough
            finally:
                node.send(signal.SIGCONT)

    asyncio.run(program())


def test_lists_and_rules_come_from_the_disk_without_a_node(
    node: NodeProcess, tmp_path: Path
) -> None:
    """A process that starts while no node responds routes as the last one did."""

    async def program() -> None:
        async with ssgovern.connect(node.address, cache_dir=tmp_path) as registry:
            await registry.register("kept", port=1006, version="v1", ephemeral=False)
            await registry.register("kept", port=1007, version="v2", ephemeral=False)
            await publish(registry, "kept", "route", "{to: {version: v2}}")
            target = await found(governor_of(registry), "kept")
            await until(lambda: bool(target.rules.routes))
        async with ssgovern.connect(f"127.0.0.1:{free_port()}", cache_dir=tmp_path) as registry:
            governor = governor_of(registry)
            assert (await governor.find("example.test")).is_passthrough
            target = await governor.find("kept")
            assert {called(target) for _ in range(30)} == {1007}

    asyncio.run(program())


def test_an_http_probe_brings_an_instance_back(
    node: NodeProcess, caplog: pytest.LogCaptureFixture
) -> None:
    """With `probe.http`, an ejected instance gets no call until its path answers well."""
    caplog.set_level(logging.INFO, "ssgovern.calls")
    asked: list[bytes] = []
    status = [b"500"]

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        asked.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(b"HTTP/1.1 %s x\r\n\r\n" % status[0])
        writer.close()

    async def program() -> None:
        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        async with server, ssgovern.connect(node.address) as registry:
            await registry.register("probed", port=port, host="127.0.0.1")
            rule = (
                "{open-when: {in-a-row: 1}, open-for: 10ms, never-more-than: 100%,"
                " probe: {http: /health, every: 10ms, calls: 2}}"
            )
            await publish(registry, "probed", "breaker", rule)
            governor = governor_of(registry)
            target = await found(governor, "probed")
            await until(lambda: bool(target.rules.breakers))
            called(target, 500)
            await until(lambda: len(asked) >= 3)
            called(target, 200)
            assert [breaker.subject for breaker in governor.state().ejected] == [
                f"127.0.0.1:{port}"
            ]
            status[0] = b"204"
            await until(lambda: "is back: GET /health succeeded" in caplog.text)
            assert not governor.state().ejected
        assert asked[0].startswith(b"GET /health HTTP/1.1\r\nHost: probed\r\n")

    asyncio.run(program())


def test_threads_and_loops_share_a_blocking_client(node: NodeProcess) -> None:
    """Concurrent first calls from threads and from a foreign loop all get the same target."""
    registry = ssgovern.blocking.connect(node.address, client_name="batch")
    with registry, ThreadPoolExecutor(4) as pool:
        registry.register("shared", port=1008)
        governor = governor_of(registry)
        lookups = [pool.submit(governor.find_blocking, "shared") for _ in range(8)]
        target = asyncio.run(governor.find("shared"))
        assert all(lookup.result() is target for lookup in lookups)
        wait_until(lambda: called(target) == 1008)
        assert {series.caller for series in governor.counts.drain()} == {"batch"}


def test_a_blocking_lookup_does_not_deadlock_its_own_loop(node: NodeProcess) -> None:
    """It raises an error that says which client to use."""

    async def program() -> None:
        async with ssgovern.connect(node.address) as registry:
            with pytest.raises(ClosedError, match=r"ssgovern\.blocking"):
                governor_of(registry).find_blocking("orders")

    asyncio.run(program())


FORKING = """
import os, sys, time, ssgovern
from ssgovern.sdk.rules.language.request import PlainRequest
from ssgovern.sdk.calls.governor import governor_of

def call(governor):
    target = governor.target("forked") or governor.find_blocking("forked")
    while not target.instances:
        time.sleep(0.01)
    call = target.begin(PlainRequest(method="GET"))
    headers = dict(call.headers())
    call.end()
    counted = sum(each.calls for each in governor.counts.drain()) if child else 1
    print(call.upstream.port, headers["ssg-caller"], counted, headers["traceparent"], flush=True)

child = False
governor_of().connect_with(addresses=sys.argv[1])
governor_of().identify("web")
with ssgovern.blocking.connect(sys.argv[1]) as registry:
    registry.register("forked", port=1009)
    governors = [governor_of(), governor_of(registry)]
    for governor in governors:
        call(governor)
    for _ in range(2):
        if child := not os.fork():
            for governor in governors:
                call(governor)
            os._exit(0)
        os.wait()
"""


def test_forked_children_connect_again(node: NodeProcess) -> None:
    """Children of a process that has made calls get their own connection, counts and trace ids."""
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", FORKING, node.address]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=True)
    lines = [line.split() for line in done.stdout.splitlines()]
    assert [line[:3] for line in lines] == [["1009", "web", "1"]] * 6
    assert len({line[3] for line in lines}) == 6
    assert not done.stderr
