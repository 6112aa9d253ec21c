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
    yield GaugeMetricFamily(
        "ssgovern_transactions_unfinished",
        "Unfinished transactions in the shards led here",
        sum(len(transactions.unfinished) for transactions in parts),
    )
    yield GaugeMetricFamily(
        "ssgovern_transactions_unfinished_bytes",
        "Size of the unfinished transactions in the shards led here",
        sum(transactions.unfinished_bytes for transactions in parts),
    )
    yield GaugeMetricFamily(
        "ssgovern_transactions_stuck",
        "Stuck transactions in the shards led here",
        sum(len(transactions.stuck) for transactions in parts),
    )
    yield GaugeMetricFamily(
        "ssgovern_transactions_locks",
        "Locked rows in the shards led here",
        sum(len(rows) for part in parts for rows in part.locks.values()),
    )
    yield GaugeMetricFamily(
        "ssgovern_transactions_ids",
        "Ids of ended sagas and messages that the shards led here remember",
        sum(len(transactions.ended_ids) for transactions in parts),
    )
    yield GaugeMetricFamily(
        "ssgovern_transactions_ids_used_ratio",
        "Use of transactions.ids_max in the fullest shard led here; at 1 it rejects new ids",
        service.ids_used(parts),
    )
    yield CounterMetricFamily(
        "ssgovern_transactions_orders", "Instructions sent to workers", service.dispatcher.sent
    )
    yield CounterMetricFamily(
        "ssgovern_transactions_orders_to_other_lanes",
        "Instructions sent to a worker in a lane that is not their own",
        service.dispatcher.sent_to_other_lanes,
    )
    yield CounterMetricFamily(
        "ssgovern_transactions_order_failures",
        "Instructions that failed or got no answer",
        service.dispatcher.failed,
    )
    yield CounterMetricFamily(
        "ssgovern_transactions_lock_conflicts",
        "Joins rejected for a locked row",
        service.lock_conflicts,
    )
    ended = CounterMetricFamily(
        "ssgovern_transactions_ended", "Transactions that ended", labels=("pattern", "outcome")
    )
    for name, pattern in pb.Pattern.items():
        for state in progress.ENDED:
            labels = name.lower(), pb.State.Name(state).lower()
            ended.add_metric(labels, service.ended[pattern, state])
    yield ended
