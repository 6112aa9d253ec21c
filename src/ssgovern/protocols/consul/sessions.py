"""Consul sessions, stored as instances with a lease in the group `consul-sessions`.

Sessions therefore expire and fail over like any other lease. Invariants: a session's id is random
and is registered only once, so a session that has ended never returns. Only the primary of a
session's shard can confirm that the session has ended.
"""

from __future__ import annotations

import asyncio
import re
import uuid
from collections.abc import Iterator

from ssgovern import limits
from ssgovern.capabilities.election.locks import DELETE, RELEASE, LockHolder, index_of
from ssgovern.errors import InvalidArgumentError, NotFoundError
from ssgovern.model import Reach, ServiceKey
from ssgovern.protocols.consul.calls import (
    TRUE,
    BlockingQuery,
    ConsulCall,
    ConsulRoute,
    SpanningIndex,
    indexed,
    json_response,
    rejected,
)
from ssgovern.protocols.consul.consistency import catch_up
from ssgovern.protocols.consul.entries import NODE_CHECK, Json
from ssgovern.protocols.consul.fields import NS_PER_MS, BodyFields, parse_duration_ms
from ssgovern.protocols.consul.reads import agent_of
from ssgovern.protocols.consul.session_rights import CREATOR, SessionRights
from ssgovern.protocols.consul.settings import ConsulSettings
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.http import JSON, Response, json_bytes
from ssgovern.server.api.foreign.instance_writer import LeaseName, Lifetime
from ssgovern.server.api.foreign.port_topics import CachedServices
from ssgovern.server.api.http.endpoints.leases import registrar_of
from ssgovern.server.service.access import INTERNAL, Principal
from ssgovern.wire.pb import model_pb2

GROUP = "consul-sessions"
TIED = "tied"
"""The metadata of a session without a TTL that Consul would end when its host dies."""
_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_TTL_MS_MAX = 86_400_000
_LOCK_DELAY_MS_DEFAULT, _LOCK_DELAY_MS_MAX = 15_000, 60_000


def _lifetime(ttl: str) -> Lifetime:
    # Expire a session after twice its TTL, as Consul does. Clients such as Patroni rely on that and
    # request half the TTL that they want.
    silent_ms = 2 * (parse_duration_ms(ttl) or 0)
    return Lifetime(min(silent_ms, limits.LEASE_TTL_MS_MAX), silent_ms)


def holder_of(session: model_pb2.Instance) -> LockHolder:
    """Return a session as the holder of a lock: its id, its lock delay and its `behavior`."""
    delay_ms = parse_duration_ms(session.metadata.get("lock_delay", "")) or 0
    behavior = DELETE if session.metadata.get("behavior") == DELETE else RELEASE
    return LockHolder(session.id, min(delay_ms, _LOCK_DELAY_MS_MAX), behavior)


class ConsulSessions:
    """Creates, finds and ends sessions with the node's rights.

    Calling code must check the client's rights first.
    """

    def __init__(self, context: ProtocolContext, namespace: str) -> None:
        self._context = context
        self._namespace = namespace
        self._registrar = registrar_of(context.backend)
        principal = Principal("consul", INTERNAL)
        principal.everywhere = ("register", "write")
        self._self = Caller(principal, "")
        self.ended = asyncio.Event()
        """Set when this node sees a session end; cleared by `KeyStore.free_abandoned`."""

    def _key(self, session_id: str) -> ServiceKey:
        # Store the sessions in sixteen services, to spread them over shards and keep each list
        # short.
        return ServiceKey(self._namespace, GROUP, f"sessions-{session_id[:1]}")

    async def copy(self) -> CachedServices:
        """Return this node's copy of all sessions, which may be out of date.

        Raises the same errors as `PortTopics.group`.
        """
        followed = await self._context.service_cache.group(self._namespace, GROUP)
        followed.listeners[self._on_change] = None
        return followed

    def _on_change(self, _key: ServiceKey, _upserted: object, removed: object) -> None:
        if removed:
            self.ended.set()

    async def find(self, session_id: str) -> model_pb2.Instance | None:
        """Read a session from its primary; return None if it has ended or never existed."""
        if not _ID.fullmatch(session_id):
            return None
        self._context.backend.serving_status.check_not_alone()
        return await self._registrar.find(self._key(session_id), session_id)

    async def has_ended(self, session_id: str) -> bool:
        """Whether a session has ended.

        True is always correct. False may be out of date, because it may come from this node's
        lagging copy of the sessions.
        """
        followed = await self.copy()
        if followed.watch.is_current and followed.copy_of(self._key(session_id)).find(session_id):
            return False
        return await self.find(session_id) is None

    async def create(self, address: str, metadata: dict[str, str]) -> str:
        """Create a session and return its id."""
        self._context.backend.serving_status.check_not_alone()
        session_id = str(uuid.UUID(bytes=self._context.backend.runtime.random_bytes(16)))
        instance = model_pb2.Instance(id=session_id, host=address, port=1, metadata=metadata)
        lifetime = _lifetime(metadata["ttl"])
        await self._context.instance_writer.register(
            self._self, self._key(session_id), instance, lifetime
        )
        return session_id

    async def renew(self, found: model_pb2.Instance) -> bool:
        """Renew a session; return False if it has ended."""
        if not found.metadata.get("ttl"):
            return True
        lifetime = _lifetime(found.metadata["ttl"])
        # The length of a lease is capped, so the lease of a session with a very long TTL can expire
        # before the session does. In that case, give the session a new lease.
        revive_ms = lifetime.unhealthy_after_ms if found.persistent else 0
        name = LeaseName(self._key(found.id), found.id)
        return await self._context.instance_writer.renew(self._self, name, revive_ms=revive_ms)

    async def destroy(self, session_id: str) -> None:
        """End a session, if it exists."""
        name = LeaseName(self._key(session_id), session_id)
        await self._context.instance_writer.deregister(self._self, name)


class SessionRoutes:
    """The handlers of Consul's `session` routes.

    They require the same rights as the key-value store, because sessions are used to lock keys.
    """

    def __init__(
        self,
        context: ProtocolContext,
        settings: ConsulSettings,
        sessions: ConsulSessions,
        rights: SessionRights,
    ) -> None:
        self._rights = rights
        self._context = context
        self._settings = settings
        self._sessions = sessions

    def routes(self) -> list[ConsulRoute]:
        """Return the routes."""
        return [
            ("PUT", "session/create", self._create),
            ("PUT", "session/renew/{id}", self._renew),
            ("PUT", "session/destroy/{id}", self._destroy),
            ("GET", "session/info/{id}", self._read),
            ("GET", "session/node/{node}", self._read),
            ("GET", "session/list", self._read),
        ]

    def _check(self, call: ConsulCall, action: str) -> None:
        """Raise unless the caller has the right `action` for at least some keys of the KV store."""
        access, principal = self._context.access, call.caller.principal
        reach = access.reach(principal, action)
        every_key = ServiceKey(self._settings.namespace, self._settings.kv_group, "*")
        if reach is not None:
            groups = Reach(key._replace(service="*") for key in reach.patterns)
            if not groups.matches(every_key):
                access.check(principal, action, *every_key)

    async def _create(self, call: ConsulCall) -> Response:
        self._check(call, "config-publish")
        sent = BodyFields.parse(call.request.body.strip() or b"{}")
        checks = {*sent.texts("checks"), *sent.texts("nodechecks")}
        if not checks <= {NODE_CHECK} or sent.get("servicechecks", list):
            raise InvalidArgumentError(
                "sessions cannot depend on health checks: use a TTL", field="Checks"
            )
        behavior = sent.get("behavior", str) or RELEASE
        if behavior not in (RELEASE, DELETE):
            raise rejected(500, f"Invalid Behavior setting '{behavior[:80]}'")
        metadata = {
            "name": sent.get("name", str),
            "node": sent.get("node", str) or agent_of(call, self._settings).name,
            "ttl": self._checked_ttl(sent.get("ttl", str)),
            "behavior": behavior,
            "lock_delay": f"{_lock_delay_ms(sent)}ms",
        }
        # Consul ties a session to its agent's health, unless the client sends an empty list.
        is_untied = not checks and [] in (sent.values.get("checks"), sent.values.get("nodechecks"))
        if not metadata["ttl"] and not is_untied:
            metadata[TIED] = "true"
        if call.caller.principal is not None:
            metadata[CREATOR] = call.caller.principal.credential
        return json_response({"ID": await self._sessions.create(call.caller.address, metadata)})

    def _checked_ttl(self, ttl: str) -> str:
        ttl_ms, least_ms = parse_duration_ms(ttl or "0"), self._settings.session_ttl_ms_min
        if ttl_ms is None:
            raise rejected(500, f"Session TTL '{ttl[:80]}' invalid: not a duration")
        if ttl_ms and not least_ms <= ttl_ms <= _TTL_MS_MAX:
            raise rejected(
                500,
                f"Invalid Session TTL '{ttl_ms * NS_PER_MS}', must be between "
                f"[{least_ms / 1000:g}s=24h0m0s]",
            )
        return ttl if ttl_ms else ""

    async def _named(self, call: ConsulCall) -> model_pb2.Instance | None:
        """Return the session in the path, if it exists. Raises unless the caller may use it."""
        self._check(call, "config-publish")
        found = await self._sessions.find(call.request.path["id"])
        if found is not None:
            await self._rights.check(call.caller, found)
        return found

    async def _renew(self, call: ConsulCall) -> Response:
        found = await self._named(call)
        if found is None or not await self._sessions.renew(found):
            raise NotFoundError(f"Session id '{call.request.path['id']}' not found")
        return json_response([_document(found)])

    async def _destroy(self, call: ConsulCall) -> Response:
        if (found := await self._named(call)) is not None:
            await self._sessions.destroy(found.id)
        return TRUE

    async def _read(self, call: ConsulCall) -> Response:
        context, path = self._context, call.request.path
        query = BlockingQuery(
            call,
            lambda: self._check(call, "config-read"),
            context.backend.runtime.rng.random(),
        )
        index = SpanningIndex(context.service_cache.clock, query.index)
        if query.is_consistent and "id" not in path:
            await catch_up(context.backend, await self._sessions.copy())
        known: bytes | None = None
        while True:
            followed = await self._sessions.copy()
            seen, mark = followed.changed_at, index.mark()
            if "id" in path:
                found = list(filter(None, [await self._sessions.find(path["id"])]))
            else:
                found = sorted(
                    _on_node(followed, path.get("node")), key=lambda instance: instance.id
                )
            body = json_bytes(list(map(_document, found)))
            if known is None and index.is_known(body) and seen <= index.since:
                known = body
            if body != known or query.is_over:
                number = query.index if body == known else index.of(body, mark)
                return indexed(Response(200, body, JSON), number)
            if followed.changed_at == seen:
                await query.wait(followed.changed)


def _on_node(followed: CachedServices, node: str | None) -> Iterator[model_pb2.Instance]:
    found = (instance for copy in followed.copies() for instance in copy.messages())
    return (instance for instance in found if node in (None, instance.metadata.get("node")))


def _lock_delay_ms(sent: BodyFields) -> int:
    value = sent.values.get("lockdelay")
    if value is None:
        return _LOCK_DELAY_MS_DEFAULT
    # Consul reads a small number as seconds, and a large one as nanoseconds.
    is_seconds = isinstance(value, int) and 0 <= value < 1000
    delay_ms = sent.get("lockdelay", int) * 1000 if is_seconds else sent.duration_ms("lockdelay")
    return min(delay_ms, _LOCK_DELAY_MS_MAX)


def _document(session: model_pb2.Instance) -> Json:
    holder, metadata = holder_of(session), session.metadata
    return {
        "ID": session.id,
        "Name": metadata.get("name", ""),
        "Node": metadata.get("node", ""),
        "LockDelay": holder.lock_delay_ms * NS_PER_MS,
        "Behavior": holder.behavior,
        "TTL": metadata.get("ttl", ""),
        "NodeChecks": [],
        "ServiceChecks": None,
        "CreateIndex": index_of(session.revision),
        "ModifyIndex": index_of(session.revision),
    }
