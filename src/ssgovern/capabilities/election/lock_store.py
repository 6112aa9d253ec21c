"""Reads and writes items that sessions can lock, for Consul's keys and for elections (ADR 38).

Invariants: reads come from the primaries and never show the lock of a session that is known to have
ended; a write succeeds only if the item is still at the version that was read for it; a write whose
outcome is unknown raises, and is never reported as refused.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import NamedTuple
from weakref import WeakValueDictionary

from ssgovern.capabilities.configuration.items_for import APPROVE, ItemsFor
from ssgovern.capabilities.election import limits, locks
from ssgovern.capabilities.election.locks import KeyChange, KeyState, KeyWrite
from ssgovern.errors import (
    NotFoundError,
    OverloadedError,
    PermissionDeniedError,
    RevisionConflictError,
)
from ssgovern.model import ServiceKey
from ssgovern.sdk.configuration.content import type_of
from ssgovern.wire.pb import configuration_pb2 as pb


class StoredKey(NamedTuple):
    """A key, with the parts of its item that a write must preserve."""

    key: str
    state: KeyState
    is_secret: bool = False
    newest: int = 0
    """The item's version when it was read. A write succeeds only if that is still the newest."""
    type: str = ""
    description: str = ""
    author: str = ""


class LockStore:
    """Keys with their locks. Methods raise `SsGovernError`s.

    `has_lost_holder` decides whether a locked key may be taken from its session. It may return True
    only on the word of the primary of that session's shard.
    """

    def __init__(
        self,
        as_node: ItemsFor,
        wall_ms: Callable[[], int],
        item_of: Callable[[str], ServiceKey],
        has_lost_holder: Callable[[StoredKey], Awaitable[bool]],
    ) -> None:
        self._as_node = as_node
        self._wall_ms = wall_ms
        self._item_of = item_of
        self._has_lost_holder = has_lost_holder
        self._queues: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def queue(self, key: str) -> asyncio.Lock:
        """Return the lock with which this node makes only one write to a key at a time.

        Concurrent writes to one key would keep failing each other's version check.
        """
        return self._queues.setdefault(key, asyncio.Lock())

    async def read(self, key: str) -> StoredKey:
        """Read a key. If it is locked by a session that has ended, release the lock first."""
        for _ in range(limits.LOCK_ATTEMPTS_MAX):
            found = await self.fetch(key)
            if not (found.state.session and await self._has_lost_holder(found)):
                return found
            change = locks.decide_session_end(found.state, self._wall_ms())
            await self.publish(self._as_node, found, change)
        raise too_busy(key)

    async def fetch(self, key: str, number: int = 0) -> StoredKey:
        """Read a key as it is stored, by default in its present version."""
        try:
            response = await self._as_node.read(self._item_of(key), number, reveal=True)
        except NotFoundError as error:
            deletion = int(error.fields.get("newest", 0))
            if not deletion:
                return StoredKey(key, KeyState())
            # The key was deleted. Fetch the version that records the deletion, because it holds the
            # key's index and lock delay. If that version is no longer kept, read the key again from
            # the start.
            return await self.fetch(key, 0 if number else deletion)
        [version] = response.versions
        return stored_key(key, version, 0 if version.deleted else response.trial or version.version)

    async def write(
        self, items: ItemsFor, key: str, write_for: Callable[[StoredKey], Awaitable[KeyWrite]]
    ) -> bool:
        """Make the write that suits the key's present state; return whether its conditions hold."""
        async with self.queue(key):
            for _ in range(limits.LOCK_ATTEMPTS_MAX):
                found = await self.read(key)
                change = locks.decide_write(found.state, await write_for(found), self._wall_ms())
                if isinstance(change, bool):
                    return change
                if await self.publish(items, found, change):
                    return True
        raise too_busy(key)

    async def publish(self, items: ItemsFor, found: StoredKey, change: KeyChange) -> int:
        """Publish a new version of a key; return its number, or 0 if another writer came first."""
        item, version = self._item_of(found.key), self.version_of(found, change)
        try:
            response = await items.publish_or_text(
                item, version, if_version=found.newest, was_secret=found.is_secret, repeatable=False
            )
        except RevisionConflictError:
            return 0
        if response.version.version and response.unchanged:
            # Another writer has just published the same content. The configuration centre then
            # reports success without checking `if_version`, but this write has lost the race.
            return 0
        if not response.version.version:
            raise PermissionDeniedError(
                f"{found.key} is not changed yet: somebody else has to approve proposal "
                f"{response.version.proposal}",
                action=APPROVE,
            )
        return response.version.version

    def version_of(self, found: StoredKey, change: KeyChange) -> pb.ConfigVersion:
        """Return the version that stores a change."""
        version = pb.ConfigVersion(comment=change.comment)
        if change.value is None:
            version.deleted = True
        else:
            version.type = found.type or type_of(self._item_of(found.key).service)
            version.content, version.description = change.value, found.description
            version.labels.update(change.labels)
        return version


def stored_key(key: str, version: pb.ConfigVersion, newest: int) -> StoredKey:
    """Return the key that a version of its item holds."""
    state = KeyState(
        not version.deleted,
        version.revision,
        version.content,
        dict(version.labels),
        version.comment,
    )
    return StoredKey(
        key, state, version.secret, newest, version.type, version.description, version.author
    )


def too_busy(key: str) -> OverloadedError:
    """Return the error for a key at which every attempt has met a concurrent write."""
    return OverloadedError(f"{key!r} keeps changing: try again")
