"""The instances that gRPC connections have registered.

Each instance has a lease that belongs to its connection (`ConnectionLeases`). The instance's
foreign document names that connection. When the client registers again on a new connection, the
node can therefore end the old lease at once.

Invariants: the writes of one connection to one service happen in order; an open connection's
instance is restored within one renewal interval if it is removed.
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from ssgovern.core.registry.proxy_failures import ProxyFailures
from ssgovern.core.registry.silence import ClientOrigin, Silence, origin_of
from ssgovern.errors import (
    DeadlineExceededError,
    LimitExceededError,
    SsGovernError,
    UnavailableError,
)
from ssgovern.model import ServiceKey
from ssgovern.model.instance import application_of
from ssgovern.protocols.nacos import document, limits
from ssgovern.protocols.nacos.fields import Fields
from ssgovern.protocols.nacos.grpc.session import NacosSession
from ssgovern.protocols.nacos.shared import NacosParts
from ssgovern.server.api.foreign.callers import Caller
from ssgovern.server.api.foreign.connection_leases import ConnectionLeases, Write, write_all
from ssgovern.server.api.foreign.context import ProtocolContext
from ssgovern.server.api.foreign.instance_writer import LeaseName, Lifetime
from ssgovern.wire.pb import model_pb2, native_pb2

# Java and Go clients register again within 3 s of reconnecting, Python clients within 30 s.
GRACE_S, PYTHON_GRACE_S = 5.0, 35.0
"""How long the instances of a lost connection stay registered."""
_LIFETIME, _PYTHON_LIFETIME = Lifetime(0, 40_000), Lifetime(0, 60_000)
"""How long an instance's lease lasts without renewal. It covers the time that a client needs to
notice that its node is dead, plus the grace period.
"""
_LATE_AFTER_MS = 11_000
"""Every 5 s, a client sends a health check if it has been idle for 5 s."""
_CUT_CONNECTIONS_MIN, _CUT_WITHIN_S = 10, 2.0
CUT_GRACE_S = 30.0
"""The grace period if most connections end at once. A balancer has then cut them, and their clients
may have gone to a Nacos, where a bridge needs longer than `GRACE_S` to find them all.
"""
_IN_DOUBT = b""
"""Stands for an instance whose registration failed, but may have taken effect. It is not renewed,
but the client's deregistration removes it.
"""


@dataclass(slots=True)
class _Published:
    """The instances of one connection in one service."""

    caller: Caller
    instances: dict[str, bytes] = field(default_factory=dict)
    """The encoded instances, by instance id."""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class NacosOwnedInstances:
    """The instances of all connections of one node. Requests raise `SsGovernError`s."""

    def __init__(self, parts: NacosParts) -> None:
        self.is_stopping = False
        """Whether the node is moving all its clients away before it stops."""
        self._naming = parts.naming
        self._context = parts.context
        self._leases = ConnectionLeases(parts.context.instance_writer)
        parts.context.clients.lost = self._leases.lost
        self._holders: dict[NacosSession, _Holder] = {}
        self._lost_at_s: deque[float] = deque()
        self._proxies = ProxyFailures[_Holder](_CUT_CONNECTIONS_MIN, hold_ms=0)

    async def replace(
        self, session: NacosSession, caller: Caller, key: ServiceKey, wanted: Sequence[Fields]
    ) -> None:
        """Set the connection's instances in a service to `wanted`."""
        self._context.access.check(caller.principal, "register", *key)
        instances = _instances_of(wanted, session.id)
        if not session.is_open:
            return
        for instance in instances.values():
            session.client = session.client.named(application_of(key.service, instance.metadata))
        holder = self._holders.get(session)
        if holder is None:
            holder = self._holders[session] = _Holder(self._context, session)
            self._leases.add(holder)
        await holder.replace(caller, key, instances)
        for fields in wanted:
            self._naming.maybe_warn_of_weight(key, fields)

    async def deregister(
        self, session: NacosSession, caller: Caller, key: ServiceKey, instance: Fields
    ) -> None:
        """Remove the connection's instances from a service."""
        holder = self._holders.get(session)
        if (holder is None or key not in holder.services) and instance.has("ip"):
            # This connection holds nothing in the service, but the client may have registered the
            # instance before it reconnected. Remove that registration too.
            address = document.address_in(instance)
            self._context.access.check(caller.principal, "register", *key)
            for member in await self._naming.instances_at(key, address):
                await _take_over(self._context, session, caller, key, member)
        await self.replace(session, caller, key, ())

    def on_closed(self, session: NacosSession) -> None:
        """Start the grace period of a lost connection."""
        holder = self._holders.pop(session, None)
        if holder is None:
            return
        if not session.keeps_lease:
            self._leases.on_closed(holder, PYTHON_GRACE_S if session.is_python else GRACE_S)
            self._maybe_note_cut()
            self._proxies.on_lost(session.source, holder, asyncio.get_running_loop().time() * 1000)
        # A stopping node renews until its end, for a client that knows no other address.
        elif not self.is_stopping:
            self._leases.on_closed(holder, holder.lifetime.remove_after_ms / 1000.0)

    def _maybe_note_cut(self) -> None:
        lost, now_s = self._lost_at_s, asyncio.get_running_loop().time()
        lost.append(now_s)
        while lost[0] < now_s - _CUT_WITHIN_S:
            lost.popleft()
        if len(lost) >= _CUT_CONNECTIONS_MIN and len(lost) > len(self._holders):
            self._leases.postpone_removals(CUT_GRACE_S)

    def check_rights(self, session: NacosSession) -> None:
        """Raise if a connection has lost the right to one of its instances."""
        holder = self._holders.get(session)
        for key, published in () if holder is None else holder.services.items():
            if published.instances:
                self._context.access.check(published.caller.principal, "register", *key)

    async def renew(self) -> None:
        """Renew the leases of open connections, until cancelled."""
        await self._leases.renew(limits.NACOS_RENEW_MS / 1000.0)

    async def remove_lost(self) -> None:
        """Remove the instances of connections whose grace period is over, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch_proxies())
            await self._leases.remove_lost(GRACE_S / 10)

    async def _watch_proxies(self) -> None:
        """Recognize the cut of a balancer that most clients bypass."""
        while True:
            await asyncio.sleep(GRACE_S / 10)
            sources = (session.source for session in self._holders)
            now_ms = asyncio.get_running_loop().time() * 1000
            if self._proxies.on_tick(sources, lambda holder: holder.origin, now_ms):
                self._leases.postpone_removals(CUT_GRACE_S)


class _Holder:
    """The instances of one connection; implements `LeaseHolder`."""

    def __init__(self, context: ProtocolContext, session: NacosSession) -> None:
        self.services: dict[ServiceKey, _Published] = {}
        """The instances by service. An entry may remain after its last instance is gone."""
        self._context = context
        self._writer = context.instance_writer
        self._session = session
        self.origin: ClientOrigin | None = None
        self.lifetime = _PYTHON_LIFETIME if session.is_python else _LIFETIME
        self._count = 0
        """The number of instances across all services."""

    async def replace(
        self, caller: Caller, key: ServiceKey, instances: dict[str, model_pb2.Instance]
    ) -> None:
        published = self.services.get(key)
        before = 0 if published is None else len(published.instances)
        if self._count - before + len(instances) > limits.NACOS_HELD_MAX:
            raise LimitExceededError(
                f"a connection may register {limits.NACOS_HELD_MAX} instances: use more clients",
                limit=limits.NACOS_HELD_MAX,
            )
        if published is None:
            if len(self.services) >= 2 * limits.NACOS_HELD_MAX:
                self._forget_empty()
            published = self.services[key] = _Published(caller)
        async with published.lock:
            published.caller = caller
            gone = [
                instance_id for instance_id in published.instances if instance_id not in instances
            ]
            new = list(instances.values())
            if len(new) > 1:
                # Dubbo resends its whole batch for each instance that it adds, so skip the
                # unchanged instances.
                new = [
                    instance
                    for instance in new
                    if published.instances.get(instance.id) != _encoded(instance)
                ]
            try:
                if new:
                    await write_all([partial(self._add, key, instance) for instance in new])
                if gone:
                    await write_all(
                        [partial(self._remove, key, instance_id) for instance_id in gone]
                    )
            except SsGovernError:
                self.on_write_failed()
                raise

    async def _add(self, key: ServiceKey, instance: model_pb2.Instance) -> None:
        published, encoded = self.services[key], _encoded(instance)
        try:
            before = await self._writer.register(
                published.caller, key, instance, self.lifetime, holder=self._session.id
            )
        except UnavailableError, DeadlineExceededError:
            self._count += instance.id not in published.instances
            published.instances.setdefault(instance.id, _IN_DOUBT)
            raise
        self._count += instance.id not in published.instances
        published.instances[instance.id] = encoded
        if self.origin is None:
            self.origin = origin_of(key, instance, "connection", self._writer.hold.silence.node)
        if before is not None:
            await _take_over(self._context, self._session, published.caller, key, before)

    async def _remove(self, key: ServiceKey, instance_id: str) -> None:
        published, name = self.services[key], LeaseName(key, instance_id, self._session.id)
        is_lost = not (self._session.is_open or self._session.has_left)
        await self._writer.deregister(published.caller, name, is_lost=is_lost)
        del published.instances[instance_id]
        self._count -= 1

    async def _clear(self, key: ServiceKey) -> None:
        published = self.services[key]
        async with published.lock:
            await write_all(
                [partial(self._remove, key, instance_id) for instance_id in published.instances]
            )

    def _forget_empty(self) -> None:
        for key, published in list(self.services.items()):
            if not published.instances and not published.lock.locked():
                del self.services[key]

    # --- LeaseHolder -----------------------------------------------------------------------

    def silence(self, now_s: float) -> Silence:
        closed_after_ms = limits.NACOS_IDLE_MS + limits.NACOS_ACKNOWLEDGE_MS
        return Silence((now_s - self._session.heard_s) * 1000.0, _LATE_AFTER_MS, closed_after_ms)

    def leases(self) -> Iterator[LeaseName]:
        for key, published in list(self.services.items()):
            for instance_id, encoded in list(published.instances.items()):
                if encoded != _IN_DOUBT:
                    yield LeaseName(key, instance_id, self._session.id)

    def removals(self) -> list[Write]:
        return [partial(self._clear, key) for key in self.services]

    def on_write_failed(self) -> None:
        # A client tries another node only when its connection closes.
        if self._context.backend.not_ready():
            self._session.close()

    async def on_lease_ended(self, name: LeaseName) -> None:
        published = self.services.get(name.key)
        if published is None or published.lock.locked():
            return
        async with published.lock:
            encoded = published.instances.get(name.id)
            if encoded and self._session.is_open:
                await self._writer.register(
                    published.caller,
                    name.key,
                    model_pb2.Instance.FromString(encoded),
                    self.lifetime,
                    holder=self._session.id,
                    # Clients see the registration of an instance's newest owner. So if the instance
                    # already exists, join as its oldest owner, in order not to hide a newer
                    # registration.
                    condition=native_pb2.Condition(none=True, or_joins=True),
                )


async def _take_over(
    context: ProtocolContext,
    session: NacosSession,
    caller: Caller,
    key: ServiceKey,
    instance: model_pb2.Instance,
) -> None:
    """End another connection's lease on an instance.

    If that connection is still open, its next renewal restores the lease.
    """
    other = document.extras_of(instance).holder
    if other and other != session.id:
        await context.instance_writer.deregister(caller, LeaseName(key, instance.id, other))


def _encoded(instance: model_pb2.Instance) -> bytes:
    return instance.SerializeToString(deterministic=True)


def _instances_of(wanted: Sequence[Fields], holder: str) -> dict[str, model_pb2.Instance]:
    instances: dict[str, model_pb2.Instance] = {}
    repeats: Counter[str] | None = Counter() if len(wanted) > 1 else None
    for fields in wanted:
        instance = document.read_instance(fields, holder)
        if repeats is not None:
            repeats[instance.id] += 1
            if repeats[instance.id] > 1:
                # Dubbo registers one instance per protocol, even on the same port, so add a suffix
                # to keep their ids distinct.
                instance.id += f"#{repeats[instance.id]}"
        instances[instance.id] = instance
    return instances
