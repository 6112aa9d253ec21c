"""Whether this node is fit to serve, and which clients it sends away if it is not (ADR 80).

An unfit node cannot know whether a better one exists. So it sends each client away once, serves a
client that comes back, and tries again after growing pauses. This module does no I/O.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable
from dataclasses import dataclass

from ssgovern import limits
from ssgovern.errors import UnavailableError


class ServingStatus:
    """The one state that all ports obey. A node without peers is always fit."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self.now_s = now_s
        self.reason = ""
        """Why the node is unfit, as in "this node ..."; empty while it is fit."""
        self.since_s = 0.0
        """When the node became unfit."""
        self.is_alone = False
        """Whether the node is unfit, and reaches no majority to which it could pass requests."""
        self.others_may_run = False
        """Whether a majority may run without this node. Known only while the node is unfit."""
        self.listeners: dict[Callable[[], None], None] = {}
        """Called twice a second while clients are to be sent away. They must not raise."""

    def on_checked(self, reason: str) -> None:
        """Record the result of a periodic check."""
        if not self.reason:
            self.since_s = self.now_s()
        self.reason, self.is_alone = reason, self.is_alone and bool(reason)
        if self.evicts_clients:
            for listener in list(self.listeners):
                listener()

    @property
    def unfit_s(self) -> float:
        """How long the node has been unfit."""
        return self.now_s() - self.since_s if self.reason else 0.0

    @property
    def evicts_clients(self) -> bool:
        """Whether the fault has lasted long enough to be worth the clients' reconnections."""
        return self.unfit_s * 1000.0 >= limits.UNFIT_PATIENCE_MS

    @property
    def may_miss_changes(self) -> bool:
        """Whether other nodes may have newer data, which this node cannot get."""
        return self.is_alone and self.others_may_run

    def error(self) -> UnavailableError:
        """Return the error that makes a client try another node."""
        return UnavailableError(f"this node {self.reason}: ask another")

    def check_not_alone(self) -> None:
        """Raise UnavailableError if a request to a primary could only time out."""
        if self.is_alone:
            raise self.error()


@dataclass(slots=True)
class _Eviction:
    sent_s: float
    retries_until_s: float = 0.0
    returned_s: float | None = None


class ClientEvictions:
    """Remembers when one port has sent each of its clients away."""

    def __init__(self, serving_status: ServingStatus, *, with_retries: bool = False) -> None:
        """With `with_retries`, a client's prompt retries are not its return, and are due too."""
        self._retries_s = limits.EVICTION_RETRY_MS / 1000.0 if with_retries else 0.0
        self.serving_status = serving_status
        self._sent: dict[int, _Eviction] = {}
        """By the hash of a client, whose name may be long; oldest first."""

    def is_due(self, client: Hashable, connected_s: float = math.inf) -> bool:
        """Return whether to send a client away now, and remember it if so.

        Several programs on one host may look like one `client`. A connection that is older than
        that client's eviction is not its return, so it is due too, and the caller must close it.
        """
        serving_status, key = self.serving_status, hash(client)
        if not serving_status.evicts_clients:
            return False
        now_s, last = serving_status.now_s(), self._sent.get(key)
        if last is None or last.sent_s < serving_status.since_s or self._has_stayed(last, now_s):
            self._sent.pop(key, None)
            last = self._sent[key] = _Eviction(now_s)
            if len(self._sent) > limits.EVICTIONS_KEPT:
                del self._sent[next(iter(self._sent))]
        elif connected_s >= last.sent_s:
            if now_s >= last.retries_until_s and last.returned_s is None:
                last.returned_s = now_s
            return now_s < last.retries_until_s
        last.retries_until_s = now_s + self._retries_s
        return True

    def _has_stayed(self, last: _Eviction, now_s: float) -> bool:
        # The pause begins with the return, so that a client never loses two renewals in a row.
        lasted_ms = (last.sent_s - self.serving_status.since_s) * 1000.0
        pause_ms = min(max(lasted_ms, limits.EVICTION_PAUSE_MS_MIN), limits.EVICTION_PAUSE_MS_MAX)
        return last.returned_s is not None and (now_s - last.returned_s) * 1000.0 >= pause_ms
