"""This node's copy of Consul's key-value store, and the queries that wait for a key to change.

Each key is stored as a configuration item. The copy may lag behind those items. It is used only to
wake queries, to find held locks, to serve `stale` reads, and as a cache of values. It starts when
first needed and stays until the port closes.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from contextlib import suppress
from typing import cast

from ssgovern import limits
from ssgovern.api.foreign.catalogue import ChangeClock
from ssgovern.api.gateway import Gateway
from ssgovern.capabilities.consul import limits as consul_limits
from ssgovern.capabilities.consul import names
from ssgovern.capabilities.consul.locks import SESSION
from ssgovern.client.following.documents import ReceivedDocument
from ssgovern.client.following.view import ServiceView
from ssgovern.client.following.watch import Watch
from ssgovern.client.following.watches import Watches
from ssgovern.client.values import Change
from ssgovern.errors import UnavailableError
from ssgovern.model import Pattern
from ssgovern.wire.pb import configuration_pb2 as pb


class KeyCopy:
    """This node's copy of the current version of each key.

    Long values are missing from it, because the subscription that fills it does not deliver them.
    """

    def __init__(self, gateway: Gateway, clock: ChangeClock, topics: Pattern) -> None:
        self._gateway = gateway
        self._clock = clock
        self._topics = topics
        self._watch: Watch | None = None
        self.versions: dict[str, pb.ConfigVersion] = {}
        self.held: dict[str, str] = {}
        """For each locked key, the session that holds the lock."""
        self._changed_at: OrderedDict[str, int] = OrderedDict()
        """For each key, the `ChangeClock` number of its last change. The oldest change comes first.
        """
        self._forgotten_at = 0
        """Changes up to this clock number may be missing from `_changed_at`."""
        self._waiters: dict[tuple[str, bool], dict[asyncio.Future[None], None]] = {}
        """The waiting queries, by (key, whether the key is a prefix)."""

    @property
    def is_current(self) -> bool:
        """Whether the copy receives changes at present."""
        return self._watch is not None and self._watch.is_current

    async def load(self) -> None:
        """Start following, and wait for the first complete copy. Raises UnavailableError."""
        if self._watch is None or self._watch.error is not None:
            self._open(await self._gateway.watches(ServiceView))
        watch = self._watch
        assert watch is not None, "it was just opened"
        if not watch.is_loaded:
            with suppress(TimeoutError):
                async with asyncio.timeout(limits.FOREIGN_LOAD_MS / 1000.0):
                    await watch.settled.wait()
        if not watch.is_loaded:
            raise watch.error or UnavailableError("not all keys are reachable: try again")

    def _open(self, watches: Watches) -> None:
        if self._watch is not None and self._watch.error is None:
            return
        self._watch = watches.open(self._topics, self)
        self.versions, self.held = {}, {}
        for view in self._watch.views.values():
            self._update(view)
        self._forgotten_at = self._clock.tick()

    def has_changed(self, key: str, since: int, *, is_prefix: bool) -> bool:
        """Whether `key` may have changed after the `ChangeClock` number `since`.

        With `is_prefix`, consider every key that starts with `key`.
        """
        if since < self._forgotten_at:
            return True
        if not is_prefix:
            return self._changed_at.get(key, 0) > since
        for name, changed_at in reversed(self._changed_at.items()):
            if changed_at <= since or name.startswith(key):
                return changed_at > since
        return False

    async def changed(self, key: str, since: int, *, is_prefix: bool) -> None:
        """Wait until `has_changed` holds, or the subscription ends. The caller sets the timeout."""
        if self.has_changed(key, since, is_prefix=is_prefix):
            return
        waiter = asyncio.get_running_loop().create_future()
        waiters = self._waiters.setdefault((key, is_prefix), {})
        waiters[waiter] = None
        try:
            await waiter
        finally:
            del waiters[waiter]
            if not waiters:
                del self._waiters[key, is_prefix]

    def on_change(self, change: Change) -> None:
        """Record a change and wake the queries that cover it."""
        assert self._watch is not None, "changes arrive only after the watch has opened"
        key = self._update(self._watch.views[change.key])
        self._changed_at[key] = self._clock.tick()
        self._changed_at.move_to_end(key)
        if len(self._changed_at) > consul_limits.CONSUL_KEY_CHANGES_KEPT:
            _, self._forgotten_at = self._changed_at.popitem(last=False)
        if self._waiters:
            self._wake((key, False))
            for length in range(len(key) + 1):
                self._wake((key[:length], True))

    def on_ended(self) -> None:
        """Handle the end of the subscription: wake all waiting queries, which then reopen it."""
        for name in self._waiters:
            self._wake(name)

    def _wake(self, name: tuple[str, bool]) -> None:
        waiters = list(self._waiters.get(name, ()))
        if len(waiters) > consul_limits.CONSUL_WOKEN_AT_ONCE_MAX:
            # Many queries wait for the same change, so give one of them a head start. By the time
            # the others wake, they can usually reuse its response (see `EqualQueries`) and need not
            # read at all.
            delay_s = consul_limits.CONSUL_HEAD_START_MS / 1000.0
            asyncio.get_running_loop().call_later(delay_s, _resume, waiters[1:])
            del waiters[1:]
        _resume(waiters)

    def _update(self, view: ServiceView) -> str:
        key = names.unescaped(view.key.service)
        self.versions.pop(key, None)
        self.held.pop(key, None)
        for document in cast("tuple[ReceivedDocument, ...]", view.instances):
            # Use only the document with the empty id, which is the present version. The other
            # documents are a trial version or the marker of a release.
            if not document.id:
                version = self.versions[key] = pb.ConfigVersion.FromString(document.encoded)
                if SESSION in version.labels:
                    self.held[key] = version.labels[SESSION]
        return key


def _resume(waiters: list[asyncio.Future[None]]) -> None:
    for waiter in waiters:
        if not waiter.done():
            waiter.set_result(None)
