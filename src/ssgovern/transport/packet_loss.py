"""Measures how many of a link's packets the network loses, from the kernel's retransmissions.

Linux only. Other systems, and kernels before 4.19, report no loss.
"""

from __future__ import annotations

import asyncio
import socket
import struct
import sys
from collections import deque
from typing import NamedTuple

from ssgovern.transport.keepalive import TCP_INFO

_COUNTERS = struct.Struct("=100xI52xI56xI")
"""The fields `tcpi_total_retrans`, `tcpi_data_segs_out` and `tcpi_dsack_dups` of `tcp_info`."""
_COUNTER_RANGE = 1 << 32
_SAMPLES = 60
_LOSSY_SAMPLES_MIN = 5
"""One burst of traffic or one short outage loses packets too, but only in a sample or two."""


class PacketCounts(NamedTuple):
    """A connection's counters. They wrap around."""

    resent: int = 0
    sent: int = 0
    duplicated: int = 0
    """Resent packets whose original had arrived after all, for example on a busy machine."""


def packet_counts(transport: asyncio.Transport | None) -> PacketCounts | None:
    """Return a connection's counters, or None if the system does not report them."""
    sock = None if transport is None else transport.get_extra_info("socket")
    if sock is None or sys.platform != "linux":
        return None
    try:
        info = sock.getsockopt(socket.IPPROTO_TCP, TCP_INFO, _COUNTERS.size)
    except OSError:
        return None
    return PacketCounts(*_COUNTERS.unpack(info)) if len(info) == _COUNTERS.size else None


class LossMeter:
    """The loss in a link's latest samples, which can span several connections."""

    def __init__(self) -> None:
        self._before = PacketCounts()
        self._samples: deque[PacketCounts] = deque(maxlen=_SAMPLES)

    def on_connected(self) -> None:
        """Expect the counters of a new connection."""
        self._before = PacketCounts()

    def on_sample(self, counts: PacketCounts) -> None:
        """Record the current connection's counters."""
        pairs = zip(counts, self._before, strict=True)
        self._samples.append(PacketCounts(*((new - old) % _COUNTER_RANGE for new, old in pairs)))
        self._before = counts

    @property
    def percent(self) -> int:
        """The share of packets that were lost, or 0 unless the loss has been persistent."""
        lost = [counts.resent - counts.duplicated for counts in self._samples]
        if sum(count > 0 for count in lost) < _LOSSY_SAMPLES_MIN:
            return 0
        return 100 * max(0, sum(lost)) // max(1, sum(counts.sent for counts in self._samples))
