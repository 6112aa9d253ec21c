"""The table of simulated client kinds, other than the ordinary SDK workload."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache

from ssgovern_sim.clients.lease_keeper import LeaseKeeper
from ssgovern_sim.clients.raw import RAW_CLIENTS, RawClient
from ssgovern_sim.components import judged


@cache
def clients() -> Mapping[str, type[RawClient]]:
    """Return the client class of each kind, including the kinds that capabilities add."""
    found = {**RAW_CLIENTS, "lease_keeper": LeaseKeeper}
    for brought in judged().values():
        found.update(brought.clients)
    return found
