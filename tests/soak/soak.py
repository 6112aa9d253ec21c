"""`make soak`: everything at once under churn and kills. Its name keeps it out of `make test`."""

from __future__ import annotations

import asyncio
import gc
import itertools
import os
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import httpx
import pytest
from soak_stage import TELEMETRY_BYTES, Stage, Usage
from soak_work import AWAY, Work
from support.clusters import is_whole, until_status

SECONDS = 60 * float(os.environ.get("MINUTES", "70"))
WARM_UP_S = 20 * 60
"""How long memory rises, while histories, caches and the collector's disk budget fill."""
JUDGED_S_MIN = 20 * 60
SAMPLE_S = 5
KILL_EVERY_S = 90
MUST_SUCCEED = {
    "persistent": 0.1,
    "configuration": 0.5,
    "sagas": 0.3,
    "sessions": 1,
    "gateway": 0.1,
    "rollouts": 1,
}
"""The pause after each round, in seconds."""
MAY_FAIL = {
    "nacos": 1,
    "eureka": 1,
    "consul": 1,
    "dns": 1,
    "zookeeper": 2,
    "seata": 1,
    "logs": 1,
    "processes": 0.5,
    "console": 5,
    "dashboards": 0.03,
}
ENTRY = "{kind: entry, service: gateway, rules: [{match: {path: /*}, forward: web}]}"
SLACK = Usage(memory_bytes=4 << 20, descriptors=10, disk_bytes=2 << 20)


class Soak:
    def __init__(self, work: Work) -> None:
        self.work, self.end_s = work, time.monotonic() + SECONDS
        self.done, self.failed = Counter[str](), Counter[str]()
        self.samples: list[dict[str, Usage]] = []

    async def repeat(self, name: str, pause_s: float) -> None:
        for number in itertools.count():
            # A rollout in progress needs the gateway's calls until its end.
            is_needed = name == "gateway" and len(self.work.web) > 1
            if time.monotonic() > self.end_s + 10 * (name == "gateway") and not is_needed:
                return
            try:
                await getattr(self.work, name)(number)
                self.done[name] += 1
            except AWAY as error:
                if name in MUST_SUCCEED:
                    raise
                self.failed[f"{name}: {type(error).__name__}"] += 1
            await asyncio.sleep(pause_s)

    async def kill(self) -> None:
        for number in itertools.cycle((2, 3)):
            if time.monotonic() + KILL_EVERY_S > self.end_s:
                return
            await asyncio.sleep(KILL_EVERY_S - 15)
            node = self.work.stage.cluster.nodes[number]
            await asyncio.to_thread(node.kill)
            await asyncio.sleep(15)
            node.start()
            await until_status(self.work.registry, is_whole(3), 120)
            self.done["kills"] += 1

    async def sample(self) -> None:
        while (left_s := self.end_s - time.monotonic()) > 0:
            self.samples.append(self.work.stage.usage())
            if len(self.samples) % 12 == 1:
                print(f"{left_s / 60:3.0f} min left: {dict(self.done)}")
                memory = {
                    name: sample.memory_bytes // 10**6 for name, sample in self.samples[-1].items()
                }
                print(
                    "    MB:", {name: value for name, value in memory.items() if value}, flush=True
                )
            await asyncio.sleep(SAMPLE_S)


def still_growing(samples: list[dict[str, Usage]]) -> list[str]:
    """Print the peaks of both halves after the warm-up; return what rose by 2 % in the second."""
    growing = []
    for name, (index, kind) in itertools.product(samples[0], enumerate(Usage._fields)):
        is_memory = kind == "memory_bytes"
        warm = samples[WARM_UP_S // SAMPLE_S if is_memory else len(samples) // 3 :]
        if is_memory and len(warm) < JUDGED_S_MIN // SAMPLE_S:
            continue
        halves = warm[: len(warm) // 2], warm[len(warm) // 2 :]
        earlier, later = (max(sample[name][index] for sample in half) for half in halves)
        if earlier:
            print(f"{name:10} {kind:13} {earlier:13,} {later:13,}")
        if later > 1.02 * max(earlier, TELEMETRY_BYTES * (name == "telemetry")) + SLACK[index]:
            growing.append(f"{name}: {kind}")
    if len(samples) < (WARM_UP_S + JUDGED_S_MIN) // SAMPLE_S:
        print(f"memory was not judged: that takes over {(WARM_UP_S + JUDGED_S_MIN) // 60} minutes")
    return growing


async def soak(stage: Stage) -> Soak:
    trust = stage.papers.dialler().context
    async with (
        stage.connect() as registry,
        httpx.AsyncClient(verify=trust, trust_env=False, timeout=30) as http,
    ):
        await until_status(registry, is_whole(3), 120)
        await asyncio.to_thread(stage.start_the_rest)
        work = Work(stage, registry, http)
        await work.start_web("v0")
        (stage.root / "entry.yaml").write_text(ENTRY)
        await stage.run(f"rules apply {stage.root / 'entry.yaml'} --wait")
        run = Soak(work)
        async with work.seata_participant():
            async with asyncio.TaskGroup() as tasks:
                for name, pause_s in (MUST_SUCCEED | MAY_FAIL).items():
                    tasks.create_task(run.repeat(name, pause_s))
                tasks.create_task(run.kill())
                tasks.create_task(run.sample())
            await work.check()
        for server, _ in work.web:
            server.close()
    return run


@pytest.mark.timeout(SECONDS + 900)
@pytest.mark.filterwarnings("ignore::ResourceWarning")  # the clients of a killed node
def test_nothing_is_lost_and_nothing_keeps_growing(tmp_path: Path) -> None:
    """The SDK and the gateway never fail; a port fails only for the node that is down."""
    print(f"\nthe processes' logs are in {tmp_path}")
    # `conftest` collects only between tests. Here a gigabyte of closed clients would pile up, and
    # freeing it at once can outlast a session.
    gc.set_threshold(10_000)
    with ExitStack() as stack:
        run = asyncio.run(soak(Stage(stack, tmp_path)))
    # Free Envoy's last connections to the web servers while their warnings are ignored.
    gc.collect()
    print(f"succeeded: {dict(run.done)}\nfailed: {dict(run.failed)}")
    assert not still_growing(run.samples)
    for name in MAY_FAIL:
        failures = sum(count for what, count in run.failed.items() if what.startswith(name))
        assert failures < run.done[name] / 4, name
