"""The coordinator of one node: sagas beside DTM, and what open and ended transactions cost."""

import asyncio
import json
import os
import signal
import statistics
import sys
import time
from collections.abc import Awaitable, Callable

import ssgovern
from benchmarks.harness.bench import OURS, Bench, Case
from benchmarks.harness.contender import HOST, free_port, running
from benchmarks.harness.cpu import resident_bytes, scheduled_s
from benchmarks.harness.load import LoadError
from benchmarks.harness.report import Figure, NotMeasured, Result, Unit
from benchmarks.loads.saga_load import AT_ONCE
from benchmarks.peers import dtm
from ssgovern.runtime.tasks import cancelled
from ssgovern.sdk.transactions.client import Coordinator
from ssgovern.sdk.transactions.worker import Worker
from ssgovern.wire.pb import transactions_pb2 as pb

_OPEN, _AT_ONCE = 100_000, 256
_DATABASE = "jdbc:postgresql://db.example.com:5432/shop"
_RESTARTING = 'while true; do "$@" & echo $! > pid; trap "kill $!; wait; exit" TERM; wait; done'
"""Starts the node again when it is killed, because `running` owns its directory."""


async def _each(count: int, act: Callable[[int], Awaitable[None]]) -> None:
    numbers = iter(range(count))

    async def client() -> None:
        for number in numbers:
            await act(number)

    await asyncio.gather(*(client() for _ in range(_AT_ONCE)))


async def _confirm(_order: pb.Order) -> pb.Answer:
    return pb.Answer(result=pb.OK)


async def _unfinished(coordinator: Coordinator) -> int:
    return sum(listing.total for listing in await coordinator.listings("list"))


async def open_transactions(bench: Bench) -> list[Result]:
    """Open AT transactions of one branch and one lock; kill the node; commit them; run more."""
    count, place, port = 2_000 if bench.quick else _OPEN, bench.place(OURS), free_port()
    argv = ["sh", "-c", _RESTARTING, "sh", sys.executable, "-m", "ssgovern.cli.main", "server"]
    argv += ["--data-dir", "data", "--listen-port", str(port), "--http-port", "0"]
    argv += ["--telemetry-start", "never"]
    xids: list[str] = []

    def pid() -> int:
        return int((place.directory / "pid").read_text())

    async def begin(number: int, branches: int = 1) -> str:
        xid = await coordinator.begin("transfer", 3600)
        for branch in range(branches):
            await coordinator.join(xid, _DATABASE, pb.AT, rows=[f"accounts{branch}:{number}"])
        return xid

    async def leave_open(number: int) -> None:
        xids.append(await begin(number))

    async def commit(number: int) -> None:
        await coordinator.decide(xids[number], commit=True)

    async def transfer(number: int) -> None:
        await coordinator.decide(await begin(number, 2), commit=True)

    async def until_ended() -> None:
        while await _unfinished(coordinator):
            await asyncio.sleep(0.05)

    async with running(argv, place), ssgovern.connect(f"{HOST}:{port}", timeout=120.0) as registry:
        coordinator = Coordinator(registry.capability("transactions"))
        await until_ended()
        empty_bytes = resident_bytes(pid())
        await _each(count, leave_open)
        open_bytes = resident_bytes(pid()) - empty_bytes
        began = time.perf_counter()
        os.kill(pid(), signal.SIGKILL)
        if await _unfinished(coordinator) != count:
            raise LoadError("the restarted node lacks transactions")
        restart_s = time.perf_counter() - began
        worker = Worker(coordinator.client, _confirm, room=_AT_ONCE)
        worker.offer([pb.Offer(namespace=registry.namespace, resource=_DATABASE)])
        working = asyncio.create_task(worker.run())
        await _each(count, commit)
        await until_ended()
        before_bytes, cpu_s, more = resident_bytes(pid()), scheduled_s(pid()), count // 2
        await _each(more, transfer)
        await until_ended()
        ended_bytes = max(resident_bytes(pid()) - before_bytes, 0) / more
        rate = more / (scheduled_s(pid()) - cpu_s)
        await cancelled(working)
    rows: list[tuple[str, float, Unit]] = [
        (f"memory of {count:,} open ones, each with a branch and a lock", open_bytes, "bytes"),
        ("from kill -9 until a client lists them again", restart_s, "s"),
        (f"growth of memory for each of {more:,} further ones that end", ended_bytes, "bytes"),
        ("two AT branches, by the node's CPU time", rate, "/s"),
    ]
    return [
        Result(f"Transactions: {what}", {OURS: Figure(value, unit)}) for what, value, unit in rows
    ]


async def _sagas_a_second(bench: Bench, name: str) -> float:
    times = (1.0, 2.0) if bench.quick else (3.0, 10.0)
    settings = [str(bench.directory / "sagas"), [*bench.server_cores], [*bench.load_cores], *times]
    load = await asyncio.create_subprocess_exec(
        *(
            "unshare",
            "--net",
            "--map-root-user",
            sys.executable,
            "-m",
            "benchmarks.loads.saga_load",
        ),
        *(name, json.dumps(settings)),
        stdout=asyncio.subprocess.PIPE,
    )
    output, _ = await load.communicate()
    if load.returncode:
        raise LoadError(f"the sagas of {name} failed; they need `unshare` and `ip`")
    return float(output)


async def sagas(bench: Bench) -> list[Result]:
    """Run sagas of three empty steps to their commit, through the SDK and through DTM."""
    why_not = dtm.absent()
    rates: dict[str, list[float]] = {OURS: []} if why_not else {OURS: [], dtm.NAME: []}
    for _ in range(bench.rounds):
        for name, found in rates.items():
            bench.say(f"sagas: {name}")
            found.append(await _sagas_a_second(bench, name))
    medians = {name: statistics.median(found) for name, found in rates.items()}
    figures: dict[str, Figure | NotMeasured] = {
        name: Figure(medians[name], "/s", min(found), max(found)) for name, found in rates.items()
    }
    figures.setdefault(dtm.NAME, NotMeasured(why_not or ""))
    met = None if why_not else medians[OURS] >= 2 * medians[dtm.NAME]
    what = f"Transactions: sagas of three empty steps, {AT_ONCE} at once, all durable"
    return [Result(what, figures, wanted="≥ 2 × DTM", met=met)]


CASES = [Case("sagas", sagas), Case("open-transactions", open_transactions)]
