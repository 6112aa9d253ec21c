"""Keeps the leases of programs that have a stream, and releases those of the dead (ADR 120)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from ssgovern.capabilities.polling.leases import PolledLease, Renewals
from ssgovern.capabilities.polling.liveness import TICK_MS, Heartbeats, Liveness
from ssgovern.core.registry.expiry_hold import ExpiryHold
from ssgovern.sdk.client.registering.registrar import StreamGrant
from ssgovern.server.service.access import Principal
from ssgovern.server.service.fitness import Fitness
from ssgovern.transport.signal import Signal

STREAM = "ssgovern.stream"
"""The key of the `ProgramStream` in the ASGI scope of a poll that came through one."""
_RENEWAL_GAP_MS_MIN = 500
"""Acknowledgements that follow each other more closely renew nothing."""


class ProgramStream(Heartbeats):
    """The part of a stream that its polls and the watch over its program use."""

    __slots__ = ("caller", "close", "has_newer", "lease", "renewed_ms", "serial", "signal")

    def __init__(self, now_ms: float, timeout_ms: float, close: Callable[[], None]) -> None:
        super().__init__(now_ms, timeout_ms)
        self.close = close
        self.signal = Signal()
        """Wakes the stream's open poll, or its wait for the next one."""
        self.has_newer = False
        """Whether a later poll has arrived than the open one."""
        self.lease: PolledLease | None = None
        self.caller: Principal | None = None
        self.serial = 0
        self.renewed_ms = now_ms


class StreamLeases:
    """The streams of one node."""

    def __init__(
        self, renewals: Renewals, hold: ExpiryHold, fitness: Fitness, mass_share: float
    ) -> None:
        self._renewals = renewals
        self._fitness = fitness
        self._loop = asyncio.get_running_loop()
        self.liveness = Liveness(hold, mass_share, self.now_ms())

    def now_ms(self) -> float:
        """Return the time on the clock of the streams."""
        return self._loop.time() * 1000.0

    def keep(
        self,
        stream: ProgramStream,
        lease: PolledLease | None,
        caller: Principal | None,
        serial: int,
    ) -> None:
        """Note the lease that a stream's poll names, and renew it."""
        now_ms, is_new = self.now_ms(), lease is not stream.lease
        stream.lease, stream.caller, stream.serial = lease, caller, serial
        if lease is not None and (is_new or now_ms - stream.renewed_ms >= _RENEWAL_GAP_MS_MIN):
            stream.renewed_ms = now_ms
            # A silent program may have another stream by now, of which a new primary knows nothing.
            claimed = 0 if stream.silence(now_ms).is_late else serial
            self._renewals.add(lease, caller, StreamGrant(lease.grant.secret, serial=claimed))

    async def watch(self) -> None:
        """End the streams of dead programs and release their leases, until cancelled."""
        while True:
            await asyncio.sleep(TICK_MS / 1000.0)
            for stream in self.liveness.on_tick(self.now_ms(), is_fit=not self._fitness.reason):
                assert isinstance(stream, ProgramStream), "only these are watched"
                stream.close()
                if (lease := stream.lease) is not None:
                    grant = StreamGrant(lease.grant.secret, serial=stream.serial, is_release=True)
                    self._renewals.add(lease, stream.caller, grant)
