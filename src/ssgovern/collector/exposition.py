"""Writes the running totals of all collectors in Prometheus's text format. Pure.

Each collector has its own series, so that Prometheus sees a collector's restart as a reset of its
counters. The caller's and the callee's counts have different metric names, so that no sum counts a
call twice.
"""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)
from prometheus_client.exposition import generate_latest
from prometheus_client.registry import Collector

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.answers import TelemetryTotals

_SIDES = {
    "callee": ("ssgovern_server", "that a service received", ()),
    "caller": ("ssgovern_client", "that a service made", ("callee",)),
}
_GAUGES = {
    "queued_bytes": "Requests that are arriving or waiting to be stored.",
    "disk_bytes": "Size of the collector's directory.",
    "resident_bytes": "Memory of the collector's process.",
}


def exposition_of(totals: TelemetryTotals, namespace: str) -> bytes:
    """Return the body of a scrape."""
    return generate_latest(_Families(totals, namespace))


class _Families(Collector):
    def __init__(self, totals: TelemetryTotals, namespace: str) -> None:
        self._totals = totals
        self._namespace = namespace

    def collect(self) -> Iterator[Metric]:
        for side in _SIDES:
            yield from self._calls(side)
        yield from self._collectors()

    def _calls(self, side: str) -> Iterator[Metric]:
        prefix, which, extra = _SIDES[side]
        own = ("collector", "service", "lane", "version", *extra)
        labels = ("namespace", "source", *own)
        calls = CounterMetricFamily(f"{prefix}_calls", f"Calls {which}.", labels=labels)
        errors = CounterMetricFamily(
            f"{prefix}_errors", f"Calls {which} with status 5xx or no answer.", labels=labels
        )
        durations = HistogramMetricFamily(
            f"{prefix}_call_seconds", f"Durations of the calls {which}.", labels=labels
        )
        bounds = [*map(str, self._totals.bounds_s), "+Inf"]
        totals = [call for call in self._totals.calls if call.side == side]
        for rank, total in enumerate(
            sorted(totals, key=lambda call_total: -call_total.buckets[-1])
        ):
            source = "spans" if total.from_spans else "sdk"
            values = [self._namespace, source, *(getattr(total, name) for name in own)]
            calls.add_metric(values, total.buckets[-1])
            errors.add_metric(values, total.errors)
            if side == "callee" or rank < limits.TELEMETRY_EDGE_HISTOGRAMS_MAX:
                buckets = list(zip(bounds, total.buckets, strict=True))
                durations.add_metric(values, buckets, total.seconds)
        yield from (calls, errors, durations)

    def _collectors(self) -> Iterator[Metric]:
        def gauge(name: str, text: str, values: dict[str, float]) -> Metric:
            family = GaugeMetricFamily(f"ssgovern_collector_{name}", text, labels=["collector"])
            for id_, value in values.items():
                family.add_metric([id_], value)
            return family

        states = self._totals.collectors
        up = {collector.id: 0.0 for collector in self._totals.missing} | {
            state.id: 1.0 for state in states
        }
        yield gauge("up", "Whether the collector answered.", up)
        healthy: dict[str, float] = {state.id: not state.problem for state in states}
        yield gauge("healthy", "Whether it can store and forward everything.", healthy)
        for name, text in _GAUGES.items():
            yield gauge(name, text, {state.id: getattr(state, name) for state in states})
        stored = CounterMetricFamily(
            "ssgovern_collector_stored", "Items of all namespaces.", labels=["collector", "what"]
        )
        lost = CounterMetricFamily(
            "ssgovern_collector_losses",
            "Items that were dropped, refused or altered.",
            labels=["collector", "service", "what", "why"],
        )
        for state in states:
            for what, count in state.stored.items():
                stored.add_metric([state.id, what], count)
            for loss in state.losses:
                lost.add_metric([state.id, loss.service, loss.what, loss.why], loss.count)
        yield from (stored, lost)
