"""Reads and writes Consul's keys as items of the configuration centre.

Clients share reads, so these use the node's rights, and calling code must apply each client's
rights to the result. Writes use the client's rights, and are never retried.

Transactions keep the invariants of `LockStore`, which reads and writes the single keys.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress

from ssgovern import limits
from ssgovern.capabilities.configuration import guards
from ssgovern.capabilities.configuration.items_for import APPROVE, ItemsFor
from ssgovern.capabilities.election.labels import OF_KEYS, SESSION
from ssgovern.capabilities.election.lock_store import LockStore, StoredKey, stored_key, too_busy
from ssgovern.capabilities.election.locks import KeyChange, KeyState, KeyWrite, LockHolder
from ssgovern.errors import (
    LimitExceededError,
    NotFoundError,
    PermissionDeniedError,
    RevisionConflictError,
    SsGovernError,
)
from ssgovern.model import DEFAULT_GROUP, ServiceKey, valid_key
from ssgovern.model.authors import person_of
from ssgovern.protocols.consul import limits as consul_limits
from ssgovern.protocols.consul import names
from ssgovern.protocols.consul.bridge_gate import gate_key, is_moved
from ssgovern.protocols.consul.key_copy import KeyCopy
from ssgovern.protocols.consul.session_rights import SessionRights
from ssgovern.protocols.consul.sessions import ConsulSessions, holder_of
from ssgovern.protocols.consul.settings import ConsulSettings
from ssgovern.protocols.consul.transactions import (
    PENDING,
    WRITES,
    KeyOperation,
    TransactionPlan,
    decide_transaction,
)
from ssgovern.runtime.hourly_warnings import HourlyWarnings
from ssgovern.sdk.configuration.limits import CONFIG_RELEASE_ITEMS_MAX
from ssgovern.sdk.configuration.release_publisher import ToRelease
from ssgovern.sdk.configuration.values import ConfigVersion
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.wire.pb import model_pb2

_logger = logging.getLogger("ssgovern.consul")

_NOBODY = Caller(None, "")
_RELEASE_PREFIX_CHARS_MAX = 120
_NAMED_MAX = 10
_COPIED = "copied from consul/"
"""Begins the comment of a version that a bridge from Consul has written."""
_SEMAPHORE = "/.lock"
"""The suffix of the key in which a Consul semaphore lists its holders."""


class UnknownSessionError(Exception):
    """The session named in a request to acquire a key does not exist."""


class KeyStore:
    """The keys of one group. Methods raise `SsGovernError`s."""

    def __init__(
        self, context: ProtocolContext, settings: ConsulSettings, sessions: ConsulSessions
    ) -> None:
        self._context = context
        self._as_node = ItemsFor.client(context, _NOBODY).unrestricted()
        self._sessions = sessions
        self._namespace, self._group = settings.namespace, settings.kv_group
        self._warnings = HourlyWarnings(_logger)
        self.copy = KeyCopy(context, self._namespace, self._group)
        every_key = ServiceKey(self._namespace, self._group, "*")
        self.session_rights = SessionRights(context.access, self.copy, every_key)
        wall_ms = context.backend.runtime.wall_ms
        self._locks = LockStore(self._as_node, wall_ms, self.item_of, self._has_lost_holder)

    def prefix_of(self, prefix: str) -> ServiceKey:
        """Like `item_of`, for the start of keys, which may be empty."""
        return ServiceKey(self._namespace, self._group, names.escaped(prefix))

    def item_of(self, key: str) -> ServiceKey:
        """Return the name of the configuration item that stores a Consul key.

        Raises InvalidArgumentError if the key cannot be made into a valid item name.
        """
        return valid_key(self._namespace, self._group, names.escaped(key))

    # --- reading ---------------------------------------------------------------------------

    async def read(self, key: str) -> StoredKey:
        """Read a key. If it is locked by a session that has ended, release the lock first."""
        return await self._locks.read(key)

    async def _has_lost_holder(self, found: StoredKey) -> bool:
        # Ask the primary of the session's shard whether the session still exists. Another node may
        # have destroyed it, and this node's copy may not show that yet.
        session = found.state.session
        return self._may_free(found.key, session) and await self._sessions.find(session) is None

    async def _is_abandoned(self, key: str, session: str) -> bool:
        return self._may_free(key, session) and await self._sessions.has_ended(session)

    def _may_free(self, key: str, session: str) -> bool:
        return bool(session) and not self._is_protected(key)

    def _is_protected(self, key: str) -> bool:
        return self._context.access.is_granted(APPROVE, self.item_of(key))

    async def read_prefix(self, prefix: str, *, values: bool) -> list[StoredKey]:
        """Return the keys that start with `prefix`, sorted.

        If `values` is False, the result has no values and no indexes.
        """
        found = await self._collect(prefix, values=values)
        if not (values and any(key.key.endswith(_SEMAPHORE) for key in found)):
            return found
        # Shards are read at different moments, so a single read may miss the key of a semaphore's
        # holder. The semaphore's client would then evict that holder. So repeat the read until two
        # consecutive results are equal.
        for _ in range(consul_limits.CONSUL_ATTEMPTS_MAX):
            before, found = found, await self._collect(prefix, values=values)
            if found == before:
                return found
        raise too_busy(prefix)

    async def _collect(self, prefix: str, *, values: bool) -> list[StoredKey]:
        configuration = await self._as_node.configuration(self._namespace)
        items = await configuration.items(
            names.escaped(prefix), group=self._group, timeout=limits.HTTP_FORWARD_MS / 1000.0
        )
        listed = {names.unescaped(item.name): item.version for item in items}
        keys = sorted(key for key in listed if key.startswith(prefix))
        if values:
            _check_size(prefix, sum(listed[key].size_bytes for key in keys))
        found = [await self._listed(key, listed[key], values=values) for key in keys]
        return [key for key in found if key.state.exists]

    async def _listed(self, key: str, listed: ConfigVersion, *, values: bool) -> StoredKey:
        if await self._is_abandoned(key, listed.labels.get(SESSION, "")):
            return await self.read(key)
        if not values:
            state = KeyState(exists=True, labels=listed.labels, comment=listed.comment)
            return StoredKey(key, state, author=listed.author)
        pushed = self.copy.versions.get(key)
        if pushed is None or pushed.revision != listed.revision or pushed.content_elsewhere:
            return await self.read(key)
        return stored_key(key, pushed, pushed.version)

    async def read_stale(self, prefix: str) -> list[StoredKey]:
        """Read the keys with a prefix from this node's local copy, which may be out of date."""
        pushed = {
            key: version for key, version in self.copy.versions.items() if key.startswith(prefix)
        }
        _check_size(prefix, sum(version.size_bytes for version in pushed.values()))
        found = [await self.read_copied(key) for key in sorted(pushed)]
        return [key for key in found if key.state.exists]

    async def read_copied(self, key: str) -> StoredKey:
        """Read a key from this node's local copy if its value is there, else from its primary."""
        pushed = self.copy.versions.get(key)
        if pushed is None:
            is_alone = self._context.backend.serving_status.is_alone
            return StoredKey(key, KeyState()) if is_alone else await self.read(key)
        if pushed.content_elsewhere:
            try:
                pushed = await self._as_node.whole(
                    self.item_of(key), pushed.version, pushed.revision
                )
            except NotFoundError:
                # That version has been dropped since.
                return await self.read(key)
        return stored_key(key, pushed, pushed.version)

    # --- writing ---------------------------------------------------------------------------

    async def write(self, caller: Caller, key: str, write: KeyWrite, acquirer: str = "") -> bool:
        """Write a key; return False if a condition of the write is not met.

        Besides the usual `SsGovernError`s, this raises UnknownSessionError if `acquirer` names a
        session that does not exist.
        """
        items = ItemsFor.client(self._context, caller)
        # Check now, because a write that changes nothing would show the key's state.
        items.check(guards.DELETE if write.value is None else guards.PUBLISH, self.item_of(key))
        if acquirer:
            await self._prepare_lock(key)

        async def complete(found: StoredKey) -> KeyWrite:
            if not acquirer:
                return write
            # Read the session only after reading the key. If the session is alive now, it was also
            # alive at the moment when the key was seen to be free.
            session = await self._sessions.find(acquirer)
            if session is None:
                raise UnknownSessionError
            await self.session_rights.check(caller, session)
            return write._replace(acquire=await self._holder(caller, found, session))

        return await self._locks.write(items, key, complete)

    def deletable(self, caller: Caller, prefix: str, keys: Sequence[StoredKey]) -> list[str]:
        """Return those of the keys under a prefix that a recursive delete removes.

        The empty prefix stands for Consul's own keys. Any other raises PermissionDeniedError if it
        covers an item that is not one of them.
        """
        author = "" if caller.principal is None else caller.principal.name
        kept = [key.key for key in keys if not self._is_own(key, prefix, author)]
        more = f" and {len(kept) - _NAMED_MAX} more" if len(kept) > _NAMED_MAX else ""
        named = ", ".join(kept[:_NAMED_MAX]) + more
        if kept and prefix:
            raise PermissionDeniedError(
                f"{prefix!r} covers rules or other programs' items ({named}), so nothing was"
                " deleted: use a longer prefix, or delete those by name first"
            )
        if kept:
            self._warnings.warn(
                "the Consul client at %s deletes all keys. These stay, because they are rules or"
                " other programs' items: %s",
                caller.address,
                named,
            )
        return [key.key for key in keys if self._is_own(key, prefix, author)]

    def _is_own(self, found: StoredKey, prefix: str, author: str) -> bool:
        if found.key.startswith("@"):
            return False
        if self._group != DEFAULT_GROUP or not OF_KEYS.isdisjoint(found.state.labels):
            return True
        # A key from before 0.10 may have no label.
        if found.state.comment.startswith(_COPIED):
            return True
        is_folder_named = bool(prefix) and "/" in found.key[: len(prefix) + 1]
        return is_folder_named and person_of(found.author) == person_of(author)

    async def _holder(
        self, caller: Caller, found: StoredKey, session: model_pb2.Instance
    ) -> LockHolder:
        """Return a session as the holder of a key, barred if a bridge from Consul forbids that."""
        bridges = await self._context.service_cache.read(gate_key(self._namespace))
        barring = [
            instance.id
            for instance in bridges.messages()
            if not is_moved(found.key, instance.metadata)
        ]
        if barring and found.state.session != session.id:
            reason = (
                f"{barring[0]} may grant the lock {found.key} too. Once all its users have left"
                " Consul, restart `migrate from-consul` with --move-lock"
            )
            self._context.audit.refused.note("consul", caller.address, reason)
        return holder_of(session)._replace(is_barred=bool(barring))

    async def _prepare_lock(self, key: str) -> None:
        if self._is_protected(key):
            raise PermissionDeniedError(f"{key} cannot be locked: its changes need approval")
        # Load the local copy of the keys, because `free_abandoned` looks for held locks there.
        await self.copy.load()

    async def transact(
        self,
        caller: Caller,
        operations: Sequence[KeyOperation],
        admit: Callable[[TransactionPlan, Mapping[str, StoredKey]], TransactionPlan],
    ) -> TransactionPlan:
        """Run a transaction: write all its changes or none, and return what it did.

        `admit` applies the caller's rights to a plan before it is written. The keys that it names
        cannot change until it is written, but a tree that it reads can.
        """
        items = ItemsFor.client(self._context, caller)
        named = sorted({operation.key for operation in operations if not operation.is_tree})
        async with AsyncExitStack() as queues:
            for key in named if any(operation.verb in WRITES for operation in operations) else ():
                await queues.enter_async_context(self._locks.queue(key))
            for _ in range(consul_limits.CONSUL_ATTEMPTS_MAX):
                found = await self._read_for(operations)
                spared = self._spared(caller, operations, found)
                holders = {}
                for operation in (
                    key_operation for key_operation in operations if key_operation.verb == "lock"
                ):
                    await self._prepare_lock(operation.key)
                    if (session := await self._sessions.find(operation.session)) is not None:
                        await self.session_rights.check(caller, session)
                        holder = await self._holder(caller, found[operation.key], session)
                        holders[operation.session, operation.key] = holder
                states = {key: stored.state for key, stored in found.items()}
                now_ms = self._context.backend.runtime.wall_ms()
                plan = decide_transaction(operations, states, holders, now_ms, spared)
                plan = admit(plan, found)
                numbers = await self._publish_all(items, found, plan.changes, named)
                if numbers is None:
                    continue
                for at, result in enumerate(plan.results):
                    if result.state.revision == PENDING:
                        written = await self._locks.fetch(result.key, numbers.get(result.key, 0))
                        state = result.state._replace(revision=written.state.revision)
                        plan.results[at] = result._replace(state=state)
                return plan
        raise too_busy(operations[0].key)

    def _spared(
        self, caller: Caller, operations: Sequence[KeyOperation], found: Mapping[str, StoredKey]
    ) -> set[str]:
        """Return the keys that a transaction's recursive deletes leave. Raises as `deletable`."""
        spared: set[str] = set()
        for prefix in (
            operation.key for operation in operations if operation.verb == "delete-tree"
        ):
            covered = {
                k: key for k, key in found.items() if key.state.exists and k.startswith(prefix)
            }
            spared |= covered.keys() - self.deletable(caller, prefix, [*covered.values()])
        return spared

    async def _read_for(self, operations: Sequence[KeyOperation]) -> dict[str, StoredKey]:
        found: dict[str, StoredKey] = {}
        for prefix in dict.fromkeys(operation.key for operation in operations if operation.is_tree):
            found.update(
                (stored.key, stored) for stored in await self.read_prefix(prefix, values=True)
            )
            _check_size(prefix, sum(len(stored.state.value) for stored in found.values()))
        for key in dict.fromkeys(
            operation.key for operation in operations if not operation.is_tree
        ):
            found[key] = await self.read(key)
        return found

    async def _publish_all(
        self,
        items: ItemsFor,
        found: Mapping[str, StoredKey],
        changes: Mapping[str, KeyChange],
        named: Sequence[str],
    ) -> dict[str, int] | None:
        """Publish changes atomically; return each key's version, or None after a lost race.

        A change to one of the `named` keys also counts as a lost race.
        """
        fences = [key for key in named if changes and key not in changes]
        if len(changes) + len(fences) <= 1:
            numbers = {
                k: await self._locks.publish(items, found[k], change)
                for k, change in changes.items()
            }
            return numbers if all(numbers.values()) else None
        if len(changes) > CONFIG_RELEASE_ITEMS_MAX:
            raise LimitExceededError(
                f"a transaction changes at most {CONFIG_RELEASE_ITEMS_MAX} keys: split it",
                limit=CONFIG_RELEASE_ITEMS_MAX,
            )
        wanted = {
            names.escaped(key): ToRelease(
                self._locks.version_of(found[key], change), found[key].newest
            )
            for key, change in changes.items()
        }
        for key in fences:
            same = self._locks.version_of(found[key], KeyChange(found[key].state.value))
            wanted[names.escaped(key)] = ToRelease(same, found[key].newest, is_condition=True)
        for item, released in wanted.items():
            if not released.version.deleted:
                validator = self._as_node if released.is_condition else items
                await validator.validate_or_text(
                    self.item_of(names.unescaped(item)), released.version
                )
        # The name starts like a key, so that a right to the keys' prefix covers the release.
        unique = self._context.backend.runtime.random_bytes(8).hex()
        name = self.item_of(f"{min(changes)[:_RELEASE_PREFIX_CHARS_MAX]}.txn-{unique}")
        try:
            release = await items.release(name, wanted)
        except RevisionConflictError:
            return None
        return {names.unescaped(member.item): member.version for member in release.members}

    async def free_abandoned(self) -> None:
        """Keep releasing the locks that are held by ended sessions, until cancelled.

        It is safe for several nodes to do this at the same time.
        """
        ended = self._sessions.ended
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(consul_limits.CONSUL_SWEEP_MS / 1000.0):
                    await ended.wait()
            ended.clear()
            for key, session in list(self.copy.held.items()):
                try:
                    if await self._is_abandoned(key, session):
                        await self.read(key)
                except SsGovernError as error:
                    _logger.debug("%s: cannot check its lock now, will retry: %s", key, error)


def _check_size(prefix: str, size_bytes: int) -> None:
    if size_bytes > consul_limits.CONSUL_LISTING_BYTES_MAX:
        raise LimitExceededError(
            f"the values under {prefix!r} have {size_bytes} bytes: at most "
            f"{consul_limits.CONSUL_LISTING_BYTES_MAX} are sent at once; use a longer prefix",
            limit=consul_limits.CONSUL_LISTING_BYTES_MAX,
        )
