"""ZooKeeper's sessions: a record that any node can read, and a lease for each ephemeral node.

The record is a leased instance in the system's namespace. It names the connection that holds the
session, and lists digests of the session's ephemeral nodes, so that a client can resume at any
node without a change to its instances.

Invariants: the id follows from the password, so a resume proves itself. Resuming and ending both
rewrite the record on condition of its revision, so only one of them succeeds. A session that has
lost an instance expires, which makes its client register everything again.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import lru_cache, partial

from ssgovern.core.registry.silence import ClientOrigin, Silence, late_after_ms, origin_of
from ssgovern.errors import (
    LimitExceededError,
    RevisionConflictError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.limits import PORT_CLIENT_CHARS_MAX
from ssgovern.model import ServiceKey
from ssgovern.model.instance import application_of
from ssgovern.model.names import SYSTEM_NAMESPACE
from ssgovern.protocols.zookeeper import limits
from ssgovern.protocols.zookeeper.folders import InstanceFolders
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.connection_leases import Write, write_all
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.instance_writer import LeaseName, Lifetime
from ssgovern.server.api.foreign.port_topics import CachedServices
from ssgovern.server.api.http.endpoints.leases import registrar_of
from ssgovern.server.api.topics.copies import TopicCopy
from ssgovern.server.service.access import INTERNAL, Principal
from ssgovern.wire.pb import model_pb2, native_pb2

_logger = logging.getLogger("ssgovern.node")

GROUP = "zookeeper-sessions"
_ENDED = "ended"
_DIGEST_BYTES = 4
_ENTRY_BYTES = 3 * _DIGEST_BYTES
"""A record's entry holds the digests of a service, an instance's id and a path."""


def session_id_of(password: bytes) -> int:
    """Return the id of the session with this password."""
    return int.from_bytes(hashlib.sha256(password).digest()[:8]) >> 1 or 1


def _digest(name: str) -> bytes:
    return hashlib.sha256(name.encode()).digest()[:_DIGEST_BYTES]


_name_digest = lru_cache(maxsize=1 << 16)(_digest)


class ClientSession:
    """One connection's hold on a session. Methods raise `SsGovernError`s."""

    def __init__(
        self,
        context: ProtocolContext,
        password: bytes,
        timeout_ms: int,
        address: str,
        disconnect: Callable[[str], None],
        start: Callable[[Coroutine[None, None, None]], None],
    ) -> None:
        self.id = session_id_of(password)
        self.timeout_ms = timeout_ms
        self.application = self.stated_address = ""
        """As its first instance states them, for the lists of subscribers."""
        self._context = context
        self._writer = context.instance_writer
        self._disconnect = disconnect
        self._start = start
        self._loop = asyncio.get_running_loop()
        self.heard_s = self._loop.time()
        self.origin: ClientOrigin | None = None
        principal = Principal("zookeeper", INTERNAL)
        principal.everywhere = ("register",)
        self._node = Caller(principal, address)
        name = f"{self.id:016x}"
        self._record = LeaseName(
            ServiceKey(SYSTEM_NAMESPACE, GROUP, f"sessions-{name[-2:]}"), name, name
        )
        self._connection = context.backend.runtime.random_bytes(8).hex()
        self._owned: dict[LeaseName, bytes] = {}
        """The leases of the ephemeral nodes, each with its entry in the record."""
        self._resumed: set[LeaseName] = set()
        """The nodes from the last connection that this one has not written yet."""
        self._is_recorded = False
        self._has_ended = False
        self._is_probing = False
        self._check_at_s = 0.0
        self._renew_at_s = 0.0
        self._writing = asyncio.Lock()

    # --- the record ------------------------------------------------------------------------

    async def record(self) -> None:
        """Write the record if there is none, so that the client can resume. Raises nothing."""
        async with self._writing:
            try:
                if not (self._is_recorded or self._has_ended):
                    await self._save(b"")
            except SsGovernError as error:
                _logger.info("a ZooKeeper session cannot be resumed yet: %s", error)

    async def resume(self, folders: InstanceFolders) -> bool:
        """Take the session over from its last connection; return False if it has expired."""
        found = await self._find()
        if found is None or found.metadata.get("connection") == _ENDED:
            return False
        entries = found.foreign.document
        await self._save(entries, found.revision)
        if entries and not self._adopt(entries, await folders.ready()):
            return False
        # A shard without a primary gives no answer now, and is asked again at the next renewal.
        return 0 not in await self._writer.renew_held(list(self._owned))

    def _adopt(self, entries: bytes, services: CachedServices) -> bool:
        copies: dict[bytes, list[TopicCopy[model_pb2.Instance]]] = {}
        for copy in services.copies():
            copies.setdefault(_name_digest(copy.key.service), []).append(copy)
        for start in range(0, len(entries), _ENTRY_BYTES):
            entry = entries[start : start + _ENTRY_BYTES]
            service, instance, path = (
                entry[at : at + _DIGEST_BYTES] for at in range(0, _ENTRY_BYTES, _DIGEST_BYTES)
            )
            names = [
                self._lease(copy.key, document.id, path)
                for copy in copies.get(service, ())
                for document in copy.documents
                if _name_digest(document.id) == instance
            ]
            if len(names) != 1:
                return False
            self._owned[names[0]] = entry
            self._resumed.add(names[0])
            if (found := services.copy_of(names[0].key).find(names[0].id)) is not None:
                self._maybe_name(names[0].key, found)
        return True

    def _maybe_name(self, key: ServiceKey, instance: model_pb2.Instance) -> None:
        if self.origin is None:
            self.origin = origin_of(key, instance, "connection", self._writer.hold.silence.node)
        if not self.application:
            name = application_of(key.service, instance.metadata)
            self.application, self.stated_address = name[:PORT_CLIENT_CHARS_MAX], instance.host

    async def _find(self) -> model_pb2.Instance | None:
        return await registrar_of(self._context.backend).find(self._record.key, self._record.id)

    async def _save(self, entries: bytes, revision: int = 0, connection: str = "") -> None:
        record = model_pb2.Instance(id=self._record.id, host=self._node.address, port=1)
        record.metadata["connection"] = connection or self._connection
        record.foreign.document = entries
        condition = native_pb2.Condition(any=True) if self._is_recorded else None
        await self._writer.register(
            self._node,
            self._record.key,
            record,
            Lifetime(0, self.timeout_ms),
            holder=self._record.holder,
            condition=native_pb2.Condition(revision=revision) if revision else condition,
        )
        self._is_recorded = True

    async def end(self, *, keeps_instances: bool = False, is_lost: bool = False) -> None:
        """End the session, unless its client has resumed it on another connection."""
        async with self._writing:
            if self._has_ended:
                return
            self._has_ended = True
            found = await self._find() if self._is_recorded else None
            if found is not None:
                if found.metadata.get("connection") != self._connection:
                    return
                try:
                    await self._save(b"", found.revision, _ENDED)
                except RevisionConflictError:
                    return
            names = [] if keeps_instances else list(self._owned)
            names += [] if found is None else [self._record]
            await write_all([partial(self._remove, name, is_lost=is_lost) for name in names])

    async def _remove(self, name: LeaseName, *, is_lost: bool) -> None:
        await self._writer.deregister(self._node, name, is_lost=is_lost)

    # --- ephemeral nodes -------------------------------------------------------------------

    def _lease(self, key: ServiceKey, instance_id: str, path_digest: bytes) -> LeaseName:
        return LeaseName(key, instance_id, f"{self._record.id}/{path_digest.hex()}")

    @property
    def has_instances(self) -> bool:
        """Whether the session has ephemeral nodes."""
        return bool(self._owned)

    def owns(self, key: ServiceKey, instance_id: str, path: str) -> bool:
        """Whether the session has created this ephemeral node."""
        return self._lease(key, instance_id, _digest(path)) in self._owned

    def may_create(self, key: ServiceKey, instance_id: str, path: str) -> bool:
        """Whether the session lacks this node, or has it from its last connection.

        Curator creates its nodes again after a resume, and would delete one that exists.
        """
        name = self._lease(key, instance_id, _digest(path))
        return name not in self._owned or name in self._resumed

    def check_rights(self, caller: Caller) -> None:
        """Raise unless the caller may register all of the session's instances."""
        for name in self._owned:
            self._context.access.check(caller.principal, "register", *name.key)

    async def put(
        self, caller: Caller, key: ServiceKey, instance: model_pb2.Instance, path: str
    ) -> None:
        """Create or change an ephemeral node. Another session's instance gains an owner."""
        name, most = self._lease(key, instance.id, _digest(path)), limits.EPHEMERALS_PER_SESSION_MAX
        async with self._writing:
            if self._has_ended:
                raise UnavailableError("the session has ended")
            if name not in self._owned and len(self._owned) >= most:
                raise LimitExceededError(f"a session has at most {most} instances", limit=most)
            lifetime = Lifetime(0, self.timeout_ms)
            await self._writer.register(caller, key, instance, lifetime, holder=name.holder)
            self._resumed.discard(name)
            self._maybe_name(key, instance)
            if name not in self._owned:
                self._owned[name] = _digest(key.service) + _digest(name.id) + _digest(path)
                await self._save_owned()

    async def drop(self, caller: Caller, key: ServiceKey, instance_id: str, path: str) -> None:
        """Delete an ephemeral node of this session. Other owners keep the instance."""
        name = self._lease(key, instance_id, _digest(path))
        async with self._writing:
            await self._writer.deregister(caller, name)
            del self._owned[name]
            await self._save_owned()

    async def _save_owned(self) -> None:
        try:
            await self._save(b"".join(self._owned.values()))
        except SsGovernError as error:
            # The instance is written, so no error code would be true: the client must reconnect.
            raise UnavailableError(f"the session's record is not written: {error}") from error

    # --- as a `LeaseHolder` ----------------------------------------------------------------

    def silence(self, now_s: float) -> Silence:
        """Return the client's silence. An idle client pings three times in a time-out."""
        late_ms = late_after_ms(self.timeout_ms, self.timeout_ms / 3)
        return Silence((now_s - self.heard_s) * 1000.0, late_ms, self.timeout_ms)

    def leases(self) -> list[LeaseName]:
        """Return the leases, four times in a time-out."""
        now_s = self._loop.time()
        if now_s < self._renew_at_s or self._has_ended or not self._is_recorded:
            return []
        self._renew_at_s = now_s + self.timeout_ms / 4000.0
        return [self._record, *self._owned]

    async def on_lease_ended(self, name: LeaseName) -> None:
        """Expire the session, unless the client itself has deleted or replaced the node."""
        async with self._writing:
            is_held = not self._has_ended and (name == self._record or name in self._owned)
            if not is_held or await self._writer.renew_held([name]) != [0]:
                return
        try:
            # The other instances stay listed until the client has joined them in a new session.
            await self.end(keeps_instances=True)
        finally:
            self._disconnect(f"its session has expired: {name.key}/{name.id} is gone")

    def on_write_failed(self) -> None:
        """Find out whether this node is cut off, in which case the client must move."""
        if not self._is_probing and not self._has_ended:
            self._is_probing = True
            self._start(self._probe())

    def on_node_not_ready(self) -> None:
        """Send the client to another node unless this one can still renew its instances.

        On a node that is cut off, an ordinary renewal fails only after the session has expired.
        """
        now_s = self._loop.time()
        if self._owned and not self._has_ended and now_s >= self._check_at_s:
            within_s = max(self.timeout_ms / 4, limits.RENEWAL_WAIT_MS_MIN) / 1000.0
            self._check_at_s = now_s + within_s
            self._start(self._renew_or_leave(within_s))

    async def _renew_or_leave(self, within_s: float) -> None:
        until_s = self._loop.time() + within_s
        with suppress(TimeoutError):
            async with asyncio.timeout_at(until_s):
                (outcome,) = await self._writer.renew_held([self._record])
            if not isinstance(outcome, SsGovernError):
                return
        # Even after a quick refusal, wait: the cause may be only the election of a controller.
        await asyncio.sleep(until_s - self._loop.time())
        if why := self._context.backend.not_ready():
            self._disconnect(f"this node cannot renew its session in time: {why}")

    async def _probe(self) -> None:
        (outcome,) = await self._writer.renew_held([self._record])
        self._is_probing = False
        if isinstance(outcome, SsGovernError):
            self._disconnect(f"this node cannot renew its session: {outcome}")

    def removals(self) -> list[Write]:
        """Return the write that ends the session."""
        return [partial(self.end, is_lost=True)]
