"""Buffers the telemetry of one service in this process until it is reported. Pure.

Invariants: every item is acknowledged, still buffered, or counted as lost. A report that may have
arrived is resent only to the same collector, which recognises the duplicate. Memory is bounded.

When the outbox is full, the oldest spans and logs are dropped. Call counts are merged into longer
intervals instead, and are dropped only if there are too many kinds of calls.
"""

from __future__ import annotations

import sys
from collections import Counter, deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from ssgovern.sdk.calls.records.counts import MARKING_PREFIX, CallSpan
from ssgovern.sdk.telemetry import limits, messages
from ssgovern.sdk.telemetry.messages import CallKind, LoggedLine, Measurement, StatementSpan
from ssgovern.wire.pb import telemetry_pb2 as pb

_CELLS_PER_REPORT = 20_000
"""Once a report has this many histogram cells, no further intervals are added to it.

This keeps the report within the size that collectors accept.
"""


@dataclass(slots=True)
class _Interval:
    time_ms: int
    histograms: dict[CallKind, dict[int, int]]
    cells: int = 0
    width: int = 1
    """The number of reporting intervals that this one covers, after any merging."""

    def add(self, kind: CallKind, cells: Mapping[int, int]) -> int:
        """Add a histogram; return how many calls were dropped because of the limit on cells."""
        own = self.histograms.get(kind)
        if self.cells + len(cells.keys() - (own or ())) > limits.REPORT_CELLS_MAX:
            return sum(cells.values())
        if own is None:
            if len(self.histograms) >= limits.REPORT_KINDS_MAX:
                return sum(cells.values())
            own = self.histograms[kind] = {}
        self.cells -= len(own)
        for cell, count in cells.items():
            own[cell] = own.get(cell, 0) + count
        self.cells += len(own)
        return 0


class ReportOutbox:
    """The unsent items of one service, and its reports that were sent but not acknowledged."""

    def __init__(self, reporter: bytes) -> None:
        """`reporter` is 16 random bytes."""
        self._reporter = reporter
        self._sequence = 0
        self._intervals: list[_Interval] = []
        # Keep sampled spans in their own queue, so that a flood of errors cannot displace sampled
        # traces.
        self._sampled: deque[CallSpan] = deque()
        self._notable: deque[CallSpan] = deque()
        self._examples: deque[StatementSpan] = deque()
        self._statements: deque[StatementSpan] = deque()
        self._lines: deque[LoggedLine] = deque()
        self._line_chars = 0
        self._readings: deque[tuple[int, Measurement]] = deque()
        self._rules: deque[pb.ReportedRule] = deque()
        self._losses = Counter[str]()
        self._in_doubt: dict[str, tuple[pb.TelemetryReport, float]] = {}
        """For each collector, the report that it has not acknowledged and when that was first sent.

        The oldest report comes first.
        """

    def __repr__(self) -> str:
        return f"<ReportOutbox intervals={len(self._intervals)} in_doubt={list(self._in_doubt)}>"

    @property
    def has_unsent(self) -> bool:
        """Whether it holds items that have never been sent."""
        held = self._intervals, self._sampled, self._notable, self._lines, self._readings
        return any(held) or bool(self._examples or self._statements or self._rules or self._losses)

    @property
    def is_filling(self) -> bool:
        """Whether a queue of spans or logs is over half full, so a report should be sent early."""
        spans = max(len(self._sampled), len(self._notable))
        statements = max(len(self._examples), len(self._statements))
        return (
            2 * spans > limits.REPORT_SPANS_MAX
            or 2 * statements > limits.REPORT_STATEMENT_SPANS_MAX
            or 2 * self._line_chars > limits.REPORT_LOG_CHARS_MAX
        )

    @property
    def in_doubt(self) -> list[str]:
        """The collectors that have not yet acknowledged a report."""
        return list(self._in_doubt)

    # --- filling ---------------------------------------------------------------------------

    def add_calls(
        self, time_ms: int, histograms: Iterable[tuple[CallKind, Mapping[int, int]]]
    ) -> None:
        """Add the calls of one interval."""
        intervals, interval = self._intervals, _Interval(time_ms, {})
        self.lose("calls", sum(interval.add(kind, cells) for kind, cells in histograms))
        intervals.append(interval)
        while len(intervals) > 1 and (
            len(intervals) > limits.REPORT_INTERVALS_MAX
            or sum(queued.cells for queued in intervals) > limits.REPORT_CELLS_MAX
            or sum(len(queued.histograms) for queued in intervals) > limits.REPORT_KINDS_MAX
        ):
            self._merge_narrowest()

    def add_span(self, span: CallSpan) -> None:
        """Add a span."""
        spans = self._sampled if span.kept == "sampled" else self._notable
        spans.append(span)
        if len(spans) > limits.REPORT_SPANS_MAX:
            spans.popleft()
            self.lose("spans", 1)

    def add_statement(self, span: StatementSpan) -> None:
        """Add the span of a call to a database. Other such spans cannot displace examples."""
        spans = self._examples if span.kept == messages.EXAMPLE else self._statements
        spans.append(span)
        if len(spans) > limits.REPORT_STATEMENT_SPANS_MAX:
            spans.popleft()
            self.lose("spans", 1)

    def add_line(self, line: LoggedLine) -> None:
        """Add a log line."""
        self._lines.append(line)
        self._line_chars += line.chars
        while self._line_chars > limits.REPORT_LOG_CHARS_MAX:
            self._line_chars -= self._lines.popleft().chars
            self.lose("logs", 1)

    def add_readings(self, time_ms: int, readings: Iterable[Measurement]) -> None:
        """Add the samples of one moment."""
        self._readings.extend((time_ms, measurement) for measurement in readings)
        while len(self._readings) > limits.REPORT_SAMPLES_MAX:
            self._readings.popleft()
            self.lose("samples", 1)

    def add_rule(self, counted: pb.ReportedRule) -> None:
        """Add the calls that one rule has decided in one interval."""
        self._rules.append(counted)
        if len(self._rules) > limits.REPORT_SAMPLES_MAX:
            self._rules.popleft()
            self.lose("samples", 1)

    def lose(self, what: str, count: int) -> None:
        """Add `count` to the losses of the kind `what`.

        The kinds `calls`, `spans`, `logs` and `samples` count dropped items. The kind `intervals`
        counts intervals that were merged.
        """
        if count:
            self._losses[what] += count

    def _merge_narrowest(self) -> None:
        intervals = self._intervals
        at = min(
            range(1, len(intervals)), key=lambda i: intervals[i - 1].width + intervals[i].width
        )
        earlier, later = intervals[at - 1], intervals.pop(at)
        self.lose("calls", sum(earlier.add(*entry) for entry in later.histograms.items()))
        earlier.width += later.width
        self.lose("intervals", 1)

    # --- sending ---------------------------------------------------------------------------

    def report_for(self, collector: str, now_s: float) -> pb.TelemetryReport:
        """Return the report to send to a collector.

        Repeated calls return the same report, until `acknowledge` or `abandon` is called.
        """
        if collector not in self._in_doubt:
            if len(self._in_doubt) >= limits.REPORTS_IN_DOUBT_MAX:
                self.abandon(next(iter(self._in_doubt)))
            self._in_doubt[collector] = self._next_report(), now_s
        return self._in_doubt[collector][0]

    def acknowledge(self, collector: str) -> None:
        """Forget the report that a collector has stored."""
        del self._in_doubt[collector]

    def abandon(self, collector: str) -> None:
        """Give up on the report that a collector has not acknowledged; count its items as lost."""
        report, _ = self._in_doubt.pop(collector)
        self.lose("calls", sum(sum(calls.counts) for calls in report.calls))
        self.lose("spans", len(report.spans))
        self.lose("logs", len(report.logs))
        self.lose("samples", len(report.samples) + len(report.rules))
        for loss in report.losses:
            self.lose(loss.what, loss.count)

    def abandon_older(self, than_s: float) -> None:
        """Count as lost the reports that were first sent at or before a given time."""
        for collector, (_, sent_s) in list(self._in_doubt.items()):
            if sent_s <= than_s:
                self.abandon(collector)

    def _next_report(self) -> pb.TelemetryReport:
        self._sequence += 1
        report = pb.TelemetryReport(reporter=self._reporter, sequence=self._sequence)
        report.marking = f"{MARKING_PREFIX}sdk" if "ssgovern.failures" in sys.modules else ""
        cells = 0
        while self._intervals and cells < _CELLS_PER_REPORT:
            interval = self._intervals.pop(0)
            cells += interval.cells
            for kind, histogram in interval.histograms.items():
                messages.add_calls(report, interval.time_ms, kind, histogram)
        for spans in (self._sampled, self._notable):
            while spans:
                messages.add_span(report, spans.popleft())
        for statements in (self._examples, self._statements):
            while statements:
                messages.add_statement(report, statements.popleft())
        while self._lines:
            messages.add_line(report, self._lines.popleft())
        self._line_chars = 0
        while self._readings:
            messages.add_reading(report, *self._readings.popleft())
        report.rules.extend(self._rules)
        self._rules.clear()
        for what, count in self._losses.items():
            report.losses.add(what=what, count=count)
        self._losses.clear()
        return report
