"""The gateway's throughput beside other gateways, and what changes cost with many services."""

import asyncio
import contextlib
import itertools
import os
import re
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Awaitable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import ssgovern
from benchmarks.calls.gateway_parts import StaticGateway
from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import HOST, free_port, running
from benchmarks.harness.cpu import resident_bytes, scheduled_s
from benchmarks.harness.report import Figure, NotMeasured, Result, Unit
from benchmarks.peers.gateways import (
    ENVOY,
    GATEWAYS,
    KEY,
    RATE,
    SAME_WORK,
    SPRING,
    Launch,
    envoy_by_hand,
    envoy_with_same_work,
    nginx_with,
)
from benchmarks.registry.node_cases import node
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.consumers import digest_of
from ssgovern.capabilities.rules.store import RuleStore
from ssgovern.sdk.rules.limits import RULES_PER_DOCUMENT_MAX

_PER_SERVICE = 10
_ROUTES = 500
_REPORT_S = 10.0
_JVM_WARM_UP_S = 30
_ENTRY = "{match: {path: /api/*}, forward: orders, strip: /api, auth: keys}"
_RULES = (
    f"{{kind: entry, service: gateway, rules: [{_ENTRY}]}}",
    f"{{kind: consumer, service: gateway, rules: [{{name: partner, keys: ['{digest_of(KEY)}']}}]}}",
    f"{{kind: limit, service: orders, rules: [{{at: gateway, rate: {RATE}/s}}]}}",
)


class _Gateway(NamedTuple):
    port: int
    pids: Sequence[int]
    """For ours, the agent and then Envoy."""
    path: str = "/api/orders/17"
    """The path that the load requests."""


class _Site:
    """A node, and an nginx that answers with the number of the port at which it was called."""

    def __init__(self, bench: Bench, stack: contextlib.AsyncExitStack) -> None:
        self.ports = [free_port() for _ in range(_PER_SERVICE + 1)]
        self.spans_port = free_port()
        """Here nginx discards the spans of a peer."""
        self._bench, self._stack = bench, stack

    async def start(self) -> ssgovern.Registry:
        listen = " ".join(f"listen {HOST}:{port};" for port in self.ports)
        listen += f" listen {HOST}:{self.spans_port} http2;"
        service = nginx_with(f"server {{ {listen} return 200 $server_port; }}")
        place = replace(self._bench.place("service"), server_cores=self._bench.load_cores)
        await self._stack.enter_async_context(running(service.argv, place, files=service.files))
        beside = replace(self._bench, server_cores=self._bench.load_cores)
        server = await self._stack.enter_async_context(node(beside, ["--telemetry-start", "never"]))
        self._address = f"{server.address[0]}:{server.address[1]}"
        return await self._stack.enter_async_context(ssgovern.connect(self._address))

    async def launch(self, name: str, launch: Launch, port: int, path: str) -> _Gateway:
        started = running(launch.argv, self._bench.place(name), files=launch.files)
        process = await self._stack.enter_async_context(started)

        async def answers() -> None:
            if not await _get(port, path):
                raise ConnectionError("the answer is not 200")

        await process.until_serving(answers, within_s=300.0)
        return _Gateway(port, [process.pid])

    async def launch_ours(self, path: str, *flags: str) -> _Gateway:
        # The checkout's path may be too long for sockets.
        state = self._stack.enter_context(tempfile.TemporaryDirectory())
        argv = [sys.executable, "-m", "ssgovern.cli.main", "gateway", "-s", self._address]
        argv += ["--port", str(port := free_port()), "--concurrency", "1", "--state-dir", state]
        agent = await self.launch("gateway", Launch([*argv, *flags]), port, path)
        [lock] = Path(state).glob("*/envoy.pid")
        self.admin_socket = lock.with_name("admin.sock")
        return _Gateway(port, [*agent.pids, int(lock.read_text())])


async def _get(port: int, path: str) -> int:
    """Return the port of the instance that answered, or 0."""
    reader, writer = await asyncio.open_connection(HOST, port)
    with contextlib.closing(writer):
        head = f"GET {path} HTTP/1.1\r\nhost: shop\r\nx-api-key: {KEY}\r\nconnection: close\r\n\r\n"
        writer.write(head.encode())
        answer = await reader.read()
    return int(answer.partition(b"\r\n\r\n")[2]) if answer.startswith(b"HTTP/1.1 200") else 0


async def _reaches_only(port: int, path: str, instance: int) -> bool:
    """Whether five requests in a row reach one instance. Round robin sometimes gives two."""
    for _ in range(5):
        if await _get(port, path) != instance:
            return False
    return True


async def _load(gateway: _Gateway, seconds: float) -> tuple[float, float]:
    """Return the requests a second, and the gateway's processor time for each."""
    before_s = sum(map(scheduled_s, gateway.pids))
    wrk = await asyncio.create_subprocess_exec(
        *("wrk", "-t1", "-c32", f"-d{seconds:.0f}s", "--timeout", "30s", "-H", f"x-api-key: {KEY}"),
        f"http://{HOST}:{gateway.port}{gateway.path}",
        stdout=asyncio.subprocess.PIPE,
    )
    text = (await wrk.communicate())[0].decode()
    found = re.search(r"(?s)(\d+) requests in .*Requests/sec: *([\d.]+)", text)
    if found is None or "Non-2xx" in text or "Socket errors" in text:
        raise RuntimeError(f"not every request was answered:\n{text}")
    # A cold JVM may answer nothing during a short warm-up.
    answered = max(1, int(found[1]))
    return float(found[2]), (sum(map(scheduled_s, gateway.pids)) - before_s) / answered


async def _until_idle(pids: Sequence[int]) -> None:
    """Wait until the core is free: a JVM goes on compiling after its turn."""
    async with asyncio.timeout(120):
        while True:
            before_s = sum(map(scheduled_s, pids))
            await asyncio.sleep(0.5)
            if sum(map(scheduled_s, pids)) - before_s < 0.05:
                return


def _median(values: Sequence[float], unit: Unit = "s") -> Figure:
    return Figure(statistics.median(values), unit, min(values), max(values))


async def _in_turn(
    bench: Bench, gateways: Mapping[str, _Gateway]
) -> tuple[dict[str, Figure], dict[str, Figure]]:
    """Return each gateway's requests a second, and its processor time for one."""
    runs: dict[str, list[tuple[float, float]]] = {name: [] for name in gateways}
    for name in [*gateways] * bench.rounds:
        await _until_idle([pid for gateway in gateways.values() for pid in gateway.pids])
        runs[name].append(await _load(gateways[name], min(bench.timing.measure_s, 4.0)))
    rates = {name: _median([rate for rate, _ in run], "/s") for name, run in runs.items()}
    return rates, {name: _median([cost for _, cost in run]) for name, run in runs.items()}


async def plain_throughput(bench: Bench) -> list[Result]:
    """Load ours and Envoy in turn with one entry that has neither a key nor a limit."""
    what = "gateway: one plain route"
    if missing := _missing("wrk", "nginx"):
        return [Result(what, {OURS: missing})]
    async with contextlib.AsyncExitStack() as stack:
        registry = await (site := _Site(bench, stack)).start()
        await registry.register("orders", host=HOST, port=site.ports[0])
        await RuleStore(registry).publish(check_text(_RULES[0].replace(", auth: keys", "")))
        launch = envoy_by_hand(port := free_port(), site.ports[0], is_plain=True)
        gateways = {OURS: await site.launch_ours("/api/")}
        gateways[ENVOY] = await site.launch(ENVOY, launch, port, "/api/")
        for gateway in gateways.values():
            await _load(gateway, bench.timing.warm_up_s)
        rates, costs = await _in_turn(bench, gateways)
    is_met = rates[OURS].value >= 0.8 * rates[ENVOY].value
    return [
        Result(what, {**rates}, f"80 % of {ENVOY}", is_met),
        Result("gateway: processor time for one plain request", {**costs}),
    ]


async def throughput(bench: Bench) -> list[Result]:
    """Load each gateway in turn, in each round, with one worker on the server's core."""
    what = "gateway: a route, a limit and a key"
    if missing := _missing("wrk", "nginx"):
        return [Result(what, {OURS: missing})]
    absent: dict[str, Figure | NotMeasured] = {}
    async with contextlib.AsyncExitStack() as stack:
        registry = await (site := _Site(bench, stack)).start()
        await registry.register("orders", host=HOST, port=site.ports[0])
        for text in _RULES:
            await RuleStore(registry).publish(check_text(text))
        gateways = {OURS: await site.launch_ours("/api/")}
        launch = envoy_with_same_work(port := free_port(), site.ports[0], site.spans_port)
        gateways[SAME_WORK] = await site.launch(SAME_WORK, launch, port, "/api/")
        for name, launch_of in GATEWAYS.items():
            try:
                launch = launch_of(port := free_port(), site.ports[0])
            except FileNotFoundError as error:
                absent[name] = NotMeasured(str(error))
            else:
                gateways[name] = await site.launch(name, launch, port, "/api/")
        for name, gateway in gateways.items():
            is_slow = name == SPRING and not bench.quick
            await _load(gateway, _JVM_WARM_UP_S if is_slow else bench.timing.warm_up_s)
        rates, costs = await _in_turn(bench, gateways)
    notes = [
        "32 connections; the service is nginx, on the core of wrk",
        "only ours keeps a digest of the key",
        f"Traefik and {SPRING} compare the key in a route; {SPRING} has no limit",
    ]
    wanted = f"90 % of {SAME_WORK}"
    return [
        Result(
            what, rates | absent, wanted, rates[OURS].value >= 0.9 * rates[SAME_WORK].value, notes
        ),
        Result("gateway: processor time for one such request", costs | absent),
    ]


async def parts(bench: Bench) -> list[Result]:
    """Add our pieces to the hand-written configuration, one at a time."""
    if missing := _missing("wrk", "nginx"):
        return [Result("gateway: the cost of each piece", {OURS: missing})]
    async with contextlib.AsyncExitStack() as stack:
        registry = await (site := _Site(bench, stack)).start()
        await registry.register("orders", host=HOST, port=site.ports[0])
        for text in _RULES:
            await RuleStore(registry).publish(check_text(text))
        await site.launch_ours("/api/", "--access-log", os.devnull)
        steps = {ENVOY: (envoy_by_hand(port := free_port(), site.ports[0]), port)}
        steps |= StaticGateway(site.admin_socket).steps()
        gateways = {
            name: await site.launch(f"step-{number}", *step, "/api/")
            for number, (name, step) in enumerate(steps.items())
        }
        # A piece costs less than the machine's speed varies, so each runs at the same time as
        # the hand-written configuration, on the same core.
        by_hand, results = gateways.pop(ENVOY), []
        for name, gateway in gateways.items():
            rounds = [
                await asyncio.gather(_load(gateway, 1.0), _load(by_hand, 1.0))
                for _ in range(1 + bench.rounds)
            ][1:]
            figures = {
                OURS: _median([ours for (_, ours), _ in rounds]),
                ENVOY: _median([theirs for _, (_, theirs) in rounds]),
            }
            results.append(Result(f"gateway: processor time after adding {name}", {**figures}))
    return results


async def many_routes(bench: Bench) -> list[Result]:
    """Load the first and the last of many entries, of which every second one needs a key."""
    what = f"gateway: processor time for a request to the last of {_ROUTES} entries"
    if missing := _missing("wrk", "nginx"):
        return [Result(what, {OURS: missing})]
    async with contextlib.AsyncExitStack() as stack:
        registry = await (site := _Site(bench, stack)).start()
        store, names = RuleStore(registry), [f"s{number}" for number in range(_ROUTES)]
        member = ssgovern.Instance(id="", host=HOST, port=site.ports[0])
        await registry.register_all([(name, member) for name in names])
        await store.publish(check_text(_RULES[1]))
        await _publish_entries(store, names, "/api", ("", ", auth: keys"))
        gateway = await site.launch_ours(f"/api/{names[-1]}/")
        ends = {
            name: gateway._replace(path=f"/api/{name}/17") for name in (*names[:2], *names[-2:])
        }
        await _load(ends[names[0]], bench.timing.warm_up_s)
        _, costs = await _in_turn(bench, ends)
    return [
        Result(f"{what}, {kind}", {OURS: costs[names[at - 2]], "the first": costs[names[at]]})
        for at, kind in enumerate(("plain", "with a key"))
    ]


async def _publish_entries(
    store: RuleStore, names: Sequence[str], prefix: str = "", fields: Sequence[str] = ("",)
) -> None:
    """Publish an entry for each service. The entries get the further `fields` in turn."""
    entries = [
        f"{{match: {{path: {prefix}/{name}/*}}, forward: {name}{more}}}"
        for name, more in zip(names, itertools.cycle(fields))
    ]
    for first in range(0, len(entries), RULES_PER_DOCUMENT_MAX):
        rules = ", ".join(entries[first : first + RULES_PER_DOCUMENT_MAX])
        text = f"{{kind: entry, service: gateway, part: p{first}, rules: [{rules}]}}"
        await store.publish(check_text(text))


def _missing(*programs: str) -> NotMeasured | None:
    absent = [
        program
        for program in programs
        if not (shutil.which(program) or shutil.which(program, path="/usr/sbin"))
    ]
    return NotMeasured(f"{' and '.join(absent)} must be installed") if absent else None


class _Costs(NamedTuple):
    rule_s: list[float]
    instance_s: list[float]
    agent_s: list[float]
    """The agent's processor time for each new instance."""
    counting: str


async def _costs(bench: Bench, services: int) -> _Costs:
    bench.say(f"{services:,} services")
    async with contextlib.AsyncExitStack() as stack:
        registry = await (site := _Site(bench, stack)).start()
        *ports, spare = site.ports
        store, names = RuleStore(registry), [f"s{number}" for number in range(services)]
        members = [
            ssgovern.Instance(id="", host=HOST, port=port, version=f"v{port}") for port in ports
        ]
        await registry.register_all([(name, member) for name in names for member in members])
        await _publish_entries(store, names)
        gateway = await site.launch_ours(f"/{names[-1]}/")

        async def obeyed(change: Awaitable[object], name: str, port: int) -> float:
            began = time.perf_counter()
            await change
            async with asyncio.timeout(60):
                while await _get(gateway.port, f"/{name}/") != port:
                    await asyncio.sleep(0.001)
            return time.perf_counter() - began

        for name in names:
            await _get(gateway.port, f"/{name}/")
        before = [scheduled_s(pid) for pid in gateway.pids]
        await asyncio.sleep(_REPORT_S)
        agent_ms, envoy_ms = (
            1e3 * (scheduled_s(pid) - was) for pid, was in zip(gateway.pids, before, strict=True)
        )
        sizes = " and ".join(f"{resident_bytes(pid) >> 20} MiB" for pid in gateway.pids)
        counting = (
            f"{services:,} services: reporting one interval with calls to all costs the agent"
            f" {agent_ms:.0f} ms and Envoy {envoy_ms:.0f} ms; they hold {sizes}"
        )
        costs = _Costs([], [], [], counting)
        for name in names[: 5 if bench.quick else 15]:
            before_s = scheduled_s(gateway.pids[0])
            arrival = registry.register(name, host=HOST, port=spare, version="new")
            costs.instance_s.append(await obeyed(arrival, name, spare))
            await asyncio.sleep(0.2)
            costs.agent_s.append(scheduled_s(gateway.pids[0]) - before_s)
        for name in names[: len(costs.agent_s)]:
            text = f"{{kind: route, service: {name}, rules: [{{to: {{version: v{ports[0]}}}}}]}}"
            began = time.perf_counter()
            await store.publish(check_text(text))
            async with asyncio.timeout(60):
                while not await _reaches_only(gateway.port, f"/{name}/", ports[0]):
                    await asyncio.sleep(0.005)
            costs.rule_s.append(time.perf_counter() - began)
            await asyncio.sleep(0.5)
    return costs


async def changes(bench: Bench) -> list[Result]:
    """Measure from the start of a change until a request shows it, with few and many services."""
    if missing := _missing("nginx"):
        return [Result("gateway: changes", {OURS: missing})]
    few, many = (10, 100) if bench.quick else (100, 1_000)
    small, large = await _costs(bench, few), await _costs(bench, many)
    size = f"{many:,} services of {_PER_SERVICE} instances"
    less, more = _median(small.agent_s), _median(large.agent_s)
    return [
        *(
            Result(
                f"gateway: {change} is obeyed, with {size}",
                {OURS: _median(delays)},
                wanted="≤ 1 s",
                met=max(delays) <= 1.0,
                notes=[f"{len(delays)} changes; the agent and Envoy share one core"],
            )
            for change, delays in (("a rule", large.rule_s), ("a new instance", large.instance_s))
        ),
        Result(
            f"gateway: the agent's processor time for a new instance, with {many:,} services",
            {OURS: more},
            wanted=f"about as with {few} services: {less}",
            met=more.value <= 1.5 * less.value,
            notes=[small.counting, large.counting],
        ),
    ]


CASES: tuple[Case, ...] = (
    Case("gateway", throughput),
    Case("gateway-plain", plain_throughput),
    Case("gateway-parts", parts),
    Case("gateway-routes", many_routes),
    Case("gateway-changes", changes),
)
