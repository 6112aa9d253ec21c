"""The query with which alarms read the routes, versions or instances of all services at once."""

from __future__ import annotations

from ssgovern.capabilities.telemetry.answers import CallBreakdown, NamedCalls
from ssgovern.capabilities.telemetry.queries import BreakdownQuery


class CallParts(CallBreakdown):
    """The groups of each service."""

    of_services: dict[str, list[NamedCalls]]


class PartsQuery(BreakdownQuery):
    """A breakdown that keeps services apart. Other collectors answer it as a plain breakdown."""

    answer = CallParts  # type: ignore[assignment]
