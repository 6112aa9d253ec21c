"""Cancels tasks at their deadlines, with one timer for all the attempts of a client.

`asyncio.timeout` would set and cancel a timer for each attempt, which costs as much as evaluating
the rules. The shared timer is instead set for the earliest deadline, so a new attempt changes it
only if that attempt's deadline is earlier still.
"""

from __future__ import annotations

import asyncio
from math import inf
from typing import Any

_RESOLUTION_S = 0.001
"""uvloop rounds timers to milliseconds, so one may fire this much too early."""


class TaskDeadlines:
    """The deadlines of one loop's tasks, at most one for each task."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self._at_s: dict[asyncio.Task[Any], float] = {}
        self.remove = self._at_s.pop
        """Removes a task's deadline.

        If there is no deadline to remove, it has already passed, and this object has cancelled the
        task. The task must then call `uncancel`.
        """
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = inf

    def add(self, task: asyncio.Task[Any], timeout_s: float) -> None:
        """Cancel the task after `timeout_s`, unless it is removed first."""
        self._at_s[task] = at_s = self.loop.time() + timeout_s
        if at_s < self._timer_s:
            self._set_timer(at_s)

    def _set_timer(self, at_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_s = at_s
        self._timer = None if at_s == inf else self.loop.call_at(at_s, self._on_timer)

    def _on_timer(self) -> None:
        now_s = self.loop.time() + _RESOLUTION_S
        for task in [task for task, at_s in self._at_s.items() if at_s <= now_s]:
            del self._at_s[task]
            task.cancel()
        self._set_timer(min(self._at_s.values(), default=inf))
