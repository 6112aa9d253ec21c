"""Acknowledged writes survive repeated kills of a node at arbitrary moments."""

from __future__ import annotations

import asyncio
import os
import random
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.processes import NodeProcess

import ssgovern
from ssgovern import Registration

ROUNDS = int(os.environ.get("KILL_ROUNDS", "6"))
WRITERS = 24
SERVICES = 8


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeProcess]:
    # Small segments and early snapshots, so that kills also hit segment rolls and snapshots.
    small = ("--storage-segment-bytes", str(1 << 20))
    small += ("--storage-wal-bytes-before-snapshot", str(1 << 20))
    one = NodeProcess(tmp_path / "node", *small)
    one.start()
    yield one
    one.kill()


class Ledger:
    """The acknowledged writes."""

    def __init__(self) -> None:
        self.present: dict[tuple[str, str], None] = {}
        self.absent: dict[tuple[str, str], None] = {}
        self.acknowledged = 0


async def write(
    registry: ssgovern.Registry, writer: int, ledger: Ledger, rng: random.Random
) -> None:
    """Register for ever, deregister some; note only what was acknowledged."""
    held: list[tuple[str, Registration]] = []
    number = 0
    while True:
        if held and rng.random() < 0.3:
            service, registration = held.pop(rng.randrange(len(held)))
            place = (service, registration.instance.id)
            del ledger.present[place]  # from now on unknown, until the answer
            await registration.deregister(timeout=60.0)
            ledger.absent[place] = None
        else:
            service = f"orders-{rng.randrange(SERVICES)}"
            number += 1
            registration = await registry.register(
                service,
                host="10.0.0.1",
                port=8080,
                instance_id=f"w{writer}-{number}",
                ephemeral=rng.random() < 0.5,
                metadata={"writer": str(writer), "number": str(number)},
                timeout=60.0,
            )
            held.append((service, registration))
            ledger.present[service, registration.instance.id] = None
        ledger.acknowledged += 1


@pytest.mark.timeout(60 + 30 * ROUNDS)
def test_acknowledged_writes_survive_kills_under_load(node: NodeProcess) -> None:
    """Kills under load undo no acknowledged registration or deregistration."""
    rng = random.Random(7)

    async def check(ledger: Ledger) -> None:
        async with ssgovern.connect(node.address, timeout=60.0) as reader:
            there: set[tuple[str, str]] = set()
            for number in range(SERVICES):
                service = f"orders-{number}"
                there |= {(service, instance.id) for instance in await reader.get(service)}
        lost = [place for place in ledger.present if place not in there]
        resurrected = [place for place in ledger.absent if place in there]
        assert not lost, f"{len(lost)} of {len(ledger.present)} lost: {lost[:5]}"
        assert not resurrected, f"{len(resurrected)} came back: {resurrected[:5]}"

    async def program() -> None:
        ledger = Ledger()
        async with ssgovern.connect(node.address, timeout=60.0) as registry:
            for number in range(ROUNDS):
                before = ledger.acknowledged
                writers = [
                    asyncio.create_task(write(registry, number * WRITERS + w, ledger, rng))
                    for w in range(WRITERS)
                ]
                # Not a fixed time: a slow machine must write something in each round too.
                until = before + rng.randrange(1, 2000)
                async with asyncio.timeout(60):
                    while ledger.acknowledged < until:
                        await asyncio.sleep(0.001)
                node.kill(signal.SIGKILL)
                node.start()
                # Wait for more replies, so that requests interrupted by the kill are retried and
                # finish.
                async with asyncio.timeout(60):
                    while ledger.acknowledged < until + WRITERS:
                        await asyncio.sleep(0.001)
                        for writer in writers:
                            if writer.done():
                                writer.result()
                for writer in writers:
                    writer.cancel()
                for writer in writers:
                    with pytest.raises(asyncio.CancelledError):
                        await writer
                await check(ledger)
        print(f"{ROUNDS} kills, {ledger.acknowledged} acknowledged writes, all as promised")

    asyncio.run(program())


def test_a_clean_stop_loses_nothing_and_leaves_a_short_log(node: NodeProcess) -> None:
    """On SIGTERM a node writes snapshots and exits with 0, and it restarts with all its data."""

    async def program() -> None:
        async with ssgovern.connect(node.address, timeout=60.0) as registry:
            for port in range(1, 200):
                await registry.register("orders", host="h", port=port, ephemeral=False)
            assert node.kill(signal.SIGTERM) == 0
            log_bytes = sum(path.stat().st_size for path in (node.data_dir / "wal").iterdir())
            assert log_bytes < 1 << 20
            node.start()
            assert len(await registry.get("orders")) == 199

    asyncio.run(program())
