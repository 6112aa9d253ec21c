"""Applies the SDK's rule for abandoned calls to the senders that do not apply it. Pure."""

from __future__ import annotations

from collections.abc import Hashable

from ssgovern.collector.ingest.addresses import AddressBook
from ssgovern.collector.ingest.batch import CallHistogram
from ssgovern.sdk.calls.records.counts import ABANDONED
from ssgovern.sdk.telemetry.abandoned import AbandonedCalls, Histogram
from ssgovern.sdk.telemetry.messages import CallKind

CountedCalls = list[tuple[CallKind, CallHistogram]]


def settled(calls: CountedCalls, sender: Hashable, book: AddressBook) -> CountedCalls:
    """Return the calls of one request, with every abandoned one failed or excused."""
    rule = book.abandoned.get(sender)
    if rule is None and all(kind.status_class != ABANDONED for kind, _ in calls):
        return calls
    book.abandoned.put(sender, rule := rule or AbandonedCalls())
    intervals: dict[int, list[Histogram]] = {}
    for kind, histogram in calls:
        cells: dict[int, dict[int, int]] = {}
        for (time_s, cell), count in histogram.items():
            cells.setdefault(time_s, {})[cell] = count
        for time_s, counts in cells.items():
            intervals.setdefault(time_s, []).append((kind, counts))
    return [
        (kind, {(time_s, cell): count for cell, count in counts.items()})
        for time_s in sorted(intervals)
        for kind, counts in rule.settled(intervals[time_s])
    ]
