"""Ends a move from Nacos: for good with `finish`, or by removing what the bridge has written.

Invariant: every step can be repeated, so a run that was interrupted is simply started again.
"""

from __future__ import annotations

import asyncio

import click

from ssgovern.bridges.migrate.copies import own_copy
from ssgovern.bridges.migrate.mirror import RemoveCopy
from ssgovern.bridges.migrate.nacos import records
from ssgovern.bridges.migrate.nacos.bridge_tasks import NacosMove
from ssgovern.bridges.migrate.nacos.our_items import OurItems
from ssgovern.bridges.migrate.nacos.values import Lifespan, PlacedInstance, as_placed
from ssgovern.bridges.migrate.sides.side import NameFilter, for_each
from ssgovern.protocols.nacos.document import DEFAULT_CLUSTER
from ssgovern.protocols.nacos.service_settings import settings_item

_STOP_S_MAX, _POLL_S = 60.0, 0.2
"""The session of a bridge that has been killed ends well within this time."""


async def require_known(move: NacosMove) -> None:
    """Raise UsageError if the URL and the name mean another Nacos than the bridges' do."""
    origin, reports = move.register.origin, await move.register.reports()
    if reports and origin not in reports and not await move.register.is_finished():
        raise click.UsageError(
            f"no bridge has run for {origin}, only for {', '.join(reports)}; give the same URL and"
            " --name as to `migrate bridge`"
        )


async def wait_for_bridges(move: NacosMove) -> bool:
    """Wait until no bridge of this move runs. Return False if one keeps running."""
    deadline_s = asyncio.get_running_loop().time() + _STOP_S_MAX
    while await move.register.count_running():
        move.progress.problem("running", "waiting for the bridge to stop")
        if asyncio.get_running_loop().time() > deadline_s:
            return False
        await asyncio.sleep(_POLL_S)
    move.progress.solved("running")
    return True


async def adopt_persistent(move: NacosMove) -> int:
    """Turn the copies of Nacos's persistent instances into our own; return their number."""
    ours, origin = move.cycle.ours, move.register.origin
    items = OurItems(move.client, move.cycle.nacos.names, origin)
    listed = [own_copy(instance, origin) for instance in await ours.read(NameFilter())]
    copies = [
        placed
        for placed in map(as_placed, filter(None, listed))
        if placed.lifespan is Lifespan.PERSISTENT
    ]

    async def adopt(copy: PlacedInstance) -> None:
        settings = records.settings_in((await items.read(settings_item(copy.place))).state)
        is_probed = (copy.instance.zone or DEFAULT_CLUSTER) not in settings.unprobed
        detail = "persistent, and now our own"
        if not await ours.adopt(copy, is_probed=is_probed):
            detail += "; the nodes may not probe its address, so its health stays as it is"
        fields = {"service": copy.service, "address": copy.instance.address}
        move.progress.change("add", ours.title, fields, detail)
        await ours.remove(copy)
        move.progress.instance(ours.title, RemoveCopy(copy, has_moved=True))

    await for_each(copies, adopt)
    return len(copies)
