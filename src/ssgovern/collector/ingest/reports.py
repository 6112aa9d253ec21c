"""Turns a telemetry report from the SDK into rows.

The report's spans are stored in OTLP's form, like all other spans. They are never used to count
calls, because the report itself contains the exact counts.
"""

from __future__ import annotations

from typing import Any, Literal

from opentelemetry.proto.resource.v1.resource_pb2 import Resource
from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.answers import MARKING, CallView
from ssgovern.capabilities.telemetry.peers import is_database_address
from ssgovern.collector.ingest.abandoned import settled
from ssgovern.collector.ingest.addresses import AddressBook
from ssgovern.collector.ingest.attributes import attributes_of, cut_span
from ssgovern.collector.ingest.batch import (
    CELL_MAX,
    CELL_MIN,
    DURATION_US_MAX,
    INTERVAL_S,
    OTHER,
    SPAN_ID,
    TRACE_ID,
    UNMARKED_FAILURES,
    CallHistogram,
    CallName,
    Emitter,
    RuleName,
    TelemetryBatch,
    hashed,
    service_name,
    short,
)
from ssgovern.collector.ingest.conventions import CONSUMER, SERVER
from ssgovern.collector.ingest.logs import LogFields, add_log
from ssgovern.collector.ingest.samples import add_sample
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import check_name
from ssgovern.sdk.calls.records import counts
from ssgovern.sdk.telemetry.messages import CallKind
from ssgovern.wire.codec import decode
from ssgovern.wire.pb import telemetry_pb2 as pb

_COUNT_MAX = 1 << 40
"""The highest count accepted: far above any real count, but low enough for sums to fit 64 bits."""
_LOSSES = ("calls", "spans", "logs", "samples")
_STANDING: tuple[Literal["ejected", "waiting"], ...] = ("ejected", "waiting")


def read_report(body: bytes, batch: TelemetryBatch, book: AddressBook) -> None:
    """Add a report to a batch. Raises InvalidArgumentError, LimitExceededError."""
    report = decode(pb.TelemetryReport, body)
    if len(report.reporter) != 16 or not 0 < report.sequence < 1 << 63:
        raise InvalidArgumentError("a report needs a reporter of 16 bytes and a sequence from 1")
    check_name("namespace", report.namespace)
    check_name("service", report.service)
    emitter = _emitter_of(report)
    items = len(report.spans) + len(report.logs) + len(report.samples) + len(report.losses)
    items += sum(len(calls.cells) or 1 for calls in (*report.calls, *report.retried))
    items += sum(len(calls.cells) or 1 for calls in report.attempts)
    items += sum(len(calls.cells) or 1 for calls in (*report.ejected, *report.waiting))
    if not batch.admits(emitter, "requests", items + len(report.rules)):
        return
    batch.check_attributes(sum(len(reported_span.attributes) for reported_span in report.spans))
    batch.check_attributes(sum(len(reported_log.attributes) for reported_log in report.logs))
    batch.check_attributes(sum(len(sample.labels) for sample in report.samples))
    batch.receipt = report.reporter, report.sequence
    skew_ms = batch.now_ms - report.sent_ms
    if not report.sent_ms or abs(skew_ms) <= limits.TELEMETRY_SKEW_MS:
        skew_ms = 0
    _add_counts(report, emitter, skew_ms, batch, book)
    if report.marking:
        own = emitter.namespace, emitter.service, emitter.served_as, emitter.version
        time_s = batch.now_ms // (1000 * INTERVAL_S) * INTERVAL_S
        batch.signs[time_s, *own, MARKING + short(report.marking), int(CallView.CALLEE)] += 1
        if any(calls.is_marked and calls.is_incoming for calls in report.calls):
            is_current = report.marking.startswith(counts.MARKING_PREFIX)
            sign = counts.OWN_MARKS if is_current else counts.OLD_MARKS
            batch.signs[time_s, *own, sign, int(CallView.CALLEE)] += 1
    emitter_id = batch.note_emitter(emitter)
    for span in report.spans:
        _add_span(span, emitter_id, skew_ms, batch, book)
    # Ids grow from report to report, which has fewer than 2^18 items.
    first_id = (hashed(report.reporter) >> 1) + (report.sequence % (1 << 40) << 18)
    for log in report.logs:
        time_us, texts = log.time_us + skew_ms * 1000, dict(log.attributes)
        fields = LogFields(
            time_us, log.severity, log.body, log.trace_id, log.span_id, log.lane, texts
        )
        add_log(batch, emitter_id, first_id, fields)
    for sample in report.samples:
        time_ms = sample.time_ms + skew_ms
        add_sample(
            batch,
            emitter,
            sample.name,
            sample.labels,
            time_ms,
            sample.value,
            is_total=sample.is_total,
        )
    for counted in report.rules:
        _add_rule(counted, emitter, skew_ms, batch)
    for loss in report.losses:
        if loss.what in _LOSSES:
            batch.lose(emitter, loss.what, "sender", min(loss.count, _COUNT_MAX))
        elif loss.what == "intervals":
            batch.lose(emitter, loss.what, "merged", min(loss.count, _COUNT_MAX))


def _emitter_of(report: pb.TelemetryReport) -> Emitter:
    names = short(report.instance), short(report.version), short(report.machine)
    keys = "ssg.namespace", "service.name", "service.instance.id", "service.version", "host.name"
    texts = dict(zip(keys, (report.namespace, report.service, *names), strict=True))
    resource = Resource(attributes=attributes_of(texts)).SerializeToString()
    return Emitter(report.namespace, report.service, *names, resource)


def _add_counts(
    report: pb.TelemetryReport,
    emitter: Emitter,
    skew_ms: int,
    batch: TelemetryBatch,
    book: AddressBook,
) -> None:
    counted = [
        (_kind_of(calls, part), _histogram(calls, emitter, skew_ms, batch))
        for part in ("calls", "retried", "attempts")
        for calls in getattr(report, part)[:]
    ]
    # The Spring starter leaves it to the collector to settle abandoned calls.
    for kind, histogram in settled(counted, report.reporter, book):
        name = _name_of(kind, emitter)
        if kind.part == "attempts":
            batch.add_attempts(name, kind.instance, histogram)
            continue
        if kind.is_incoming:
            batch.add_attempts(name, emitter.served_as, histogram)
            if kind.method == counts.TASK_METHOD:
                batch.add_own_signs(emitter, "jobs", name.view, histogram)
        elif (
            kind.part == "calls"
            and name.status_class in UNMARKED_FAILURES
            and not is_database_address(kind.peer)
        ):
            # An older version of this caller would not have seen a mark, or a failed statement.
            batch.add_own_signs(emitter, "dependencies", name.view, histogram)
        batch.add_calls(name, histogram)
    for sign in _STANDING:
        for calls in getattr(report, sign):
            kind = _kind_of(calls, sign)
            at = emitter.namespace, kind.peer, kind.instance, kind.version
            histogram = _histogram(calls, emitter, skew_ms, batch)
            batch.add_signs((*at, sign, int(CallView.CALLER)), histogram)


def _add_rule(
    reported: pb.ReportedRule, emitter: Emitter, skew_ms: int, batch: TelemetryBatch
) -> None:
    counted = (
        reported.passed,
        reported.refused,
        reported.failed,
        reported.completed,
        reported.completed_ms,
    )
    if max(counted) > _COUNT_MAX:
        batch.lose(emitter, "samples", "invalid")
        return
    name = RuleName(
        emitter.namespace,
        service_name(reported.callee) or emitter.service,
        emitter.service,
        "caller" if reported.callee else "callee",
        short(reported.source),
        reported.rule[: limits.TELEMETRY_RULE_CHARS_MAX],
        reported.resource[: limits.TELEMETRY_RULE_CHARS_MAX],
        short(reported.resource_type),
    )
    time_us = batch.time_us(emitter, "samples", (reported.time_ms + skew_ms) * 1000)
    batch.rules.append((name, time_us // 1_000_000, counted))


def _kind_of(calls: pb.ReportedCalls, part: Any) -> CallKind:
    status = (
        calls.status_class if calls.status_class == counts.ABANDONED else min(calls.status_class, 5)
    )
    return CallKind(
        calls.is_incoming and part == "calls",
        service_name(calls.peer),
        short(calls.route),
        short(calls.method),
        counts.marked(status) if calls.is_marked else status,
        short(calls.lane),
        short(calls.version),
        part,
        OTHER if calls.instance == counts.OTHER else short(calls.instance),
    )


def _name_of(kind: CallKind, emitter: Emitter) -> CallName:
    if kind.is_incoming:
        caller, callee, view = kind.peer, emitter.service, CallView.CALLEE
    else:
        caller, callee = emitter.service, kind.peer
        view = CallView.RETRIED if kind.part == "retried" else CallView.CALLER
    described = kind.route, kind.method, kind.status_class, kind.lane, kind.version
    return CallName(emitter.namespace, caller, callee, *described, int(view))


def _histogram(
    calls: pb.ReportedCalls, emitter: Emitter, skew_ms: int, batch: TelemetryBatch
) -> CallHistogram:
    if len(calls.cells) != len(calls.counts) or max(calls.counts, default=0) > _COUNT_MAX:
        raise InvalidArgumentError("each cell of a histogram needs one plausible count")
    # Attempts at an instance repeat other counts, whose wrong times are already counted.
    total = 0 if calls.instance else sum(calls.counts)
    time_us = batch.time_us(emitter, "calls", (calls.time_ms + skew_ms) * 1000, total)
    interval_s = time_us // (INTERVAL_S * 1_000_000) * INTERVAL_S
    histogram: CallHistogram = {}
    for cell, count in zip(calls.cells, calls.counts, strict=True):
        if count:
            slot = interval_s, min(max(cell, CELL_MIN), CELL_MAX)
            histogram[slot] = histogram.get(slot, 0) + count
    return histogram


def _add_span(
    span: pb.ReportedSpan, emitter_id: int, skew_ms: int, batch: TelemetryBatch, book: AddressBook
) -> None:
    emitter = batch.emitters[emitter_id]
    if len(span.trace_id) != 16 or len(span.span_id) != 8 or len(span.parent_id) not in (0, 8):
        batch.lose(emitter, "spans", "invalid")
        return
    start_us = batch.time_us(emitter, "spans", span.start_us + skew_ms * 1000)
    duration_us = min(max(span.duration_us, 0), DURATION_US_MAX)
    name, kind = short(span.name), span.kind if span.kind <= CONSUMER else 0
    peer, route, lane = service_name(span.peer), short(span.route), short(span.lane)
    named = {"service.peer.name": peer, "http.route": route, "ssg.lane": lane}
    if "db.query.text" in span.attributes:
        named["db.query.summary"] = named.pop("http.route")
    encoded = Span(
        trace_id=span.trace_id,
        span_id=span.span_id,
        parent_span_id=span.parent_id,
        name=name,
        kind=Span.SpanKind.ValueType(kind),
        start_time_unix_nano=start_us * 1000,
        end_time_unix_nano=(start_us + duration_us) * 1000,
        attributes=attributes_of(named | dict(span.attributes)),
        status=Status(code=Status.STATUS_CODE_ERROR) if span.failed else None,
    ).SerializeToString()
    if len(encoded) > limits.TELEMETRY_RECORD_BYTES_MAX:
        batch.lose(emitter, "spans", "cut")
        encoded = cut_span(encoded, batch.check_attributes)
    hi, lo = TRACE_ID.unpack(span.trace_id)
    [id_], [parent] = SPAN_ID.unpack(span.span_id), SPAN_ID.unpack(span.parent_id or bytes(8))
    if parent and kind == SERVER:
        book.on_server_span(parent, (emitter.namespace, emitter.service), batch.now_ms)
    batch.spans.append((
        start_us, hi, lo, id_, parent, emitter_id, name, kind, duration_us, span.failed,
        peer, route, lane, encoded,
    ))  # fmt: skip
