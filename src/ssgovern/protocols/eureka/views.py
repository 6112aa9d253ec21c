"""Keeps `Applications` up to date for each namespace that Eureka clients use on this node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from typing import Literal

from ssgovern import limits
from ssgovern.model import DEFAULT_GROUP, Reach, ServiceKey
from ssgovern.protocols.eureka.applications import (
    Applications,
    Format,
    ListedInstance,
)
from ssgovern.protocols.eureka.pollers import Pollers
from ssgovern.server.api.foreign.http import Response
from ssgovern.server.api.foreign.port_topics import CachedServices, ServiceCache
from ssgovern.wire.pb import model_pb2

_RESPONSE_BYTES_MAX = 64 << 20
"""When a namespace's cached responses exceed this size, they are dropped."""
_READABLE_PAIRS_MAX = 500_000
"""When a namespace remembers this many pairs of a service and a set of rights, it forgets them."""

Listing = Literal["full", "delta", "complete delta"]
ResponseKey = tuple[Reach | None, Listing, Format, bool]
"""The caller's rights, the kind of list, the format, and whether it accepts gzip."""


class NamespaceView:
    """The applications of one namespace, and the responses cached since the last change."""

    def __init__(self, followed: CachedServices, wall_ms: Callable[[], int]) -> None:
        self.followed = followed
        self.applications = Applications()
        self.used_ms = wall_ms()
        self._wall_ms = wall_ms
        self.responses: dict[ResponseKey, tuple[int, Response]] = {}
        """The cached responses, each with the version of the data from which it was built."""
        self._readable: dict[Reach, dict[str, bool]] = {}
        """For each set of rights, whether it covers a service."""
        for service in followed.copies():
            for instance in service.messages():
                self.applications.put(service.key.service, instance, None)
        self.pollers = Pollers()
        followed.listeners[self._on_change] = None

    def remember(self, key: ResponseKey, version: int, response: Response) -> None:
        """Cache a response until the next change."""
        if sum(len(cached.body) for _, cached in self.responses.values()) > _RESPONSE_BYTES_MAX:
            self.responses.clear()
        self.responses[key] = version, response

    def within(
        self, reach: Reach | None, instances: Iterable[ListedInstance]
    ) -> list[ListedInstance]:
        """Return the instances that a caller may read. None stands for the right to all."""
        listed = list(instances)
        if reach is None:
            return listed
        if sum(map(len, self._readable.values())) > _READABLE_PAIRS_MAX:
            self._readable.clear()
        readable, namespace = self._readable.setdefault(reach, {}), self.followed.target.namespace
        for service in {instance.service for instance in listed}.difference(readable):
            readable[service] = reach.matches(ServiceKey(namespace, DEFAULT_GROUP, service))
        return [instance for instance in listed if readable[instance.service]]

    def close(self) -> None:
        """Stop following the namespace."""
        del self.followed.listeners[self._on_change]

    def _on_change(
        self, key: ServiceKey, upserted: list[model_pb2.Instance], removed: list[model_pb2.Instance]
    ) -> None:
        now_ms = self._wall_ms()
        self.responses.clear()
        for instance in removed:
            self.applications.remove(key.service, instance.id, now_ms)
        for instance in upserted:
            self.applications.put(key.service, instance, now_ms)


class Views:
    """The views of all namespaces in use."""

    def __init__(self, cache: ServiceCache, wall_ms: Callable[[], int]) -> None:
        self._cache = cache
        self._wall_ms = wall_ms
        self._views: dict[str, NamespaceView] = {}

    async def current(self, namespace: str) -> NamespaceView:
        """Return a view that includes all writes through this node. Raises UnavailableError."""
        followed = await self._cache.group(namespace, DEFAULT_GROUP)
        # Eureka's clients fetch all applications, so each of them may call any.
        self._cache.note_reader(followed)
        view = self._views.get(namespace)
        if view is None or view.followed is not followed:
            view = self._views[namespace] = NamespaceView(followed, self._wall_ms)
        view.used_ms = self._wall_ms()
        return view

    async def quick(self, namespace: str) -> NamespaceView:
        """Return a namespace's view, without waiting until it shows this node's recent writes."""
        view = self._views.get(namespace)
        if view is None or view.followed.watch.error is not None:
            return await self.current(namespace)
        view.used_ms = self._wall_ms()
        return view

    def awaits_write(self, key: ServiceKey) -> bool:
        """Whether the view that `quick` returns may lack a recent write to this service."""
        return self._cache.peek(key) is None

    async def run(self) -> None:
        """Drop the views that no client uses, until cancelled."""
        while True:
            await asyncio.sleep(limits.FOREIGN_UNUSED_MS / 4000.0)
            for namespace, view in list(self._views.items()):
                if view.used_ms < self._wall_ms() - limits.FOREIGN_UNUSED_MS:
                    self._views.pop(namespace).close()
