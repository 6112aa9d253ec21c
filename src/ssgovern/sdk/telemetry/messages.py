"""The items of a report, and their encoding. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Literal, NamedTuple

from ssgovern.sdk.calls.records.counts import (
    CALLEE_SIDE,
    LIMITED,
    MARKED,
    NO_ANSWER,
    REFUSED,
    RETRIED_SIDE,
    SWITCHED,
    TASK_METHOD,
    AttemptKey,
    CallSeries,
    CallSpan,
)
from ssgovern.sdk.calls.records.state import CalledInstance
from ssgovern.wire.pb import telemetry_pb2 as pb

_SERVER, _CLIENT, _CONSUMER = 2, 3, 5
_TURNED_AWAY = 4
_NAME_CHARS_MAX = 120
EXAMPLE = "example"
"""The reason for keeping a span that shows what a counted statement is."""


class CallKind(NamedTuple):
    """A kind of call, as seen by one service. Calls of one kind are counted in one histogram."""

    is_incoming: bool
    peer: str
    route: str
    method: str
    status_class: int
    lane: str
    version: str
    part: Literal["calls", "retried", "attempts", "ejected", "waiting"] = "calls"
    """The field of the report that holds it."""
    instance: str = ""


class LoggedLine(NamedTuple):
    """A log record. Ids are hex digits, and `service` is empty outside a request."""

    service: str
    time_s: float
    level: int
    body: str
    trace_id: str
    span_id: str
    lane: str
    attributes: dict[str, str]

    @property
    def chars(self) -> int:
        """The approximate memory that the line uses, in characters."""
        return 200 + len(self.body) + sum(map(len, self.attributes.values()))


class StatementSpan(NamedTuple):
    """The span of one call to a database. Ids are hex digits, and `started_s` is Unix time."""

    trace_id: str
    span_id: str
    parent_id: str
    service: str
    database: str
    route: str
    text: str
    lane: str
    error_type: str
    failed: bool
    started_s: float
    duration_s: float
    kept: str


class Measurement(NamedTuple):
    """One measurement of a machine or a process."""

    name: str
    value: float
    labels: tuple[tuple[str, str], ...] = ()


def kind_of(series: CallSeries) -> CallKind:
    """Return the kind under which a series is reported."""
    is_incoming, status_class = series.side == CALLEE_SIDE, series.status_class
    if status_class == REFUSED:
        # A refusal by the callee is reported as a 4xx, because the callee answers 429. A call that
        # the caller's open breaker stops is reported as unanswered, so that it does not look
        # healthy.
        status_class = _TURNED_AWAY if is_incoming else NO_ANSWER
    elif status_class in (SWITCHED, LIMITED):
        # A caller's limit says nothing about the callee. If a switch's answer were an error, the
        # alarm that turned the switch on could never clear.
        status_class = _TURNED_AWAY
    peer = series.caller if is_incoming else series.callee
    kind = CallKind(
        is_incoming, peer, series.route, series.method, status_class, series.lane, series.version
    )
    return kind._replace(part="retried") if series.side == RETRIED_SIDE else kind


def kind_of_attempts(key: AttemptKey) -> CallKind:
    """Return the kind under which the attempts at one instance are reported."""
    _, callee, instance, version, status_class = key
    is_incoming = False
    return CallKind(is_incoming, callee, "", "", status_class, "", version, "attempts", instance)


def standing_of(
    called: Iterable[CalledInstance], attempts: Iterable[AttemptKey]
) -> Iterator[tuple[CallKind, dict[int, int]]]:
    """Yield the instances that are ejected or end no attempt. Their counts have no duration."""
    ending = {key[1:3] for key in attempts}
    for instance in called:
        kind = kind_of_attempts(
            ("", instance.service, instance.instance, instance.version, NO_ANSWER)
        )
        if instance.is_ejected:
            yield kind._replace(part="ejected"), {0: 1}
        if instance.waiting > 0 and (instance.service, instance.instance) not in ending:
            yield kind._replace(part="waiting"), {0: instance.waiting}


def add_calls(
    report: pb.TelemetryReport, time_ms: int, kind: CallKind, cells: Mapping[int, int]
) -> None:
    """Add a histogram."""
    getattr(report, kind.part).add(
        time_ms=time_ms,
        is_incoming=kind.is_incoming,
        peer=encodable(kind.peer),
        route=encodable(kind.route),
        method=encodable(kind.method),
        status_class=kind.status_class % MARKED,
        is_marked=kind.status_class > MARKED,
        lane=kind.lane,
        version=encodable(kind.version),
        instance=encodable(kind.instance),
        cells=list(cells),
        counts=list(cells.values()),
    )


def add_span(report: pb.TelemetryReport, span: CallSpan) -> None:
    """Add a span."""
    is_incoming = span.side == CALLEE_SIDE
    is_task = is_incoming and span.method == TASK_METHOD
    attributes = {
        "http.request.method": "" if is_task else span.method,
        "http.response.status_code": "" if is_task else str(span.status or ""),
        "error.type": span.error or ("marked" if span.is_marked else ""),
        "network.peer.address": span.address,
        "service.version": span.version,
        "ssg.rule": span.rule,
        "ssg.attempts": str(span.attempts) if span.attempts > 1 else "",
        "ssg.kept": span.kept,
        "ssg.statements": str(span.statements or ""),
        "transaction.id": span.transaction,
    }
    has_failed = not 0 < span.status < 500 or (bool(span.error) and not is_incoming)
    report.spans.add(
        trace_id=bytes.fromhex(span.trace_id),
        span_id=bytes.fromhex(span.span_id),
        parent_id=bytes.fromhex(span.parent_id),
        name=encodable(f"{span.method} {span.route}".strip()),
        kind=_CONSUMER if is_task else _SERVER if is_incoming else _CLIENT,
        start_us=round(span.started_s * 1e6),
        duration_us=round(span.duration_s * 1e6),
        failed=span.is_marked or (has_failed and span.error not in ("switch", "limit")),
        peer=encodable(span.caller if is_incoming else span.callee),
        route=encodable(span.route),
        lane=span.lane,
        attributes={key: encodable(value) for key, value in attributes.items() if value},
    )


def add_statement(report: pb.TelemetryReport, span: StatementSpan) -> None:
    """Add the span of a call to a database."""
    attributes = {
        "db.system.name": span.database.partition("@")[0],
        "db.query.text": span.text,
        "error.type": span.error_type,
        "ssg.kept": span.kept,
    }
    report.spans.add(
        trace_id=bytes.fromhex(span.trace_id),
        span_id=bytes.fromhex(span.span_id),
        parent_id=bytes.fromhex(span.parent_id),
        name=encodable(span.text if len(span.text) <= _NAME_CHARS_MAX else span.route),
        kind=_CLIENT,
        start_us=round(span.started_s * 1e6),
        duration_us=round(span.duration_s * 1e6),
        failed=span.failed,
        peer=encodable(span.database),
        route=encodable(span.route),
        lane=span.lane,
        attributes={key: encodable(value) for key, value in attributes.items() if value},
    )


def add_line(report: pb.TelemetryReport, line: LoggedLine) -> None:
    """Add a log line."""
    report.logs.add(
        time_us=round(line.time_s * 1e6),
        # Python's levels 10, 20 ... 50 are OpenTelemetry's severities 5, 9 ... 21.
        severity=min(max(line.level // 10, 0), 5) * 4 + 1,
        body=encodable(line.body),
        trace_id=bytes.fromhex(line.trace_id),
        span_id=bytes.fromhex(line.span_id),
        lane=line.lane,
        attributes={key: encodable(value) for key, value in line.attributes.items()},
    )


def add_reading(report: pb.TelemetryReport, time_ms: int, reading: Measurement) -> None:
    """Add a sample."""
    labels = {key: encodable(value) for key, value in reading.labels}
    report.samples.add(time_ms=time_ms, name=reading.name, labels=labels, value=reading.value)


def encodable(text: str) -> str:
    """Replace lone surrogates, which paths and file names may hold and protobuf rejects."""
    return text if text.isascii() else text.encode(errors="replace").decode()
