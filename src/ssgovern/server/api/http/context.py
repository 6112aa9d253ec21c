"""State shared by the operations of the open API: the node, caches and waiting requests.

There is one context per HTTP port.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from typing import Protocol

from ssgovern import limits
from ssgovern.model import ServiceKey
from ssgovern.sdk.client.subscriptions.watch import Target
from ssgovern.server.api.http.backend import Backend
from ssgovern.server.api.http.watches import WaitingRequests
from ssgovern.server.api.remote_changes import RemoteChanges
from ssgovern.server.service.access import Access
from ssgovern.transport.worker_queue import WorkerQueue


class HttpPort(Protocol):
    """The shared state of the HTTP API's or the console's handlers."""

    @property
    def backend(self) -> Backend:
        """The node."""

    @property
    def access(self) -> Access | None:
        """None if the port has no access control."""

    @property
    def worker_queue(self) -> WorkerQueue:
        """Runs long computations."""


class ApiContext:
    """The shared state passed to every handler."""

    def __init__(self, backend: Backend, access: Access | None) -> None:
        self.backend = backend
        self.access = access
        self.pages = PageCache()
        self.watches = WaitingRequests()
        self.prefix_watches = WaitingRequests(limits.HTTP_PREFIX_WATCHES_MAX)
        self.event_streams = WaitingRequests(limits.HTTP_EVENT_STREAMS_MAX)
        self.lingering = IdleSubscriptions()
        self.worker_queue = WorkerQueue(backend.runtime)

    def stop(self) -> None:
        """End all streams and long polls."""
        self.watches.stop()
        self.prefix_watches.stop()
        self.event_streams.stop()


class IdleSubscriptions:
    """Keeps the cluster client's recent subscriptions open for a while, one per target.

    The cluster client keeps its copy of a target while a subscription to that target is open. The
    next long poll can then reuse the copy instead of fetching everything again.
    """

    def __init__(self) -> None:
        self._kept: dict[Target, tuple[RemoteChanges, asyncio.TimerHandle]] = {}

    def keep(self, target: Target, following: RemoteChanges) -> None:
        """Schedule `following` to be closed later, and close any older one for the same target."""
        self._drop(target)
        loop = asyncio.get_running_loop()
        timer = loop.call_later(limits.HTTP_FOLLOWED_MS / 1000.0, self._drop, target)
        self._kept[target] = following, timer

    def _drop(self, target: Target) -> None:
        kept = self._kept.pop(target, None)
        if kept is not None:
            following, timer = kept
            timer.cancel()
            following.close()


class PageCache:
    """A cache of each service's encoded first page, valid while the service's ETag is unchanged.

    Bounded in bytes, with LRU eviction.
    """

    def __init__(self, bytes_max: int = limits.HTTP_PAGE_CACHE_BYTES) -> None:
        self._bytes_max = bytes_max
        self._kept: OrderedDict[ServiceKey, tuple[str, bytes]] = OrderedDict()
        self.bytes = 0

    def get(self, key: ServiceKey, tag: str) -> bytes | None:
        """Return the cached page of a service if its tag matches."""
        kept = self._kept.get(key)
        if kept is None or kept[0] != tag:
            return None
        self._kept.move_to_end(key)
        return kept[1]

    def put(self, key: ServiceKey, tag: str, page: bytes) -> None:
        """Cache a page, replacing the service's previous one."""
        before = self._kept.pop(key, None)
        if before is not None:
            self.bytes -= len(before[1])
        self._kept[key] = (tag, page)
        self.bytes += len(page)
        while self.bytes > self._bytes_max:
            _, (_, oldest) = self._kept.popitem(last=False)
            self.bytes -= len(oldest)
