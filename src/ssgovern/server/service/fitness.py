"""Whether this node is fit to serve, and which clients it sends away if it is not (ADR 80).

An unfit node cannot know whether a better one exists. So it sends each client away once, serves a
client that comes back, and tries again only after a long time. This module does no I/O.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable

from ssgovern import limits
from ssgovern.errors import UnavailableError


class Fitness:
    """The one state that all ports obey. A node without peers is always fit."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self.now_s = now_s
        self.reason = ""
        """Why the node is unfit, as in "this node ..."; empty while it is fit."""
        self.since_s = 0.0
        """When the node became unfit."""
        self.is_alone = False
        """Whether the node is unfit, and reaches no majority to which it could pass requests."""
        self.listeners: dict[Callable[[], None], None] = {}
        """Called twice a second while clients are to be sent away. They must not raise."""

    def on_checked(self, reason: str) -> None:
        """Record the result of a periodic check."""
        if not self.reason:
            self.since_s = self.now_s()
        self.reason, self.is_alone = reason, self.is_alone and bool(reason)
        if self.sends_away:
            for listener in list(self.listeners):
                listener()

    @property
    def unfit_s(self) -> float:
        """How long the node has been unfit."""
        return self.now_s() - self.since_s if self.reason else 0.0

    @property
    def sends_away(self) -> bool:
        """Whether the fault has lasted long enough to be worth the clients' reconnections."""
        return self.unfit_s * 1000.0 >= limits.UNFIT_PATIENCE_MS

    def error(self) -> UnavailableError:
        """Return the error that makes a client try another node."""
        return UnavailableError(f"this node {self.reason}: ask another")

    def check_not_alone(self) -> None:
        """Raise UnavailableError if a request to a primary could only time out."""
        if self.is_alone:
            raise self.error()


class Dismissals:
    """Remembers when one port has sent each of its clients away."""

    def __init__(self, fitness: Fitness, *, twice: bool = False) -> None:
        """With `twice`, a client's immediate retry is not its return, and is due too."""
        self._twice = twice
        self._retries: dict[int, tuple[int, float]] = {}
        """How many immediate retries of a client are due, and until when."""
        self.fitness = fitness
        self._sent_s: dict[int, float] = {}
        """By the hash of a client, whose name may be long; oldest first."""

    def is_due(self, client: Hashable, connected_s: float = math.inf) -> bool:
        """Return whether to send a client away now, and remember it if so.

        Several programs on one host may look like one `client`. A connection that is older than
        that client's dismissal is not its return, so it is due too, and the caller must close it.
        """
        fitness, key = self.fitness, hash(client)
        if not fitness.sends_away:
            return False
        now_s, sent_s = fitness.now_s(), self._sent_s.get(key, -math.inf)
        lasted_ms = (sent_s - fitness.since_s) * 1000.0
        pause_ms = min(max(lasted_ms, limits.DISMISSAL_PAUSE_MS_MIN), limits.DISMISSAL_PAUSE_MS_MAX)
        retries, until_s = self._retries.pop(key, (0, now_s))
        if now_s >= until_s:
            retries = 0
        if lasted_ms >= 0.0 and (now_s - sent_s) * 1000.0 < pause_ms:
            if connected_s >= sent_s:
                if retries > 1:
                    self._retries[key] = retries - 1, until_s
                return retries > 0
        else:
            self._sent_s.pop(key, None)
            self._sent_s[key] = now_s
        if self._twice:
            self._retries[key] = retries + 1, now_s + limits.DISMISSAL_RETRY_MS / 1000.0
        if len(self._sent_s) > limits.DISMISSALS_KEPT:
            oldest = next(iter(self._sent_s))
            del self._sent_s[oldest]
            self._retries.pop(oldest, None)
        return True
