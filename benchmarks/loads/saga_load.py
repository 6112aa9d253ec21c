"""Runs one coordinator with sagas of three empty steps, and prints how many commit a second.

`python -m benchmarks.loads.saga_load NAME SETTINGS` is started in a network namespace of its own,
because DTM listens on all interfaces. The same process begins the sagas and serves their steps.
"""

import asyncio
import json
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from itertools import count
from pathlib import Path

import uvloop

import ssgovern
from benchmarks.harness.bench import OURS
from benchmarks.harness.contender import HOST, Place, free_port, running
from benchmarks.harness.load import LoadError
from benchmarks.peers import dtm

AT_ONCE = 256
STEPS = ("stock.reserve", "payments.charge", "orders.accept")
PAYLOAD = {"order": 1042, "sku": "A-17", "amount": 30}

Saga = Callable[[str], Awaitable[None]]
"""Runs the saga with an id to its commit."""


@asynccontextmanager
async def _ours(place: Place, on_step: Callable[[], object]) -> AsyncIterator[Saga]:
    port = free_port()
    argv = [sys.executable, "-m", "ssgovern.cli.main", "server", "--data-dir", "data"]
    argv += ["--listen-port", str(port), "--http-port", "0", "--telemetry-start", "never"]

    async def do(_step: ssgovern.Step) -> None:
        on_step()

    async def saga(saga_id: str) -> None:
        outcome = await registry.saga(saga_id, [(step, PAYLOAD) for step in STEPS])
        if outcome.state != "committed":
            raise LoadError(str(outcome))

    async with running(argv, place), ssgovern.connect(f"{HOST}:{port}", timeout=120) as registry:
        for name in STEPS:
            registry.resource(name).do(do)
        yield saga


async def _rate(name: str, place: Place, warm_up_s: float, measure_s: float) -> float:
    steps, ids, loop = count(), count(), asyncio.get_running_loop()
    committed, is_over = 0, False

    async def initiator() -> None:
        nonlocal committed
        while not is_over:
            await saga(f"order-{next(ids)}")
            committed += 1

    coordinator = (
        _ours(place, steps.__next__)
        if name == OURS
        else dtm.serving(place, STEPS, PAYLOAD, steps.__next__)
    )
    async with coordinator as saga:
        await saga("first")
        async with asyncio.TaskGroup() as tasks:
            for _ in range(AT_ONCE):
                tasks.create_task(initiator())
            await asyncio.sleep(warm_up_s)
            before, began = committed, loop.time()
            await asyncio.sleep(measure_s)
            rate, is_over = (committed - before) / (loop.time() - began), True
    if next(steps) < len(STEPS) * (committed + 1):
        raise LoadError("sagas were committed without their steps")
    return rate


if __name__ == "__main__":
    directory, server_cores, load_cores, *times = json.loads(sys.argv[2])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    os.sched_setaffinity(0, load_cores)
    print(uvloop.run(_rate(sys.argv[1], Place(Path(directory), server_cores, load_cores), *times)))
