"""The query with which a collector learns the traces that thinning must keep."""

from __future__ import annotations

from ssgovern.capabilities.telemetry.answers import TelemetryAnswer
from ssgovern.capabilities.telemetry.queries import TelemetryQuery
from ssgovern.collector.store.records import NotableTrace


class NotableTraces(TelemetryAnswer):
    """The notable traces of each collector. A trace may appear once for each."""

    notable: list[NotableTrace]


class NotableQuery(TelemetryQuery[NotableTraces]):
    """The failed and slow traces of all namespaces. Nodes do not know it, so no user can ask it."""

    kind = "notable"
    answer = NotableTraces

    around_us: int
    slow_ms: int
