"""Keeps the leases of programs that have a stream, and releases those of the dead (ADR 120)."""

from __future__ import annotations

import asyncio
import math
from abc import ABC, abstractmethod
from collections.abc import Collection
from functools import partial
from itertools import batched
from typing import cast

from ssgovern.capabilities.polling.leases import PolledLease, Renewals
from ssgovern.capabilities.polling.liveness import TICK_MS, Heartbeats, Liveness
from ssgovern.core.registry.expiry_hold import ExpiryHold
from ssgovern.sdk.client.registrations.registrar import StreamGrant
from ssgovern.server.api.paused_members import LaneMember, PausedMembers
from ssgovern.server.service.access import Principal
from ssgovern.server.service.serving_status import ServingStatus

_REVIEWS_AT_ONCE = 512


class ProgramStream(Heartbeats, ABC):
    """The part of a stream that its polls and the watch over its program use."""

    __slots__ = ("caller", "due_ms", "lane", "lease", "renewal_ms", "serial")

    def __init__(self, now_ms: float, timeout_ms: float, renewal_ms: float) -> None:
        super().__init__(now_ms, timeout_ms)
        self.renewal_ms = renewal_ms
        """The time between two renewals of the program's lease."""
        self.due_ms = now_ms - now_ms % renewal_ms + renewal_ms
        self.lease: PolledLease | None = None
        self.caller: Principal | None = None
        self.serial = 0
        self.lane = ""

    @property
    @abstractmethod
    def transport(self) -> asyncio.Transport:
        """The connection."""

    @abstractmethod
    def set(self) -> None:
        """Look for news for the open poll."""

    @abstractmethod
    def review(self, now_ms: float) -> bool:
        """Check what can change without an event. Return whether a poll is still open."""

    @abstractmethod
    def close(self) -> None:
        """End the connection."""


class StreamLeases:
    """The streams of one node."""

    def __init__(
        self,
        renewals: Renewals,
        hold: ExpiryHold,
        serving_status: ServingStatus,
        mass_share: float,
        paused: PausedMembers,
    ) -> None:
        self._renewals = renewals
        self._serving_status = serving_status
        self._paused = paused
        self._loop = asyncio.get_running_loop()
        self.liveness = Liveness(hold, mass_share, self.now_ms())
        self._first_due_ms = math.inf

    def now_ms(self) -> float:
        """Return the time on the clock of the streams."""
        return self._loop.time() * 1000.0

    def add(self, stream: ProgramStream) -> None:
        """Start watching a stream."""
        self.liveness.on_opened(stream)
        self._first_due_ms = min(self._first_due_ms, stream.due_ms)

    def keep(
        self,
        stream: ProgramStream,
        lease: PolledLease | None,
        caller: Principal | None,
        serial: int,
    ) -> None:
        """Note the lease that a stream's poll names. A new one is renewed at once."""
        is_new = lease is not stream.lease
        stream.lease, stream.caller, stream.serial = lease, caller, serial
        if is_new:
            self._renew(stream, self.now_ms())

    def _renew(self, stream: ProgramStream, now_ms: float) -> None:
        if (lease := stream.lease) is not None:
            # A silent program may have another stream by now, of which a new primary knows nothing.
            is_silent = now_ms - stream.heard_ms > stream.late_after_ms
            grant = StreamGrant(lease.grant.secret, serial=0 if is_silent else stream.serial)
            self._renewals.add(lease, stream.caller, grant)

    async def renew(self) -> None:
        """Renew the leases of the streams with an open poll, until cancelled."""
        streams = cast("Collection[ProgramStream]", self.liveness.streams())
        while True:
            await asyncio.sleep(TICK_MS / 1000.0)
            now_ms = self.now_ms()
            if now_ms < self._first_due_ms:
                continue
            due = [stream for stream in streams if stream.due_ms <= now_ms]
            for some in batched(due, _REVIEWS_AT_ONCE, strict=False):
                for stream in some:
                    if stream.review(now_ms):
                        self._renew(stream, now_ms)
                        # All are due at the same times, so that they share their requests.
                        stream.due_ms = now_ms - now_ms % stream.renewal_ms + stream.renewal_ms
                await asyncio.sleep(0)
            self._first_due_ms = min((stream.due_ms for stream in streams), default=math.inf)

    async def watch(self) -> None:
        """End the streams of dead programs and release their leases, until cancelled."""
        while True:
            await asyncio.sleep(TICK_MS / 1000.0)
            for stream in self.liveness.on_tick(
                self.now_ms(), is_fit=not self._serving_status.reason
            ):
                assert isinstance(stream, ProgramStream), "only these are watched"
                if not self._maybe_hold(stream):
                    self._release(stream)

    def _maybe_hold(self, stream: ProgramStream) -> bool:
        """Delay the release of a lane's member, which may be paused."""
        lease, origin = stream.lease, stream.origin
        # Only a caller that may register the service has had its lease renewed.
        if not (stream.lane and origin and lease and lease.renewed_s):
            return False
        member = LaneMember(lease.key, origin.host, int(origin.program), stream.lane)
        return self._paused.maybe_hold(stream.transport, [member], partial(self._release, stream))

    def _release(self, stream: ProgramStream) -> None:
        stream.close()
        if (lease := stream.lease) is not None:
            grant = StreamGrant(lease.grant.secret, serial=stream.serial, is_release=True)
            self._renewals.add(lease, stream.caller, grant)
