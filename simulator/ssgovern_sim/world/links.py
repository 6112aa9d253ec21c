"""Packet transit between simulated machines.

A link is one direction between two machines. It has latency, jitter, a loss rate and a bandwidth
shared by all its connections, and can be cut or filtered.

Invariant: a link object is never replaced, so endpoints may keep a reference to it.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from typing import Final

from ssgovern_sim.world.scheduler import Scheduler

# The size of a segment's headers on the wire.
_HEADER_BYTES: Final = 60


@dataclass(slots=True)
class Link:
    """One direction between two machines. Times are in seconds; fields may change at any time."""

    latency: float = 0.0005
    jitter: float = 0.0005
    loss: float = 0.0
    bytes_per_second: float = 125e6
    cut: bool = False
    # A firewall drops the packets to listening ports. Connections dialled the other way still work.
    ports_closed: bool = False
    # Segments with more payload are dropped, as by a wrong MTU.
    segment_bytes_max: float = math.inf
    # When the link finishes transmitting its queued packets.
    free_at: float = 0.0


class LinkLayer:
    """All links of a world. A link starts as a copy of `defaults` when it is first used."""

    def __init__(self, world: Scheduler) -> None:
        self._world = world
        self._links: dict[tuple[str, str], Link] = {}
        self.defaults = Link()
        self.loopback = Link(latency=20e-6, jitter=10e-6, bytes_per_second=4e9)
        # The probability that a read returns fewer bytes than have arrived.
        self.split_probability = 0.2
        self.segments = 0
        self._endpoints = 0

    def link(self, source: str, target: str) -> Link:
        """Return the link from one machine to another."""
        link = self._links.get((source, target))
        if link is None:
            link = replace(self.loopback if source == target else self.defaults)
            self._links[source, target] = link
        return link

    def next_endpoint(self) -> int:
        """Return the number of a new endpoint."""
        self._endpoints += 1
        return self._endpoints

    def transit(self, link: Link, size: int = 0) -> float | None:
        """Return when a packet sent now arrives, or None if the link is cut."""
        if link.cut:
            return None
        world = self._world
        begins = link.free_at if link.free_at > world.now else world.now
        link.free_at = free_at = begins + (size + _HEADER_BYTES) / link.bytes_per_second
        return free_at + link.latency + world.net_rng.random() * link.jitter

    def transit_or_lose(self, link: Link, size: int = 0) -> float | None:
        """Return when a packet sent now arrives, or None if it never will."""
        arrival = self.transit(link, size)
        if link.loss > 0.0 and self._world.net_rng.random() < link.loss:
            return None
        return arrival
