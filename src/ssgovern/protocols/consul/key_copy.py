"""This node's copy of Consul's key-value store, and the queries that wait for a key to change.

Each key is stored as a configuration item. The copy may lag behind those items. It is used only to
wake queries, to find held locks, to serve `stale` reads, and as a cache of values. It starts when
first needed and stays until the port closes.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict

from ssgovern.capabilities.election.labels import SESSION
from ssgovern.model import Pattern, ServiceKey
from ssgovern.protocols.consul import limits as consul_limits
from ssgovern.protocols.consul import names
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.port_topics import CachedTopic
from ssgovern.wire.pb import configuration_pb2 as pb


class KeyCopy:
    """This node's copy of the current version of each key.

    Long values are missing from it, because the subscription that fills it does not deliver them.
    """

    def __init__(self, context: ProtocolContext, namespace: str, group: str) -> None:
        self._cache = context.item_cache
        self._clock = context.service_cache.clock
        self._group = Pattern(namespace, group, "")
        self._topic: CachedTopic[pb.ConfigVersion] | None = None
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
        return self._topic is not None and self._topic.watch.is_current

    async def load(self) -> None:
        """Start following, and wait for the first complete copy. Raises UnavailableError."""
        topic = await self._cache.open(self._group)
        if topic is not self._topic:
            self._cache.note_reader(topic)
            self._topic, self.versions, self.held = topic, {}, {}
            for copy in topic.copies():
                self._update(copy.key, copy.messages(), [])
            self._forgotten_at = self._clock.tick()
            topic.listeners[self._on_change] = topic.observers[self._maybe_wake_all] = None
        await topic.load()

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

    def _on_change(
        self, item: ServiceKey, upserted: list[pb.ConfigVersion], removed: list[pb.ConfigVersion]
    ) -> None:
        key = self._update(item, upserted, removed)
        self._changed_at[key] = self._clock.tick()
        self._changed_at.move_to_end(key)
        if len(self._changed_at) > consul_limits.CONSUL_KEY_CHANGES_KEPT:
            _, self._forgotten_at = self._changed_at.popitem(last=False)
        if self._waiters:
            self._wake((key, False))
            for length in range(len(key) + 1):
                self._wake((key[:length], True))

    def _maybe_wake_all(self) -> None:
        """Wake all waiting queries if the subscription has failed. They then reopen it."""
        if self._topic is not None and self._topic.watch.error is not None:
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

    def _update(
        self, item: ServiceKey, upserted: list[pb.ConfigVersion], removed: list[pb.ConfigVersion]
    ) -> str:
        # Use only the document with the empty id, which is the present version. The other
        # documents are a trial version or the marker of a release.
        key = names.unescaped(item.service)
        if any(not config_version.id for config_version in (*upserted, *removed)):
            self.versions.pop(key, None)
            self.held.pop(key, None)
        for version in upserted:
            if not version.id:
                self.versions[key] = version
                if SESSION in version.labels:
                    self.held[key] = version.labels[SESSION]
        return key


def _resume(waiters: list[asyncio.Future[None]]) -> None:
    for waiter in waiters:
        if not waiter.done():
            waiter.set_result(None)
