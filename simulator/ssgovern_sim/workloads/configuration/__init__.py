"""Configuration in the simulator: a publishing client and a model of the state machine."""

from __future__ import annotations

import random

from ssgovern_sim.judges.capability import Judged
from ssgovern_sim.plans import ClientPlan
from ssgovern_sim.workloads.configuration.ledger import ItemsLedger
from ssgovern_sim.workloads.configuration.publisher import Publisher


def _plans(seed: int) -> tuple[ClientPlan, ...]:
    """Plan the simulated clients that publish configuration.

    They get a random generator of their own, so that the simulation's other random choices stay the
    same.
    """
    rng = random.Random(f"{seed}/publishers of a cluster")
    return tuple(
        ClientPlan(
            name=f"publisher{number}",
            kind="publisher",
            clock_rate=1.0,
            has_cache=False,
            pace_s=rng.choice((0.2, 0.8)),
            reuses_ids=False,
        )
        for number in range(rng.choice((0, 0, 1, 2)))
    )


JUDGED = Judged(ItemsLedger, {"publisher": Publisher}, _plans)
