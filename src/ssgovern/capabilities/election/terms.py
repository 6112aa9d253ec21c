"""Begins, renews and ends the terms of services' leaders (ADR 122). Callers check the rights.

A term is a session that holds the lock of the service's item. Both are in the system's namespace,
which no service's token can write. A session is a persistent instance with a lease, so it stays
listed after it has expired, and is missing only if somebody has removed it.

Invariants: a lock is taken from a session only if its lease has expired, or one TTL after this node
has found it missing; a leader is promised less than that TTL; each term's token exceeds the last.
"""

from __future__ import annotations

import asyncio
import hashlib
from contextlib import suppress
from typing import NamedTuple

from pydantic import ValidationError

from ssgovern.capabilities.configuration.items_for import ItemsFor, ItemsNode
from ssgovern.capabilities.election import limits
from ssgovern.capabilities.election.lock_store import LockStore, StoredKey
from ssgovern.capabilities.election.locks import RELEASE, KeyWrite, LockHolder
from ssgovern.model import ServiceKey
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.model.session import SESSION_SECRET_BYTES
from ssgovern.sdk.client.registrations.registrar import InstanceRef, LeaseGrant, LeaseRegistrar
from ssgovern.sdk.election.limits import ELECTION_LEASE_MS_MAX
from ssgovern.server.api.http.bodies import Body
from ssgovern.server.service.guards import Actor
from ssgovern.wire.pb import model_pb2, native_pb2

GROUP = "ssg-elections"
_READABLE_CHARS_MAX = 200


class Term(Body):
    """The content of an election's item: the newest term, which may have ended."""

    model_config = Body.model_config | {"extra": "ignore"}

    token: int = 0
    leader: str = ""
    since_ms: int = 0
    ttl_ms: int = ELECTION_LEASE_MS_MAX


class Elected(NamedTuple):
    """A term that has just begun."""

    token: int
    lease: LeaseGrant


def election_of(service: ServiceKey) -> ServiceKey:
    """Return the name of an election's item, and of the service that lists its sessions."""
    # Names may be long and contain slashes, so only the digest tells services apart.
    digest = hashlib.sha256("\0".join(service).encode()).hexdigest()[:32]
    return _key(f"ssg-leader/{str(service)[:_READABLE_CHARS_MAX]}/{digest}")


def valid_ms(ttl_ms: int) -> int:
    """Return how long a leader may rely on a session that was renewed for a TTL."""
    return ttl_ms * (100 - limits.ELECTION_DRIFT_PERCENT) // 100


def next_token(previous: int, wall_ms: int) -> int:
    """Return a new term's token. The clock keeps it rising if a restore has lost later terms."""
    return max(previous + 1, wall_ms)


class Terms:
    """The terms of all elections. Methods take an `election_of`, and raise `SsGovernError`s."""

    def __init__(self, node: ItemsNode) -> None:
        self._node = node
        self._items = ItemsFor(node, Actor())
        self._registrar = LeaseRegistrar(node.cluster_client)
        self._locks = LockStore(self._items, node.runtime.wall_ms, _key, self._has_lost_holder)
        self._missing_since_s: dict[str, float] = {}
        """When this node first missed each session that holds a lock, with the oldest first."""

    async def current(self, election: ServiceKey) -> tuple[Term, bool] | None:
        """Return the newest term and whether its session is alive; None if there never was one."""
        found = await self._locks.fetch(election.service)
        if not found.state.exists:
            return None
        session = await self._registrar.find(election, found.state.session)
        return _term_in(found), session is not None and not session.unhealthy

    async def begin(self, election: ServiceKey, leader: str, ttl_ms: int) -> Elected | None:
        """Make a candidate the leader; return None if another one may still lead."""
        registry = await self._node.cluster_client.registry(SYSTEM_NAMESPACE)
        sessions = await registry.get(election.service, group=GROUP)
        # A live session also bars a successor if an administrator has deleted the item.
        if any(session.healthy for session in sessions):
            return None
        if (await self._locks.read(election.service)).state.session:
            return None
        for session in sessions:
            await self._registrar.deregister(InstanceRef(election, session.id))
        lease = await self._open_session(election, ttl_ms)
        token = 0

        async def acquire(found: StoredKey) -> KeyWrite:
            nonlocal token
            now_ms = self._node.runtime.wall_ms()
            token = next_token(_term_in(found).token, now_ms)
            term = Term(token=token, leader=leader, since_ms=now_ms, ttl_ms=ttl_ms)
            holder = LockHolder(lease.id.hex(), 0, RELEASE)
            return KeyWrite(term.model_dump_json().encode(), acquire=holder)

        # If this raises, the session may hold the lock, so it is left to expire.
        if await self._locks.write(self._items, election.service, acquire):
            return Elected(token, lease)
        await self._close_session(election, lease)
        return None

    async def renew(self, election: ServiceKey, lease: LeaseGrant) -> int:
        """Renew a term's session, which writes nothing; return its TTL, or 0 if it has ended."""
        return await self._registrar.renew(election, lease)

    async def end(self, election: ServiceKey, lease: LeaseGrant) -> None:
        """End a term whose leader has stopped working."""
        # After a restore, the item may name this session although a later leader still works.
        if not await self.renew(election, lease):
            return

        async def release(found: StoredKey) -> KeyWrite:
            return KeyWrite(found.state.value, release=lease.id.hex())

        await self._locks.write(self._items, election.service, release)
        await self._close_session(election, lease)

    async def _open_session(self, election: ServiceKey, ttl_ms: int) -> LeaseGrant:
        lease = LeaseGrant(self._node.runtime.random_bytes(SESSION_SECRET_BYTES), ttl_ms)
        session = model_pb2.Instance(
            id=lease.id.hex(),
            host="leader",
            port=1,
            persistent=True,
            remove_after_ms=limits.ELECTION_SESSION_KEPT_MS,
        )
        # A conditional request is never repeated, so it cannot bring an ended session back.
        await self._registrar.register(election, session, lease, native_pb2.Condition(none=True))
        return lease

    async def _close_session(self, election: ServiceKey, lease: LeaseGrant) -> None:
        await self._registrar.deregister(InstanceRef(election, lease.id.hex()))

    async def _has_lost_holder(self, found: StoredKey) -> bool:
        holder = found.state.session
        session = await self._registrar.find(_key(found.key), holder)
        if session is not None and not session.unhealthy:
            return False
        if session is not None and not session.lease_ms:
            return True
        # An operator or a restore has ended the session, so its leader may not know that yet.
        return self._missing_s(holder) >= _term_in(found).ttl_ms / 1000.0

    def _missing_s(self, session: str) -> float:
        now_s = asyncio.get_running_loop().time()
        missing_s = now_s - self._missing_since_s.setdefault(session, now_s)
        for other, since_s in list(self._missing_since_s.items()):
            if now_s - since_s < 2 * ELECTION_LEASE_MS_MAX / 1000.0:
                break
            del self._missing_since_s[other]
        return missing_s


def _key(name: str) -> ServiceKey:
    return ServiceKey(SYSTEM_NAMESPACE, GROUP, name)


def _term_in(found: StoredKey) -> Term:
    # The item is empty before the first term, and an administrator can overwrite it.
    with suppress(ValidationError):
        return Term.model_validate_json(found.state.value)
    return Term()
