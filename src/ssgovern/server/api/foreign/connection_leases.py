"""Keeps the leases of clients whose instances live as long as their connection.

The node renews the leases while the connection is open, and removes the instances a grace period
after it has closed. If the node dies, the leases last until the client is at another node.

Invariants: an unavailable shard delays only the renewals of its batch; a stopping node removes
nothing; overload and a mass silence extend the grace period, because the client may be trying to
reconnect.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from itertools import islice
from typing import Protocol

from ssgovern.core.registry.silence import ClientOrigin, Silence
from ssgovern.errors import ShuttingDownError, SsGovernError
from ssgovern.server.api.foreign.instance_writer import InstanceWriter, LeaseName

_logger = logging.getLogger("ssgovern.node")

_WRITES_AT_ONCE = 64
_RENEWALS_AT_ONCE = 500

Write = Callable[[], Awaitable[None]]


class LeaseHolder(Protocol):
    """The instances of one connection."""

    origin: ClientOrigin | None
    """Where the client runs, once it has registered an instance."""

    def silence(self, now_s: float) -> Silence:
        """Return how long the client has been silent."""

    def leases(self) -> Iterable[LeaseName]:
        """Return the leases to renew. The result must stay valid across awaits."""

    async def on_lease_ended(self, name: LeaseName) -> None:
        """Restore a lease that no longer exists, or end the session. May raise `SsGovernError`s."""

    def on_write_failed(self) -> None:
        """Handle a renewal without an answer. The next round repeats it."""

    def removals(self) -> Iterable[Write]:
        """Return the writes that remove the instances, once the grace period is over."""


class ConnectionLeases:
    """Renews and ends the leases of one port's connections. Run `renew` and `remove_lost`."""

    def __init__(self, writer: InstanceWriter) -> None:
        self._writer = writer
        self._loop = asyncio.get_running_loop()
        self._connected: dict[LeaseHolder, None] = {}
        self._leaving: dict[LeaseHolder, tuple[float, float]] = {}
        """The lost connections, each with the end and the length of its grace period."""
        self._cut_off: dict[LeaseHolder, None] = {}
        """Those lost connections that ended in silence. Their clients have probably not exited."""
        self._postponed_until_s = 0.0
        writer.hold.silence.watch(
            lambda: [holder for holder in (*self._connected, *self._cut_off) if holder.origin],
            lambda holder: holder.silence(self._loop.time()),
            lambda holder: holder.origin,
        )

    def add(self, holder: LeaseHolder) -> None:
        """Start renewing the leases of a connection."""
        self._connected[holder] = None

    def on_closed(self, holder: LeaseHolder, grace_s: float) -> None:
        """Stop renewing the leases of a lost connection, and start its grace period."""
        del self._connected[holder]
        self._leaving[holder] = self._loop.time() + grace_s, grace_s
        is_late = holder.silence(self._loop.time()).is_late
        if is_late or self._writer.hold.silence.covers(holder.origin, grace_s * 1000.0):
            self._cut_off[holder] = None

    def lost(self) -> Iterable[str]:
        """If most connections have just ended, return the ids of those that hold instances."""
        is_postponed = self._loop.time() < self._postponed_until_s
        if not is_postponed and len(self._leaving) <= len(self._connected):
            return ()
        return (name.holder for holder in self._leaving for name in islice(holder.leases(), 1))

    def postpone_removals(self, seconds: float) -> None:
        """Let no grace period end within this time. The leases may still expire."""
        self._postponed_until_s = self._loop.time() + seconds

    async def renew(self, interval_s: float) -> None:
        """Renew the leases of open connections, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                await asyncio.sleep(interval_s)
                held = (
                    (holder, name)
                    for holder in list(self._connected)
                    for name in holder.leases()
                    if holder in self._connected
                )
                while some := list(islice(held, _RENEWALS_AT_ONCE)):
                    tasks.create_task(self._renew(some))
                    await asyncio.sleep(0)

    async def _renew(self, held: list[tuple[LeaseHolder, LeaseName]]) -> None:
        outcomes = await self._writer.renew_held([name for _, name in held])
        ended: list[Write] = []
        for (holder, name), outcome in zip(held, outcomes, strict=True):
            if isinstance(outcome, ShuttingDownError):
                # A holder would close its connection, and the grace period would start a removal.
                continue
            if isinstance(outcome, SsGovernError):
                holder.on_write_failed()
            elif not outcome:
                ended.append(partial(holder.on_lease_ended, name))
        try:
            await write_all(ended)
        except SsGovernError as error:
            _logger.info("an instance of an open connection is not restored yet: %s", error)

    async def remove_lost(self, interval_s: float) -> None:
        """Remove the instances of connections whose grace period is over, until cancelled."""
        while True:
            await asyncio.sleep(interval_s)
            now_s = self._loop.time()
            lost = [
                holder
                for holder, (until_s, grace_s) in self._leaving.items()
                if max(until_s, self._postponed_until_s) <= now_s
                and not self._is_held(holder, (now_s - until_s) * 1000.0, grace_s * 1000.0)
            ]
            for holder in lost:
                del self._leaving[holder]
                self._cut_off.pop(holder, None)
            try:
                await write_all([removal for holder in lost for removal in holder.removals()])
            except SsGovernError as error:
                _logger.info("instances of a lost connection are left to expire: %s", error)

    def _is_held(self, holder: LeaseHolder, overdue_ms: float, grace_ms: float) -> bool:
        hold = self._writer.hold
        return hold.postpones(overdue_ms, grace_ms) or hold.silence.delays(
            holder, holder.origin, overdue_ms, grace_ms
        )


async def write_all(writes: list[Write]) -> None:
    """Run writes, several at once. Raise the first error after all have ended."""
    if len(writes) <= 1:
        for write in writes:
            await write()
        return
    errors: list[SsGovernError] = []
    pending = iter(writes)

    async def work() -> None:
        for write in pending:
            try:
                await write()
            except SsGovernError as error:
                errors.append(error)

    async with asyncio.TaskGroup() as tasks:
        for _ in range(min(len(writes), _WRITES_AT_ONCE)):
            tasks.create_task(work())
    if errors:
        raise errors[0]
