"""Renews the leases of polls and streams, in batches, so that no poll waits for a primary.

Invariant: a lease is renewed only because a poll has just arrived or a stream is open, so a dead
program's lease expires at least as soon as if the program had renewed it itself.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine
from typing import NamedTuple

from ssgovern.errors import SsGovernError
from ssgovern.model import NodeId, ServiceKey, shard_of
from ssgovern.sdk.client.registrations.registrar import LeaseGrant, StreamGrant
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


class _Batch(NamedTuple):
    """The caller's rights apply, and a slow primary must delay no other."""

    caller: Principal | None
    primary: NodeId
    is_of_streams: bool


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
        self._due: dict[_Batch, dict[PolledLease, LeaseGrant]] = {}

    def add(
        self, lease: PolledLease, caller: Principal | None, stream: StreamGrant | None = None
    ) -> None:
        """Renew or release a lease soon, if the caller may. If not, its own renewal says why."""
        if lease.is_lost or not self._access.allows(caller, "register", lease.key):
            return
        if not self._due:
            self._start(self._renew_soon())
        primary = self._backend.cluster_client.known_primary(shard_of(*lease.key))
        due = self._due.setdefault(_Batch(caller, primary, stream is not None), {})
        # The news of a program's earlier stream must not replace that of its present one.
        queued = due.get(lease)
        if not (stream and isinstance(queued, StreamGrant) and stream.serial < queued.serial):
            due[lease] = stream or lease.grant

    async def _renew_soon(self) -> None:
        await asyncio.sleep(_BATCH_S)
        due, self._due = self._due, {}
        for batch, leases in due.items():
            self._start(self._renew(batch, leases))

    async def _renew(self, batch: _Batch, leases: dict[PolledLease, LeaseGrant]) -> None:
        began_s = asyncio.get_running_loop().time()
        try:
            registrar = registrar_of(self._backend, self._access.reach(batch.caller, "register"))
            outcomes = await registrar.renew_all(
                [(lease.key, grant) for lease, grant in leases.items()],
                of_connections=batch.is_of_streams,
            )
        except SsGovernError as error:
            outcomes = [error] * len(leases)
        for (lease, grant), outcome in zip(leases.items(), outcomes, strict=True):
            if isinstance(grant, StreamGrant) and grant.is_release:
                continue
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
