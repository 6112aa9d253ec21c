"""Decides whether a name that registers in several groups is one service or several.

Sentinel and Dubbo ask for rules by name alone, so the rules of one group would reach a namesake in
another. But a process with Spring Cloud and Dubbo registers twice, and often in two groups.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from ssgovern.model import Instance, ServiceKey
from ssgovern.model.instance import is_of_dubbo
from ssgovern.sdk.client.registry import Registry


class GroupPresence(NamedTuple):
    """The instances of one name in one group."""

    hosts: frozenset[str] = frozenset()
    """Empty if the instances have not been read yet, or have just left."""
    is_dubbo_only: bool = False

    @classmethod
    def of(cls, instances: Iterable[Instance]) -> GroupPresence:
        """Summarize some instances."""
        listed = list(instances)
        hosts = frozenset(instance.host for instance in listed)
        return cls(hosts, all(is_of_dubbo(instance.metadata) for instance in listed))


def is_one_service(by_group: Mapping[str, GroupPresence]) -> bool:
    """Whether all groups but one have only Dubbo's registrations of that one's processes.

    A shared host shows that, and so does a group that is named after Dubbo.
    """
    known = {group: presence for group, presence in by_group.items() if presence.hosts}
    own = [presence for presence in known.values() if not presence.is_dubbo_only]
    if len(own) != 1:
        return len(known) <= 1
    return all(
        "dubbo" in group.lower() or not presence.hosts.isdisjoint(own[0].hosts)
        for group, presence in known.items()
    )


async def has_namesake(registry: Registry, keys: Sequence[ServiceKey]) -> bool:
    """Whether the services of one name in several groups are different services."""
    return len(keys) > 1 and not is_one_service(
        {
            key.group: GroupPresence.of(await registry.get(key.service, group=key.group))
            for key in keys
        }
    )


async def other_registrations(
    registry: Registry, key: ServiceKey, own: Sequence[Instance], listed: Iterable[ServiceKey]
) -> dict[ServiceKey, Sequence[Instance]]:
    """Return the instances of a service's name in other groups, unless it has a namesake."""
    others: dict[ServiceKey, Sequence[Instance]] = {
        other: await registry.get(other.service, group=other.group)
        for other in listed
        if other.service == key.service and other != key
    }
    groups = {
        service_key.group: GroupPresence.of(found)
        for service_key, found in {**others, key: own}.items()
    }
    return others if is_one_service(groups) else {}
