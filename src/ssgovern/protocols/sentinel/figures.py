"""Turns the lines of Sentinel's `GET /metric` into the counts of a report. Pure."""

from __future__ import annotations

import re
from collections.abc import Container

from ssgovern.capabilities.telemetry.rule_counts import INBOUND, OTHER_RESOURCES, SENTINEL
from ssgovern.errors import InvalidArgumentError
from ssgovern.protocols.sentinel import limits
from ssgovern.wire.pb.telemetry_pb2 import ReportedRule

_LINE = re.compile(r"([0-9]{1,15})\|([^|]*)((?:\|-?[0-9]{1,12}){5,8})(?:\|.*)?")
"""Time, resource, passed, blocked, completed, failed and mean milliseconds; in later versions also
borrowed passes, concurrency and the resource's type.
"""
_NO_RESOURCES = ("__system_load__", "__cpu_usage__")
_TYPES = {1: "web", 2: "rpc", 3: "gateway", 4: "sql"}
_URL = re.compile(r"[A-Z]+:https?://([^/]+)")
"""How the adapters for Feign and RestTemplate begin the name of a call."""
_COUNT_MAX = 1 << 40


class IntervalFigures:
    """Adds up the seconds of one interval, by resource."""

    def __init__(self, start_ms: int, named: set[str]) -> None:
        """`named` holds the application's resources so far, and new ones are added to it."""
        self._start_ms, self._named = start_ms, named
        self._counts: dict[str, ReportedRule] = {}

    def add_line(self, line: str) -> None:
        """Add one line of the answer. Raises InvalidArgumentError."""
        if not (line := line.strip()):
            return
        if (found := _LINE.fullmatch(line)) is None:
            raise InvalidArgumentError("it is not in the format of Sentinel's figures")
        resource, numbers = found[2], [max(int(part), 0) for part in found[3][1:].split("|")]
        if (
            resource in _NO_RESOURCES
            or not 0 <= int(found[1]) - self._start_ms < limits.INTERVAL_MS
        ):
            return
        passed, blocked, completed, failed, mean_ms = numbers[:5]
        resource = self._name_for(resource[: limits.RESOURCE_CHARS_MAX], is_blocking=blocked > 0)
        if (total := self._counts.get(resource)) is None:
            has_type = len(numbers) > 7 and resource not in (INBOUND, OTHER_RESOURCES)
            total = self._counts[resource] = ReportedRule(
                time_ms=self._start_ms,
                source=SENTINEL,
                resource=resource,
                resource_type=_TYPES.get(numbers[7], "") if has_type else "",
            )
        total.passed += passed
        total.refused += blocked
        total.completed += completed
        total.failed += failed
        total.completed_ms = min(total.completed_ms + completed * mean_ms, _COUNT_MAX)

    def counts(self, application: str, services: Container[str]) -> list[ReportedRule]:
        """Return the sums. A resource that is named after another service counts calls to it."""
        for name, rule in self._counts.items():
            if url := _URL.match(name):
                rule.callee = url[1] if url[1] in services else url[1].lower()
            elif name != application and name in services:
                rule.callee = name
        return list(self._counts.values())

    def _name_for(self, resource: str, *, is_blocking: bool) -> str:
        most = limits.RESOURCES_MAX * (2 if is_blocking else 1)
        if resource and (resource == INBOUND or len(self._named) < most):
            self._named.add(resource)
        return resource if resource in self._named else OTHER_RESOURCES
