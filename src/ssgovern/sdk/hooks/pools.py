"""A client's connection pools, one for each instance. Thread-safe.

When an instance leaves, its pool is *retired*: new requests no longer use it.

Invariants: a pool is closed only after it was retired and its last user has finished, so calls to a
drained instance can complete. It is then closed within `SWEEP_S`, even if the client makes no
further call.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
import weakref
from collections.abc import Callable, Container
from contextvars import Context
from typing import Any

from ssgovern.sdk.calls.selection.balancing import Upstream
from ssgovern.sdk.calls.target import CallTarget
from ssgovern.sdk.rules.language.model import ConnectionPolicy

DEFAULT_POLICY = ConnectionPolicy()
SWEEP_S = 1.0
_POLICIES_MAX = 4
"""The most pools per instance. Each distinct `connections` setting needs its own."""


class InstancePool[Pool]:
    """A connection pool of an HTTP or gRPC library, and the requests that are using it.

    Each request must remove itself from `users` when it ends.
    """

    __slots__ = ("policy", "pool", "users")

    def __init__(self, pool: Pool, policy: ConnectionPolicy) -> None:
        self.pool = pool
        self.policy = policy
        self.users: set[object] = set()


class _ServicePools[Pool]:
    __slots__ = ("by_address", "target")

    def __init__(self, target: CallTarget) -> None:
        self.target = target
        self.by_address: dict[str, list[InstancePool[Pool]]] = {}


class InstancePools[Pool]:
    """Makes pools on demand, and retires those of instances that are gone."""

    retired: list[InstancePool[Pool]]
    _services: dict[str, _ServicePools[Pool]]
    _loop: asyncio.AbstractEventLoop | None
    _next_sweep: asyncio.TimerHandle | None

    def __init__(
        self,
        make: Callable[[str, Upstream, ConnectionPolicy], Pool],
        close: Callable[[Pool], Any],
        *,
        is_async: bool = False,
    ) -> None:
        """`make` creates a pool, and `close` closes one.

        If `is_async`, the result of `close` is awaited on the event loop on which the most recent
        pool was created.
        """
        self._make = make
        self._close = close
        self._is_async = is_async
        self._forget()
        _all.add(self)

    def borrow(
        self,
        origin: str,
        target: CallTarget,
        upstream: Upstream,
        policy: ConnectionPolicy,
        user: object,
    ) -> InstancePool[Pool]:
        """Return the connection pool for one instance, and record that `user` is using it.

        `origin` identifies the service to which the instance belongs.
        """
        with self._lock:
            service = self._services.get(origin)
            if service is None or service.target is not target:
                service = self._follow(origin, target)
            for found in service.by_address.get(upstream.address, ()):
                if found.policy is policy or found.policy == policy:
                    break
            else:
                found = InstancePool(self._make(origin, upstream, policy), policy)
                self._add(service, upstream, found)
            found.users.add(user)
            return found

    def _follow(self, origin: str, target: CallTarget) -> _ServicePools[Pool]:
        if (before := self._services.get(origin)) is not None:
            self._retire_except(before, ())
        service = self._services[origin] = _ServicePools(target)
        target.listeners[id(self)] = self
        return service

    def _add(
        self, service: _ServicePools[Pool], upstream: Upstream, made: InstancePool[Pool]
    ) -> None:
        if self._is_async:
            self._loop = asyncio.get_running_loop()
        if upstream.address not in _addresses(service.target):
            # The instance left after the call had chosen it.
            self.retired.append(made)
            return
        pools = service.by_address.setdefault(upstream.address, [])
        pools.append(made)
        if len(pools) > _POLICIES_MAX:
            self.retired.append(pools.pop(0))

    def _retire_except(self, service: _ServicePools[Pool], kept: Container[str]) -> None:
        for address in [
            known_address for known_address in service.by_address if known_address not in kept
        ]:
            self.retired += service.by_address.pop(address)

    # --- on the registry's loop ------------------------------------------------------------

    def on_addresses(self, target: CallTarget, addresses: Container[str]) -> None:
        """Retire the pools of instances that are no longer listed, and close the unused ones."""
        # Defer the work, because doing it now could deadlock. Our caller may hold the governor's
        # lock, and we would then take this object's lock. Another thread can take them in the
        # opposite order. While it holds this object's lock in `borrow`, the garbage collector may
        # end an abandoned call, and ending a call takes the governor's lock.
        asyncio.get_running_loop().call_soon(self._retire_unlisted, target, addresses)

    def _retire_unlisted(self, target: CallTarget, addresses: Container[str]) -> None:
        with self._lock:
            for origin, service in list(self._services.items()):
                if service.target is target:
                    self._retire_except(service, addresses)
                    if not service.by_address:
                        del self._services[origin]
        if self.retired:
            self._sweep()

    def _sweep(self) -> None:
        if not self._is_async:
            for pool in self.take_unused():
                self._close(pool)
        elif self._loop is None or self._loop.is_closed():
            self.retired = []
        elif self._loop.is_running():
            with contextlib.suppress(RuntimeError):
                self._loop.call_soon_threadsafe(self._start_closing, context=Context())
        if self._next_sweep is not None:
            self._next_sweep.cancel()
        if self.retired:
            self._next_sweep = asyncio.get_running_loop().call_later(SWEEP_S, self._sweep)

    # --- on the client's side --------------------------------------------------------------

    def _start_closing(self) -> None:
        async def close(pool: Pool) -> None:
            await self._close(pool)

        for pool in self.take_unused():
            task = asyncio.create_task(close(pool), name="ssgovern close a pool")
            self._closing.add(task)
            task.add_done_callback(self._closing.discard)

    def retire(self, borrowed: InstancePool[Pool]) -> None:
        """Stop giving a pool to new requests. Later requests to its instance get a new pool."""
        with self._lock:
            for service in self._services.values():
                for pools in service.by_address.values():
                    if borrowed in pools:
                        pools.remove(borrowed)
                        self.retired.append(borrowed)

    def take_unused(self) -> list[Pool]:
        """Return the retired pools that have no user, for the caller to close."""
        with self._lock:
            unused = [pool for pool in self.retired if not pool.users]
            self.retired = [pool for pool in self.retired if pool not in unused]
        return [pool.pool for pool in unused]

    def take_all(self) -> list[Pool]:
        """Return every pool, for the caller to close."""
        with self._lock:
            taken, services = self.retired, self._services
            self.retired, self._services = [], {}
        for service in services.values():
            for pools in service.by_address.values():
                taken += pools
        return [pool.pool for pool in taken]

    def _forget(self) -> None:
        self._lock = threading.Lock()
        self._services = {}
        self.retired = []
        self._loop = None
        self._closing: set[asyncio.Task[None]] = set()
        self._next_sweep = None


def _addresses(target: CallTarget) -> set[str]:
    return {instance.address for instance in target.instances}


_all: weakref.WeakSet[InstancePools[Any]] = weakref.WeakSet()


def _forget_inherited() -> None:
    # After a fork, drop the parent's connections. If both processes used a connection, they would
    # receive each other's responses.
    for pools in _all:
        pools._forget()  # noqa: SLF001


os.register_at_fork(after_in_child=_forget_inherited)
