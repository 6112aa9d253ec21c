"""Reads the alarm conditions on applications' own metrics.

A process exports its metrics about once a minute, so the latest part of a counter is not known yet.
The window of a counter or histogram therefore ends as much earlier as the exports need to arrive,
and the calls that it is compared with are read for that same window.
A gauge's sum is read as much earlier, because only its next point shows that a process still ran.

Invariant: there is no reading while points may be missing for a reason on the collectors' side.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Any, Protocol, TypeVar

from ssgovern.capabilities.telemetry import queries
from ssgovern.capabilities.telemetry.alarms.ledger import EVERY
from ssgovern.capabilities.telemetry.alarms.machine import STEP_S
from ssgovern.capabilities.telemetry.alarms.readings import (
    AlarmReading,
    IntervalData,
    Subject,
    is_raised_by_ended_series,
    windows_s,
)
from ssgovern.capabilities.telemetry.alarms.wording import AlarmSentence
from ssgovern.capabilities.telemetry.answers import TelemetryAnswer
from ssgovern.capabilities.telemetry.metric_answers import ANY_METRIC, AppMetricList, MetricFigures
from ssgovern.collector.alarms.parts import CallParts, PartsQuery
from ssgovern.sdk.rules.language.model import AlarmCondition

A = TypeVar("A", bound=TelemetryAnswer)

_STEP_MS = STEP_S * 1000
_USUAL_DELAY_MS = 60_000
_KNOWN_MS = 900_000
"""A rule for all services watches those that have sent the metric within this time."""


class AskCollectors(Protocol):
    """Runs a query on all collectors."""

    async def __call__(self, query: queries.TelemetryQuery[A]) -> A:
        """Return the merged answer. Raises SsGovernError."""


def _lane_focus(lane: str, lanes: Mapping[Subject, str]) -> dict[str, Any]:
    """Return the part of a query's focus that selects the instances of a condition's lane."""
    members = [" ".join(member) for member, name in lanes.items() if lane in ("", name)]
    if lane == EVERY:
        return {}
    # An empty list would select every instance.
    return (
        {"instances": members or [" "]}
        if lane
        else {"other_instances": members, "is_outside_lanes": True}
    )


class AppMetricReader:
    """Reads one rule's condition for one interval.

    `service` is the rule's service, or `*`. `problems` collects the reasons for missing readings.
    """

    def __init__(
        self,
        ask: AskCollectors,
        namespace: str,
        service: str,
        when: AlarmCondition,
        interval: IntervalData,
    ) -> None:
        end_ms = interval.end_ms
        self._lane_focus = _lane_focus(when.lane, interval.lanes)
        self._ask, self._namespace, self._when, self._end_ms = ask, namespace, when, end_ms
        self._service = "" if service == EVERY else service
        self._by = "" if when.on == "service" else when.on
        self._range_ms = end_ms - _STEP_MS, end_ms
        self._is_complete = True
        self._has_too_few = False
        """Whether a subject had fewer calls or values than the condition needs."""
        self._counted: dict[tuple[str, tuple[int, int]], Counter[Subject]] = {}
        self._floors: set[Subject] = set()
        """The subjects whose percentile lies beyond the last bucket."""
        self._is_confirmed = False
        self.limits_hit: list[str] = []
        self.problems: list[str] = []

    async def read(self) -> dict[Subject, AlarmReading]:
        """Return the readings. Raises SsGovernError if a query fails."""
        if self._when.metric == "gauge":
            if is_raised_by_ended_series(self._when):
                delay_ms = (await self._metrics()).delay_ms or _USUAL_DELAY_MS
                until_ms = (self._end_ms - delay_ms) // _STEP_MS * _STEP_MS
                self._range_ms, self._is_confirmed = (until_ms - _STEP_MS, until_ms), True
            return await self._read_range(set())
        self._range_ms = self._end_ms - _KNOWN_MS, self._end_ms
        recent = await self._metrics(points=3)
        services = {self._service, *(metric.service for metric in recent.metrics)} - {""}
        until_ms = (self._end_ms - (recent.delay_ms or _USUAL_DELAY_MS)) // _STEP_MS * _STEP_MS
        found: dict[Subject, AlarmReading] = {}
        for window_s in windows_s(self._when):
            since_ms = until_ms - 1000 * window_s
            if self._has_too_few and since_ms < recent.started_ms:
                break
            self._range_ms = since_ms, until_ms
            found = await self._read_range(services) | found
            if not self._has_too_few:
                break
        return found

    async def _read_range(self, services: set[str]) -> dict[Subject, AlarmReading]:
        when = self._when
        found = await self._metrics(points=1_000, by=self._by, where=when.where)
        if found.started_ms > self._range_ms[0]:
            self.problems.append(AlarmSentence.JUST_STARTED())
            return {}
        values, unsure = self._values(found), self._unsure(found)
        if when.metric == "counter":
            # If a new series was refused, a counter may be absent although it is sent.
            sure = services - {loss.service for loss in found.dropped}
            for subject in sorted({*found.senders, *await self._other_senders()}):
                if subject[0] in sure:
                    values.setdefault(subject, 0.0)
            values = await self._rates(values)
        return {
            subject: AlarmReading(value, value, is_floor=subject in self._floors)
            for subject, value in values.items()
            if self._is_complete and subject[0] not in unsure and bool(subject[1]) == bool(self._by)
        }

    def _values(self, found: AppMetricList) -> dict[Subject, float]:
        values: dict[Subject, float] = {}
        for metric in found.metrics:
            for line in metric.lines:
                if (value := self._value(line.total)) is not None and self._fits(metric.kind):
                    subject = metric.service, line.name
                    values[subject] = max(value, values.get(subject, value))
                    if self._when.stat in line.total.beyond_buckets:
                        self._floors.add(subject)
                        self.problems.append(
                            AlarmSentence.BEYOND_BUCKETS(self._when.stat, metric.name)
                        )
        return values

    def _fits(self, kind: str) -> bool:
        return kind == self._when.metric or (kind, self._when.metric) == ("histogram", "counter")

    def _value(self, total: MetricFigures) -> float | None:
        when = self._when
        if when.metric == "counter":
            return total.count
        if when.metric == "histogram" and (total.count or 0) + 1e-6 < when.of_at_least:
            self._has_too_few = True
            return None
        value: float | None = getattr(total, when.stat)
        if value is None and when.metric == "histogram" and total.mean is not None:
            self.problems.append(
                f"{when.name} has no buckets, and so no {when.stat}: use the stat mean, or send"
                " buckets, as Micrometer does with publishPercentileHistogram()"
            )
        return value

    def _unsure(self, found: AppMetricList) -> set[str]:
        """Return the services whose figures would be wrong, and note the reasons."""
        name = self._when.name
        dropped = {
            loss.service
            for loss in found.dropped
            if loss.what != ANY_METRIC or loss.why == "storage"
        }
        for service in sorted(dropped):
            self.limits_hit.append(AlarmSentence.DROPPED(name, service))
        others = {
            metric.service: metric.kind for metric in found.metrics if not self._fits(metric.kind)
        }
        for service, kind in others.items():
            self.problems.append(AlarmSentence.WRONG_KIND(name, service, kind))
        return dropped | others.keys()

    async def _other_senders(self) -> set[Subject]:
        """Return the versions or instances that have sent calls or log lines of their own."""
        # The SDK and OpenTelemetry name an instance differently, so only versions can be matched.
        if self._by == "instance":
            return set()
        logs = await self._query(queries.SignsQuery, sign="logs", is_summed=True)
        logged = {(count.service, count.version if self._by else "") for count in logs.signs}
        return logged | (await self._calls("callee")).keys()

    async def _rates(self, counts: dict[Subject, float]) -> dict[Subject, float]:
        when, (since_ms, until_ms) = self._when, self._range_ms
        if when.stat != "per-call":
            unit_ms = 60_000 if when.stat == "per-minute" else 1_000
            return {key: count * unit_ms / (until_ms - since_ms) for key, count in counts.items()}
        calls = await self._calls("callee") | await self._calls("caller")
        ratios = {
            k: counts[k] / n for k, n in calls.items() if k in counts and n >= when.of_at_least
        }
        self._has_too_few |= len(ratios) < len(counts)
        return ratios

    async def _calls(self, side: str) -> Counter[Subject]:
        if (key := (side, self._range_ms)) not in self._counted:
            by = self._by or "service"
            lane = "" if by == "instance" or self._when.lane == EVERY else self._when.lane
            found = await self._query(PartsQuery, side=side, by=by, lane=lane)
            assert isinstance(found, CallParts), "the query declares this type"
            calls = {
                (service, named_calls.name if self._by else ""): named_calls.calls
                for service, parts in found.of_services.items()
                for named_calls in parts
            }
            self._counted[key] = +Counter(calls)
        return self._counted[key]

    async def _metrics(self, **fields: Any) -> AppMetricList:
        return await self._query(queries.AppMetricsQuery, name=self._when.name, **fields)

    async def _query(self, kind: type[queries.TelemetryQuery[A]], **fields: Any) -> A:
        since, until = map(str, self._range_ms)
        scope = {"namespace": self._namespace, "service": self._service}
        query = kind.model_validate({"since": since, "until": until, **scope, **fields})
        focus = self._lane_focus | {"is_whole": True, "is_confirmed": self._is_confirmed}
        answer = await self._ask(query.focused(**focus))
        self.problems += [AlarmSentence.MISSING_DATA(collector.id) for collector in answer.missing]
        self._is_complete &= not answer.missing
        return answer
