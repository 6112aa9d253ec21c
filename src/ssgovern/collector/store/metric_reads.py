"""Reads the series of applications' metrics from one collector. Safe in any thread.

The result holds totals, not increases. A process's exports may be spread over several collectors,
so increases can be computed only after their points have been merged.
"""

from __future__ import annotations

import json
from typing import NamedTuple

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.answers import TelemetryLoss
from ssgovern.capabilities.telemetry.metric_answers import (
    ANY_METRIC,
    DROP_REASONS,
    MetricKind,
    loss_of,
)
from ssgovern.capabilities.telemetry.queries import AppMetricsQuery
from ssgovern.collector.ingest.metric_points import EXPORTS
from ssgovern.collector.store.counts import marks_of
from ssgovern.collector.store.database import Conditions, Database, QueryScope, fetch
from ssgovern.collector.store.levels import RAW, RESOLUTIONS, ReadPlan, plan_of
from ssgovern.collector.store.metrics import LAST_POINT, MetricStore

_POINTS_MAX = 100_000
"""A query for many series gets longer steps, so that it reads about this many points."""
_HISTOGRAM_POINTS = 5
"""A point with buckets costs as much as this many others."""
_LOSSES_MAX = 20_000

StoredPoint = tuple[int, int, float, float, str]
"""The time in milliseconds, the delay in seconds, the value, the sum, and the buckets in Base64."""


class MetricTally(NamedTuple):
    """The last point of one series in each step, and the nearest points outside the range."""

    stream: int
    start_ms: int
    """The time at which its total was 0, or 0 if earlier points may have been left out."""
    service: str
    name: str
    kind: MetricKind
    unit: str
    description: str
    version: str
    instance: str
    attributes: str
    points: list[StoredPoint]


def read_metrics(
    store: MetricStore, scope: QueryScope, query: AppMetricsQuery
) -> tuple[ReadPlan, list[MetricTally], dict[int, int]]:
    """Return the series that answer a query, and those that record the processes' exports.

    The last value has the meaning of each stream; see `metrics`.
    """
    if not store.is_used:
        return plan_of(scope.since_ms, scope.until_ms, query.points, {}), [], {}
    with store.database.reading() as reader:
        marks = marks_of(reader)
        kept = {
            resolution.name: marks.get(f"kept {resolution.name}", 0) for resolution in RESOLUTIONS
        }
        plan = plan_of(scope.since_ms, scope.until_ms, query.points, kept)
        since_ms, until_ms = plan.since_s * 1000, plan.until_s * 1000
        level, unit_ms = plan.resolution.name, plan.resolution.step_s * 1000
        first_ms = since_ms - max(limits.METRICS_GAP_MS, unit_ms)
        last_ms = until_ms + max(limits.METRICS_DELAY_S_MAX * 1000, unit_ms)
        during = f"time_ms >= {first_ms} and time_ms < {last_ms}"
        rows = f"select * from points_{level} where {during}"
        if plan.resolution is not RAW:
            mark = marks.get(f"rolled {level}", 0)
            rows += f" union all select * from points_10s where serial > {mark} and {during}"
        names = _conditions(scope, query)
        wanted = f"""
            with named as materialized (select * from series where {names}),
            found as not materialized (select * from ({rows}) where id in (select id from named))"""
        weight = f"if(kind = 'histogram', {_HISTOGRAM_POINTS if query.name else 1}, 1)"
        sql = f"{wanted} select sum({weight}) from named where id in (select id from found)"
        [(cost,)] = fetch(reader, sql, names.values)
        points = min(query.points if query.name else 12, max(_POINTS_MAX // (cost or 1), 1))
        step_s = max(plan.step_s, plan_of(scope.since_ms, scope.until_ms, points, kept).step_s)
        buckets = "to_base64(last_buckets)" if query.name else "''"
        sql = f"""
            {wanted}, steps as (
                select id, {LAST_POINT} from found
                group by id, if(time_ms < {since_ms}, -1, time_ms // {step_s * 1000}),
                    time_ms > {until_ms}),
            lists as (
                select id, list(row(at_ms, last_delay_s, last_value, last_total, {buckets})) as each
                from steps group by id)
            select stream, if(start_ms >= {first_ms}, start_ms, 0), service, name, kind, unit,
                description, version, instance, attributes, lists.each, meaning
            from lists join named using (id) left join meanings using (id) order by id"""
        found = fetch(reader, sql, names.values)
    meanings = {row[0]: row[-1] for row in found if row[-1] is not None}
    return plan._replace(step_s=step_s), [MetricTally(*row[:-1]) for row in found], meanings


def _conditions(scope: QueryScope, query: AppMetricsQuery) -> Conditions:
    names = Conditions()
    names.within(scope, "service")
    names.equal(service=query.service, version=query.version, instance=query.instance)
    # The SDK names a process `INSTANCE#PID`.
    sender = "service || ' ' || regexp_replace(instance, '#[0-9]+$', '')"
    names.among(query.focus.instances, sender)
    if query.focus.other_instances:
        names.add(f"not list_contains(?, {sender})", query.focus.other_instances)
    if query.name:
        names.add("name in (?, ?)", query.name, EXPORTS)
    if query.where:
        key, _, value = query.where.partition("=")
        pair = json.dumps({key.strip(): value.strip()}, separators=(",", ":"))[1:-1]
        names.add("name = ? or contains(attributes, ?)", EXPORTS, pair)
    return names


def read_dropped(
    counts: Database, scope: QueryScope, query: AppMetricsQuery
) -> list[TelemetryLoss]:
    """Return the numbers of valid points that were dropped, of the metrics that a query selects."""
    wanted = Conditions()
    wanted.within(scope, "service")
    wanted.equal(service=query.service)
    # The points of a range arrive after it.
    until_s = scope.until_ms // 1000 + limits.METRICS_DELAY_S_MAX
    wanted.add("time_s between ? and ?", scope.since_ms // 1000, until_s)
    wanted.add("list_contains(?, why)", list(DROP_REASONS))
    named = "what = ?" if query.name else "starts_with(what, ?)"
    wanted.add(f"what = ? or {named}", ANY_METRIC, loss_of(query.name))
    sql = f"""
        select service, what, why, sum(n) as n from losses where {wanted}
        group by all order by n desc limit {_LOSSES_MAX}"""
    with counts.reading() as reader:
        rows = fetch(reader, sql, wanted.values)
    return [TelemetryLoss(service=s, what=what, why=why, count=n) for s, what, why, n in rows]
