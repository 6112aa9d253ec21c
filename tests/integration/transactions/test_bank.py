"""A bank of two real databases, whose nodes, tellers and vaults are killed and paused.

Its programs make the mistakes that `bank_programs` lists, and its nodes forget ids after seconds.
`BANK_TRANSFERS=5000 BANK_SEED=7 pytest -s --timeout 0` makes a longer run.
"""

from __future__ import annotations

import asyncio
import os
import random
import signal
import subprocess
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import bank_programs
import pytest
from support import databases
from support.clusters import Cluster, is_whole, until_status
from support.ports import free_port
from support.processes import NodeProcess
from support.transacting import coordinator_of
from support.waiting import until

from ssgovern.wire.pb import transactions_pb2 as pb

TRANSFERS = int(os.environ.get("BANK_TRANSFERS", "400"))
SEED = int(os.environ.get("BANK_SEED", "0"))
_BETWEEN_FAULTS = 40
_PAUSE_S = (1.0, bank_programs.TIMEOUT_S + 1.0)


class BankProgram:
    """One of `bank_programs`, which may be killed and started again like a node."""

    def __init__(self, directory: Path, *arguments: str) -> None:
        self._directory, self._arguments = directory, arguments

    def start(self) -> None:
        with (
            (self._directory / "told").open("ab") as told,
            (self._directory / f"{self._arguments[0]}.log").open("ab") as log,
        ):
            command = [sys.executable, bank_programs.__file__, *self._arguments]
            self._process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=told, stderr=log
            )

    def send(self, number: signal.Signals) -> None:
        assert self._process.poll() is None, f"{self._arguments[0]} ended; see {self._directory}"
        self._process.send_signal(number)

    def kill(self) -> None:
        self._process.kill()
        with self._process:
            self._process.wait()


@pytest.fixture
def three(tmp_path: Path) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path, 3, 0, "--transactions-ids-kept-days", "0.00002")
    cluster.start()
    yield cluster
    cluster.kill()


def test_the_sum_never_changes_and_nothing_stays_open(three: Cluster, tmp_path: Path) -> None:
    """Each transfer is in both databases or in neither, as its teller was told."""
    rng, nodes = random.Random(SEED), ",".join(three.addresses)
    faults: Counter[str] = Counter()

    def told() -> list[list[str]]:
        return [line.split() for line in (tmp_path / "told").read_text().split("\n")[:-1]]

    async def more_transfers() -> None:
        def committed() -> int:
            return (tmp_path / "told").read_bytes().count(b"committed")

        wanted = committed() + _BETWEEN_FAULTS
        await until(lambda: committed() >= wanted, 200)

    async def disturb(victim: BankProgram | NodeProcess, fault: str) -> None:
        victim.send(signal.SIGSTOP)
        if fault == "kill":
            victim.kill()
            victim.start()
        else:
            await asyncio.sleep(_PAUSE_S[SEED > 0 and rng.random() < 0.5])
            victim.send(signal.SIGCONT)

    async def main() -> None:
        async with three.connect(namespace="default") as registry:
            await until_status(registry, is_whole(3), 200)
            for program in (*vaults, *tellers):
                program.start()
                stack.callback(program.kill)
            roles = {"node": list(three.nodes.values()), "vault": vaults, "teller": tellers}
            plan = [(role, fault) for role in roles for fault in ("kill", "pause")]
            await more_transfers()
            while not faults or len(told()) < TRANSFERS:
                for role, fault in rng.sample(plan, len(plan)):
                    await disturb(rng.choice(roles[role]), fault)
                    faults[f"{fault} {role}"] += 1
                    await more_transfers()
            for teller in tellers:
                teller.kill()
            coordinator = coordinator_of(registry)
            async with asyncio.timeout(200):
                while left := [
                    seen
                    for listing in await coordinator.listings("list", limit=100)
                    for seen in listing.transactions
                ]:
                    for bank_program in (
                        observation for observation in left if observation.status.stuck
                    ):
                        # A block that ignores its flag has refused a repeat of its own withdrawal.
                        assert bank_program.transaction.repeated, bank_program
                        await coordinator.intervene(
                            bank_program.status.id, pb.InterveneRequest.SETTLE
                        )
                    await asyncio.sleep(0.2)

    with ExitStack() as stack:
        east = stack.enter_context(databases.postgresql())
        west = stack.enter_context(databases.mariadb())
        for database in (east, west):
            database.run(*bank_programs.TABLES)
        tellers = [
            BankProgram(tmp_path, "teller", nodes, east.url, str(tmp_path / "queue"))
            for _ in range(2)
        ]
        vaults = [
            BankProgram(tmp_path, "east", nodes, east.url),
            BankProgram(tmp_path, "west", nodes, west.url, str(free_port())),
        ]
        asyncio.run(main())
        balances = [
            n for database in (east, west) for (n,) in database.run("select balance from accounts")
        ]
        moved: defaultdict[str, list[int]] = defaultdict(lambda: [0, 0])
        for side, database in enumerate((east, west)):
            for transfer, amount in database.run("select * from moves"):
                moved[transfer][side] += amount

    assert any(not sides[0] for sides in moved.values()), "no withdrawal was undone"
    outcomes = Counter((kind, outcome) for kind, _, outcome in told())
    print(f"{outcomes.total()} transfers: {dict(outcomes)}; faults: {dict(faults)}")
    assert sum(balances) == 2 * bank_programs.ACCOUNTS * bank_programs.BALANCE
    assert {name: sides for name, sides in moved.items() if sum(sides)} == {}
    for kind, name, outcome in told():
        right = "committed" if moved[name][0] else "undone"
        assert outcome in ("unknown", "reused", right), (kind, name)
    assert all(outcomes[kind, "committed"] for kind in ("saga", "tcc", "message", "repeat"))
