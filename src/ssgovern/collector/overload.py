"""Tells lasting overload from a short burst. Pure."""

from __future__ import annotations

import math

from ssgovern.capabilities.telemetry import limits

_PAUSE_S = 2.5
"""Refused senders pause for a second or two, so a shorter pause does not end a strain."""


class OverloadGauge:
    """Decides when a collector only counts ordinary records, instead of storing them.

    The collector is *strained* while it refuses requests, or while they wait long.
    """

    def __init__(self) -> None:
        self.is_lasting = False
        self._began_s = self._strained_s = self._ended_s = -math.inf
        self._is_calm = True

    def on_round(self, now_s: float, waited_s: float, *, has_refused: bool) -> None:
        """Note how long the oldest request has waited, and any refusal since the last round."""
        if has_refused or waited_s >= limits.TELEMETRY_STRAIN_WAIT_S:
            if self._is_calm:
                self._began_s = now_s
            self._strained_s, self._is_calm = now_s, False
            # Storing again is the only test of whether the load has fallen. If it has not, another
            # wait would refuse requests once more.
            is_relapse = now_s - self._ended_s < limits.TELEMETRY_CALM_S
            self.is_lasting |= is_relapse or now_s - self._began_s >= limits.TELEMETRY_STRAIN_S
        elif now_s - self._strained_s >= _PAUSE_S:
            self._is_calm = True
            if self.is_lasting and now_s - self._strained_s >= limits.TELEMETRY_CALM_S:
                self.is_lasting, self._ended_s = False, now_s
