"""Renews the leases that come with polls, in batches, so that no poll waits for a primary.

Invariant: a lease is renewed only because a poll has just arrived, so a dead program's lease
expires as soon as if the program had renewed it itself.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine

from ssgovern.errors import SsGovernError
from ssgovern.model import NodeId, ServiceKey, shard_of
from ssgovern.sdk.client.registering.registrar import LeaseGrant
from ssgovern.server.api.http.backend import Backend
from ssgovern.server.api.http.endpoints.leases import registrar_of, secret_of
from ssgovern.server.service.access import Access, Principal

_logger = logging.getLogger("ssgovern.polling")

_BATCH_S = 0.1


class PolledLease:
    """The lease of one program, and what has become of its renewals."""

    __slots__ = ("grant", "is_lost", "key", "on_news", "renewed_s", "token")

    def __init__(self, key: ServiceKey, token: str) -> None:
        """Raises InvalidArgumentError for a malformed token."""
        self.key = key
        self.token = token
        self.grant = LeaseGrant(secret_of(token))
        self.renewed_s: float | None = None
        self.is_lost = False
        self.on_news: Callable[[], None] | None = None
        """Called after the first renewal, and when the lease is lost."""

    def __repr__(self) -> str:
        return f"<PolledLease {self.key} lost={self.is_lost}>"


class Renewals:
    """The leases that are due for renewal at one node."""

    def __init__(
        self,
        backend: Backend,
        access: Access,
        start: Callable[[Coroutine[None, None, None]], object],
    ) -> None:
        self._backend = backend
        self._access = access
        self._start = start
        self._due: dict[tuple[Principal | None, NodeId], dict[PolledLease, None]] = {}
        """By caller, whose rights apply, and by primary, so that a slow one delays no other."""

    def add(self, lease: PolledLease, caller: Principal | None) -> None:
        """Renew a lease soon, if the caller may. If not, its own renewal will tell it why."""
        if lease.is_lost or not self._access.allows(caller, "register", lease.key):
            return
        if not self._due:
            self._start(self._renew_soon())
        primary = self._backend.cluster_client.known_primary(shard_of(*lease.key))
        self._due.setdefault((caller, primary), {})[lease] = None

    async def _renew_soon(self) -> None:
        await asyncio.sleep(_BATCH_S)
        due, self._due = self._due, {}
        for (caller, _), leases in due.items():
            self._start(self._renew(caller, list(leases)))

    async def _renew(self, caller: Principal | None, leases: list[PolledLease]) -> None:
        began_s = asyncio.get_running_loop().time()
        try:
            registrar = registrar_of(self._backend, self._access.reach(caller, "register"))
            outcomes = await registrar.renew_all([(each.key, each.grant) for each in leases])
        except SsGovernError as error:
            outcomes = [error] * len(leases)
        for lease, outcome in zip(leases, outcomes, strict=True):
            if isinstance(outcome, SsGovernError):
                # The program sees the lease age, and then renews it by itself.
                _logger.debug("%r was not renewed: %s", lease, outcome)
                continue
            is_news = lease.renewed_s is None or not outcome
            if outcome:
                lease.renewed_s = max(began_s, lease.renewed_s or 0.0)
            else:
                lease.is_lost = True
            if is_news and lease.on_news is not None:
                lease.on_news()
