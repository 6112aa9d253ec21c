"""Warns of a mistake that clients repeat, without filling the node's log."""

from __future__ import annotations

import asyncio
import logging

_HOUR_S = 3_600.0
_REMEMBERED_MAX = 10_000


class HourlyWarnings:
    """Logs equal warnings once an hour. Use it on the event loop."""

    def __init__(self, logger: logging.Logger) -> None:
        self._logger = logger
        self._due_s: dict[int, float] = {}
        """By the warning's hash, because clients choose the length of its arguments."""

    def warn(self, message: str, *arguments: str) -> None:
        """Log a warning, unless it was logged with these arguments in the last hour."""
        key, now_s = hash((message, *arguments)), asyncio.get_running_loop().time()
        if now_s >= self._due_s.get(key, now_s):
            if len(self._due_s) >= _REMEMBERED_MAX:
                self._due_s.clear()
            self._due_s[key] = now_s + _HOUR_S
            self._logger.warning(message, *arguments, stacklevel=2)
