"""Prometheus metrics of shared limits."""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from ssgovern.capabilities.rules.quota.service import QuotaService


def families(quota: QuotaService) -> Iterator[Metric]:
    """Yield the metric families."""
    yield GaugeMetricFamily(
        "ssgovern_quota_shares", "Shares of limits that clients hold", quota.shares.holders
    )
    yield GaugeMetricFamily(
        "ssgovern_quota_counters", "Counters of small and per-key limits", quota.counters.counters
    )
    yield CounterMetricFamily(
        "ssgovern_quota_counters_evicted",
        "Counters that were dropped for lack of room",
        quota.counters.evicted,
    )
    answers = CounterMetricFamily(
        "ssgovern_quota_answers", "Answers about shared limits, by outcome", labels=["outcome"]
    )
    for outcome in ("share", "no-room", "admitted", "rejected"):
        answers.add_metric([outcome], quota.answers[outcome])
    yield answers
