"""All clients that are not merely users of the SDK for instances, by kind."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache

from ssgovern.sim.clients.lease_keeper import LeaseKeeper
from ssgovern.sim.clients.raw import RAW_CLIENTS, RawClient
from ssgovern.sim.judges.capability import judged


@cache
def clients() -> Mapping[str, type[RawClient]]:
    """Return them, with those of capabilities."""
    found = {**RAW_CLIENTS, "lease_keeper": LeaseKeeper}
    for brought in judged().values():
        found.update(brought.clients)
    return found
