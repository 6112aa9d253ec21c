"""Configuration benchmarks: publishes compared with etcd's puts, reads, fan-out and memory."""

import asyncio
import contextlib
import os
import signal
import statistics
import subprocess
import time
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace

import ssgovern
from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import Address, Place
from benchmarks.harness.cpu import Observer, resident_bytes
from benchmarks.harness.fsync import percentile
from benchmarks.harness.load import ClosedLoop, LoadError, Shape, Tally, drive
from benchmarks.harness.ours import OurNode, OurServer, Registering
from benchmarks.harness.report import Figure, Result
from benchmarks.loads.sessions import Listener, close_all, no_push, open_one
from benchmarks.registry.compare import registering
from benchmarks.registry.node_cases import node, push_delays
from ssgovern import limits
from ssgovern.cli.bench.load import DIGITS, Requests
from ssgovern.sdk.configuration.drafts import new_version
from ssgovern.server.service.access import new_token
from ssgovern.wire.capability import request_to
from ssgovern.wire.frames import Kind, MessageType, encode_frame
from ssgovern.wire.pb import configuration_pb2 as pb
from ssgovern.wire.pb import model_pb2, native_pb2

_CONTENT_BYTES = 1024
_FOLLOWERS = 10_000
_ITEMS = 100_000
_VERSIONS = 10
_AT_ONCE = 512
_SETTLED_WAL_BYTES = 6 * limits.WAL_SEGMENT_BYTES
_READS_WANTED = 10_000
_SETTINGS = "".join(
    f"client_{n}:\n  url: http://service-{n}.prod:8080/api\n  timeout: 2.5s\n  pool_size: 20\n"
    for n in range(12)
)


def _item(number: int) -> model_pb2.ServiceKey:
    return model_pb2.ServiceKey(namespace="prod", group="default", service=f"orders-{number}.yaml")


def _publish(item: model_pb2.ServiceKey, number: str) -> bytes:
    """Return the request with which the SDK publishes 1 KB of YAML."""
    content = f"build: b{number}\n{_SETTINGS}# ".ljust(_CONTENT_BYTES, "-")
    request = pb.PublishConfigRequest(item=item, version=new_version(item.service, content))
    return request_to("config", "publish", request).SerializeToString()


def _publishes(item: model_pb2.ServiceKey) -> Requests:
    """Return requests that publish version after version of an item."""
    digits = "9" * DIGITS
    return Requests(MessageType.CAPABILITY, _publish(item, digits), digits.encode())


class Publishing(Registering):
    """A session that publishes versions of one item for ever."""

    answer_bytes_max = 256

    def __init__(self, service: int, tally: Tally, in_flight: int, token: str) -> None:
        super().__init__([], tally, in_flight)
        self.token = token
        self._requests = [_publishes(_item(service))]


class Reading(Registering):
    """A session that reads one item for ever."""

    answer_bytes_max = 2 * _CONTENT_BYTES

    def __init__(self, service: int, tally: Tally, in_flight: int) -> None:
        super().__init__([], tally, in_flight)
        request = request_to("config", "read", pb.ReadConfigRequest(item=_item(service)))
        self._requests = [Requests(MessageType.CAPABILITY, request.SerializeToString())]


class PublishedTo(OurServer):
    """A node that receives publishes instead of registrations."""

    def client(
        self, _address: Address, service: int, tally: Tally, in_flight: int, _value: bytes
    ) -> ClosedLoop:
        return Publishing(service, tally, in_flight, self.token)

    async def confirm(self, services: Sequence[int], acked: int) -> None:
        address = f"{self.address[0]}:{self.address[1]}"
        async with ssgovern.connect(address, namespace="prod", token=self.token) as registry:
            read = registry.configuration.get
            held = sum([(await read(_item(service).service)).version for service in services])
        if held != acked:
            raise LoadError(f"the node acknowledged {acked} publishes and has {held} versions")


class OurConfiguration(OurNode):
    """A node of this checkout, to which configuration is published."""

    operation = "publish"

    @contextlib.asynccontextmanager
    async def start(self, place: Place) -> AsyncIterator[OurServer]:
        async with super().start(place) as server:
            yield PublishedTo(server.process, server.address[1], server.token)


async def publishes(bench: Bench) -> list[Result]:
    """Measure durable publishes of 1 KB of YAML against puts of the same size.

    Access control is on, so each publish is also authorized and audited. etcd does neither, and
    does not parse the value.
    """
    token = new_token(os.urandom)
    ours = OurConfiguration(
        ["--access-admin-token-hash", f"{token.id}:{token.hash.hex()}"], token.text
    )
    others = [contender for contender in bench.contenders if contender.name == "etcd"]
    return [
        await registering(
            replace(
                bench,
                contenders=[ours, *others],
                value=b"x" * _CONTENT_BYTES,
            ),
            "configuration: publishes of 1 KB of YAML, with access control",
            wanted="",
            factors={},
        )
    ]


async def reads(bench: Bench) -> list[Result]:
    """Measure reads of a 1 KB item's current version from its primary."""
    rates, place = [], bench.place(OURS)
    for _ in range(bench.rounds):
        async with OurConfiguration().start(place) as server:
            writer = Listener([], no_push)
            await open_one(server.address, writer)
            for number in range(16):
                body = _publish(_item(number), "1")
                writer.send(encode_frame(Kind.REQUEST, MessageType.CAPABILITY, 2, body))
            await asyncio.sleep(0.5)
            close_all([writer])
            measured = await drive(
                [server.address],
                lambda index, tally: Reading(index, tally, 16),
                Shape(16, 16),
                bench.timing,
                Observer(
                    server_pids=server.pids,
                    server_cores=place.server_cores,
                    load_cores=place.load_cores,
                    directory=place.directory,
                ),
            )
            rates.append(measured.rate)
    rate = statistics.median(rates)
    return [
        Result(
            "configuration: reads of 1 KB",
            {OURS: Figure(rate, "/s", min(rates), max(rates))},
            wanted=f"≥ {_READS_WANTED:,}/s",
            met=rate >= _READS_WANTED,
        )
    ]


async def followers(bench: Bench) -> list[Result]:
    """Measure the delivery of one version to all subscribers of an item."""
    count = 500 if bench.quick else _FOLLOWERS
    topic = model_pb2.ServiceKey(
        namespace="prod", group="config@@default", service=_item(1).service
    )
    request = native_pb2.SubscribeRequest(service=topic).SerializeToString()
    subscribe = encode_frame(Kind.REQUEST, MessageType.SUBSCRIBE, 3, request)

    def change(number: int) -> bytes:
        return encode_frame(
            Kind.REQUEST, MessageType.CAPABILITY, 2, _publish(_item(1), str(number))
        )

    delays = await push_delays(bench, count, subscribe, change)
    p99 = percentile(delays, 0.99)
    return [
        Result(
            f"configuration: one version of 1 KB to {count:,} followers, last one notified: p99",
            {OURS: Figure(p99, "s", delays[0], delays[-1])},
            wanted="≤ 500 ms",
            met=p99 <= 0.5,
            notes=[f"{len(delays)} versions, p50 {statistics.median(delays) * 1e3:.0f} ms"],
        )
    ]


async def items(bench: Bench) -> list[Result]:
    """A hundred thousand items with ten versions each: memory, and a restart after kill -9."""
    count = 2_000 if bench.quick else _ITEMS
    place = bench.place(OURS)
    async with node(bench, []) as server:
        began = time.perf_counter()
        await _fill(server, count)
        filled_s = time.perf_counter() - began
        # A saturated node writes its log faster than its snapshots: let them catch up.
        held = resident_bytes(server.pid)
        async with asyncio.timeout(300.0):
            while (wal_bytes := (await server.status()).wal_bytes) > _SETTLED_WAL_BYTES:
                await asyncio.sleep(1.0)
                held = max(held, resident_bytes(server.pid))
        settled_s = time.perf_counter() - began - filled_s
        data = place.directory / "data"
        os.kill(server.pid, signal.SIGKILL)
        keep = place.directory.parent / "kept"
        data.rename(keep)
    began = time.perf_counter()
    async with node(bench, [], data=str(keep)) as server:
        restart_s = time.perf_counter() - began
        address = f"{server.address[0]}:{server.address[1]}"
        async with ssgovern.connect(address, namespace="prod") as registry:
            last = await registry.configuration.history(_item(count - 1).service)
        reheld = resident_bytes(server.pid)
    subprocess.run(["rm", "-rf", str(keep)], check=True)
    again = f"published in {filled_s:.0f} s; after kill -9 and restart {reheld / 1e6:,.0f} MB"
    return [
        Result(
            f"configuration: {count:,} items of 1 KB with {_VERSIONS} versions each: resident",
            {OURS: Figure(held, "bytes")},
            wanted="≤ 1.5 GB",
            met=held <= 1.5e9,
            notes=[again],
        ),
        Result(
            "configuration: restart to serving after kill -9",
            {OURS: Figure(restart_s, "s")},
            wanted="≤ 30 s",
            met=restart_s <= 30 and len(last) == _VERSIONS,
            notes=[f"killed {settled_s:.0f} s after the last publish, with {wal_bytes:,} B of log"],
        ),
    ]


async def _fill(server: OurServer, count: int) -> None:
    """Publish all versions of all items concurrently."""
    answered = asyncio.Semaphore(_AT_ONCE)

    class Filling(Listener):
        def data_received(self, data: bytes) -> None:
            before = self.answers
            super().data_received(data)
            for _ in range(self.answers - before):
                answered.release()

    filling = Filling([], no_push)
    await open_one(server.address, filling)
    for version in range(_VERSIONS):
        for number in range(count):
            await answered.acquire()
            body = _publish(_item(number), f"{version} of {number}")
            filling.send(encode_frame(Kind.REQUEST, MessageType.CAPABILITY, 2, body))
    for _ in range(_AT_ONCE):
        await answered.acquire()
    close_all([filling])


CASES: tuple[Case, ...] = (
    Case("config-publishes", publishes),
    Case("config-reads", reads),
    Case("config-followers", followers),
    Case("config-items", items),
)
