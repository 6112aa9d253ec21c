"""The caller's handle on subscribed lists: read them, wait for changes, choose an instance.

A subscription gets its data from a `Watch`, and knows nothing about connections.

Invariants: `instances` is always the last good list, even before a node responds, during an outage
and after `close`. Iterating yields the changes that lead from the initial list to the current one.
The queue of these changes is bounded: they are merged if the caller is slow.
"""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime
from types import TracebackType
from typing import Self

from ssgovern.errors import ClosedError, NotFoundError, UnavailableError
from ssgovern.model import Instance, LogPosition, Pattern, ServiceKey
from ssgovern.runtime import Runtime
from ssgovern.sdk.client import arguments
from ssgovern.sdk.client.subscriptions.balancer import Balancer, Strategy
from ssgovern.sdk.client.subscriptions.changes import ChangeQueue
from ssgovern.sdk.client.subscriptions.watch import Watch
from ssgovern.sdk.client.subscriptions.watches import Watches
from ssgovern.sdk.client.values import Change

CACHE_GRACE_S = 1.0
"""How long a subscription waits for a node before it starts from the list kept on disk."""


class _Following[T: (ServiceKey, Pattern)]:
    """Base class of service and prefix subscriptions."""

    def __init__(self, watches: Watches, target: T, runtime: Runtime, timeout_s: float) -> None:
        self._watches = watches
        self._target: T = target
        self._runtime = runtime
        # Keep the loop for its clock: `choose` must still work after the loop has stopped.
        self._loop = asyncio.get_running_loop()
        self._timeout_s = timeout_s
        self._watch: Watch | None = None
        self._queue = ChangeQueue()
        self._wakeup = asyncio.Event()
        self._closed = False
        self._stale_since_ms: int | None = None

    def __repr__(self) -> str:
        state = "current" if self.is_current else "stale"
        return f"<{type(self).__name__} {self._target} {state} changes={len(self._queue)}>"

    @property
    def is_current(self) -> bool:
        """Whether the subscription is receiving updates, so that its list is not stale."""
        return not self._closed and self._watch is not None and self._watch.is_current

    @property
    def stale_since(self) -> datetime | None:
        """The time since which the list may be out of date, or None while it is current.

        For a list that was loaded from the disk cache, this is the time at which it was cached.
        """
        if self.is_current:
            return None
        ms = self._stale_since_ms
        if ms is None:
            ms = self._watch.stale_since_ms if self._watch is not None else None
        return datetime.fromtimestamp((ms or 0) / 1000.0, UTC)

    def begin(self) -> None:
        """Subscribe without waiting for the list, which then arrives as a change."""
        if self._closed or self._watch is not None:
            raise ClosedError("a subscription can be opened only once; subscribe again")
        self._watch = self._watches.open(self._target, self)

    async def open(self) -> None:
        """Subscribe and wait for the first list. `async with` calls this.

        The list includes this client's earlier writes. If a list is cached on disk, the wait for a
        node is short. Raises UnavailableError if there is no list to start from, or the node's
        error.
        """
        self.begin()
        watch = self._watch
        assert watch is not None, "`begin` opens the watch"
        try:
            timeout_s = self._timeout_s
            if watch.is_loaded and not self._watches.is_outdated(watch):
                timeout_s = min(CACHE_GRACE_S, timeout_s)
            try:
                async with asyncio.timeout(timeout_s):
                    await watch.settled.wait()
            except TimeoutError:
                if not watch.is_loaded:
                    why = self._watches.obstacle
                    raise UnavailableError(
                        f"{self._target}: no node sent its list within {timeout_s:g} s and none "
                        f"is kept on disk{why and f' ({why})'}"
                    ) from None
            if watch.error is not None:
                raise watch.error
        except BaseException:
            self.close()
            raise
        self._queue.clear()

    def close(self) -> None:
        """Stop following. The last list stays readable; iteration ends."""
        if self._closed:
            return
        self._closed = True
        watch = self._watch
        if watch is not None:
            self._stale_since_ms = (
                self._runtime.wall_ms() if watch.is_current else watch.stale_since_ms
            )
            self._watches.release(watch, self)
        self._wakeup.set()

    async def next_change(self) -> Change | None:
        """Wait for the next change. Return None if the subscription or the client was closed.

        Raises the node's error if it ended the subscription.
        """
        assert self._watch is not None, "enter the subscription before reading its changes"
        while True:
            change = self._queue.pop()
            if change is not None:
                return change
            error = self._watch.error
            if self._closed or isinstance(error, ClosedError):
                return None
            if error is not None:
                raise error
            self._wakeup.clear()
            await self._wakeup.wait()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Change:
        change = await self.next_change()
        if change is None:
            raise StopAsyncIteration
        return change

    async def __aenter__(self) -> Self:
        await self.open()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    # --- Reader ----------------------------------------------------------------------------

    def on_change(self, change: Change) -> None:
        """Queue a change from the watch."""
        self._queue.put(change)
        self._wakeup.set()

    def on_ended(self) -> None:
        """Wake the reader: the watch failed or the client was closed."""
        self._wakeup.set()


class Subscription(_Following[ServiceKey]):
    """The instances of one service, kept up to date."""

    __module__ = "ssgovern"

    def __init__(
        self,
        watches: Watches,
        target: ServiceKey,
        runtime: Runtime,
        *,
        timeout_s: float,
        zone: str,
        strategy: Strategy,
    ) -> None:
        super().__init__(watches, target, runtime, timeout_s)
        self._balancer = Balancer(runtime.rng, strategy, zone=zone)

    @property
    def key(self) -> ServiceKey:
        """The full name of the service."""
        return self._target

    @property
    def service(self) -> str:
        """Name of the service."""
        return self._target.service

    @property
    def instances(self) -> tuple[Instance, ...]:
        """The last valid list of instances, sorted by id.

        The same tuple object is returned until the list changes.
        """
        return () if self._watch is None else self._watch.views[self._target].documents

    @property
    def position(self) -> LogPosition:
        """The epoch and revision of the list."""
        return (
            LogPosition(0, 0) if self._watch is None else self._watch.views[self._target].position
        )

    @property
    def revision(self) -> int:
        """The revision of the list."""
        return self.position.revision

    def choose(self, strategy: Strategy | str | None = None) -> Instance:
        """Return the instance for the next call; `strategy` overrides the subscription's default.

        If no instance is available, fall back to one that is only unhealthy. Raises NotFoundError
        if there is none of those either.
        """
        if strategy is not None:
            strategy = arguments.choice("strategy", Strategy, strategy)
        now_s = self._loop.time()
        picked = self._balancer.choose(self.instances, now_s, strategy)
        if picked is None:
            raise NotFoundError(
                f"{self._target}: none of {len(self.instances)} instances takes traffic",
                service=self._target.service,
            )
        return picked

    def report_failure(self, instance: Instance) -> None:
        """Report a failed call: `choose` skips the instance for a while."""
        self._balancer.report_failure(instance.id, self._loop.time())

    def report_success(self, instance: Instance) -> None:
        """Report a successful call, which clears the instance's failures."""
        self._balancer.report_success(instance.id)


class PrefixSubscription(_Following[Pattern]):
    """The instances of all services whose names start with a prefix, kept up to date."""

    __module__ = "ssgovern"

    def __init__(
        self, watches: Watches, target: Pattern, runtime: Runtime, *, timeout_s: float
    ) -> None:
        super().__init__(watches, target, runtime, timeout_s)

    @property
    def pattern(self) -> Pattern:
        """The subscribed pattern."""
        return self._target

    @property
    def services(self) -> tuple[str, ...]:
        """Names of the services that have instances, sorted."""
        views = {} if self._watch is None else self._watch.views
        return tuple(sorted(key.service for key, view in views.items() if view.documents))

    def instances(self, service: str) -> tuple[Instance, ...]:
        """Return the last good list of a service; empty if none is known."""
        key = ServiceKey(self._target.namespace, self._target.group, service)
        view = None if self._watch is None else self._watch.views.get(key)
        return () if view is None else view.documents
