"""Native speed with all protocols on, and the delay until Spring Cloud sees a native instance.

The Spring Cloud services are those of examples/clients/java, as `make compat` builds them.
"""

import asyncio
import contextlib
import itertools
import statistics
import time
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import NamedTuple

import ssgovern
from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import HOST, Place, Process, free_port, running
from benchmarks.harness.load import LoadError, Timing
from benchmarks.harness.ours import OurNode, OurServer
from benchmarks.harness.report import Figure, NotMeasured, Result, Unit
from benchmarks.protocols.nacos_cases import port_pair
from benchmarks.protocols.protocol_cases import figure_of
from benchmarks.registry.compare import ALONE, LOADED, Loader

_RUNS = 5
_COST_MAX = 0.05
_ALONE_TIMING = Timing(0.5, 2.0)
_WITHOUT = "protocols off"

_JARS = Path(__file__).resolve().parents[2] / ".compat" / "java"
_LATE_S_MAX = 1.0
_START_S_MAX, _CHANGE_S_MAX = 180.0, 30.0
_FIRST_PORT = 9_000


class _Starter(NamedTuple):
    title: str
    protocol: str
    polling_s: float
    """The program reads its list every 250 ms, and Eureka's library fetches that every 2 s."""


_STARTERS = (
    _Starter("Spring Cloud Netflix", "eureka", 2.0),
    _Starter("Spring Cloud Alibaba", "nacos", 0.25),
    _Starter("Spring Cloud Consul", "consul", 0.25),
)


def _protocol_ports() -> dict[str, int]:
    return {"nacos": port_pair()} | {name: free_port() for name in ("eureka", "consul", "dns")}


@contextlib.asynccontextmanager
async def _node_with(bench: Bench, ports: Mapping[str, int]) -> AsyncIterator[OurServer]:
    """Run a node, and wait for the protocols' ports, which open after the native one."""

    async def probe() -> None:
        for port in ports.values():
            _, writer = await asyncio.open_connection(HOST, port)
            writer.close()

    node = OurNode([f"--{name}-port={port}" for name, port in ports.items()])
    async with node.start(bench.place(OURS)) as server:
        await server.process.until_serving(probe)
        yield server


async def protocols_idle(bench: Bench) -> list[Result]:
    """Alternate fresh nodes with all protocols on but unused, and with none."""
    rates: dict[str, list[float]] = {OURS: [], _WITHOUT: []}
    delays: dict[str, list[float]] = {OURS: [], _WITHOUT: []}
    for _, name in itertools.product(range(1 if bench.quick else _RUNS), rates):
        bench.say(f"  {name}")
        async with _node_with(bench, _protocol_ports() if name == OURS else {}) as server:
            loader = Loader(bench, OurNode(), server)
            delays[name].append((await loader.run(ALONE, _ALONE_TIMING)).p50_s)
            rates[name].append((await loader.run(LOADED, loader.first_timing)).rate)
    return [
        _compared(f"native registrations, {LOADED.connections} connections", rates, "/s"),
        _compared("one connection, one in flight: p50", delays, "s"),
    ]


def _compared(what: str, values: Mapping[str, list[float]], unit: Unit) -> Result:
    ratio = statistics.median(values[OURS]) / statistics.median(values[_WITHOUT])
    cost = 1 - ratio if unit == "/s" else ratio - 1
    return Result(
        f"all protocols on and idle, {what}",
        {name: figure_of(value, unit) for name, value in values.items()},
        wanted=f"at most {_COST_MAX * 100:.0f} % worse",
        met=cost <= _COST_MAX,
    )


async def spring_clients(bench: Bench) -> list[Result]:
    """The SDK registers instances one by one, and three Spring Cloud services print their lists."""
    if not all(_jar_of(candidate).exists() for candidate in _STARTERS):
        missing = NotMeasured("`make compat` builds the Spring Cloud services")
        return [Result("Spring Cloud sees a new instance", {OURS: missing})]
    ports = _protocol_ports()
    async with contextlib.AsyncExitStack() as stack:
        server = await stack.enter_async_context(_node_with(bench, ports))
        registry = await stack.enter_async_context(ssgovern.connect(f"{HOST}:{server.address[1]}"))
        await registry.configuration.publish("orders.properties", "greeting=hello")
        programs = []
        for starter in _STARTERS:
            place = Place(bench.directory / starter.protocol, bench.load_cores, bench.load_cores)
            command = _spring_command(starter, ports, place.directory)
            programs.append(await stack.enter_async_context(running(command, place)))

        async def seconds_until_printed(port: int, within_s: float) -> list[float]:
            began_s = time.perf_counter()
            await registry.register("orders", host=HOST, port=port)
            printed = await asyncio.gather(*(_printed_at(p, port, within_s) for p in programs))
            return [time_s - began_s for time_s in printed]

        await seconds_until_printed(_FIRST_PORT, _START_S_MAX)
        rounds = []
        for number in range(1, bench.repeats + 1):
            # The longest wait follows a poll at once; the other rounds begin later in the interval.
            await asyncio.sleep(0.4 * ((number - 1) % 5))
            rounds.append(await seconds_until_printed(_FIRST_PORT + number, _CHANGE_S_MAX))
    return [
        Result(
            f"{starter.title}, polling every {starter.polling_s:g} s: new instance seen, worst",
            {OURS: Figure(max(delays), "s", min(delays), max(delays))},
            wanted=f"≤ {starter.polling_s + _LATE_S_MAX:g} s",
            met=max(delays) <= starter.polling_s + _LATE_S_MAX,
        )
        for starter, delays in zip(_STARTERS, zip(*rounds, strict=True), strict=True)
    ]


def _jar_of(starter: _Starter) -> Path:
    return _JARS / starter.protocol / "target" / f"{starter.protocol}.jar"


def _spring_command(starter: _Starter, ports: Mapping[str, int], home: Path) -> list[str]:
    settings = {
        "user.home": home,
        "PORT": free_port(),
        "EUREKA_URL": f"http://{HOST}:{ports['eureka']}/eureka",
        "NACOS_ADDR": f"{HOST}:{ports['nacos']}",
        "CONSUL_PORT": ports["consul"],
    }
    options = [f"-D{name}={value}" for name, value in settings.items()]
    return ["java", "-Xmx160m", "-XX:TieredStopAtLevel=1", *options, "-jar", str(_jar_of(starter))]


async def _printed_at(program: Process, port: int, within_s: float) -> float:
    """Return when a program prints a list of instances that has this port."""
    deadline_s = time.perf_counter() + within_s
    while f"{HOST}:{port}" not in program.last_lines().split():
        if time.perf_counter() > deadline_s:
            raise LoadError(
                f"port {port} is not printed after {within_s} s:\n{program.last_lines()}"
            )
        await asyncio.sleep(0.01)
    return time.perf_counter()


CASES = [Case("protocols-idle", protocols_idle), Case("spring-clients", spring_clients)]
