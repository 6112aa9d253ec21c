"""Follows the groups in which Nacos clients look up Dubbo's interfaces.

Invariant: a group that cannot be followed fails no request, and delays requests only at first.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from ssgovern.errors import SsGovernError
from ssgovern.model import Pattern
from ssgovern.server.api.foreign.dubbo_interfaces import PROVIDERS_PREFIX, DubboInterfaces
from ssgovern.server.api.foreign.port_topics import ServiceCache
from ssgovern.server.api.topics.copies import TopicCopy
from ssgovern.wire.pb import model_pb2

_LOAD_S = 1.0


class DubboGroups:
    """Shows the instances of interfaces with the overrides of their applications' instances."""

    def __init__(self, cache: ServiceCache) -> None:
        self._cache = cache
        self._groups: dict[Pattern, tuple[DubboInterfaces, float]] = {}
        """Each group, with the time until which requests wait for it to load."""

    async def follow(self, copy: TopicCopy[model_pb2.Instance]) -> None:
        """Follow a service's group, if the service is an interface with providers."""
        if copy.is_empty or not copy.key.service.startswith(PROVIDERS_PREFIX):
            return
        group = Pattern(copy.key.namespace, copy.key.group, "")
        if group not in self._groups:
            self._groups = {
                name: entry
                for name, entry in self._groups.items()
                if not (entry[0].topic.watch.is_loaded and entry[0].close_if_idle())
            }
        # The cache logs that it is full.
        with suppress(SsGovernError, TimeoutError):
            topic = await self._cache.open(group)
            if group not in self._groups or self._groups[group][0].topic is not topic:
                interfaces = DubboInterfaces(topic, lambda key, _: self._cache.render_again(key))
                self._groups[group] = interfaces, asyncio.get_running_loop().time() + _LOAD_S
            if not topic.watch.is_loaded:
                async with asyncio.timeout_at(self._groups[group][1]):
                    await topic.load()

    def shown(self, copy: TopicCopy[model_pb2.Instance]) -> list[model_pb2.Instance]:
        """Return a service's instances as its callers must see them. Await `follow` first."""
        found = self._groups.get(Pattern(copy.key.namespace, copy.key.group, ""))
        if found is None:
            return copy.messages()
        interfaces = found[0]
        for application in interfaces.applications_of(copy.key):
            self._cache.note_reader(interfaces.topic, application)
        return [interfaces.shown(copy.key, instance) for instance in copy.messages()]
