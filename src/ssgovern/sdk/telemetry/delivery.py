"""Sends the outboxes' contents to collectors, from the reporter's thread.

Each process has its own order of preference among the collectors, computed from a hash. The
processes therefore spread evenly, and if a collector fails, only the processes that used it switch
to another.
"""

from __future__ import annotations

import hashlib
import logging
import os
import time
from collections.abc import Mapping

from ssgovern.errors import PermissionDeniedError, UnavailableError
from ssgovern.runtime.backoff import Backoff
from ssgovern.sdk.telemetry import http_sender, limits
from ssgovern.sdk.telemetry.collector_discovery import CollectorFinder
from ssgovern.sdk.telemetry.http_sender import CollectorEndpoint
from ssgovern.sdk.telemetry.outbox import ReportOutbox

_logger = logging.getLogger("ssgovern.reporter")

_PAUSE_S_MIN, _PAUSE_S_MAX = 0.5, 30.0
_WARN_AFTER_S = 60.0
"""How long deliveries must keep failing before a warning is logged. The delay avoids a warning when
a collector merely restarts.
"""


class ReportSender:
    """Delivers one governor's reports."""

    def __init__(self, finder: CollectorFinder) -> None:
        self._finder = finder
        self._salt = os.urandom(16)
        self._paused: dict[str, tuple[Backoff, float]] = {}
        """A collector is not tried for a while after a delivery to it has failed. This maps each
        such collector to the length of that pause and the time at which it ends.
        """
        self._failing_since_s: float | None = None
        self._has_warned = False
        self.is_accepted = True
        """Whether collectors accept this process's reports, judging by the latest answer."""

    def deliver(
        self, outbox: ReportOutbox, sender: Mapping[str, str], *, is_last: bool = False
    ) -> bool:
        """Send the outbox's items. Return True if nothing is left to retry.

        `sender` holds the report fields that identify the sender.

        `is_last` marks the final delivery, which cannot be retried later. It therefore also tries
        collectors that are paused after a failure and, if no collector is listed as available,
        those that were down.
        """
        now_s, endpoints = time.monotonic(), self._finder.endpoints
        if is_last and not endpoints:
            endpoints = self._finder.down
        self._paused = {
            endpoint.id: self._paused[endpoint.id]
            for endpoint in endpoints
            if endpoint.id in self._paused
        }
        ready = [
            endpoint
            for endpoint in endpoints
            if is_last or self._paused.get(endpoint.id, (0, 0))[1] <= now_s
        ]
        ready.sort(key=lambda endpoint: hashlib.sha256(self._salt + endpoint.id.encode()).digest())
        try:
            ready = [
                endpoint
                for endpoint in ready
                if endpoint.id not in outbox.in_doubt or self._send(outbox, sender, endpoint)
            ]
            if ready:
                # Give up on old reports that were sent but never acknowledged. Do so only while
                # some collector is working: if all are down, no newer report could be sent anyway.
                outbox.abandon_older(now_s - (0 if is_last else limits.REPORT_DOUBT_S))
            while ready and outbox.has_unsent:
                if not self._send(outbox, sender, ready[0]):
                    del ready[0]
        except PermissionDeniedError as error:
            if self.is_accepted:
                _logger.warning("reports of %s are dropped: %s", sender["service"], error.message)
            self.is_accepted = False
            # The collector itself may have been excluded, so refresh the list soon.
            self._finder.is_doubted = True
            return True
        return not outbox.has_unsent and not outbox.in_doubt

    def _send(
        self, outbox: ReportOutbox, sender: Mapping[str, str], endpoint: CollectorEndpoint
    ) -> bool:
        try:
            with http_sender.connect(endpoint) as connection:
                report = outbox.report_for(endpoint.id, time.monotonic())
                for name, value in sender.items():
                    setattr(report, name, value)
                report.sent_ms = round(time.time() * 1000.0)
                http_sender.post(connection, self._finder.with_present_token(endpoint), report)
        except PermissionDeniedError:
            outbox.abandon(endpoint.id)
            raise
        except UnavailableError as error:
            self._on_failure(endpoint, error)
            return False
        outbox.acknowledge(endpoint.id)
        self._paused.pop(endpoint.id, None)
        self._failing_since_s, self._has_warned, self.is_accepted = None, False, True
        return True

    def _on_failure(self, endpoint: CollectorEndpoint, error: UnavailableError) -> None:
        now_s = time.monotonic()
        first = Backoff(first_s=_PAUSE_S_MIN, most_s=_PAUSE_S_MAX), now_s
        backoff, _ = self._paused.get(endpoint.id, first)
        self._paused[endpoint.id] = backoff, now_s + backoff.next_pause_s()
        self._finder.is_doubted = True
        if self._failing_since_s is None:
            self._failing_since_s = now_s
        is_due = not self._has_warned and now_s - self._failing_since_s >= _WARN_AFTER_S
        self._has_warned |= is_due
        level = logging.WARNING if is_due else logging.DEBUG
        _logger.log(level, "reports are held back: %s", error.message)
