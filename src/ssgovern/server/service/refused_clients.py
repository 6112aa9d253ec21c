"""The clients that this node's ports keep refusing, for its log and for `doctor`.

Many clients hide a refusal from their own operator. Anybody can cause one, so the table and the
rate of log lines are bounded.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import chain, islice

from ssgovern import limits
from ssgovern.wire.pb.health_pb2 import RefusedClient

log = logging.getLogger("ssgovern.access")

_TIMES_MIN, _LASTED_MS_MIN = 3, 10_000
"""Fewer or briefer refusals are normal, as when a client logs in only after a challenge."""
_FORGOTTEN_MS = 300_000
_CLIENTS_MAX = 1_000
_REPORTED_MAX = 100
_LINES_PER_MINUTE = 20


@dataclass(slots=True)
class _Streak:
    first_ms: int
    last_ms: int = 0
    times: int = 0
    reason: str = ""
    is_logged: bool = False

    @property
    def is_lasting(self) -> bool:
        return self.times >= _TIMES_MIN and self.last_ms - self.first_ms >= _LASTED_MS_MIN


class RefusedClients:
    """The recent refusals of all ports."""

    def __init__(self, wall_ms: Callable[[], int]) -> None:
        self.sources: list[Callable[[], Iterable[RefusedClient]]] = []
        """A port adds the clients that stay refused without asking again."""
        self._wall_ms = wall_ms
        self._streaks: dict[tuple[str, str, str], _Streak] = {}
        """By port, address and name; the least recently refused first."""
        self._minute = self._lines = 0

    def note(self, port: str, address: str, reason: str, name: str = "") -> None:
        """Count a refusal, and log the client once its refusals last."""
        now_ms, key = self._wall_ms(), (port, address, name)
        streak = self._streaks.pop(key, None)
        if streak is None or now_ms - streak.last_ms > _FORGOTTEN_MS:
            streak = _Streak(now_ms)
        streak.times += 1
        streak.last_ms, streak.reason = now_ms, reason[: limits.AUDIT_TEXT_CHARS_MAX]
        self._streaks[key] = streak
        if len(self._streaks) > _CLIENTS_MAX:
            del self._streaks[next(iter(self._streaks))]
        if self._minute != now_ms // 60_000:
            self._minute, self._lines = now_ms // 60_000, 0
        if streak.is_lasting and not streak.is_logged and self._lines < _LINES_PER_MINUTE:
            streak.is_logged = True
            self._lines += 1
            log.warning(
                "the %s port keeps refusing %s at %s: %s",
                port,
                name or "a client",
                address,
                streak.reason,
            )

    def facts(self, *, with_texts: bool = True) -> Iterator[RefusedClient]:
        """Yield the clients that are still being refused. The texts may quote users' names."""
        since_ms = self._wall_ms() - _FORGOTTEN_MS
        lasting = (
            RefusedClient(port=port, address=address, name=name, reason=streak.reason)
            for (port, address, name), streak in reversed(self._streaks.items())
            if streak.is_lasting and streak.last_ms >= since_ms
        )
        for client in islice(chain(*(source() for source in self.sources), lasting), _REPORTED_MAX):
            bare = RefusedClient(
                port=client.port,
                address=client.address,
                has_stopped_listening=client.has_stopped_listening,
            )
            yield client if with_texts else bare
