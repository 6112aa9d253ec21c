"""The form in which applications' own metrics pass from the ingest to the store. Pure."""

from __future__ import annotations

import struct
from collections.abc import Hashable, Mapping
from typing import NamedTuple

from ssgovern.capabilities.telemetry.metric_answers import MetricKind

EXPORTS = ""
"""The name of a counter that stays 0 and gets a point with each export of a process.

It tells a metric that has stopped from a process that has stopped.
"""
_BUCKET = struct.Struct("<ffd")
BUCKET_BYTES = _BUCKET.size

Buckets = dict[tuple[float, float], float]
"""The number of a histogram's values between each lower and upper bound."""


class SeriesName(NamedTuple):
    """Describes the series of one metric, one process and one set of attributes."""

    namespace: str
    service: str
    name: str
    kind: MetricKind
    unit: str
    description: str
    version: str
    instance: str
    attributes: str
    """A JSON object without spaces."""


class SentPoint(NamedTuple):
    """One data point, as its process sent it."""

    series: SeriesName
    identity: tuple[Hashable, ...]
    """Identifies the series, beginning with its process. A restart changes it."""
    spelled: tuple[str, int]
    """The process as older collectors identify it, by the encoded bytes of its resource."""
    is_delta: bool
    start_ms: int
    """The time at which the total was 0; 0 if that is unknown."""
    time_ms: int
    value: float
    """A counter's total, the number of a histogram's values, or a gauge's value (NaN: it ended)."""
    sum: float = 0.0
    buckets: bytes = b""


def packed(buckets: Mapping[tuple[float, float], float]) -> bytes:
    """Encode the buckets that are not empty."""
    return b"".join(_BUCKET.pack(*bounds, count) for bounds, count in buckets.items() if count)


def add_buckets(total: Buckets, encoded: bytes, factor: float = 1.0) -> None:
    """Add encoded buckets, multiplied by `factor`, to `total`."""
    for low, high, count in _BUCKET.iter_unpack(encoded):
        total[low, high] = total.get((low, high), 0.0) + factor * count
