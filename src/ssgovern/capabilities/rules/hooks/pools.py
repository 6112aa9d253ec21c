"""A client's connection pools, one for each instance. Thread-safe; closes nothing itself.

Invariant: a pool is handed out for closing only after it was retired and its last user has
finished, so a drained instance completes the calls it has.
"""

from __future__ import annotations

import os
import threading
import weakref
from collections.abc import Callable
from typing import Any, Generic, TypeVar

from ssgovern.capabilities.rules.language.model import ConnectionPolicy
from ssgovern.capabilities.rules.sdk.balancing import Upstream
from ssgovern.capabilities.rules.sdk.target import CallTarget
from ssgovern.model import Instance

Pool = TypeVar("Pool")

DEFAULT_POLICY = ConnectionPolicy()
_POLICIES_MAX = 4
"""Pools for one instance: call rules may differ in `connections`, and be edited."""


class InstancePool(Generic[Pool]):
    """A library's pool and the requests that use it. A request removes itself from `users`."""

    __slots__ = ("policy", "pool", "users")

    def __init__(self, pool: Pool, policy: ConnectionPolicy) -> None:
        self.pool = pool
        self.policy = policy
        self.users: set[object] = set()


class _ServicePools(Generic[Pool]):
    __slots__ = ("by_address", "instances")

    def __init__(self) -> None:
        self.instances: tuple[Instance, ...] | None = None
        self.by_address: dict[str, list[InstancePool[Pool]]] = {}


class InstancePools(Generic[Pool]):
    """Makes pools on demand, and retires those of instances that are gone."""

    retired: list[InstancePool[Pool]]
    _services: dict[str, _ServicePools[Pool]]

    def __init__(self, make: Callable[[str, Upstream, ConnectionPolicy], Pool]) -> None:
        self._make = make
        self._forget()
        _all.add(self)

    def lease(
        self,
        origin: str,
        target: CallTarget,
        upstream: Upstream,
        policy: ConnectionPolicy,
        user: object,
    ) -> InstancePool[Pool]:
        """Return the pool for an instance of the service at `origin`, with `user` added."""
        with self._lock:
            service = self._services.get(origin)
            if service is None:
                service = self._services[origin] = _ServicePools()
            if service.instances is not target.instances:
                service.instances = instances = target.instances
                listed = {instance.address for instance in instances}
                for address in [each for each in service.by_address if each not in listed]:
                    self.retired += service.by_address.pop(address)
            pools = service.by_address.setdefault(upstream.address, [])
            for found in pools:
                if found.policy is policy or found.policy == policy:
                    break
            else:
                found = InstancePool(self._make(origin, upstream, policy), policy)
                pools.append(found)
                if len(pools) > _POLICIES_MAX:
                    self.retired.append(pools.pop(0))
            found.users.add(user)
            return found

    def retire(self, lease: InstancePool[Pool]) -> None:
        """Give a pool no new users; its instance gets a fresh one."""
        with self._lock:
            for service in self._services.values():
                for pools in service.by_address.values():
                    if lease in pools:
                        pools.remove(lease)
                        self.retired.append(lease)

    def take_unused(self) -> list[Pool]:
        """Return the retired pools that have no user, for the caller to close."""
        with self._lock:
            unused = [each for each in self.retired if not each.users]
            self.retired = [each for each in self.retired if each not in unused]
        return [each.pool for each in unused]

    def take_all(self) -> list[Pool]:
        """Return every pool, for the caller to close."""
        with self._lock:
            taken, services = self.retired, self._services
            self.retired, self._services = [], {}
        for service in services.values():
            for pools in service.by_address.values():
                taken += pools
        return [each.pool for each in taken]

    def _forget(self) -> None:
        self._lock = threading.Lock()
        self._services = {}
        self.retired = []


_all: weakref.WeakSet[InstancePools[Any]] = weakref.WeakSet()


def _forget_inherited() -> None:
    # A connection shared with the parent would mix up the responses of two processes.
    for pools in _all:
        pools._forget()


os.register_at_fork(after_in_child=_forget_inherited)
