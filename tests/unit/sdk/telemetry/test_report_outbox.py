"""Outboxes and their delivery: nothing is lost uncounted, or stored twice."""

from __future__ import annotations

import gzip
import logging
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.call_cores import Ruled
from support.ports import free_port

from ssgovern.capabilities.telemetry import limits as collector_limits
from ssgovern.sdk.calls.records.counts import (
    CALLEE_SIDE,
    CALLER_SIDE,
    REFUSED,
    CallSeries,
    CallSpan,
)
from ssgovern.sdk.rules import limits as rule_limits
from ssgovern.sdk.telemetry import limits as telemetry_limits
from ssgovern.sdk.telemetry.collector_discovery import CollectorFinder
from ssgovern.sdk.telemetry.delivery import ReportSender
from ssgovern.sdk.telemetry.http_sender import CollectorEndpoint
from ssgovern.sdk.telemetry.inbox import BoundedInbox
from ssgovern.sdk.telemetry.messages import CallKind, LoggedLine, Measurement, kind_of
from ssgovern.sdk.telemetry.outbox import ReportOutbox
from ssgovern.wire.pb import telemetry_pb2 as pb

SENDER = {"namespace": "default", "service": "web"}
LINE = LoggedLine("", 1.0, logging.ERROR, "caf\udce9", "", "", "", {})
SPAN = CallSpan(
    "a" * 32, "b" * 16, "", CALLER_SIDE, "web", "db", "/\udce9", "GET", "", "", "",
    0, "reset", "", 1, 1.0, 0.1, "error"
)  # fmt: skip


def kind(route: object = "/") -> CallKind:
    return CallKind(True, "", str(route), "GET", 2, "", "")


def contents(*reports: pb.TelemetryReport) -> Counter[str]:
    """Count the items of reports, and their losses as `lost WHAT`."""
    found = Counter[str]()
    for report in reports:
        found.update(spans=len(report.spans), logs=len(report.logs), samples=len(report.samples))
        found.update(calls=sum(sum(calls.counts) for calls in report.calls))
        found.update({f"lost {loss.what}": loss.count for loss in report.losses})
    return +found


def emptied(outbox: ReportOutbox) -> list[pb.TelemetryReport]:
    reports = []
    while outbox.has_unsent:
        reports.append(outbox.report_for("last", 0.0))
        outbox.acknowledge("last")
    return reports


def test_without_a_collector_spans_are_dropped_and_calls_merged() -> None:
    """After hours, every call is still held, in intervals of similar width."""
    outbox, intervals = ReportOutbox(bytes(16)), 1_000
    outbox.add_span(SPAN._replace(kept="sampled"))
    for step in range(intervals):
        outbox.add_calls(step, [(kind(), {-100: 2, step % 7: 1})])
        for _ in range(3):
            outbox.add_span(SPAN)
    [report] = emptied(outbox)
    assert contents(report) == {
        "calls": 3 * intervals,
        "spans": telemetry_limits.REPORT_SPANS_MAX + 1,
        "lost spans": 3 * intervals - telemetry_limits.REPORT_SPANS_MAX,
        "lost intervals": intervals - telemetry_limits.REPORT_INTERVALS_MAX,
    }
    assert report.spans[0].attributes["ssg.kept"] == "sampled"
    assert max(sum(calls.counts) for calls in report.calls) <= 3 * 16


def test_the_largest_report_fits_a_collector() -> None:
    """With every bound reached, a report is within the limits of a request."""
    outbox, long = ReportOutbox(bytes(16)), "\U0001f600" * rule_limits.ROUTE_CHARS_MAX
    cells = dict.fromkeys(range(8), 1)
    for step in range(2):
        outbox.add_calls(step, [(kind(f"{long[8:]}{step} {n}"), cells) for n in range(10_000)])
    for _ in range(telemetry_limits.REPORT_SPANS_MAX):
        outbox.add_span(SPAN._replace(route=long))
        outbox.add_span(SPAN._replace(route=long, kept="sampled"))
        outbox.add_line(LINE._replace(body=long * 64))
    [report] = emptied(outbox)
    found = contents(report)
    assert found["calls"] + found["lost calls"] == 160_000
    assert found["calls"] + found["spans"] + found["logs"] < collector_limits.TELEMETRY_ITEMS_MAX
    assert report.ByteSize() < collector_limits.TELEMETRY_BODY_BYTES_MAX


@given(st.lists(st.tuples(st.sampled_from("abcde"), st.sampled_from(["ok", "ok", "mute", "away"]))))
def test_every_item_is_stored_once_or_counted(steps: list[tuple[str, str]]) -> None:
    """Whichever requests and answers get lost, only abandoned reports can be counted twice."""
    outbox, stored, acknowledged = ReportOutbox(bytes(16)), [], []
    newest = Counter[str]()
    for collector, outcome in steps:
        outbox.add_calls(0, [(kind(), {0: 1})])
        outbox.add_span(SPAN)
        outbox.add_line(LINE)
        outbox.add_readings(0, [Measurement("process.load", 1.0)])
        report = outbox.report_for(collector, 0.0)
        if outcome != "away" and report.sequence > newest[collector]:
            newest[collector] = report.sequence
            stored.append(report)
        if outcome == "ok":
            assert report in stored
            acknowledged.append(report)
            outbox.acknowledge(collector)
        assert len(outbox.in_doubt) <= telemetry_limits.REPORTS_IN_DOUBT_MAX
    outbox.abandon_older(0.0)
    found = contents(*acknowledged, *emptied(outbox))
    for what in ("calls", "spans", "logs", "samples"):
        assert found[what] + found[f"lost {what}"] == len(steps)
        assert contents(*stored)[what] <= len(steps)


def test_a_refusal_is_an_error_only_at_the_caller() -> None:
    """An open breaker does not look healthy, and a callee that sheds load does not look broken."""
    refused = CallSeries("web", "db", "/", "GET", REFUSED, "", "", CALLER_SIDE, {})
    assert kind_of(refused).status_class == 0
    assert kind_of(refused._replace(side=CALLEE_SIDE)).status_class == 4


def test_a_switch_is_not_an_error() -> None:
    """An alarm on errors that throws a switch can clear."""
    ruled = Ruled(switch="{name: rush, on: true}")
    ruled.begin().end()
    assert [kind_of(series).status_class for series in ruled.counts.drain()] == [4]


def test_a_full_inbox_counts_what_it_drops() -> None:
    """Each drop is reported once."""
    inbox = BoundedInbox[int](2)
    for count, expected in ((5, ([0, 1], 3)), (1, ([0], 0)), (3, ([0, 1], 1))):
        for index in range(count):
            inbox.put(index)
        assert inbox.take() == expected


class FakeCollector(HTTPServer):
    """Answers with `status`; 0 closes the connection without an answer."""

    def __init__(self, name: str) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.endpoint = CollectorEndpoint(name, "127.0.0.1", self.server_port, None, "")
        self.status = 200
        self.reports: list[pb.TelemetryReport] = []


class _Handler(BaseHTTPRequestHandler):
    server: FakeCollector

    def do_POST(self) -> None:
        body = gzip.decompress(self.rfile.read(int(self.headers["content-length"])))
        self.server.reports.append(pb.TelemetryReport.FromString(body))
        if self.server.status:
            self.wfile.write(b"HTTP/1.1 %d -\r\ncontent-length: 0\r\n\r\n" % self.server.status)


@pytest.fixture
def pair() -> Iterator[list[FakeCollector]]:
    with ExitStack() as stack:
        collectors = [stack.enter_context(FakeCollector(name)) for name in "ab"]
        for collector in collectors:
            thread = threading.Thread(target=collector.serve_forever, args=(0.01,))
            thread.start()
            stack.callback(thread.join)
            stack.callback(collector.shutdown)
        yield collectors


def courier_to(*endpoints: CollectorEndpoint) -> ReportSender:
    finder = CollectorFinder()
    finder.endpoints = endpoints
    return ReportSender(finder)


def send(courier: ReportSender, outbox: ReportOutbox, *, is_last: bool = False) -> bool:
    outbox.add_calls(0, [(kind(), {0: 1})])
    return courier.deliver(outbox, SENDER, is_last=is_last)


def test_processes_spread_and_avoid_a_closed_port(pair: list[FakeCollector]) -> None:
    """A collector that cannot be reached leaves no report in doubt."""
    closed = CollectorEndpoint("c", "127.0.0.1", free_port(), None, "")
    for _ in range(40):
        assert send(
            courier_to(closed, *(collector.endpoint for collector in pair)), ReportOutbox(bytes(16))
        )
    assert all(collector.reports for collector in pair)
    assert contents(*pair[0].reports, *pair[1].reports) == {"calls": 40}


@pytest.mark.parametrize("status", [0, 503])
def test_a_report_in_doubt_stays_with_its_collector(pair: list[FakeCollector], status: int) -> None:
    """New calls move to another collector at once, and the doubtful report is repeated later."""
    courier, outbox = (
        courier_to(*(collector.endpoint for collector in pair)),
        ReportOutbox(bytes(16)),
    )
    assert send(courier, outbox)
    first, second = sorted(pair, key=lambda collector: -len(collector.reports))
    first.status = status
    assert not send(courier, outbox)
    assert not send(courier, outbox)
    first.status = 200
    assert courier.deliver(outbox, SENDER, is_last=True)
    assert [report.sequence for report in second.reports] == [3]
    assert [report.sequence for report in first.reports if report.sequence != 2] == [1]
    assert first.reports[-1].sequence == 2


def test_the_last_report_tries_a_collector_that_was_down(pair: list[FakeCollector]) -> None:
    """A program that exits just after its collector restarted does not lose its backlog."""
    finder, outbox = CollectorFinder(), ReportOutbox(bytes(16))
    finder.down = (pair[0].endpoint,)
    assert not send(ReportSender(finder), outbox)
    assert pair[0].reports == []
    assert send(ReportSender(finder), outbox, is_last=True)
    assert contents(*pair[0].reports) == {"calls": 2}


def test_rejected_reports_are_counted_and_logged_once(
    pair: list[FakeCollector], caplog: pytest.LogCaptureFixture
) -> None:
    """The losses reach the collector once it accepts the sender."""
    courier, outbox = courier_to(pair[0].endpoint), ReportOutbox(bytes(16))
    for pair[0].status in (403, 403, 200):
        assert send(courier, outbox)
    assert contents(pair[0].reports[-1]) == {"calls": 1, "lost calls": 2}
    assert len([record for record in caplog.records if record.levelno >= logging.WARNING]) == 1
