"""Logs a mistake that clients repeat, or a fault that lasts, without filling the log."""

from __future__ import annotations

import asyncio
import logging
import time
from dataclasses import dataclass

_HOUR_S = 3_600.0
_OVER_AFTER_S = 300.0
"""A fault that has not recurred for this long is over, so its return is logged at once."""
_REMEMBERED_MAX = 10_000


@dataclass(slots=True)
class _Fault:
    logged_s: float
    seen_s: float
    repeats: int = 0


class HourlyWarnings:
    """Logs equal warnings once an hour. Threads that share one may log a line twice."""

    def __init__(self, logger: logging.Logger) -> None:
        self._logger = logger
        self._known: dict[int, _Fault] = {}
        """By hash, because clients choose the length of a warning's arguments."""

    def warn(self, message: str, *arguments: str) -> None:
        """Log a warning, unless it was logged with these arguments in the last hour."""
        if self._repeats_if_due((message, *arguments), _HOUR_S) is not None:
            self._logger.warning(message, *arguments, stacklevel=2)

    def fault(
        self,
        kind: object,
        message: str,
        *arguments: object,
        level: int = logging.WARNING,
        exc_info: bool = False,
    ) -> None:
        """Log the first fault of a kind, and then one an hour, with the number left out."""
        if (repeats := self._repeats_if_due(kind, _OVER_AFTER_S)) is not None:
            message += f" (and {repeats} like it in the last hour)" if repeats else ""
            self._logger.log(level, message, *arguments, exc_info=exc_info, stacklevel=2)

    def clear(self) -> None:
        """Forget all faults after a recovery, so that the next one is logged at once."""
        self._known.clear()

    def _repeats_if_due(self, kind: object, over_after_s: float) -> int | None:
        """Return how many lines were left out, or None if this one must be left out too."""
        key, now_s = hash(kind), _now_s()
        known = self._known.get(key)
        if known is not None and now_s - known.seen_s >= over_after_s:
            known = None
        if known is not None and now_s - known.logged_s < _HOUR_S:
            known.seen_s, known.repeats = now_s, known.repeats + 1
            return None
        if len(self._known) >= _REMEMBERED_MAX:
            self._known.clear()
        self._known[key] = _Fault(now_s, now_s)
        return known.repeats if known else 0


def _now_s() -> float:
    try:
        # The simulator's loop has a clock of its own.
        return asyncio.get_running_loop().time()
    except RuntimeError:
        return time.monotonic()  # noqa: TID251 - a thread without a loop
