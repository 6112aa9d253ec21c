"""Transactions in the simulator: a client that begins and serves them, and a model of the log."""

from __future__ import annotations

import random

from ssgovern_sim.judges.capability import Judged
from ssgovern_sim.plans import ClientPlan
from ssgovern_sim.workloads.transactions.ledger import TransactionsLedger
from ssgovern_sim.workloads.transactions.trader import Trader


def _plans(seed: int) -> tuple[ClientPlan, ...]:
    """Plan the clients with a random generator of their own, so that other choices stay."""
    rng = random.Random(f"{seed}/traders of a cluster")
    return tuple(
        ClientPlan(
            name=f"trader{number}",
            kind="trader",
            clock_rate=1.0,
            has_cache=False,
            pace_s=rng.choice((0.4, 1.0)),
            reuses_ids=False,
        )
        for number in range(rng.choice((0, 0, 0, 2)))
    )


JUDGED = Judged(TransactionsLedger, {"trader": Trader}, _plans)
