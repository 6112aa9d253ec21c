"""Counts the available instances of services, for the alarm metric `instances`.

The registry's listing counts a process with Spring Cloud and Dubbo twice, so the instances are
read. Invariant: a service is read again only after it has changed.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection
from dataclasses import replace

from ssgovern.capabilities.rules.java.dubbo import PROVIDERS
from ssgovern.model.instance import Instance, count_processes
from ssgovern.model.names import RECORD_GROUPS
from ssgovern.model.restores import is_unclaimed
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.client.values import ServiceSummary


class InstanceCounts:
    """The counts of one namespace."""

    def __init__(self) -> None:
        self._known: dict[frozenset[ServiceSummary], int] = {}

    async def read(self, registry: Registry, wanted: Collection[str]) -> Counter[str]:
        """Return the count of each wanted name, over all groups. No names mean all of them."""
        by_name: defaultdict[str, frozenset[ServiceSummary]] = defaultdict(frozenset)
        for service in await registry.services():
            if (service.service in wanted or not wanted) and service.group not in RECORD_GROUPS:
                by_name[service.service] |= {service}
        known = self._known = {
            key: self._known[key] for key in by_name.values() if key in self._known
        }
        for name, groups in by_name.items():
            if groups not in known:
                known[groups] = await _count(registry, name, groups)
        return Counter({name: known[groups] for name, groups in by_name.items()})


async def _count(registry: Registry, name: str, groups: Collection[ServiceSummary]) -> int:
    listed = sum(service.available for service in groups)
    is_interface = name.startswith(PROVIDERS)
    if listed == sum(service.instances for service in groups) and (listed < 2 or is_interface):
        return listed
    read = [
        await registry.get(name, group=group)
        for group in sorted(service.group for service in groups)
    ]
    counted = [instance for instances in read for instance in instances if _is_counted(instance)]
    return len(counted) if is_interface else count_processes(counted)


def _is_counted(instance: Instance) -> bool:
    """After a restore, as after a restart, an instance counts while its owner may yet return."""
    return (replace(instance, healthy=True) if is_unclaimed(instance) else instance).available
