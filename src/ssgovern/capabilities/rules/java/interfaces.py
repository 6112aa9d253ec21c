"""Finds the Dubbo interfaces that get no rules, because their application is not known.

A node learns an interface's application from its mapping item or its providers. Neither exists if
Dubbo registers only the application and keeps its metadata elsewhere, such as in Redis. A rule's
own claim cannot replace them, because a team could then steer another team's interface.
"""

from __future__ import annotations

from ssgovern.capabilities.rules.java import dubbo
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    NotFoundError,
    PermissionDeniedError,
)
from ssgovern.sdk.client.registry import Registry


async def is_unmapped(registry: Registry, interface: str) -> bool:
    """Whether an interface is known to have neither a mapping nor providers."""
    item, providers = dubbo.sources_of(f"{interface}:")
    try:
        if not await registry.services(providers):
            await registry.configuration.get(item, group=dubbo.MAPPING_GROUP)
    except NotFoundError, InvalidArgumentError, LimitExceededError:
        return True
    except PermissionDeniedError:
        return False
    return False


async def lacks_interfaces(registry: Registry, application: str) -> bool:
    """Whether no visible mapping names an application, and no interface has visible providers."""
    try:
        mappings = await registry.configuration.items(search=application, group=dubbo.MAPPING_GROUP)
        return not (mappings or await registry.services(dubbo.PROVIDERS))
    except PermissionDeniedError:
        return False
