"""Stores the intervals of one process in the collectors, each at most once.

Any node may read a process, and several may do so at once. They all give an interval the same
receipt: the process as reporter, and the interval's number as sequence. A collector ignores a
receipt that it has stored. Collectors do not share receipts, so a node first leaves the receipt in
all other collectors, and sends the figures only if none of them had it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from ssgovern.errors import SsGovernError, UnavailableError
from ssgovern.wire.pb import telemetry_pb2 as pb

PostReport = Callable[[pb.CollectorAddress, pb.TelemetryReport], Awaitable[pb.TelemetryReceipt]]


class IntervalDelivery:
    """The deliveries of one process's intervals, which must come in order."""

    def __init__(self, post: PostReport) -> None:
        self._post = post
        self._claimed = 0, ""
        """The last sequence whose receipt was left in the other collectors, and its collector."""
        self.has_repeated = False
        """Whether a collector already had the receipt of one of these intervals."""

    async def deliver(
        self, report: pb.TelemetryReport, collectors: Sequence[pb.CollectorAddress]
    ) -> bool:
        """Store a report unless it is stored already. After an SsGovernError, call this again.

        Return False if its collector has failed meanwhile, so that it may or may not be stored.
        """
        available = {collector.id: collector for collector in collectors if collector.is_available}
        if not available:
            raise UnavailableError("no telemetry collector is running")
        if self._claimed[0] != report.sequence:
            keeper = sorted(available)[int.from_bytes(report.reporter) % len(available)]
            receipt = pb.TelemetryReport()
            receipt.CopyFrom(report)
            receipt.ClearField("rules")
            for id_ in sorted(available.keys() - {keeper}):
                # A collector that does not answer must not hold up the figures of all processes.
                with suppress(SsGovernError):
                    if await self._send(available[id_], receipt):
                        return True
            self._claimed = report.sequence, keeper
        if self._claimed[1] not in available:
            return False
        await self._send(available[self._claimed[1]], report)
        return True

    async def _send(self, to: pb.CollectorAddress, report: pb.TelemetryReport) -> bool:
        """Post a report, and return whether the collector already had its receipt."""
        is_repeat = (await self._post(to, report)).is_repeat
        self.has_repeated |= is_repeat
        return is_repeat
