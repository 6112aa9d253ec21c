"""The long poll by which the Spring starter learns that its application must refresh.

Each environment carries a `Watch`, which the starter sends back. Invariant: an application is
listed with a version only once it has reported that it started or refreshed with that version.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Annotated

from pydantic import BaseModel, Field

from ssgovern.capabilities.configuration.cached_items import CachedItem, CachedItems
from ssgovern.capabilities.configuration.items_for import READ
from ssgovern.model import ServiceKey
from ssgovern.protocols.spring_config import limits
from ssgovern.protocols.spring_config.environment_reader import identity_of
from ssgovern.sdk.configuration.audience import AudienceIdentity
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.http import Request
from ssgovern.server.api.foreign.port_clients import PortReader, client_id
from ssgovern.server.api.http.cancellation import ListenerLeft
from ssgovern.server.api.topics.copies import ItemCopy
from ssgovern.wire.pb import applied_pb2

_BEHIND_MS_MAX = (1 << 32) - 1
_Printable = Annotated[str, Field(max_length=200, pattern=r"^\P{C}*$")]


class Watch(BaseModel):
    """The versions from which one environment was made."""

    namespace: str
    group: str
    applications: list[str]
    versions: Annotated[
        dict[str, Annotated[int, Field(ge=0, lt=1 << 63)]], Field(max_length=limits.ITEMS_MAX)
    ]
    sources: list[str]
    """The names of its sources. Spring's refresh would keep those that are no longer listed."""

    def by_key(self) -> Iterator[tuple[ServiceKey, int]]:
        """Yield each item with its version."""
        for name, number in self.versions.items():
            yield ServiceKey(self.namespace, self.group, name), number


class WatchRequest(BaseModel):
    """The state of one application, which has loaded an environment for each import and phase."""

    name: _Printable
    loaded: Annotated[list[Watch], Field(max_length=8)]
    applied: Annotated[list[Watch], Field(max_length=8)]
    """Differs from `loaded` after a refresh has failed."""
    rejection: _Printable = ""
    wait_ms: Annotated[int, Field(ge=0)] = limits.WATCH_MS


@dataclass(slots=True)
class _Watcher:
    name: str
    address: str
    rejection: str
    items: dict[ServiceKey, tuple[CachedItem, AudienceIdentity]]
    applied: dict[ServiceKey, int]
    until_s: float


class Watchers:
    """The applications that watch their items through one node."""

    def __init__(self, context: ProtocolContext, items: CachedItems) -> None:
        self._context = context
        self._items = items
        self._watchers: dict[bytes, _Watcher] = {}
        """In the order of their last requests."""

    async def wait(self, request: Request, caller: Caller, state: WatchRequest) -> bool:
        """Return whether an item differs from the loaded version, waiting for that to happen."""
        items = {
            key: (await self._items.open(caller, key), identity_of(caller, watch.applications))
            for watch in state.loaded
            for key, _ in watch.by_key()
        }
        for item, identity in items.values():
            await self._items.stored(item, identity)
        loaded = [pair for watch in state.loaded for pair in watch.by_key()]
        wait_ms = min(state.wait_ms, limits.WATCH_MS)
        id_ = self._list(caller, state, items, wait_ms)
        woken = asyncio.Event()

        def has_changed() -> bool:
            for item, _ in items.values():
                if item.topic.watch.error is not None:
                    raise item.topic.watch.error
            return any(_number(*items[key]) != number for key, number in loaded)

        def check() -> None:
            for key in items:
                self._context.access.check(caller.principal, READ, *key)

        for item, _ in items.values():
            item.topic.observers[woken.set] = None
        try:
            async with request.waiting(wait_ms, check):
                with suppress(TimeoutError):
                    async with asyncio.timeout(wait_ms / 1000.0):
                        while not has_changed():
                            await woken.wait()
                            woken.clear()
        except ListenerLeft:
            self._watchers.pop(id_, None)
            raise
        finally:
            for item, _ in items.values():
                item.topic.observers.pop(woken.set, None)
        return has_changed()

    def _list(
        self,
        caller: Caller,
        state: WatchRequest,
        items: dict[ServiceKey, tuple[CachedItem, AudienceIdentity]],
        wait_ms: int,
    ) -> bytes:
        """List an application as a follower of its items, and return its id."""
        watchers, now_s = self._watchers, asyncio.get_running_loop().time()
        id_ = client_id("", caller.address, state.name)
        watchers.pop(id_, None)
        while watchers and (
            len(watchers) >= limits.WATCHERS_MAX or next(iter(watchers.values())).until_s < now_s
        ):
            del watchers[next(iter(watchers))]
        applied = dict(pair for watch in state.applied for pair in watch.by_key())
        until_s = now_s + (wait_ms + limits.REFRESH_MS) / 1000.0
        watchers[id_] = _Watcher(
            state.name, caller.address, state.rejection, items, applied, until_s
        )
        return id_

    def readers(self) -> Iterator[PortReader]:
        """Yield the applications that follow any item."""
        now_s = asyncio.get_running_loop().time()
        for watcher in (live for live in self._watchers.values() if live.until_s >= now_s):
            topics = list(map(ItemCopy.topic, watcher.items))
            yield PortReader(watcher.name.partition(" (")[0], watcher.address, "", topics.copy)

    def followers(self, key: ServiceKey) -> Iterator[applied_pb2.ServiceSubscriber]:
        """Yield the applications that follow an item."""
        now_s = asyncio.get_running_loop().time()
        for id_, watcher in self._watchers.items():
            if key not in watcher.items or watcher.until_s < now_s:
                continue
            item, identity = watcher.items[key]
            row = applied_pb2.ServiceSubscriber(
                session_id=id_,
                client_name=watcher.name,
                address=watcher.address,
                says=True,
                version=watcher.applied.get(key, 0),
            )
            if row.version == _number(item, identity):
                position = item.topic.copy_of(key).position
                row.epoch, row.revision = position.epoch, position.revision
            else:
                behind_ms = self._context.item_cache.clock.now() - item.topic.changed_at
                row.behind_ms, row.rejection = (
                    min(max(1, behind_ms), _BEHIND_MS_MAX),
                    watcher.rejection,
                )
            yield row


def _number(item: CachedItem, identity: AudienceIdentity) -> int:
    version = item.version_for(identity)
    return 0 if version is None else version.version
