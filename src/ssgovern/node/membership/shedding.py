"""Sending clients elsewhere while this node knows less than others do.

Knows when, and nothing of how clients are told. Invariant: who finds no other node comes back
and is told what this one has, unless the cluster rejected this node at all.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Protocol

from ssgovern import limits
from ssgovern.errors import SsGovernError, UnavailableError

log = logging.getLogger("ssgovern.node")

LOOK_S = 0.5


class Membership(Protocol):
    """The subset of `MemberDriver` that decides when to disconnect subscribers."""

    lease_until_ms: float
    refusal: str
    stands_back: bool


async def send_elsewhere(
    member: Membership, shed: Callable[[SsGovernError], int], *, has_joined: Callable[[], bool]
) -> None:
    """Disconnect subscribers when this node is partitioned, slow or rejected by the cluster.

    Its data is then stale or absent. A client that finds no other node may reconnect and is served,
    unless the cluster rejects this node. `shed` closes the connections and returns their number.
    Runs until cancelled.
    """
    loop = asyncio.get_running_loop()
    is_shed = False
    while True:
        await asyncio.sleep(LOOK_S)
        if member.refusal:
            shed(UnavailableError(f"the cluster rejected this node: {member.refusal}"))
            continue
        silence_ms = loop.time() * 1000.0 - member.lease_until_ms
        if member.stands_back:
            why = "is slow"
        elif silence_ms < limits.NODE_CUT_OFF_AFTER_MS:
            is_shed = False
            continue
        elif has_joined() and member.lease_until_ms:
            why = "is cut off from its cluster and receives no changes"
        else:
            continue
        if not is_shed:
            is_shed = True
            count = shed(UnavailableError(f"this node {why}: ask another"))
            log.warning("this node %s: %d clients sent elsewhere", why, count)
