"""The follower through which live values read the items that a test supplies.

So they parse, merge and bind as in production.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from ssgovern.model.topics import split_group
from ssgovern.sdk.configuration.item_follower import ItemFollower, ItemSource
from ssgovern.sdk.configuration.supplied import SUPPLIED
from ssgovern.sdk.configuration.values import ConfigVersion

_APPLY_S = 10.0


def follower_class() -> type[ItemFollower]:
    """Return the class with which a new live value follows its items."""
    return SuppliedFollower if SUPPLIED.is_on else ItemFollower


class SuppliedFollower(ItemFollower):
    """Follows supplied items, and never uses its client."""

    is_supplied = True
    _loop: asyncio.AbstractEventLoop

    async def open(self, timeout_s: float, *, awaits_secrets: bool = False) -> None:
        """Read the present items."""
        self._loop = asyncio.get_running_loop()
        self.versions = self._selected()
        SUPPLIED.followers.add(self)

    def resume(self, source: ItemSource) -> None:
        """Move to the loop of a forked child."""
        self._loop = asyncio.get_running_loop()

    def close(self) -> None:
        """Stop following the items."""
        SUPPLIED.followers.discard(self)
        super().close()

    def update(self) -> list[str]:
        """Apply the present items in the live value's loop, and return why it rejects some."""
        loop, running = self._loop, None
        with suppress(RuntimeError):
            running = asyncio.get_running_loop()
        if loop is running:
            return self._apply()
        if loop.is_running():
            return asyncio.run_coroutine_threadsafe(self._deliver(), loop).result(_APPLY_S)
        # An asynchronous fixture's loop stands still during a plain test.
        return [] if loop.is_closed() else loop.run_until_complete(self._deliver())

    async def _deliver(self) -> list[str]:
        faults = self._apply()
        # Plain listeners run in the loop's next iteration.
        await asyncio.sleep(0)
        return faults

    def _apply(self) -> list[str]:
        before, self.versions = self.versions, self._selected()
        names = sorted({*before, *self.versions})
        changed = {
            name: version
            for name in names
            if (version := self.versions.get(name)) is not before.get(name)
        }
        if not changed:
            return []
        self._on_versions(changed)
        faults = []
        for name, version in changed.items():
            usage = self._usage_of(name) if self._usage_of and version else None
            if usage and version and usage.version != version.version:
                faults.append(f"{name}: {usage.rejection}")
        return faults

    def _selected(self) -> dict[str, ConfigVersion]:
        own_group = split_group(self.targets[0].group)[1]
        return {
            name: version
            for (group, name), version in (SUPPLIED.items or {}).items()
            if group == own_group and self._is_followed(name)
        }
