"""Recognizes a proxy that has closed its connections, however many clients bypass it (ADR 108).

Pure. A client's *source* is the address from which the node sees its connection. A source has
failed if nearly all of its connections were lost together, and their clients run on several
machines. Programs that exit together with their machine therefore look like no proxy.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from ssgovern.core.registry.silence import ClientOrigin

CONNECTED_SHARE = 1 / 8
"""The share of a group's clients that must be connected to show that their path works."""
_WINDOW_MS = 5_000
"""How long a lost connection counts, and how long clients have to reconnect after a failure."""


@dataclass(slots=True)
class _Failure:
    lost: int
    began_ms: float
    seen_ms: float
    """When too few connections were last seen."""


class ProxyFailures[C]:
    """The failed proxies in front of one port, whose clients have the type `C`."""

    def __init__(self, losses_min: float, hold_ms: float) -> None:
        """A failure needs `losses_min` lost connections, and counts for at most `hold_ms`."""
        self._losses_min, self._hold_ms = losses_min, hold_ms
        self._losses: dict[str, deque[tuple[float, C]]] = {}
        self._failures: dict[str, _Failure] = {}

    def on_lost(self, source: str, client: C, now_ms: float) -> None:
        """Note the lost connection of a client that has instances."""
        self._losses.setdefault(source, deque()).append((now_ms, client))

    def on_tick(
        self, connected: Iterable[str], origin_of: Callable[[C], ClientOrigin | None], now_ms: float
    ) -> bool:
        """Return whether a proxy has just failed.

        `connected` yields the source of each connected client that has instances. It is read only
        after many losses, so pass a generator.
        """
        self._forget(now_ms)
        suspects = [
            source for source, lost in self._losses.items() if len(lost) >= self._losses_min
        ]
        if not (suspects or self._failures):
            return False
        remaining, has_failed = Counter(connected), False

        def is_down(source: str, lost: int) -> bool:
            return remaining[source] < CONNECTED_SHARE * (lost + remaining[source])

        for source, failure in self._failures.items():
            if now_ms - failure.began_ms < self._hold_ms and is_down(source, failure.lost):
                failure.seen_ms = now_ms
        for source in suspects:
            losses = self._losses[source]
            if is_down(source, len(losses)):
                origins = (origin_of(client) for _, client in losses)
                if len({origin.host for origin in origins if origin and origin.host}) > 1:
                    self._failures[source] = _Failure(len(losses), now_ms, now_ms)
                    del self._losses[source]
                    has_failed = True
        return has_failed

    def covers(self, source: str) -> bool:
        """Whether a lost client of this source may be waiting for its proxy."""
        return source in self._failures

    def _forget(self, now_ms: float) -> None:
        for source, losses in list(self._losses.items()):
            while losses and now_ms - losses[0][0] >= _WINDOW_MS:
                losses.popleft()
            if not losses:
                del self._losses[source]
        for source, failure in list(self._failures.items()):
            if now_ms - failure.seen_ms >= _WINDOW_MS:
                del self._failures[source]
