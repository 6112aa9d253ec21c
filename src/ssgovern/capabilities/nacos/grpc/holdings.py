"""The instances that gRPC connections have registered.

Each instance has a lease that belongs to its connection and is renewed by this node. If the node
dies, the lease lasts long enough for the client to register at another node. The instance's foreign
document names the connection that holds it. When the client registers again on a new connection,
the node can therefore end the old lease at once.

Invariants: the writes of one connection to one service happen in order; an open connection's
instance is restored within one renewal interval if it is removed; a stopping node removes nothing.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import TypeVar

from ssgovern import limits
from ssgovern.api.foreign.callers import Caller
from ssgovern.api.foreign.keeper import LeaseName, Lifetime
from ssgovern.capabilities.nacos import document
from ssgovern.capabilities.nacos.fields import Fields
from ssgovern.capabilities.nacos.grpc.session import NacosSession
from ssgovern.capabilities.nacos.shared import NacosParts
from ssgovern.errors import LimitExceededError, SsGovernError
from ssgovern.model import ServiceKey
from ssgovern.runtime.tasks import TaskGroup
from ssgovern.wire.pb import model_pb2, native_pb2

log = logging.getLogger("ssgovern.nacos")

T = TypeVar("T")

# Java and Go clients register again within 3 s of reconnecting, Python clients within 30 s.
GRACE_S, PYTHON_GRACE_S = 5.0, 35.0
"""How long the instances of a lost connection stay registered."""
_LIFETIME, _PYTHON_LIFETIME = Lifetime(0, 40_000), Lifetime(0, 60_000)
"""How long an instance's lease lasts without renewal. It covers the time that a client needs to
notice that its node is dead, plus the grace period.
"""
_WRITES_AT_ONCE = 64
_RENEWALS_AT_ONCE = 500


@dataclass(slots=True)
class _Published:
    """The instances of one connection in one service."""

    caller: Caller
    instances: dict[str, bytes] = field(default_factory=dict)
    """The encoded instances, by instance id."""
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


@dataclass(slots=True)
class _Holder:
    services: dict[ServiceKey, _Published] = field(default_factory=dict)
    """The instances by service. A service's entry may remain after its last instance is gone."""
    count: int = 0
    """The number of instances across all services."""


class NacosHoldings:
    """Registers, renews and removes the instances of one node's connections."""

    def __init__(self, parts: NacosParts) -> None:
        self._naming = parts.naming
        self._keeper = parts.context.keeper
        self._access = parts.context.access
        self._backend = parts.context.backend
        self._loop = asyncio.get_running_loop()
        self._holders: dict[NacosSession, _Holder] = {}
        self._leaving: dict[NacosSession, float] = {}
        """The lost connections, each with the time at which its grace period ends."""

    # --- requests --------------------------------------------------------------------------

    async def replace(
        self, session: NacosSession, caller: Caller, key: ServiceKey, wanted: Sequence[Fields]
    ) -> None:
        """Set the connection's instances in a service to `wanted`. Raises `SsGovernError`s."""
        self._access.check(caller.principal, "register", *key)
        instances = _instances_of(wanted, session.id)
        if not session.is_open:
            return
        holder = self._holders.get(session) or self._holders.setdefault(session, _Holder())
        published = holder.services.get(key)
        before = 0 if published is None else len(published.instances)
        if holder.count - before + len(instances) > limits.NACOS_HELD_MAX:
            raise LimitExceededError(
                f"a connection may register {limits.NACOS_HELD_MAX} instances: use more clients",
                limit=limits.NACOS_HELD_MAX,
            )
        if published is None:
            if len(holder.services) >= 2 * limits.NACOS_HELD_MAX:
                _forget_empty(holder)
            published = holder.services[key] = _Published(caller)
        async with published.lock:
            published.caller = caller
            gone = [each for each in published.instances if each not in instances]
            new = list(instances.values())
            if len(new) > 1:
                # Dubbo resends its whole batch for each instance that it adds, so skip the
                # unchanged instances.
                new = [each for each in new if published.instances.get(each.id) != _encoded(each)]
            try:
                await _for_all(new, partial(self._add, session, holder, key))
                if gone:
                    await _for_all(gone, partial(self._remove, session, holder, key))
            except SsGovernError:
                self._on_failed(session)
                raise

    async def deregister(
        self, session: NacosSession, caller: Caller, key: ServiceKey, instance: Fields
    ) -> None:
        """Remove the connection's instances from a service. Raises `SsGovernError`s."""
        holder = self._holders.get(session)
        if (holder is None or key not in holder.services) and instance.has("ip"):
            # This connection holds nothing in the service, but the client may have registered the
            # instance before it reconnected. Remove that registration too.
            address = document.address_in(instance)
            for each in await self._naming.instances_at(caller, "register", key, address):
                await self._take_over(session, caller, key, each)
        await self.replace(session, caller, key, ())

    async def _add(
        self, session: NacosSession, holder: _Holder, key: ServiceKey, instance: model_pb2.Instance
    ) -> None:
        published = holder.services[key]
        encoded = _encoded(instance)
        before = await self._keeper.register(
            published.caller, key, instance, _lifetime_of(session), holder=session.id
        )
        holder.count += instance.id not in published.instances
        published.instances[instance.id] = encoded
        if before is not None:
            await self._take_over(session, published.caller, key, before)

    async def _take_over(
        self, session: NacosSession, caller: Caller, key: ServiceKey, instance: model_pb2.Instance
    ) -> None:
        """End another connection's lease on an instance.

        If that connection is still open, its next renewal restores the lease.
        """
        other = document.extras_of(instance).holder
        if other and other != session.id:
            await self._keeper.deregister(caller, LeaseName(key, instance.id, other))

    async def _remove(
        self, session: NacosSession, holder: _Holder, key: ServiceKey, instance_id: str
    ) -> None:
        published = holder.services[key]
        await self._keeper.deregister(published.caller, LeaseName(key, instance_id, session.id))
        del published.instances[instance_id]
        holder.count -= 1

    # --- connections -----------------------------------------------------------------------

    def on_closed(self, session: NacosSession) -> None:
        """Start the grace period of a lost connection."""
        if session in self._holders:
            grace_s = PYTHON_GRACE_S if session.is_python else GRACE_S
            self._leaving[session] = self._loop.time() + grace_s

    def _on_failed(self, session: NacosSession) -> None:
        """After a failed write, close the connection if this node is not ready.

        This makes the client try another node, which it does only when its connection closes.
        """
        if self._backend.not_ready():
            session.close()

    def check_rights(self, session: NacosSession) -> None:
        """Raise if a connection has lost the right to one of its instances."""
        holder = self._holders.get(session)
        for key, published in () if holder is None else holder.services.items():
            if published.instances:
                self._access.check(published.caller.principal, "register", *key)

    async def remove_lost(self) -> None:
        """Remove the instances of connections whose grace period is over, until cancelled."""
        while True:
            await asyncio.sleep(GRACE_S / 10)
            now_s = self._loop.time()
            lost = [session for session, until_s in self._leaving.items() if until_s <= now_s]
            holders = [(session, self._holders.pop(session)) for session in lost]
            for session in lost:
                del self._leaving[session]
            services = [(*each, key) for each in holders for key in each[1].services]
            try:
                await _for_all(services, lambda each: self._clear(*each))
            except SsGovernError as error:
                log.info("instances of a lost Nacos connection are left to expire: %s", error)

    async def _clear(self, session: NacosSession, holder: _Holder, key: ServiceKey) -> None:
        published = holder.services[key]
        async with published.lock:
            await _for_all(list(published.instances), partial(self._remove, session, holder, key))

    async def renew(self) -> None:
        """Renew the leases of open connections, until cancelled."""
        async with TaskGroup() as tasks:
            while True:
                await asyncio.sleep(limits.NACOS_RENEW_MS / 1000.0)
                held = (
                    (session, published, LeaseName(key, each, session.id))
                    for session, holder in list(self._holders.items())
                    for key, published in list(holder.services.items())
                    for each in list(published.instances)
                    if session.is_open
                )
                while some := list(islice(held, _RENEWALS_AT_ONCE)):
                    # One task per batch, so that an unavailable shard does not delay the others.
                    tasks.create_task(self._renew(some))
                    await asyncio.sleep(0)

    async def _renew(self, held: list[tuple[NacosSession, _Published, LeaseName]]) -> None:
        outcomes = await self._keeper.renew_held([name for _, _, name in held])
        ended = []
        for each, outcome in zip(held, outcomes, strict=True):
            if isinstance(outcome, SsGovernError):
                # If the connection stays open, the next round retries the renewal.
                self._on_failed(each[0])
            elif not outcome:
                ended.append(each)
        try:
            await _for_all(ended, lambda each: self._restore(*each))
        except SsGovernError as error:
            log.info("an instance of a Nacos connection is not restored yet: %s", error)

    async def _restore(self, session: NacosSession, published: _Published, name: LeaseName) -> None:
        if published.lock.locked():
            return
        async with published.lock:
            encoded = published.instances.get(name.id)
            if encoded is not None and session.is_open:
                await self._keeper.register(
                    published.caller,
                    name.key,
                    model_pb2.Instance.FromString(encoded),
                    _lifetime_of(session),
                    holder=session.id,
                    # Clients see the registration of an instance's newest owner. So if the instance
                    # already exists, join as its oldest owner, in order not to hide a newer
                    # registration.
                    condition=native_pb2.Condition(none=True, or_joins=True),
                )


def _encoded(instance: model_pb2.Instance) -> bytes:
    return instance.SerializeToString(deterministic=True)


def _lifetime_of(session: NacosSession) -> Lifetime:
    return _PYTHON_LIFETIME if session.is_python else _LIFETIME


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


def _forget_empty(holder: _Holder) -> None:
    for key, published in list(holder.services.items()):
        if not published.instances and not published.lock.locked():
            del holder.services[key]


async def _for_all(values: Iterable[T], write: Callable[[T], Awaitable[None]]) -> None:
    """Run a write for each value, several at once. Raise the first error after all have ended."""
    listed = list(values)
    if len(listed) <= 1:
        for each in listed:
            await write(each)
        return
    errors: list[SsGovernError] = []
    pending = iter(listed)

    async def work() -> None:
        for each in pending:
            try:
                await write(each)
            except SsGovernError as error:
                errors.append(error)

    async with TaskGroup() as tasks:
        for _ in range(min(len(listed), _WRITES_AT_ONCE)):
            tasks.create_task(work())
    if errors:
        raise errors[0]
