"""Turns log records into rows."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from itertools import chain
from json.encoder import encode_basestring
from operator import itemgetter
from typing import Literal, NamedTuple

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord

from ssgovern.capabilities.telemetry import limits
from ssgovern.collector.ingest.addresses import AddressBook
from ssgovern.collector.ingest.attributes import (
    cut_texts,
    emitter_of,
    text_of,
    texts_of,
)
from ssgovern.collector.ingest.batch import (
    INTERVAL_S,
    SPAN_ID,
    TRACE_ID,
    Emitter,
    TelemetryBatch,
    hashed,
    short,
)
from ssgovern.collector.ingest.caches import RecentTable
from ssgovern.collector.ingest.instance_names import under_registered_id
from ssgovern.collector.ingest.sampling import is_sampled
from ssgovern.sdk.telemetry import log_text
from ssgovern.wire.codec import decode

LevelName = Literal["debug", "info", "warning", "error", "fatal"]

SEVERITIES: dict[LevelName, int] = {"debug": 0, "info": 9, "warning": 13, "error": 17, "fatal": 21}
"""The lowest OpenTelemetry severity of each level."""
_OBSERVED_LATER_US_MAX = (1 << 20) - 1
"""What fits into a line's id, beside its rank and its request's hash."""
_RANK_SHIFT = 40
_RECENT_TIMES_MAX = 8_192
_encode = json.JSONEncoder(ensure_ascii=False).encode
"""Searches rely on this form of the attributes: `{"name": "value", "other": "value"}`."""


class LogFields(NamedTuple):
    """A log record as its sender gave it."""

    time_us: int
    severity: int
    body: str
    trace_id: bytes
    span_id: bytes
    lane: str
    attributes: Mapping[str, str]


def add_log(
    batch: TelemetryBatch, emitter_id: int, first_id: int, log: LogFields, *, in_lane: bool = False
) -> None:
    """Add a record. Its id is `first_id` plus its position in the request.

    A repeated request must give the same `first_id`, so that queries show the record only once.
    Records with the same time are shown in the order of their ids. `in_lane` is set if the whole
    process is in a lane.
    """
    emitter: Emitter = batch.emitters[emitter_id]
    whole, given = log_text.without_colours(log.body), log.attributes
    # Most lines have no attribute but their logger's name, and encoding that costs the most.
    document = _of_logger(given["logger"]) if len(given) == 1 and "logger" in given else ""
    body, attributes = log_text.cut(whole), given if document else cut_texts(given)
    if body != whole or attributes != given:
        batch.lose(emitter, "logs", "cut")
    stack = attributes.get("exception.stacktrace") or body
    if "\n" in stack and "exception.type" not in attributes:
        attributes = {**log_text.exception_in(log_text.without_colours(stack)), **attributes}
        document = ""
    severity = min(max(log.severity, 0), 24) or _severity_in(body, attributes)
    hi, lo = TRACE_ID.unpack(log.trace_id) if len(log.trace_id) == 16 else (0, 0)
    time_us = batch.time_us(emitter, "logs", log.time_us)
    if severity >= SEVERITIES["error"]:
        line = {(time_us // (INTERVAL_S * 1_000_000) * INTERVAL_S, 0): 1}
        batch.add_own_signs(emitter, "error-logs", 0, line)
        if in_lane:
            batch.add_own_signs(emitter, "in-lane", 0, line)
    batch.logs.append(
        (
            time_us,
            hi,
            lo,
            SPAN_ID.unpack(log.span_id)[0] if len(log.span_id) == 8 else 0,
            first_id + len(batch.logs),
            emitter_id,
            severity,
            short(log.lane),
            body,
            document or (_encode(attributes) if attributes else "{}"),
        )
    )


def _of_logger(name: str) -> str:
    return f'{{"logger": {encode_basestring(name)}}}' if name == short(name) else ""


def _severity_in(body: str, attributes: Mapping[str, str]) -> int:
    for name in filter(attributes.__contains__, log_text.LEVEL_FIELDS):
        if severity := log_text.severity_of(attributes[name]):
            return severity
    unnamed = log_text.ERROR if "exception.type" in attributes else log_text.INFO
    return log_text.severity_in(body) or unnamed


def read_logs(body: bytes, namespace: str, batch: TelemetryBatch, book: AddressBook) -> None:
    """Add the records of an OTLP request. Raises InvalidArgumentError, LimitExceededError."""
    digest = hashlib.sha256(namespace.encode() + b"\0" + body).digest()
    request_hash, is_timed = hashed(digest) >> 23, True
    resources = decode(ExportLogsServiceRequest, body).resource_logs
    batch.check_groups(len(resources))
    for resource in resources[:]:
        batch.check_groups(len(scopes := resource.scope_logs))
        of_scopes = [(scope.scope.name, scope.log_records) for scope in scopes[:]]
        count = sum(len(records) for _, records in of_scopes)
        if not count:
            continue
        emitter, described = emitter_of(resource.resource, namespace, batch)
        emitter, lane = under_registered_id(emitter, book, batch)[0], described.lane
        if not batch.admits(emitter, "logs", count):
            continue
        emitter_id = batch.note_emitter(emitter)
        # A request groups its records by logger. Their observed times restore the order of records
        # whose own times are only in milliseconds.
        records = [
            (record.time_unix_nano or seen_ns, seen_ns, logger, record)
            for name, some in of_scopes
            for logger in [{"logger": name} if name else {}]
            for record in some[:]
            for seen_ns in [record.observed_time_unix_nano]
        ]
        records.sort(key=itemgetter(0, 1))
        first_us, last_us = records[0][0] // 1000, records[-1][0] // 1000
        is_timed = is_timed and first_us > 0
        first, sifted = len(batch.logs), records if batch.skips_ordinary else ()
        # A line without a level may turn out to be an error.
        notable = {
            log_record.trace_id
            for *_, log_record in sifted
            if not 0 < log_record.severity_number < log_text.ERROR
        }
        for time_ns, seen_ns, logger, record in records:
            if sifted and _is_ordinary(record, notable):
                time_us = batch.time_us(emitter, "logs", time_ns // 1000 or batch.now_ms * 1000)
                batch.counted_lines.append((time_us, emitter_id))
                continue
            attributes = logger
            if pairs := record.attributes:
                batch.check_attributes(len(pairs))
                attributes = logger | texts_of(pairs[:], batch.check_attributes)
            time_us = time_ns // 1000
            fields = LogFields(
                time_us or batch.now_ms * 1000,
                record.severity_number or log_text.severity_of(record.severity_text),
                record.body.string_value or _body_of(record, batch),
                record.trace_id,
                record.span_id,
                attributes.get("ssg.lane", lane),
                attributes,
            )
            # Where requests share a time, observed times order them too. Failing that, the end of
            # one request precedes the start of the other.
            later_us = min(max(seen_ns // 1000 - time_us, 0), _OBSERVED_LATER_US_MAX)
            rank = later_us << 2 | 1 + (time_us == first_us) - (time_us == last_us)
            first_id = rank << _RANK_SHIFT | request_hash
            add_log(batch, emitter_id, first_id, fields, in_lane=bool(lane))
        if first_us == last_us:
            batch.simultaneous.append(range(first, len(batch.logs)))
    if is_timed:
        # Only a retry repeats the same lines with the same times.
        batch.receipt = digest[:16], 0


def _is_ordinary(record: LogRecord, notable: set[bytes]) -> bool:
    trace = record.trace_id
    is_kept = len(trace) == 16 and (trace in notable or is_sampled(*TRACE_ID.unpack(trace)))
    return 0 < record.severity_number < log_text.WARNING and not is_kept


class ArrivalOrder:
    """Orders a sender's OTLP requests by their arrival, if all their times are the same."""

    def __init__(self) -> None:
        self._last_ids: RecentTable[tuple[int, int, int], int] = RecentTable(_RECENT_TIMES_MAX)

    def expire(self, now_s: int) -> None:
        """Forget the times that no sender uses any more."""
        self._last_ids.expire(now_s, limits.TELEMETRY_SENDER_IDLE_S)

    def apply(self, batch: TelemetryBatch) -> None:
        """Let the ids of a request's lines follow those of earlier ones. It must be no repeat."""
        for position in chain.from_iterable(batch.simultaneous):
            time_us, hi, lo, span, line_id, emitter_id, *_ = row = batch.logs[position]
            key = emitter_id, time_us, line_id >> _RANK_SHIFT
            if (last_id := self._last_ids.get(key)) is not None:
                line_id = last_id + 1
                batch.logs[position] = (time_us, hi, lo, span, line_id, *row[5:])
            self._last_ids.put(key, line_id)


def _body_of(record: LogRecord, batch: TelemetryBatch) -> str:
    body = record.body
    # Shippers send a line as bytes if it is not UTF-8.
    text = log_text.decoded(body.bytes_value)
    return text or text_of(body, batch.check_attributes) or record.event_name
