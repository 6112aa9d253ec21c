"""Turns log records into rows."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Literal, NamedTuple

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest

from ssgovern.capabilities.telemetry.ingest.attributes import (
    cut,
    cut_texts,
    emitter_of,
    text_of,
    texts_of,
)
from ssgovern.capabilities.telemetry.ingest.batch import (
    SPAN_ID,
    TRACE_ID,
    Emitter,
    TelemetryBatch,
    hashed,
    short,
)
from ssgovern.wire.codec import decode

LevelName = Literal["debug", "info", "warning", "error", "fatal"]

SEVERITIES: dict[LevelName, int] = {"debug": 0, "info": 9, "warning": 13, "error": 17, "fatal": 21}
"""The lowest OpenTelemetry severity of each level."""
_BY_TEXT = {"tra": 1, "deb": 5, "war": 13, "err": 17, "sev": 17, "fat": 21, "cri": 21}


class LogFields(NamedTuple):
    """A log record as its sender gave it."""

    time_us: int
    severity: int
    body: str
    trace_id: bytes
    span_id: bytes
    lane: str
    attributes: Mapping[str, str]


def add_log(batch: TelemetryBatch, emitter_id: int, request_hash: int, log: LogFields) -> None:
    """Add a record.

    The record gets the same id if the request is repeated, so that queries show it only once.
    """
    emitter: Emitter = batch.emitters[emitter_id]
    body, attributes = cut(log.body), cut_texts(log.attributes)
    if body != log.body or attributes != log.attributes:
        batch.lose(emitter, "logs", "cut")
    hi, lo = TRACE_ID.unpack(log.trace_id) if len(log.trace_id) == 16 else (0, 0)
    batch.logs.append(
        (
            batch.time_us(emitter, "logs", log.time_us),
            hi,
            lo,
            SPAN_ID.unpack(log.span_id)[0] if len(log.span_id) == 8 else 0,
            request_hash + len(batch.logs),
            emitter_id,
            min(max(log.severity, 0), 24) or SEVERITIES["info"],
            short(log.lane),
            body,
            json.dumps(attributes, ensure_ascii=False) if attributes else "{}",
        )
    )


def read_logs(body: bytes, namespace: str, batch: TelemetryBatch) -> None:
    """Add the records of an OTLP request. Raises InvalidArgumentError, LimitExceededError."""
    request_hash = hashed(body)
    resources = decode(ExportLogsServiceRequest, body).resource_logs
    batch.check_groups(len(resources))
    for resource in resources:
        batch.check_groups(len(resource.scope_logs))
        count = sum(len(scope.log_records) for scope in resource.scope_logs)
        if not count:
            continue
        emitter, lane = emitter_of(resource.resource, namespace, batch.check_attributes)
        if not batch.admits(emitter, "logs", count):
            continue
        emitter_id = batch.note_emitter(emitter)
        for scope in resource.scope_logs:
            logger = {"logger": scope.scope.name} if scope.scope.name else {}
            for record in scope.log_records:
                batch.check_attributes(len(record.attributes))
                attributes = logger | texts_of(record.attributes, batch.check_attributes)
                time_ns = record.time_unix_nano or record.observed_time_unix_nano
                fields = LogFields(
                    time_ns // 1000 or batch.now_ms * 1000,
                    record.severity_number or _BY_TEXT.get(record.severity_text[:3].lower(), 0),
                    text_of(record.body, batch.check_attributes) or record.event_name,
                    record.trace_id,
                    record.span_id,
                    attributes.get("ssg.lane", lane),
                    attributes,
                )
                add_log(batch, emitter_id, request_hash, fields)
