"""Keeps a bridge from withdrawing instances whose owners have not yet found a restored cluster."""

from __future__ import annotations

import asyncio

from ssgovern import limits
from ssgovern.bridges.migrate.copies import SideInstance
from ssgovern.model.restores import KeptInstances, is_unclaimed

_ByService = dict[str, dict[str, SideInstance]]


class RestoreMemory:
    """Remembers one reader's last list of a cluster."""

    def __init__(self) -> None:
        self._last: list[SideInstance] = []
        self._before: _ByService = {}
        self._kept: dict[str, KeptInstances] = {}
        self._until_s: float | None = None
        """When the present restore's instances stop being kept; None if there is no restore."""

    def merge(self, listed: list[SideInstance]) -> list[SideInstance]:
        """Return a list that was just read, with the originals that a restore has lost."""
        now_s = asyncio.get_running_loop().time()
        last, self._last = self._last, listed
        has_unclaimed = any(is_unclaimed(instance.instance) for instance in listed)
        if has_unclaimed and self._until_s is None:
            self._until_s = now_s + limits.RESTORE_GRACE_MS / 1000.0
            # A bridge must see that its own copies are lost, in order to write them again.
            self._before = _by_service([instance for instance in last if not instance.origin])
            self._kept = {
                service: KeptInstances(instance.instance for instance in some.values())
                for service, some in self._before.items()
            }
        if self._until_s is None or now_s >= self._until_s:
            self._before, self._kept = {}, {}
            self._until_s = self._until_s if has_unclaimed else None
            return listed
        merged = _by_service(listed)
        for service, kept in self._kept.items():
            some = merged.setdefault(service, {})
            for instance in kept.merge([side_instance.instance for side_instance in some.values()]):
                if instance.id not in some or some[instance.id].instance is not instance:
                    some[instance.id] = self._before[service][instance.id]
        return [instance for some in merged.values() for instance in some.values()]


def _by_service(listed: list[SideInstance]) -> _ByService:
    services: _ByService = {}
    for instance in listed:
        services.setdefault(instance.service, {})[instance.instance.id] = instance
    return services
