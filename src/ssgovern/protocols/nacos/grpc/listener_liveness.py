"""Finds out whether a connected client has stopped listening to its items. Pure.

Nacos's Python client can lose its listening task while it reconnects. Its connection then stays
healthy, and its application keeps the old configuration until it is restarted.
"""

from __future__ import annotations

from ssgovern.model import ServiceKey
from ssgovern.protocols.nacos import limits

_START_S = 5.0
"""A client that reads an item this soon has just started, and need not listen at all."""


class ListenerActivity:
    """What one connection has done about its items."""

    def __init__(self) -> None:
        self._awaited_s: float | None = None
        """Since when the client's first listen request has been awaited."""
        self._notified_s: dict[ServiceKey, float] = {}
        """The changes to which the client has not reacted, oldest first."""

    def expect_listening(self, now_s: float) -> None:
        """Note the set-up of a client that may have lost its listeners in a reconnection."""
        self._awaited_s = now_s

    def on_notified(self, item: ServiceKey, now_s: float) -> None:
        """Note that the client was sent a change, to which it must react."""
        self._notified_s.setdefault(item, now_s)

    def on_listened(self) -> None:
        """Note a listen request."""
        self._awaited_s = None
        self._notified_s.clear()

    def on_read(self, item: ServiceKey, now_s: float) -> None:
        """Note a read, with which some libraries react to a change."""
        self._notified_s.pop(item, None)
        if self._awaited_s is not None and now_s - self._awaited_s < _START_S:
            self._awaited_s = None

    def lapse(self, now_s: float) -> str:
        """Return the evidence that the client has stopped listening, or ""."""
        before_s = now_s - limits.NACOS_INATTENTIVE_MS / 1000.0
        for item, notified_s in self._notified_s.items():
            if notified_s <= before_s:
                return f"it has not reacted to a change of {item}"
        if self._awaited_s is not None and self._awaited_s <= before_s:
            return "it has listened to no item since it connected"
        return ""
