"""How the connections of a collector's ports wait for admission (ADR 79)."""

from __future__ import annotations

from ssgovern.collector.backpressure import URGENT_REQUESTS
from ssgovern.transport.admission import Admission
from ssgovern.transport.overload import OverloadReport
from ssgovern.transport.priority import Priority

_DELAY_MS_MAX, _WAIT_MS_MAX = 500, 4_000
"""Senders wait for 7 s or more, and sampling sheds load better than a refused connection does."""
_ADVICE = (
    "this collector is overloaded. If this lasts or recurs, raise telemetry.processes, or add"
    " collectors"
)


def collector_admission() -> Admission:
    """Return the queue that the ports of one process share."""
    report = OverloadReport(_ADVICE)
    return Admission(report, delay_ms_max=_DELAY_MS_MAX, wait_ms_max=_WAIT_MS_MAX)


def priority_of_request(request: bytes) -> Priority:
    """Put health checks and queries before senders."""
    return Priority.URGENT if request.startswith(URGENT_REQUESTS) else Priority.NEW
