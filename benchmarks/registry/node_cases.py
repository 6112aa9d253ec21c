"""Single-node cases with no etcd or ZooKeeper counterpart: sessions, fan-out, memory, restart."""

import asyncio
import contextlib
import math
import os
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable

from benchmarks.harness import security
from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import free_port, running
from benchmarks.harness.cpu import no_full_collections, process_cpu_s, resident_bytes
from benchmarks.harness.fsync import percentile
from benchmarks.harness.ours import OurNode, OurServer, service_key
from benchmarks.harness.report import Figure, Result
from benchmarks.loads.sessions import (
    HEARTBEAT,
    Listener,
    beat,
    close_all,
    no_push,
    open_many,
    open_one,
    registration,
    subscription,
)
from benchmarks.micro.registration import reference_us, registrations_us
from ssgovern.cli.bench.load import hello, sample_instance
from ssgovern.wire.frames import Kind, MessageType, encode_frame
from ssgovern.wire.pb import model_pb2, native_pb2

_IDLE_CONNECTIONS = 15_000
_SUBSCRIBERS = 10_000
_INSTANCES = 1_000_000
_PER_SESSION = 10_000
_PER_SERVICE = 100
_BATCH = 1000


async def idle(bench: Bench) -> list[Result]:
    """15,000 sessions with an instance each, one heartbeat a second."""
    count = 1_000 if bench.quick else _IDLE_CONNECTIONS
    seconds = 3.0 if bench.quick else 15.0
    async with OurNode().start(bench.place(OURS)) as server:
        listeners = await open_many(
            server.address,
            count,
            lambda number: Listener([registration(number, f"10.0.0.1-{number}")], no_push),
        )
        await beat(listeners, 3.0)
        before, at = process_cpu_s(server.pid), time.perf_counter()
        # No pause: real clients beat one by one, which can wake a node far more often than bursts.
        rate = await beat(listeners, seconds, pause_s=0.0)
        share = (process_cpu_s(server.pid) - before) / (time.perf_counter() - at)
        lost = count - (await server.status()).instances
        close_all(listeners)
    return [
        Result(
            f"{count:,} connections, one heartbeat a second each",
            {OURS: Figure(share, "share")},
            wanted="≤ 20 % of one core",
            met=share <= 0.2 and not lost,
            notes=[f"{rate:,.0f} heartbeats/s, half of them one-way; {lost} instances were lost"],
        )
    ]


async def fan_out(bench: Bench) -> list[Result]:
    """Push one change to all subscribers of a service."""
    count = 500 if bench.quick else _SUBSCRIBERS
    delays = await push_delays(
        bench, count, subscription(1), lambda number: registration(1, f"10.0.0.1-{number}")
    )
    p99 = percentile(delays, 0.99)
    return [
        Result(
            f"one change to {count:,} subscribers on as many connections, last one notified: p99",
            {OURS: Figure(p99, "s", delays[0], delays[-1])},
            wanted="≤ 200 ms",
            met=p99 <= 0.2,
            notes=[
                (
                    f"{len(delays)} changes, p50 {statistics.median(delays) * 1e3:.0f} ms,"
                    " from sending the registration to the last push read; includes the fdatasync"
                )
            ],
        )
    ]


async def push_delays(
    bench: Bench, count: int, subscribe: bytes, change: Callable[[int], bytes]
) -> list[float]:
    """Return the sorted times from each change until the last subscriber received it."""
    arrived: list[float] = []
    delays: list[float] = []

    def on_push(_: Listener) -> None:
        arrived.append(time.perf_counter())

    def all_received() -> bool:
        return len(arrived) >= count

    async with OurNode().start(bench.place(OURS)) as server:
        listeners = await open_many(server.address, count, lambda _: Listener([subscribe], on_push))
        # Connect the writer last, or its session would expire while the subscribers connect.
        writer = Listener([], no_push)
        await open_one(server.address, writer)
        await until(all_received, listeners)
        # Spread over each second, as real clients send them, and also during a push.
        beating = asyncio.create_task(beat([*listeners, writer], math.inf))
        try:
            with no_full_collections():
                for number in range(5 if bench.quick else 40 * bench.rounds):
                    await asyncio.sleep(0.5)
                    arrived.clear()
                    began = time.perf_counter()
                    writer.send(change(number))
                    await _poll_until(all_received)
                    delays.append(arrived[-1] - began)
        finally:
            beating.cancel()
        close_all([*listeners, writer])
    return sorted(delays)


async def _poll_until(reached: Callable[[], bool]) -> None:
    """Wait without sleeping. On loopback, the node's `send` would pay for waking this process."""
    async with asyncio.timeout(30):
        while not reached():
            await asyncio.sleep(0)


async def until(reached: Callable[[], bool], keep: list[Listener] | None) -> None:
    async with asyncio.timeout(30):
        beats = 0.0
        while not reached():
            await asyncio.sleep(0.001)
            beats += 0.001
            if keep is not None and beats >= 1.0:
                beats = 0.0
                for listener in keep:
                    listener.send(HEARTBEAT)


async def memory(bench: Bench) -> list[Result]:
    """A million instances: memory, restart after kill -9, and loop stalls during snapshots."""
    count = 20_000 if bench.quick else _INSTANCES
    place = bench.place(OURS)
    async with node(bench, []) as server:
        began = time.perf_counter()
        await _fill(server, count)
        filled_s = time.perf_counter() - began
        await asyncio.sleep(5.0)
        held = resident_bytes(server.pid)
        loaded = await server.status()
        data = place.directory / "data"
        os.kill(server.pid, signal.SIGKILL)
        keep = place.directory.parent / "kept"
        data.rename(keep)
    began = time.perf_counter()
    arguments = ["--storage-wal-bytes-before-snapshot", str(1 << 20)]
    async with node(bench, arguments, data=str(keep)) as server:
        restart_s = time.perf_counter() - began
        at_start = await server.status()
        await asyncio.sleep(2.0 if bench.quick else 30.0)
        after = await server.status()
        reheld = resident_bytes(server.pid)
    subprocess.run(["rm", "-rf", str(keep)], check=True)
    complete = at_start.instances == loaded.instances == count
    stall_ms = after.loop_stall_ms_max
    snapshot_note = (
        f"all 256 shards were snapshotted meanwhile; the log shrank from {at_start.wal_bytes:,} "
        f"to {after.wal_bytes:,} bytes"
    )
    return [
        Result(
            f"{count:,} instances (8 fields, 2 metadata pairs): resident",
            {OURS: Figure(held, "bytes")},
            wanted="≤ 700 MB",
            met=held <= 700e6,
            notes=[
                (
                    f"registered in batches of {_BATCH} in {filled_s:.0f} s, the loop stalled for"
                    f" {loaded.loop_stall_ms_max} ms at most;"
                    f" after kill -9 and restart {reheld / 1e6:,.0f} MB"
                )
            ],
        ),
        Result(
            "restart to serving after kill -9",
            {OURS: Figure(restart_s, "s")},
            wanted="≤ 45 s",
            met=restart_s <= 45 and complete,
            notes=[f"{at_start.instances:,} of {count:,} instances were recovered"],
        ),
        Result(
            "longest stall of the loop while snapshots are taken",
            {OURS: Figure(stall_ms / 1e3, "s")},
            wanted="≤ 50 ms",
            met=stall_ms <= 50,
            notes=[snapshot_note],
        ),
    ]


@contextlib.asynccontextmanager
async def node(
    bench: Bench, arguments: list[str], data: str | None = None
) -> AsyncIterator[OurServer]:
    place = bench.place(OURS)
    port = free_port()
    argv = [sys.executable, "-m", "ssgovern.cli.main", "server", "--listen-port", str(port)]
    argv += ["--data-dir", data or str(place.directory / "data"), *arguments]
    argv += security.node_flags()
    async with running(argv, place) as process:
        server = OurServer(process, port)
        await process.until_serving(server.open, within_s=300.0)
        yield server


async def _fill(server: OurServer, count: int) -> None:
    """Register persistent instances, `_PER_SERVICE` a service, from a hundred sessions."""
    answered = asyncio.Event()
    sessions = max(count // _PER_SESSION, 1)

    class Filling(Listener):
        def data_received(self, data: bytes) -> None:
            super().data_received(data)
            answered.set()

    for session in range(sessions):
        filling = Filling([], no_push)
        await open_one(server.address, filling)
        for first in range(0, count // sessions, _BATCH):
            request = native_pb2.RegisterRequest()
            for number in range(first, min(first + _BATCH, count // sessions)):
                number += session * (count // sessions)
                instance = sample_instance(f"10.1.2.3-{number:08d}", persistent=True)
                del instance.metadata["protocol"], instance.metadata["build"]
                added = request.registrations.add()
                added.service.CopyFrom(service_key(number // _PER_SERVICE))
                added.instance.CopyFrom(instance)
            answered.clear()
            body = request.SerializeToString()
            filling.send(encode_frame(Kind.REQUEST, MessageType.REGISTER, 4, body))
            await answered.wait()
        assert filling.transport is not None
        filling.transport.close()


_VICTIM = """
import socket, ssl, sys, time
host, port, requests, ca = sys.argv[1:]
connection = socket.create_connection((host, int(port)))
if ca:
    connection = ssl.create_default_context(cafile=ca).wrap_socket(connection, server_hostname=host)
connection.sendall(bytes.fromhex(requests))
connection.recv(65536)
time.sleep(30)
"""


async def crash(bench: Bench) -> list[Result]:
    """Measure the time from killing a client until a subscriber is notified."""
    rounds = 2 if bench.quick else 10
    delays: list[float] = []
    notified = asyncio.Event()
    ca = str(papers.ca) if (papers := security.papers()) else ""

    def on_push(_: Listener) -> None:
        notified.set()

    async with OurNode().start(bench.place(OURS)) as server:
        watcher = Listener([subscription(1)], on_push)
        await open_one(server.address, watcher)
        for number in range(rounds):
            requests = hello(security.token()) + registration(1, f"victim-{number}")
            victim = subprocess.Popen(
                [sys.executable, "-c", _VICTIM, *map(str, server.address), requests.hex(), ca]
            )
            while (await server.status()).instances != 1:
                watcher.send(HEARTBEAT)
                await asyncio.sleep(0.05)
            await asyncio.sleep(0.2)
            notified.clear()
            victim.kill()
            began = time.perf_counter()
            async with asyncio.timeout(10):
                await notified.wait()
            delays.append(time.perf_counter() - began)
            victim.wait()
            watcher.send(HEARTBEAT)
    delays.sort()
    return [
        Result(
            "process killed, its subscriber notified: worst",
            {OURS: Figure(delays[-1], "s", delays[0], delays[-1])},
            wanted="≤ 2 s",
            met=delays[-1] <= 2.0,
            notes=[f"{rounds} kills; the session's close_grace of 1 s is part of it"],
        )
    ]


async def delta(bench: Bench) -> list[Result]:
    """Measure the bytes pushed per subscriber for one change of a large service."""
    async with OurNode().start(bench.place(OURS)) as server:
        batch = native_pb2.RegisterRequest()
        for number in range(_BATCH):
            added = batch.registrations.add()
            added.service.CopyFrom(service_key(1))
            added.instance.CopyFrom(sample_instance(f"10.1.2.3-{number:08d}"))
        fill = encode_frame(Kind.REQUEST, MessageType.REGISTER, 4, batch.SerializeToString())
        listener = Listener([fill], no_push)
        await open_one(server.address, listener)
        while (await server.status()).instances != _BATCH:
            await asyncio.sleep(0.02)
        listener.send(subscription(1))
        await until(lambda: listener.pushes == 1, None)
        whole = listener.bytes_pushed
        change = native_pb2.UpdateRequest(
            service=service_key(1),
            instance_id="10.1.2.3-00000001",
            change=native_pb2.InstanceChange(weight=1.0, status=model_pb2.STATUS_UP),
        )
        body = change.SerializeToString()
        listener.send(encode_frame(Kind.REQUEST, MessageType.UPDATE, 5, body))
        await until(lambda: listener.pushes == 2, None)
        pushed = listener.bytes_pushed - whole
        close_all([listener])
    return [
        Result(
            f"bytes pushed per change in a {_BATCH:,}-instance service, per subscriber",
            {OURS: Figure(pushed, "bytes")},
            wanted="< 1 KB",
            met=pushed < 1000,
            notes=[f"the whole list is {whole:,} bytes"],
        )
    ]


async def path(bench: Bench) -> list[Result]:
    """Measure a registration without I/O: decode, check, propose, commit, answer."""
    count = 4_000 if bench.quick else 64_000
    costs = [await registrations_us(count) for _ in range(bench.rounds)]
    seconds = [cost * 1e-6 for cost in costs]
    yardstick = reference_us()
    return [
        Result(
            "a registration without sockets and disk (decode → commit → answer)",
            {OURS: Figure(statistics.median(seconds), "s", min(seconds), max(seconds))},
            notes=[f"a fixed piece of Python took {yardstick:.2f} µs in the same process"],
        )
    ]


CASES = [
    Case("path", path),
    Case("idle", idle),
    Case("fan-out", fan_out),
    Case("memory", memory),
    Case("crash", crash),
    Case("delta", delta),
]
