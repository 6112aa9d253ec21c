"""Records that a node is behind or turns clients away, for the log, `doctor` and expiry.

Invariant: each shortage of each port is logged at most once in `limits.REJECTIONS_LOG_MS`.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum

from ssgovern import limits

log = logging.getLogger("ssgovern.node")

_LATE_TICKS_MIN = 3
"""A node is overloaded once so many ticks in a row were late. A single one is only a stall."""


class Shortage(StrEnum):
    """What a node lacks in order to serve a client. The values are sent to other nodes."""

    CPU = "cpu"
    CONNECTIONS = "connections"
    DESCRIPTORS = "descriptors"


_EXPLANATIONS = {
    Shortage.CPU: "this node is overloaded. Instances do not expire meanwhile, and clients retry."
    " If this lasts or recurs, raise `processes`, or add nodes",
    Shortage.CONNECTIONS: "it has reached its connection limit, or one address has reached its"
    " share of that. Raise limits.connections_max, and the file descriptor limit to twice that",
}


@dataclass(slots=True)
class Episode:
    """One shortage at one port, from its start until it has been over for a while."""

    turned_away: int = 0
    last_s: float = -math.inf
    logged_s: float = -math.inf


class OverloadReport:
    """The recent shortages of one node."""

    def __init__(self, overload_advice: str = _EXPLANATIONS[Shortage.CPU]) -> None:
        """`overload_advice` tells the log's reader what to do about a lack of CPU time."""
        self._explanations = _EXPLANATIONS | {Shortage.CPU: overload_advice}
        self.on_overload: Callable[[], None] = lambda: None
        """Called whenever clients may be waiting for this node."""
        self._loop = asyncio.get_running_loop()
        self._episodes: dict[tuple[str, Shortage], Episode] = {}
        self._late_ticks = 0

    def on_delay(self, delay_s: float) -> None:
        """Record the longest time that a client is waiting now. Call it in every tick."""
        if delay_s * 1000.0 < limits.OVERLOAD_DELAY_MS:
            self._late_ticks = 0
            return
        self._late_ticks += 1
        if self._late_ticks >= _LATE_TICKS_MIN:
            if self._is_due_for_log(self._episode("", Shortage.CPU)):
                why = self._explanations[Shortage.CPU]
                log.warning("clients wait for %.1f s: %s", delay_s, why)
        elif delay_s * 1000.0 > limits.ADMISSION_WAIT_MS_MAX:
            self.on_overload()

    def on_turned_away(self, port: str, shortage: Shortage, *, is_logged: bool = False) -> None:
        """Count a client. With `is_logged`, the caller writes its own, more detailed log line."""
        episode = self._episode(port, shortage)
        episode.turned_away += 1
        if not is_logged and self._is_due_for_log(episode):
            why = self._explanations[shortage]
            log.warning("%s turns clients away (%d so far): %s", port, episode.turned_away, why)

    def recent(self) -> dict[tuple[str, Shortage], Episode]:
        """Return the episodes that are still reported. The port is empty for the whole node."""
        return {key: episode for key, episode in self._episodes.items() if self._is_recent(episode)}

    def _episode(self, port: str, shortage: Shortage) -> Episode:
        episode = self._episodes.get((port, shortage))
        if episode is None or not self._is_recent(episode):
            episode = self._episodes[port, shortage] = Episode()
        episode.last_s = self._loop.time()
        self.on_overload()
        return episode

    def _is_recent(self, episode: Episode) -> bool:
        return (self._loop.time() - episode.last_s) * 1000.0 < limits.OVERLOAD_REPORTED_MS

    def _is_due_for_log(self, episode: Episode) -> bool:
        if (episode.last_s - episode.logged_s) * 1000.0 < limits.REJECTIONS_LOG_MS:
            return False
        episode.logged_s = episode.last_s
        return True
