"""The port for SkyWalking's agents, over real gRPC, with real stores and a registry in memory."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import grpc
import pytest
from support.nacos_clients import run_clients
from support.telemetry import CLIENT, NOW_MS, Stores, edges_in, span, spans_of

from ssgovern.capabilities.telemetry import limits as telemetry_limits
from ssgovern.capabilities.telemetry import queries
from ssgovern.collector.intake import Intake
from ssgovern.collector.skywalking import limits
from ssgovern.collector.skywalking.port import SkyWalkingPort
from ssgovern.errors import UnauthenticatedError, UnavailableError
from ssgovern.model import Instance, Reach, ServiceKey
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.telemetry.quantities import QUANTITIES, readings_of
from ssgovern.wire.pb import skywalking_pb2 as pb

SEGMENTS = "/skywalking.v3.TraceSegmentReportService/collect"
LOGS = "/skywalking.v3.LogReportService/collect"
JVM = "/skywalking.v3.JVMMetricReportService/collect"
PROPERTIES = "/skywalking.v3.ManagementService/reportInstanceProperties"
JAVA_ID = "a" * 32 + ".57.17000000000000001"
AT_MS = NOW_MS - 1000


def pairs(texts: dict[str, str]) -> list[pb.SwPair]:
    return [pb.SwPair(key=key, value=value) for key, value in texts.items()]


def segment(service: str, number: int = 1, instance: str = "one", **fields: Any) -> pb.SwSegment:
    """Return a segment with one span, by default an incoming call."""
    fields = {"parent_id": -1, "layer": 3, "operation": "GET:/orders", **fields}
    only = pb.SwSegment.Span(start_ms=AT_MS, end_ms=AT_MS + 5, **fields)
    ids = {"trace_id": JAVA_ID, "segment_id": f"{service}.{number}"}
    return pb.SwSegment(service=service, instance=instance, spans=[only], **ids)


class Cluster:
    """What the port needs of a collector's membership and of its registry client."""

    def __init__(self) -> None:
        self.registry = self
        self.senders: dict[object, str] = {}
        self.instances: dict[str, list[Instance]] = {}
        self.is_down = False

    async def writable(self, token: str) -> Reach | None:
        if token == "unchecked":
            raise UnavailableError("no node answers")
        if token not in ("all", "shop"):
            raise UnauthenticatedError("the token is not valid here")
        return None if token == "all" else Reach([ServiceKey("default", "*", "shop-*")])

    def _scoped(self, *_: object) -> Cluster:
        return self

    async def services(self) -> list[SimpleNamespace]:
        if self.is_down:
            raise UnavailableError("no node answers")
        return [
            SimpleNamespace(key=ServiceKey("default", "", name), service=name, group="", revision=1)
            for name in self.instances
        ]

    async def get(self, service: str, group: str) -> list[Instance]:
        return self.instances[service]

    def register(self, service: str, host: str, port: int, version: str = "") -> None:
        self.instances.setdefault(service, []).append(Instance("id", host, port, version=version))


Send = Callable[..., Awaitable[None]]


@pytest.fixture
def stores(tmp_path: Path) -> Iterator[Stores]:
    with closing(Stores(tmp_path)) as made:
        yield made


@asynccontextmanager
async def serving(stores: Stores, cluster: Any) -> AsyncIterator[Send]:
    """Yield a function that sends one stream. All is stored and counted when the block ends."""
    with ThreadPoolExecutor(1) as thread:
        intake = Intake(stores.writer, thread, lambda: NOW_MS)
        port = SkyWalkingPort(intake, cluster)
        stores.writer.book.registered = port.registrations.service_at
        tasks = [asyncio.create_task(part.run()) for part in (intake, port.registrations)]
        number = await port.start(["127.0.0.1"], 0, None)
        try:
            async with grpc.aio.insecure_channel(f"127.0.0.1:{number}") as channel:

                async def send(method: str, *messages: Any, token: str = "all") -> None:
                    bodies = [
                        message if isinstance(message, bytes) else message.SerializeToString()
                        for message in messages
                    ]
                    call: Any = channel.stream_unary(method)
                    assert await call(iter(bodies), metadata=[("authentication", token)]) == b""

                yield send
        finally:
            await port.stop()
            # Cancelling the intake would drop the losses that it has just queued for the thread.
            thread.submit(lambda: None).result()
            for task in tasks:
                await cancelled(task)
    stores.writer.lose(intake._losses)
    stores.maintain()


def deliver(stores: Stores, *streams: Sequence[Any], cluster: Cluster | None = None) -> None:
    async def run() -> None:
        async with serving(stores, cluster or Cluster()) as send:
            for stream in streams:
                await send(*stream)

    run_clients(run())


def test_the_health_check_needs_no_token_and_follows_readiness() -> None:
    """The port knows the empty name and SkyWalking's services."""
    cluster: Any = Cluster()

    async def run() -> None:
        port = SkyWalkingPort(SimpleNamespace(), cluster)  # type: ignore[arg-type]
        number = await port.start(["127.0.0.1"], 0, None)
        async with grpc.aio.insecure_channel(f"127.0.0.1:{number}") as channel:
            check: Any = channel.unary_unary("/grpc.health.v1.Health/Check")
            for cluster.is_ready, status in (False, b"\x08\x02"), (True, b"\x08\x01"):
                assert [await check(body) for body in (b"", b"\n\x0fskywalking.v3.A")] == [
                    status
                ] * 2
            assert (await check(b"\n\x05other").code()).name == "NOT_FOUND"
        await port.stop()

    run_clients(run())


def test_a_trace_with_its_logs_is_found_by_the_printed_id(stores: Stores) -> None:
    """Segments join by their references, and a stream's later log records keep its service."""
    parent = {"trace_id": JAVA_ID, "segment_id": "web.1"}
    lines = [
        pb.SwLog(time_ms=AT_MS, context=parent, body={"plain": {"text": letter}}) for letter in "ab"
    ]
    lines[0].service, lines[0].instance = "web", "one"
    lines[1].tags.pairs.extend(pairs({"level": "WARN"}))
    outside = pb.SwLog(time_ms=AT_MS, context={"trace_id": "Ignored_Trace"})
    callee = segment("orders", references=[parent]).SerializeToString()
    deliver(
        stores,
        (SEGMENTS, segment("web", type=1, peer="orders.local:80")),
        ("/TraceSegmentReportService/collectInSync", pb.SwSegmentList(segments=[callee])),
        (LOGS, *lines, outside),
    )
    assert edges_in(stores.ask(queries.TopologyQuery())) == {("web", "orders"): 1}
    trace = stores.ask(queries.TraceQuery(trace_id=f"TID:{JAVA_ID}"))
    by_service = {member.service: member for member in trace.spans}
    assert by_service["orders"].parent_id == by_service["web"].span_id
    assert [(log.service, log.level, log.body) for log in trace.logs] == [
        ("web", "info", "a"),
        ("web", "warning", "b"),
    ]
    assert sorted(bool(log.trace_id) for log in stores.ask(queries.LogsQuery()).logs) == [0, 1, 1]


def test_a_version_comes_from_the_properties_or_from_instances_that_agree(stores: Stores) -> None:
    """The agent's own version, and the versions on other hosts, never count."""
    cluster = Cluster()
    for service in ("stated", "alone", "mixed"):
        cluster.register(service, "127.0.0.1", 8001, "v1")
        cluster.register(service, "10.0.0.9", 8001, "v9")
    cluster.register("mixed", "127.0.0.1", 8002, "v2")
    cluster.register("behind-nat", "10.0.0.5", 8001, "v5")
    given = {
        "stated": {"service.version": "v2", "JVM Arguments": "-Dpassword=hidden"},
        "mixed": {"version": "9.0.0"},
        "behind-nat": {"ipv4": "10.0.0.4; 10.0.0.5"},
    }
    deliver(
        stores,
        *(
            (PROPERTIES, pb.SwProperties(service=name, instance="one", pairs=pairs(texts)))
            for name, texts in given.items()
        ),
        (SEGMENTS, *map(segment, cluster.instances)),
        cluster=cluster,
    )
    resources = stores.ask(queries.TraceQuery(trace_id=JAVA_ID)).resources.values()
    versions = {resource["service.name"]: resource.get("service.version") for resource in resources}
    assert versions == {"stated": "v2", "alone": "v1", "mixed": None, "behind-nat": "v5"}
    assert "hidden" not in str(resources)


def test_the_registry_names_the_callee_when_a_trace_is_in_two_pieces(stores: Stores) -> None:
    """This holds in both directions, but not for an address that two services share."""
    cluster = Cluster()
    for service, port in (("stock", 80), ("web", 8002), ("a", 8003), ("b", 8003)):
        cluster.register(service, "10.0.0.1", port)
    calls = [segment("web", port, type=1, peer=f"10.0.0.1:{port}") for port in (80, 8003)]
    deliver(stores, (SEGMENTS, *calls), cluster=cluster)
    address: dict[str, str | int] = {"server.address": "10.0.0.1", "server.port": 8002}
    stores.send("traces", spans_of("shop", span(CLIENT, address)))
    edges = edges_in(stores.ask(queries.TopologyQuery()))
    assert edges == {("web", "stock"): 1, ("web", "10.0.0.1:8003"): 1, ("shop", "web"): 1}


def test_telemetry_is_stored_while_the_registry_is_down(stores: Stores) -> None:
    """The agent's namespace is ours, and its cluster is ignored."""
    cluster = Cluster()
    cluster.is_down = True
    deliver(stores, (SEGMENTS, segment("web|test|east", type=1, peer="db:1")), cluster=cluster)
    assert edges_in(stores.ask(queries.TopologyQuery(namespace="test"))) == {("web", "db:1"): 1}


def test_a_jvms_samples_become_the_quantities_of_the_pages(stores: Stores) -> None:
    """Collections are differences, and the processor's share is of all cores."""
    samples = [
        pb.SwJvmSamples.Sample(
            time_ms=AT_MS - 1000 * ago,
            processor={"percent": 25},
            memory=[{"is_heap": True, "used_bytes": 300}, {"used_bytes": 50, "max_bytes": -1}],
            collections=[{"count": 2, "duration_ms": 30}, {"count": -1, "duration_ms": -1}],
            threads={"count": 12},
        )
        for ago in range(10, -1, -1)
    ]
    cores = pb.SwProperties(service="pay", instance="one", pairs=pairs({"jvm.cpu.count": "8"}))
    jvm = pb.SwJvmSamples(service="pay", instance="one", samples=samples)
    deliver(stores, (PROPERTIES, cores), (JVM, jvm))
    [runtime] = stores.ask(queries.RuntimesQuery()).runtimes
    readings = readings_of((sample.name, sample.labels, sample.value) for sample in runtime.samples)
    expected = {"heap": 300, "process_memory": 350, "core": 2, "gc": 0.03, "collections": 2}
    assert {key: QUANTITIES[key].value(readings) for key in expected} == pytest.approx(expected)
    assert QUANTITIES["threads"].value(readings) == 12


@pytest.mark.parametrize(
    ("module", "limit"),
    [(limits, "WAITING_BYTES_MAX"), (telemetry_limits, "TELEMETRY_QUEUE_BYTES_MAX")],
)
def test_an_overloaded_collector_answers_ok_and_counts_what_it_drops(
    stores: Stores, monkeypatch: pytest.MonkeyPatch, module: object, limit: str
) -> None:
    """Every span is either stored or counted, whichever queue is full."""
    monkeypatch.setattr(module, limit, 1000)
    deliver(stores, (SEGMENTS, *(segment("web", index) for index in range(20))))
    lost = stores.losses()["spans", "overload"]
    assert lost + stores.writer.stored["spans"] == 20


def test_only_wrong_settings_fail_a_call(stores: Stores) -> None:
    """Damaged messages, unchecked tokens and other services of SkyWalking get an empty answer."""
    huge = segment("web")
    huge.spans.extend([pb.SwSegment.Span()] * limits.MESSAGE_ITEMS_MAX)
    refused = [
        (SEGMENTS, "shop-a", "", "UNAUTHENTICATED.*SW_AGENT_AUTHENTICATION"),
        (SEGMENTS, "shop-a", "wrong", "UNAUTHENTICATED.*not valid"),
        (SEGMENTS, "bank", "shop", "PERMISSION_DENIED.*default/bank"),
        (SEGMENTS, "shop-a|other", "shop", "PERMISSION_DENIED.*other/default/shop-a"),
        (SEGMENTS, "shop-a|a*b", "all", "PERMISSION_DENIED.*SW_AGENT_NAMESPACE"),
        ("/opentelemetry.proto.collector.trace.v1.TraceService/Export", "", "all", "UNIMPLEMENTED"),
    ]

    async def run() -> None:
        async with serving(stores, Cluster()) as send:
            for method, service, token, why in refused:
                with pytest.raises(grpc.RpcError, match=f"(?s){why}"):
                    await send(method, segment(service), token=token)
            with pytest.raises(grpc.RpcError, match="PERMISSION_DENIED"):
                await send(PROPERTIES, pb.SwProperties(service="bank"), token="shop")
            await send(SEGMENTS, segment("web"), token="unchecked")
            await send(SEGMENTS, b"\xff", huge)
            await send(SEGMENTS, b"\xff", segment("shop-a"), token="shop")
            await send("/skywalking.v3.ConfigurationDiscoveryService/fetchConfigurations", b"")
            await send("/skywalking.v10.PprofTask/getPprofTaskCommands", b"")
            await send("/skywalking.v3.MeterReportService/collect", b"", b"")

    run_clients(run())
    assert stores.writer.stored["spans"] == 1
    assert stores.losses() == {
        ("requests", "denied"): 6,
        ("requests", "invalid"): 3,
        ("requests", "unstored"): 1,
        ("samples", "ignored"): 2,
    }
