"""The Spring starter, beside Sentinel and Nacos's starters.

All applications are the same code, and use the same node. Each has one core.
"""

import asyncio
import contextlib
import json
import re
import shutil
import signal
import time
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from pathlib import Path

import ssgovern
from benchmarks.calls.gateway_cases import _Gateway, _get, _load, _median, _missing, _until_idle
from benchmarks.calls.spring_cases import STARTER, maven
from benchmarks.harness import nodes
from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import HOST, Process, free_port, on_cores, running
from benchmarks.harness.cpu import resident_bytes
from benchmarks.harness.report import Result, Unit
from benchmarks.peers.gateways import nginx_with
from benchmarks.registry.node_cases import node
from ssgovern.capabilities.polling.services.rendering import service_body
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.store import RuleStore, rules_for
from ssgovern.model import shard_of
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.rules.enforcers.starter import FULL

_NACOS, _SENTINEL = "Nacos's starters", "Sentinel"
_PROFILES = {OURS: "starter", _NACOS: "nacos", _SENTINEL: "nacos,sentinel", "JMH": "starter,jmh"}
_PROFILES["Busy"] = "starter,busy"
_PATH = "/orders/1"
_LIMIT = "{{kind: limit, service: {}, rules: [{{{}}}]}}"
_BREAKER = "{kind: breaker, service: stock, rules: [{level: service, open-when: {ratio: 50%}}]}"
_ROUTE = "{kind: route, service: stock, rules: [{to: {version: v1}}]}"
_SHARED_PER_S, _WINDOW_S = 100, 5
_WARM_UP_ROUNDS_MAX = 40


async def _build(bench: Bench, *names: str) -> dict[str, str]:
    """Return the class path of each named program."""
    bench.say("building the starter and the applications")
    await maven(STARTER, "-Dmaven.test.skip", "install")
    version = re.findall("<version>(.+)</version>", (STARTER / "pom.xml").read_text())[0]
    paths = {}
    for name in names:
        folder = bench.directory / f"built-{_PROFILES[name]}"
        shutil.copytree(
            Path(__file__).parents[1] / "peers/spring_guards", folder, dirs_exist_ok=True
        )
        goals = "compile", "dependency:copy-dependencies"
        await maven(folder, f"-Dstarter={version}", f"-P{_PROFILES[name]}", *goals)
        paths[name] = f"{folder}/target/classes:{folder}/target/dependency/*"
    return paths


async def guarding(bench: Bench) -> list[Result]:
    """Time one call through a limit and a breaker in JMH, on all cores."""
    what = "Spring starter: one call through a limit and a breaker"
    if missing := _missing("mvn", "javac"):
        return [Result(what, {OURS: missing})]
    path = (await _build(bench, "JMH"))["JMH"]
    texts = _LIMIT.format("stock", "at: caller, rate: 1000000000/s"), _BREAKER
    rules = rules_for("stock", [check_text(text).document for text in texts], 0)
    sent = service_body("stock", rules, features=[FULL]).rules.model_dump_json()
    options = f"-Drules={sent}", f"-Duser.home={bench.directory}"
    results, file = [], bench.directory / "jmh.json"
    for threads in (1, 8):
        rounds = "-wi 1 -i 1" if bench.quick else "-wi 3 -i 5"
        words = f"-f 1 {rounds} -w 1 -r 1 -t {threads} -bm avgt -tu s -foe true -rf json".split()
        with on_cores([*{*bench.server_cores, *bench.load_cores}]):
            jmh = await asyncio.create_subprocess_exec(
                *("java", *options, "-cp", path, "org.openjdk.jmh.Main", *words, "-rff"),
                file,
                stdout=asyncio.subprocess.PIPE,
            )
        printed = (await jmh.communicate())[0].decode()
        if jmh.returncode:
            raise RuntimeError(f"JMH failed:\n{printed}")
        ours, theirs = (
            _median(result["primaryMetric"]["rawData"][0], "s")
            for result in json.loads(file.read_text())
        )
        title, figures = f"{what}, threads: {threads}", {OURS: ours, _SENTINEL: theirs}
        results.append(Result(title, figures, "≤ Sentinel", ours.value <= theirs.value))
    return results


@contextlib.asynccontextmanager
async def _stock(bench: Bench, registry: Registry) -> AsyncIterator[None]:
    """Run the called service, and publish the item that the applications import."""
    service = nginx_with(f"server {{ listen {HOST}:{(port := free_port())}; return 200 1; }}")
    place = replace(bench.place("stock"), server_cores=bench.load_cores)
    async with running(service.argv, place, files=service.files):
        await registry.register("stock", host=HOST, port=port, version="v1", ephemeral=False)
        await registry.configuration.publish("shop.yaml", "shop: {name: bench}")
        yield


@contextlib.asynccontextmanager
async def _shop(
    bench: Bench, path: str, settings: Sequence[str]
) -> AsyncIterator[tuple[Process, int]]:
    """Run the application from the moment at which it answers. Yield it with its port."""
    place = bench.place(f"shop-{(port := free_port())}")
    argv = ["java", f"-Duser.home={place.directory}", "-Xmx512m", "-cp", path, "bench.Shop"]
    own = "spring.application.name=shop", f"server.port={port}", f"server.address={HOST}"

    async def answers() -> None:
        if not await _get(port, _PATH):
            raise ConnectionError("the answer is not 200")

    async with running(
        [*argv, *(f"--{setting}" for setting in (*own, *settings))], place
    ) as process:
        await process.until_serving(answers, within_s=300.0)
        yield process, port


def _of_starter(*ports: int) -> list[str]:
    servers = ",".join(f"{HOST}:{port}" for port in ports)
    return [f"ssgovern.server={servers}", "spring.config.import=ssgovern:shop.yaml"]


def _of_alibaba(port: int, *, has_sentinel: bool) -> list[str]:
    settings = [f"spring.cloud.nacos.server-addr={HOST}:{port}"]
    settings += ["spring.config.import=nacos:shop.yaml", f"spring.cloud.nacos.discovery.ip={HOST}"]
    source = {"server-addr": f"{HOST}:{port}", "data-id": "shop-flow-rules", "rule-type": "flow"}
    source["group-id"] = "SENTINEL_GROUP"
    of_sentinel = [
        f"spring.cloud.sentinel.datasource.flow.nacos.{k}={v}" for k, v in source.items()
    ]
    return settings + of_sentinel if has_sentinel else settings


async def application(bench: Bench) -> list[Result]:
    """Compare the start, the memory and the rate of one application."""
    if missing := _missing("mvn", "javac", "wrk", "nginx"):
        return [Result("Spring starter: an application", {OURS: missing})]
    paths, http, nacos = await _build(bench, OURS, _NACOS, _SENTINEL), free_port(), free_port()
    settings = {OURS: _of_starter(http)}
    settings |= {
        peer: _of_alibaba(nacos, has_sentinel=peer == _SENTINEL) for peer in (_NACOS, _SENTINEL)
    }
    flags = ["--http-port", str(http), "--nacos-port", str(nacos), "--telemetry-start", "never"]
    async with (
        node(replace(bench, server_cores=bench.load_cores), flags) as server,
        ssgovern.connect(f"{server.address[0]}:{server.address[1]}") as registry,
        _stock(bench, registry),
    ):
        for text in (_LIMIT.format("shop", "rate: 1000000/s"), _BREAKER, _ROUTE):
            await RuleStore(registry).publish(check_text(text))
        return [*await _starts(bench, paths, settings), await _rates(bench, paths, settings)]


async def _starts(bench: Bench, paths: dict[str, str], of: dict[str, list[str]]) -> list[Result]:
    times: dict[str, list[float]] = {OURS: [], _SENTINEL: []}
    sizes: dict[str, list[float]] = {OURS: [], _SENTINEL: []}
    for name in [*times] * bench.rounds:
        bench.say(f"starting with {name}")
        began = time.monotonic()
        async with _shop(bench, paths[name], of[name]) as (process, port):
            times[name].append(time.monotonic() - began)
            for _ in range(200):
                await _get(port, _PATH)
            sizes[name].append(resident_bytes(process.pid))
    rows: list[tuple[str, dict[str, list[float]], Unit]] = [
        ("from the start until the first answer", times, "s"),
        ("resident memory after 200 requests", sizes, "bytes"),
    ]
    results = []
    for what, values, unit in rows:
        ours, theirs = (_median(values[name], unit) for name in (OURS, _SENTINEL))
        figures = {OURS: ours, f"{_NACOS} and {_SENTINEL}": theirs}
        results.append(
            Result(f"Spring starter: {what}", figures, "less", ours.value < theirs.value)
        )
    return results


async def _warm_up(bench: Bench, shop: _Gateway) -> None:
    """Alternate load and rest until the load leaves the JIT compiler nothing to do.

    Under steady load, the compiler gets only one thread's share of the core.
    """
    for _ in range(_WARM_UP_ROUNDS_MAX):
        rate, _ = await _load(shop, 5)
        began_s = time.monotonic()
        await _until_idle(shop.pids)
        rested_s = time.monotonic() - began_s
        bench.say(f"{rate:.0f} requests a second, then {rested_s:.1f} s until idle")
        if bench.quick or rested_s < 1:
            return
    raise RuntimeError(f"The JVM is still compiling after {_WARM_UP_ROUNDS_MAX} rounds of load.")


async def _rates(bench: Bench, paths: dict[str, str], of: dict[str, list[str]]) -> Result:
    rates: dict[str, list[float]] = {OURS: [], _NACOS: []}
    async with contextlib.AsyncExitStack() as stack:
        loaded = {}
        for name in rates:
            bench.say(f"warming up with {name}")
            process, port = await stack.enter_async_context(_shop(bench, paths[name], of[name]))
            loaded[name] = _Gateway(port, [process.pid], _PATH)
            await _warm_up(bench, loaded[name])
        for name in [*rates] * bench.rounds:
            rates[name].append((await _load(loaded[name], bench.timing.measure_s))[0])
            await _until_idle(loaded[name].pids)
    ours, theirs = (_median(rate, "/s") for rate in rates.values())
    return Result(
        "Spring starter: requests a second, each with one call of its own",
        {OURS: ours, _NACOS: theirs},
        "≥ 0.95 of Nacos's starters",
        ours.value >= 0.95 * theirs.value,
        ["ours obeys a limit, a breaker and a route, and the other no rule"],
    )


async def shared_limit(bench: Bench) -> list[Result]:
    """Offer three JVMs three times their shared limit, and kill the node that divides it."""
    what = f"Spring starter: calls a second under a shared limit of {_SHARED_PER_S}, a node killed"
    if missing := _missing("mvn", "javac", "nginx"):
        return [Result(what, {OURS: missing})]
    path = (await _build(bench, OURS))[OURS]
    bench = replace(bench, server_cores=[*{*bench.server_cores, *bench.load_cores}])
    options = "--http-port", nodes.HTTP_PORT, "--telemetry-start", "never"
    offered: list[float] = []
    admitted: list[float] = []

    async def offer(port: int, until_s: float) -> None:
        while (began_s := time.monotonic()) < until_s:
            offered.append(began_s)
            if await _get(port, _PATH):
                admitted.append(time.monotonic())
            await asyncio.sleep(began_s + 1 / _SHARED_PER_S - time.monotonic())

    async with (
        nodes.cluster(bench.place(OURS), options=options) as cluster,
        ssgovern.connect(cluster.seeds) as registry,
        _stock(bench, registry),
        contextlib.AsyncExitStack() as stack,
    ):
        rule = _LIMIT.format("shop", f"rate: {_SHARED_PER_S}/s, shared: true")
        await RuleStore(registry).publish(check_text(rule))
        settings = _of_starter(*(member.http_port for member in cluster.all()))
        starting = (stack.enter_async_context(_shop(bench, path, settings)) for _ in range(3))
        ports = [port for _, port in await asyncio.gather(*starting)]
        primary = (await cluster.primaries())[shard_of("default", "default", "shop")]
        killed_s = time.monotonic() + 2 * _WINDOW_S
        asyncio.get_running_loop().call_later(2 * _WINDOW_S, cluster[primary].send, signal.SIGKILL)
        await asyncio.gather(*(offer(port, killed_s + 4 * _WINDOW_S) for port in ports))
    rates = [
        sum(0 <= time_s - killed_s - number * _WINDOW_S < _WINDOW_S for time_s in admitted)
        / _WINDOW_S
        for number in range(4)
    ]
    is_met = all(abs(rate - _SHARED_PER_S) <= _SHARED_PER_S / 10 for rate in rates)
    note = f"in each {_WINDOW_S} s from the kill on: {', '.join(f'{rate:.0f}' for rate in rates)}"
    note += f"; offered: {sum(time_s >= killed_s for time_s in offered) / (4 * _WINDOW_S):.0f}/s"
    return [Result(what, {OURS: _median(rates, "/s")}, "within a tenth", is_met, [note])]


CASES = (
    Case("spring-guarding", guarding),
    Case("spring-application", application),
    Case("spring-shared-limit", shared_limit),
)
