"""Decides whether a delta of the recent changes is enough for a client. Pure.

A client that comes from another node, or from before this node's start, may have missed any change.
Eureka's hash only counts statuses, so that client would not notice a swap of two instances.
"""

from __future__ import annotations

from collections.abc import Hashable

from ssgovern.protocols.eureka.applications import DELTA_WINDOW_MS

_POLLERS_MAX = 100_000
"""Beyond this, the client that has been silent for longest is forgotten, which is safe."""


class Pollers:
    """The clients that have lately polled one view of a namespace."""

    def __init__(self) -> None:
        self._polls: dict[int, tuple[int, int]] = {}
        """The first and the last of a client's unbroken series of polls; least recent first."""

    def may_have_missed(self, client: Hashable, now_ms: int) -> bool:
        """Note a poll, and return whether the recent changes may not be enough for its client.

        That holds for a whole window, because a response can be lost, and because several programs
        on one host look like one client.
        """
        key = hash(client)
        first_ms, last_ms = self._polls.pop(key, (now_ms, now_ms))
        if now_ms - last_ms >= DELTA_WINDOW_MS:
            first_ms = now_ms
        self._polls[key] = first_ms, now_ms
        if len(self._polls) > _POLLERS_MAX:
            del self._polls[next(iter(self._polls))]
        return now_ms - first_ms < DELTA_WINDOW_MS
