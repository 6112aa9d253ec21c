"""Pushes shard map updates to the clients that follow the map.

Each update starts at the version last sent to that client, so a congested client gets one combined
update. An update is encoded once per starting version, because thousands of clients need the same
one after a failover. This module never looks inside the map; it stores only one version number per
connection.
"""

from __future__ import annotations

import asyncio
from typing import Protocol

from ssgovern import limits
from ssgovern.server.service.placement import Placement
from ssgovern.wire.frames import Kind, MessageType, encode_message

_PAUSE_FACTOR, _PAUSE_S_MAX = 8, 0.5
"""The pause after a round of updates, as a multiple of its duration."""


class MapReceiver(Protocol):
    """A client connection that receives map updates."""

    @property
    def can_push(self) -> bool:
        """Whether pushes may be sent now."""

    def send_push(self, frame: bytes) -> None:
        """Send one frame to the client."""


class MapFollowers[F: MapReceiver]:
    """The clients that follow the map, and the version last sent to each."""

    def __init__(self, placement: Placement) -> None:
        self._placement = placement
        self._sent: dict[F, int] = {}
        self._encoded: dict[int, tuple[int, bytes]] = {}
        """A cache of encoded shard map updates. The key is the map version before the update. The
        value is the map version after the update, and the encoded update.
        """
        self._wake = asyncio.Event()

    def __len__(self) -> int:
        return len(self._sent)

    def __contains__(self, follower: F) -> bool:
        return follower in self._sent

    def update(self, since: int) -> tuple[int, bytes]:
        """Return the current map version and the encoded changes since version `since`."""
        found = self._encoded.get(since)
        if found is None:
            update = self._placement.map_update(since)
            if len(self._encoded) >= limits.MAP_UPDATES_KEPT_MAX:
                self._encoded.clear()
            found = self._encoded[since] = update.version, update.SerializeToString()
        return found

    def add(self, follower: F, version: int) -> None:
        """Start sending a follower the updates after `version`."""
        self._sent[follower] = version

    def remove(self, follower: F) -> None:
        """Stop sending updates to a follower."""
        self._sent.pop(follower, None)

    def wake(self) -> None:
        """Schedule updates after the map has changed."""
        self._encoded.clear()
        self._wake.set()

    def wake_for(self, follower: F) -> None:
        """Schedule an update for a follower that is no longer congested."""
        if follower in self._sent:
            self._wake.set()

    async def run(self) -> None:
        """Send updates until cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            await self._wake.wait()
            self._wake.clear()
            began_s = loop.time()
            await self._send_updates()
            await asyncio.sleep(0)
            # The map changes a hundred times after a restart, so a busy node merges the changes.
            await asyncio.sleep(min((loop.time() - began_s) * _PAUSE_FACTOR, _PAUSE_S_MAX))

    async def _send_updates(self) -> None:
        updates: dict[int, tuple[int, list[bytes]]] = {}
        for number, follower in enumerate(list(self._sent)):
            if number and number % limits.FAN_OUT_SLICE == 0:
                await asyncio.sleep(0)
            since = self._sent.get(follower)
            if since is None or since >= self._placement.map_version or not follower.can_push:
                continue
            update = updates.get(since)
            if update is None:
                update = updates[since] = self._encode(since)
            self._sent[follower], frames = update
            for frame in frames:
                follower.send_push(frame)

    def _encode(self, since: int) -> tuple[int, list[bytes]]:
        version, body = self.update(since)
        return version, encode_message(Kind.PUSH, MessageType.SHARD_MAP, 0, body)
