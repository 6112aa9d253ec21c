"""The port for Sentinel admits few heartbeats, sends one kind of request, and counts once."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.foreign import GUARDED, Served, with_protocols
from support.telemetry import NOW_MS, Stores, now_ms
from support.waiting import until

from ssgovern.capabilities.telemetry.queries import RuleCountsQuery
from ssgovern.capabilities.telemetry.rule_counts import INBOUND
from ssgovern.errors import InvalidArgumentError, OverloadedError, UnavailableError
from ssgovern.model import ServiceKey
from ssgovern.model.hosts import Address
from ssgovern.protocols.sentinel import limits
from ssgovern.protocols.sentinel.delivery import IntervalDelivery
from ssgovern.protocols.sentinel.figures import IntervalFigures
from ssgovern.protocols.sentinel.metric_fetcher import FigureReader, Heartbeat
from ssgovern.wire.pb import telemetry_pb2 as pb

START_MS = NOW_MS // 10_000 * 10_000 - 60_000
SHOP = ServiceKey("default", "default", "shop")

# --- heartbeats ----------------------------------------------------------------------------


def _beating(tmp_path: Path, body: Callable[..., Awaitable[None]], **settings: str) -> None:
    async def run(served: Served) -> None:
        async with await asyncio.start_server(lambda _, out: out.close(), "127.0.0.1") as command:

            async def beat(app: str, **fields: object) -> int:
                form = {"app": app, "port": command.sockets[0].getsockname()[1], "ip": "127.0.0.2"}
                form |= {"version": now_ms(), **fields}
                answer = await served.http["sentinel"].post("/registry/machine", data=form)
                return answer.status_code

            for name, host in (("shop", "127.0.0.1"), ("far", "127.0.0.2"), ("named", "localhost")):
                await served.registry.register(name, host=host, port=80)
            for name in ("grouped", "far"):
                await served.registry.register(name, group="team", host="127.0.0.1", port=80)
            await body(beat)

    named = {f"sentinel.{key}": value for key, value in settings.items()}
    with_protocols(tmp_path, "sentinel", run, GUARDED | named)


def test_only_an_application_that_is_registered_at_the_source_is_admitted(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """The field `ip` proves nothing, bad fields are rejected, and the log has each reason once."""

    async def body(beat: Any) -> None:
        assert [await beat(app) for app in ("shop", "SHOP", "named", "grouped")] == [200] * 4
        assert [await beat(app) for app in ("far", "far", "nobody")] == [403] * 3
        for fields in ({"port": -1}, {"port": 70_000}, {"version": "１"}, {"version": 1}):
            assert await beat("shop", **fields) == 400
        assert await beat("") == 400

    _beating(tmp_path, body, namespace="prod", other_namespaces="default")
    assert caplog.text.count("far has no instance at 127.0.0.1") == 1


@pytest.mark.parametrize("settings", [{"allowed_networks": "127.0.0.2"}, {"namespace": "prod"}])
def test_other_networks_and_namespaces_are_closed(tmp_path: Path, settings: dict[str, str]) -> None:
    """A registration alone is not enough."""

    async def body(beat: Any) -> None:
        assert await beat("shop") == 403

    _beating(tmp_path, body, **settings)


# --- lines ---------------------------------------------------------------------------------


def _figures(*lines: str, named: set[str] | None = None) -> dict[str, pb.ReportedRule]:
    figures = IntervalFigures(10_000, set() if named is None else named)
    for line in lines:
        figures.add_line(line)
    return {rule.resource: rule for rule in figures.counts("shop", {"shop", "pay"})}


def test_the_seconds_of_an_interval_are_added_up() -> None:
    """Durations are weighted, older lines are shorter, and other times and gauges are no calls."""
    found = _figures(
        "10000|/订单|3|1|3|1|10|0|0|1\r\n",
        "19000|/订单|1|0|1|0|50",
        "20000|/订单|9|9|9|9|9|0|0|1",
        "10000|__cpu_usage__|120|0|0|0|0|0|0|0",
        "",
    )
    [each] = found.values()
    assert (each.passed, each.refused, each.failed, each.completed_ms) == (4, 1, 1, 80)
    assert (each.resource, each.resource_type) == ("/订单", "web")
    with pytest.raises(InvalidArgumentError):
        _figures("<html>")


def test_a_resource_that_names_a_service_counts_calls_to_it() -> None:
    """Any other resource belongs to the application."""
    names = "pay", "GET:http://USERS/user/{id}", "getUser", "shop"
    found = _figures(*(f"10000|{name}|1|0|1|0|1|0|0|0" for name in names))
    assert [found[name].callee for name in names] == ["pay", "users", "", ""]


def test_too_many_resources_share_a_name() -> None:
    """No call is lost, and the total and a resource that blocks are still named."""
    named = set[str]()
    many = [f"10000|/o/{n}|1|0|1|0|1" for n in range(limits.RESOURCES_MAX + 50)]
    assert _figures(*many, named=named)["(other)"].passed == 50
    later = [f"10000|{line}|1|0|1" for line in ("/new|1|0", "/hot|0|1", f"{INBOUND}|1|0")]
    assert _figures(*later, named=named).keys() == {"(other)", "/hot", INBOUND}


# --- reading and storing -------------------------------------------------------------------


class Collectors:
    """Stands in for a node's telemetry service, in front of real stores."""

    def __init__(self, stores: dict[str, Stores]) -> None:
        self.stores = stores
        self.down: set[str] = set()
        self.loses_answers = False

    async def collectors(self, _: object = None) -> list[pb.CollectorAddress]:
        return [
            pb.CollectorAddress(id=store, is_available=store not in self.down)
            for store in self.stores
        ]

    async def send(self, to: pb.CollectorAddress, report: Any) -> pb.TelemetryReceipt:
        stored = self.stores[to.id].send("report", report.SerializeToString())
        if self.loses_answers and report.rules:
            raise UnavailableError("the connection was closed")
        return pb.TelemetryReceipt(is_repeat=stored.is_repeat)

    async def post(self, to: pb.CollectorAddress, _path: str, body: bytes, _ms: int) -> bytes:
        return (await self.send(to, pb.TelemetryReport.FromString(body))).SerializeToString()

    def passed(self) -> int:
        first, *others = self.stores.values()
        return sum(count.total.passed for count in first.ask(RuleCountsQuery(), *others).counts)


@pytest.fixture
def collectors(tmp_path: Path) -> Iterator[Collectors]:
    with ExitStack() as stack:
        yield Collectors(
            {name: stack.enter_context(closing(Stores(tmp_path / name))) for name in "ab"}
        )


def test_an_interval_is_stored_once_whichever_collectors_are_up(collectors: Collectors) -> None:
    """That holds for a second node, after a failover, and after a lost answer."""

    async def deliver(delivery: IntervalDelivery, sequence: int) -> bool:
        report = pb.TelemetryReport(reporter=bytes(16), sequence=sequence, namespace="default")
        report.service = "shop"
        report.rules.add(time_ms=START_MS, resource="/a", passed=1)
        return await delivery.deliver(report, await collectors.collectors())

    async def run() -> None:
        first, second, third = (IntervalDelivery(collectors.send) for _ in range(3))
        await deliver(first, 1)
        await deliver(second, 1)
        collectors.down = {"a"}
        await deliver(third, 1)
        assert collectors.passed() == 1
        collectors.down, collectors.loses_answers = set(), True
        with pytest.raises(UnavailableError):
            await deliver(first, 2)
        collectors.down, collectors.loses_answers = {"a"}, False
        assert not await deliver(first, 2)
        assert await deliver(first, 3)
        collectors.down = set()
        await deliver(second, 2)
        await deliver(second, 3)
        assert collectors.passed() == 3

    asyncio.run(run())


def _reader(
    collectors: Any,
    uptime_ms: int = 3_600_000,
    clock: Callable[[], int] = lambda: START_MS + 35_000,
) -> FigureReader:
    async def services(**_: object) -> list[object]:
        return []

    async def registry(_: str) -> object:
        return SimpleNamespace(services=services)

    ago_ms = uptime_ms
    backend = SimpleNamespace(
        runtime=SimpleNamespace(wall_ms=lambda: clock() - ago_ms),
        cluster_client=SimpleNamespace(registry=registry),
    )
    reader = FigureReader(SimpleNamespace(backend=backend), collectors)  # type: ignore[arg-type]
    ago_ms = 0
    return reader


def test_two_nodes_read_a_process_with_one_kind_of_request(
    collectors: Collectors, caplog: pytest.LogCaptureFixture
) -> None:
    """They start at its registration, skip an unusable answer, and follow no redirect."""
    asked: list[bytes] = []

    async def answer(request: asyncio.StreamReader, out: asyncio.StreamWriter) -> None:
        asked.append(line := (await request.readuntil(b"\r\n\r\n")).split(b"\r\n")[0])
        start_ms = int(line.split(b"=")[1].split(b"&")[0])
        head = "302 Found\r\nLocation: /setRules" if start_ms == START_MS else "200 OK"
        out.write(f"HTTP/1.0 {head}\r\nContent-Length: 1\r\n\r\n{start_ms}|/a|5|0|5|0|1\n".encode())
        out.close()

    async def run() -> None:
        async with await asyncio.start_server(answer, "127.0.0.1") as command:
            beat = Heartbeat(SHOP, Address(*command.sockets[0].getsockname()), 0, START_MS + 1)
            readers = [_reader(collectors), _reader(collectors)]
            tasks = [asyncio.create_task(reader.run()) for reader in readers]
            for reader in readers:
                reader.on_heartbeat(beat)
            await until(lambda: len(asked) == 6 and collectors.passed() >= 10)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    asyncio.run(run())
    ranges = [(ms, ms + 9_999) for ms in range(START_MS, START_MS + 30_000, 10_000)]
    assert {*asked} == {
        b"GET /metric?startTime=%d&endTime=%d HTTP/1.0" % bounds for bounds in ranges
    }
    assert collectors.passed() == 10
    assert "is skipped: its status is not 200" in caplog.text


@pytest.mark.parametrize(
    ("uptime_ms", "registered_ms", "warns"),
    [(10_000, START_MS + 30_000, True), (30_000, START_MS + 30_000, False), (30_000, 0, True)],
)
def test_a_restarted_node_reads_the_calls_of_its_outage(
    collectors: Collectors,
    caplog: pytest.LogCaptureFixture,
    uptime_ms: int,
    registered_ms: int,
    warns: bool,
) -> None:
    """Regression: the node skipped them, because the application had registered again since.

    It suspects earlier calls only if the application ran before the node started.
    """

    async def answer(request: asyncio.StreamReader, out: asyncio.StreamWriter) -> None:
        await request.readuntil(b"\r\n\r\n")
        out.write(f"HTTP/1.0 200 OK\r\n\r\n{START_MS + 20_000}|/a|5|0|5|0|1\n".encode())
        out.close()

    async def run() -> None:
        async with await asyncio.start_server(answer, "127.0.0.1") as command:
            reader = _reader(collectors, uptime_ms)
            address = Address(*command.sockets[0].getsockname())
            reader.on_heartbeat(Heartbeat(SHOP, address, 0, registered_ms))
            await _read_until(reader, lambda: collectors.passed() == 5)

    asyncio.run(run())
    assert ("may have a gap" in caplog.text) == warns


async def _steady_calls(request: asyncio.StreamReader, out: asyncio.StreamWriter) -> None:
    """Answer as an application that has had one call in every interval."""
    with closing(out):
        start_ms = int((await request.readuntil(b"\r\n\r\n")).split(b"=")[1].split(b"&")[0])
        out.write(f"HTTP/1.0 200 OK\r\n\r\n{start_ms}|/a|1|0|1|0|1\n".encode())


async def _read_until(reader: FigureReader, is_done: Callable[[], bool]) -> None:
    task = asyncio.create_task(reader.run())
    await until(is_done)
    task.cancel()
    await asyncio.wait([task])


@pytest.mark.parametrize(
    ("outage_s", "port", "uptime_ms", "total", "warnings"),
    [
        pytest.param(60, 0, 1_000, 9, 0, id="a short outage"),
        pytest.param(300, 0, 1_000, 15, 1, id="a long outage"),
        pytest.param(300, 0, 3_600_000, 15, 1, id="a late move to another node"),
        pytest.param(60, 1, 1_000, 15, 1, id="another command port"),
    ],
)
def test_a_node_says_when_it_cannot_continue_the_stored_figures(
    collectors: Collectors,
    caplog: pytest.LogCaptureFixture,
    *,
    outage_s: int,
    port: int,
    uptime_ms: int,
    total: int,
    warnings: int,
) -> None:
    """Regression: a gap, and calls that were counted twice, left no word in the log."""

    async def run() -> None:
        async with (
            await asyncio.start_server(_steady_calls, "127.0.0.1") as one,
            await asyncio.start_server(_steady_calls, "127.0.0.1") as other,
        ):
            ports = [Address(*server.sockets[0].getsockname()) for server in (one, other)]
            beat = Heartbeat(SHOP, ports[0], 0, START_MS - 1000 * outage_s)
            before = _reader(collectors, clock=lambda: beat.registered_ms + 35_000)
            before.on_heartbeat(beat)
            await _read_until(before, lambda: collectors.passed() == 3)
            after = _reader(collectors, uptime_ms)
            after.on_heartbeat(beat._replace(address=ports[port]))
            await _read_until(after, lambda: collectors.passed() == total)

    asyncio.run(run())
    assert caplog.text.count("may have a gap") == warnings


def test_a_node_that_is_too_far_behind_says_what_it_skips(
    collectors: Collectors, caplog: pytest.LogCaptureFixture
) -> None:
    """Regression: after a long outage of the collectors, it skipped the oldest calls in silence."""

    async def run() -> None:
        async with await asyncio.start_server(_steady_calls, "127.0.0.1") as command:
            now_ms = START_MS - limits.BEHIND_MS_MAX
            reader = _reader(collectors, clock=lambda: now_ms)
            beat = Heartbeat(SHOP, Address(*command.sockets[0].getsockname()), 0, now_ms)
            reader.on_heartbeat(beat)
            now_ms = START_MS + 35_000
            reader.on_heartbeat(beat)
            await _read_until(reader, lambda: collectors.passed() == 60)

    asyncio.run(run())
    assert caplog.text.count("have a gap: they could not be read or stored for 10 minutes") == 1


def test_one_address_has_a_bounded_number_of_ports(caplog: pytest.LogCaptureFixture) -> None:
    """Several ports of one application are also named, because they may share their log files."""
    reader = _reader(None)
    for port in range(1, limits.PROCESSES_AT_ADDRESS_MAX + 1):
        reader.on_heartbeat(Heartbeat(SHOP, Address("127.0.0.1", port), 0, 0))
    with pytest.raises(OverloadedError):
        reader.on_heartbeat(Heartbeat(SHOP, Address("127.0.0.1", 8719), 0, 0))
    assert caplog.text.count("csp.sentinel.log.use.pid") == 1
