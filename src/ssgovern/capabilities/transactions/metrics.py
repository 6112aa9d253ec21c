"""Prometheus metrics of transactions. Each node reports the shards that it leads."""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from ssgovern.capabilities.transactions import progress
from ssgovern.capabilities.transactions.service import TransactionService
from ssgovern.wire.pb import transactions_pb2 as pb


def families(service: TransactionService) -> Iterator[Metric]:
    """Yield the metric families."""
    parts = service.led.values()
    locks = sum(len(each) for part in parts for each in part.locks.values())
    for name, text, value in (
        ("unfinished", "Unfinished transactions", sum(len(each.unfinished) for each in parts)),
        ("unfinished_bytes", "Their size", sum(each.unfinished_bytes for each in parts)),
        ("stuck", "Stuck transactions", sum(len(each.stuck) for each in parts)),
        ("locks", "Locked rows", locks),
    ):
        yield GaugeMetricFamily(
            f"ssgovern_transactions_{name}", f"{text} in shards led here", value
        )
    for name, text, value in (
        ("orders", "Orders sent to workers", service.dispatcher.sent),
        ("order_failures", "Orders that failed or got no answer", service.dispatcher.failed),
        ("lock_conflicts", "Joins rejected for a locked row", service.lock_conflicts),
    ):
        yield CounterMetricFamily(f"ssgovern_transactions_{name}", text, value)
    ended = CounterMetricFamily(
        "ssgovern_transactions_ended", "Transactions that ended", labels=("pattern", "outcome")
    )
    for name, pattern in pb.Pattern.items():
        for state in progress.ENDED:
            labels = name.lower(), pb.State.Name(state).lower()
            ended.add_metric(labels, service.ended[pattern, state])
    yield ended
