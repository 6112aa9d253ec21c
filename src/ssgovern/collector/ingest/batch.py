"""Collects the database rows from one request, with the checks common to all kinds of sender."""

from __future__ import annotations

import hashlib
import re
import struct
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import lru_cache
from typing import NamedTuple

from ssgovern import limits
from ssgovern.capabilities.telemetry import limits as telemetry_limits
from ssgovern.capabilities.telemetry.answers import CallView, Sign
from ssgovern.collector.ingest.caches import sender_cache
from ssgovern.collector.ingest.fields import EMITTER
from ssgovern.collector.ingest.metric_points import SentPoint
from ssgovern.collector.ingest.span_table import SpanTable
from ssgovern.errors import LimitExceededError, SsGovernError
from ssgovern.model import DEFAULT_GROUP, Reach, ServiceKey, check_name
from ssgovern.sdk.calls.records.counts import CELLS_PER_DOUBLING, MARKED

INTERVAL_S = 10
CELL_MIN, CELL_MAX = -320, 272
"""The lowest and the highest bucket of a latency histogram.

They stand for durations of about a microsecond, and of about a day and a half.
"""
DURATION_US_MAX = 86_400_000_000
CACHED_RESOURCE_BYTES_MAX = 4_096
OTHER = "(other)"
UNMARKED_FAILURES = (0, 5)
"""The status classes of no answer, and of 5xx or whatever counts as one."""
FAILED_CLASSES = (*UNMARKED_FAILURES, *range(MARKED + 1, MARKED + 5))
_STATUS_SIGNS: dict[int, Sign] = {3: "3xx", 4: "4xx"}
_PID = re.compile(r"#[0-9]+\Z")

TRACE_ID = struct.Struct(">qq")
SPAN_ID = struct.Struct(">q")
"""Ids are stored as signed integers, which DuckDB appends and scans fastest."""


CALLERS_VIEWS = frozenset(int(view) for view in CallView if view.is_callers)


class Emitter(NamedTuple):
    """The process that spans and logs come from."""

    namespace: str
    service: str
    instance: str
    version: str
    machine: str
    resource: bytes
    """An encoded OTLP `Resource`."""

    @property
    def id(self) -> int:
        """A hash of all fields."""
        is_usual = len(self.resource) + len(self.namespace) <= CACHED_RESOURCE_BYTES_MAX
        return (_cached_id_of if is_usual else _id_of)(self)

    @property
    def served_as(self) -> str:
        """Its instance. The workers of a server are one, which is all that callers can tell."""
        return _PID.sub("", self.instance) if "#" in self.instance else self.instance


def _id_of(emitter: Emitter) -> int:
    return hashed(repr(emitter).encode())


_cached_id_of = sender_cache(16_384)(_id_of)


@lru_cache(1_024)
def check_namespace(name: str) -> None:
    """Like `check_name`, but remember the valid names, which every request repeats."""
    check_name("namespace", name)


class CallName(NamedTuple):
    """The fields that the calls of one histogram share."""

    namespace: str
    caller: str
    callee: str
    route: str
    method: str
    status_class: int
    lane: str
    version: str
    view: int


class SampleName(NamedTuple):
    """The name of a series of samples.

    `service` and `instance` are empty if the series describes a whole machine.
    """

    namespace: str
    machine: str
    service: str
    instance: str
    name: str
    labels: str


class RuleName(NamedTuple):
    """The name under which the calls of a rule or resource are counted; see `RuleCounts`."""

    namespace: str
    service: str
    counted_by: str
    at: str
    source: str
    rule: str
    resource: str
    resource_type: str


class LossName(NamedTuple):
    """The key under which lost telemetry is counted: whose it was, what it was, and why.

    `answers.TelemetryLoss` describes the fields.
    """

    namespace: str
    service: str
    what: str
    why: str


LogRow = tuple[int, int, int, int, int, int, int, str, str, str]
"""One log line.

The fields are time_us, trace_hi, trace_lo, span, id, emitter, severity, lane, body, and the
attributes as JSON.
"""
CallKey = tuple[str, str, str, str, str, int, str, str, int]
"""The fields of a `CallName`."""
AttemptName = tuple[str, str, str, str, bool | None, int]
"""Namespace, callee, its instance and version, whether the attempts failed, and the view.

For marked failures, each query decides whether they failed, so they have None.
"""
SignKey = tuple[int, str, str, str, str, str, int]
"""Interval start in seconds, namespace, service, its instance and version, the sign, the view."""
CallHistogram = dict[tuple[int, int], int]
"""The number of calls for each pair of interval start (in seconds) and latency bucket."""

_KEPT = ("cut", "clock", "merged", "sender", "ignored")


@dataclass(slots=True)
class TelemetryBatch:
    """The database rows that one request produces.

    `writable` holds the services for which the sender may send telemetry; None means all.
    """

    now_ms: int
    writable: Reach | None = None
    machine_of: Callable[[str], str] = str
    """Returns the sender's machine, given the name in its resource, which may be empty."""
    skips_ordinary: bool = False
    """Whether lines that are certainly ordinary need no rows, because they are only counted."""
    receipt: tuple[bytes, int] | None = None
    """Identifies the request, so that the collector notices if it is sent again.

    It is either the sender's id and a sequence number, or a digest of the request and 0.
    """
    emitters: dict[int, Emitter] = field(default_factory=dict)
    spans: SpanTable = field(default_factory=SpanTable)
    logs: list[LogRow] = field(default_factory=list)
    counted_lines: list[tuple[int, int]] = field(default_factory=list)
    """The time_us and emitter of each log line that is counted, but not stored."""
    simultaneous: list[range] = field(default_factory=list)
    """The positions in `logs` of each OTLP resource whose lines all have the same time."""
    calls: dict[CallKey, CallHistogram] = field(default_factory=dict)
    retried: dict[CallKey, CallHistogram] = field(default_factory=dict)
    attempts: dict[AttemptName, CallHistogram] = field(default_factory=dict)
    """The calls and retried attempts again, by the instance that received them."""
    signs: dict[SignKey, int] = field(default_factory=lambda: defaultdict(int))
    samples: list[tuple[SampleName, int, float, bool]] = field(default_factory=list)
    """The samples, as (name, time in milliseconds, value, whether the value is a running total)."""
    metrics: list[SentPoint] = field(default_factory=list)
    """The points of applications' own metrics."""
    rules: list[tuple[RuleName, int, tuple[int, ...]]] = field(default_factory=list)
    """The counts of rules, as (name, time in seconds, the counts of a `RulePoint`)."""
    renamed: dict[tuple[str, str, str], str] = field(default_factory=dict)
    """The registered id for a namespace, a service and a random id that may be stored already."""
    losses: dict[LossName, int] = field(default_factory=lambda: defaultdict(int))
    denied: str = ""
    """A service whose telemetry was refused because the sender lacks the right; else empty."""
    items: int = 0
    """The number of items in the request, whether or not they are kept."""
    groups: int = 0
    attributes: int = 0
    plausible_us: range = field(init=False)
    """The range of timestamps that are stored unchanged."""

    def __post_init__(self) -> None:
        self.plausible_us = range(
            self.now_ms * 1000 - telemetry_limits.TELEMETRY_PAST_S * 10**6,
            self.now_ms * 1000 + telemetry_limits.TELEMETRY_FUTURE_S * 10**6,
        )

    def __len__(self) -> int:
        return (
            len(self.spans)
            + len(self.logs)
            + len(self.counted_lines)
            + sum(map(len, self.calls.values()))
            + len(self.samples)
            + len(self.metrics)
            + len(self.rules)
            + len(self.signs)
        )

    @property
    def digest(self) -> bytes:
        """The digest in the receipt of an OTLP request; empty for any other request."""
        return self.receipt[0] if self.receipt and not self.receipt[1] else b""

    @property
    def dropped(self) -> dict[str, int]:
        """The number of items that the collector did not keep, by reason."""
        found: dict[str, int] = {}
        for name, count in self.losses.items():
            if name.why not in _KEPT:
                found[name.why] = found.get(name.why, 0) + count
        return found

    def check_groups(self, count: int) -> None:
        """Add `count` to the request's total of OTLP resources, scopes and metrics.

        Call this before reading them. They are limited because even empty ones take time to read.
        Raises LimitExceededError if the request has too many.
        """
        self.groups += count
        if self.groups > (most := 2 * telemetry_limits.TELEMETRY_ITEMS_MAX):
            raise LimitExceededError(
                f"more than {most} groups of items: send smaller batches", limit=most
            )

    def check_attributes(self, count: int) -> None:
        """Add `count` to the request's total of attributes, events and nested values.

        Call this before reading them. Raises LimitExceededError if the total exceeds the limit.
        """
        self.attributes += count
        if self.attributes > (most := telemetry_limits.TELEMETRY_ATTRIBUTES_MAX):
            raise LimitExceededError(
                f"more than {most} attributes, events and nested values: send smaller batches",
                limit=most,
            )

    def may_write(self, namespace: str, service: str) -> bool:
        """Whether the sender may send telemetry for a service."""
        key = ServiceKey(namespace, DEFAULT_GROUP, service)
        return self.writable is None or self.writable.matches(key)

    def admits(self, emitter: Emitter, what: str, count: int) -> bool:
        """Whether items of an emitter may be stored. If not, they are counted as lost.

        Raises LimitExceededError if the request has too many items.
        """
        self.items += count
        if self.items > (most := telemetry_limits.TELEMETRY_ITEMS_MAX):
            raise LimitExceededError(f"more than {most} items: send smaller batches", limit=most)
        try:
            check_namespace(emitter.namespace)
        except SsGovernError:
            self.losses[LossName("", "", what, "invalid")] += count
            return False
        if self.may_write(emitter.namespace, emitter.service):
            return True
        # Count the loss under an empty namespace and service, because the sender has no right to
        # store anything under the names that it gave.
        self.losses[LossName("", "", what, "denied")] += count
        self.denied = f"{emitter.namespace}/{DEFAULT_GROUP}/{emitter.service}"
        return False

    def add_calls(self, name: CallKey, histogram: CallHistogram) -> None:
        """Add calls to the counts under `name`.

        The batch may keep the `histogram` object itself, and modify it later.
        """
        counts = self.retried if name[-1] == CallView.RETRIED else self.calls
        earlier = counts.setdefault(name, histogram)
        if earlier is not histogram:
            add_histogram(earlier, histogram)

    def add_attempts(self, name: CallKey, instance: str, histogram: CallHistogram) -> None:
        """Count calls against the instance of their callee. `histogram` is not kept."""
        namespace, _, callee, _, _, status_class, _, version, view = name
        failed = None if status_class > MARKED else status_class in FAILED_CLASSES
        key = namespace, callee, instance, version, failed, view
        if sign := _STATUS_SIGNS.get(status_class % MARKED):
            self.add_signs((namespace, callee, instance, version, sign, view), histogram)
        if failed is None:
            self.add_signs((namespace, callee, instance, version, "marked", view), histogram)
        if (earlier := self.attempts.get(key)) is None:
            self.attempts[key] = histogram.copy()
        else:
            add_histogram(earlier, histogram)

    def add_signs(self, name: tuple[str, str, str, str, Sign, int], calls: CallHistogram) -> None:
        """Count each call of a histogram as a sign. `name` is a `SignKey` without its time."""
        for (time_s, _), count in calls.items():
            self.signs[time_s, *name] += count

    def add_own_signs(self, emitter: Emitter, sign: Sign, view: int, calls: CallHistogram) -> None:
        """Like `add_signs`, for a sign of the process that sent it."""
        own = emitter.namespace, emitter.service, emitter.served_as, emitter.version
        self.add_signs((*own, sign, view), calls)

    def note_emitter(self, emitter: Emitter) -> int:
        """Return the id by which rows refer to an emitter."""
        id_ = emitter.id
        self.emitters[id_] = emitter
        return id_

    def lose(self, emitter: Emitter, what: str, why: str, count: int = 1) -> None:
        """Count items as dropped or altered."""
        if count:
            self.losses[LossName(emitter.namespace, emitter.service, what, why)] += count

    def drop_records(self, why: str) -> None:
        """Remove all spans and logs, and count them as lost."""
        for what, ids in (
            ("spans", Counter(row[EMITTER] for row in self.spans)),
            ("logs", Counter(row[EMITTER] for row in self.logs)),
        ):
            for id_, count in ids.items():
                self.lose(self.emitters[id_], what, why, count)
        self.spans, self.logs, self.simultaneous = SpanTable(), [], []

    def time_us(self, emitter: Emitter, what: str, claimed_us: int, count: int = 1) -> int:
        """Return the timestamp that a sender gave, or the time of arrival if it is implausible."""
        if claimed_us in self.plausible_us:
            return claimed_us
        self.lose(emitter, what, "clock", count)
        return self.now_ms * 1000


def add_histogram(total: CallHistogram, more: CallHistogram) -> None:
    """Add the calls of `more` to `total`."""
    for slot, count in more.items():
        total[slot] = total.get(slot, 0) + count


def middle_s(cell: int) -> float:
    """Return the duration, in seconds, that stands for a bucket of a latency histogram.

    It is the geometric middle of the bucket, and is within 2.2 % of every value in the bucket.
    """
    return float(2.0 ** ((cell + 0.5) / CELLS_PER_DOUBLING))


def hashed(content: bytes) -> int:
    """Return a hash of 62 bits. Callers can add an index to it and still stay within 64 bits."""
    return int.from_bytes(hashlib.sha256(content).digest()[:8]) >> 2


def short(text: str) -> str:
    """Cut a name to its limit."""
    return text[: telemetry_limits.TELEMETRY_NAME_CHARS_MAX]


def service_name(text: str) -> str:
    """Cut the name of a service to the registry's limit."""
    return text[: limits.NAME_CHARS_MAX]
