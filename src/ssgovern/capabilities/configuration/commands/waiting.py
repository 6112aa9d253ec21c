"""`--wait`: waits until the programs that follow an item have its present version.

A delivery covers the SDK's clients and the nodes. A node confirms before its Nacos clients have
read the version, so these are looked up among the item's followers afterwards.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace

from ssgovern.cli.services.drain import print_warnings
from ssgovern.sdk.client.operating.delivery import ANSWER_S, OnDelivery
from ssgovern.sdk.client.operating.subscribers import NODE_CLIENT_NAME, Delivery
from ssgovern.sdk.client.registry import Registry

_PAUSE_S = 0.25
_PROGRESS_S = 1.0


async def wait_for_programs(
    registry: Registry, name: str, group: str, wait_s: float, on_progress: OnDelivery | None = None
) -> Delivery:
    """Return how far an item has arrived after at most `wait_s`, counting only programs.

    Print the programs' warnings about it.
    """
    loop, items = asyncio.get_running_loop(), registry.configuration
    deadline_s = loop.time() + wait_s
    delivery = await items.wait_applied(name, group=group, timeout=wait_s, on_progress=on_progress)
    if not delivery.complete:
        return delivery
    progress_s = loop.time() + _PROGRESS_S
    while True:
        left_s = deadline_s - loop.time()
        found = await items.followers(name, group=group, timeout=max(left_s, ANSWER_S))
        programs = [each for each in found.subscribers if each.client_name != NODE_CLIENT_NAME]
        lacking = tuple(each for each in programs if each.says and each.connected and each.behind_s)
        delivery = replace(
            delivery,
            complete=not lacking and not found.unanswered,
            subscribers=len(programs),
            lacking=lacking,
            lacking_total=len(lacking),
            unanswered=found.unanswered,
        )
        if delivery.complete or loop.time() + _PAUSE_S >= deadline_s:
            print_warnings(name, programs)
            # Only now, because a Spring application's rejection may be that of an earlier version
            # until its refresh has finished.
            rejected = tuple(each for each in lacking if each.rejection)
            lacking = tuple(each for each in lacking if not each.rejection)
            return replace(
                delivery,
                lacking=lacking,
                lacking_total=len(lacking),
                rejected=rejected,
                rejected_total=len(rejected),
            )
        if on_progress is not None and loop.time() >= progress_s:
            progress_s = loop.time() + _PROGRESS_S
            on_progress(delivery)
        await asyncio.sleep(_PAUSE_S)
