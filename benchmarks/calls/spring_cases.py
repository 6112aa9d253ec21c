"""The Spring starter: the cost of choosing an instance, and the time until it obeys a rule."""

import asyncio
import re
import shutil
import statistics
import time
from pathlib import Path

import ssgovern
from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import free_port
from benchmarks.harness.report import Figure, NotMeasured, Result
from benchmarks.registry.node_cases import node
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.store import RuleStore

_SPRING = "Spring Cloud LoadBalancer"
STARTER = Path(__file__).parents[2] / "java"
_INSTANCES = 100
_CHOOSING = f"Spring starter: choosing one of {_INSTANCES} instances under three rules"
_THREE_RULES = """{kind: route, service: orders, rules: [
  {match: {headers: {x-user: 'qa-*'}}, to: {version: v2}},
  {match: {path: '/reports/{id}', method: GET}, to: {version: v1}},
  {split: [{to: {version: v1}, weight: 90}, {to: {version: v2}, weight: 10}],
   sticky: 'header:x-user'}]}"""
_ONE_VERSION = "{{kind: route, service: orders, rules: [{{to: {{version: {}}}}}]}}"


async def maven(folder: Path, *arguments: str) -> None:
    process = await asyncio.create_subprocess_exec("mvn", "-q", "-B", *arguments, cwd=folder)
    if await process.wait():
        raise RuntimeError(f"mvn {' '.join(arguments)} failed in {folder}")


async def _build(bench: Bench) -> Path:
    bench.say("building the starter")
    await maven(STARTER, "-Dmaven.test.skip", "install")
    version = re.findall("<version>(.+)</version>", (STARTER / "pom.xml").read_text())[0]
    folder = bench.directory / "spring-starter"
    shutil.copytree(Path(__file__).parents[1] / "peers/spring_starter", folder, dirs_exist_ok=True)
    await maven(folder, f"-Dstarter={version}", "package")
    return folder / "target/choosing.jar"


async def _ask(program: asyncio.subprocess.Process, line: str) -> float:
    assert program.stdin is not None, "it is a pipe"
    assert program.stdout is not None, "it is a pipe"
    program.stdin.write(f"{line}\n".encode())
    async with asyncio.timeout(300):
        return float(await program.stdout.readline())


async def starter(bench: Bench) -> list[Result]:
    """Call both balancers through Spring's interface, in one JVM and one thread."""
    if not (shutil.which("mvn") and shutil.which("javac")):
        return [Result(_CHOOSING, {OURS: NotMeasured("mvn and javac must be installed")})]
    jar, port = await _build(bench), free_port()
    costs: dict[str, list[float]] = {OURS: [], _SPRING: []}
    delays: list[float] = []
    async with (
        node(bench, ["--http-port", str(port)]) as server,
        ssgovern.connect(f"{server.address[0]}:{server.address[1]}") as operator,
    ):
        for number in range(_INSTANCES):
            version = "v1" if number % 10 else "v2"
            await operator.register("orders", host="127.0.0.1", port=1 + number, version=version)
        store = RuleStore(operator)
        await store.publish(check_text(_THREE_RULES))
        program = await asyncio.create_subprocess_exec(
            *("java", "-jar", jar, f"--ssgovern.server=127.0.0.1:{port}"),
            *("--spring.application.name=web", "--spring.main.banner-mode=off"),
            "--logging.level.root=off",
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
        )
        try:
            for _ in range(3 if bench.quick else 8):
                for name, command in ((OURS, "ours"), (_SPRING, "spring")):
                    costs[name].append(await _ask(program, f"{command} 1000"))
            await store.publish(check_text(_ONE_VERSION.format("v1")))
            await asyncio.sleep(1)
            for version in ("v2", "v1") * (3 if bench.quick else 50):
                await asyncio.sleep(0.1)
                document, began = check_text(_ONE_VERSION.format(version)), time.perf_counter()
                await store.publish(document)
                await _ask(program, f"await {version}")
                delays.append(time.perf_counter() - began)
        finally:
            program.kill()
            await program.wait()
    # The first rounds warm the JVM up.
    warm = {name: cost[2:] for name, cost in costs.items()}
    figures = {
        n: Figure(statistics.median(times_s), "s", min(times_s), max(times_s))
        for n, times_s in warm.items()
    }
    return [
        Result(
            _CHOOSING,
            {**figures},
            wanted="< 50 µs",
            met=figures[OURS].value < 50e-6,
            notes=[f"the last rule, a sticky split, decides; {_SPRING} obeys no rule"],
        ),
        Result(
            f"Spring starter: from publishing a rule until a call obeys it: worst of {len(delays)}",
            {OURS: Figure(max(delays), "s", min(delays), max(delays))},
            wanted="≤ 1 s",
            met=max(delays) <= 1.0,
            notes=[f"p50 {statistics.median(delays) * 1e3:.0f} ms"],
        ),
    ]


CASES: tuple[Case, ...] = (Case("spring-starter", starter),)
