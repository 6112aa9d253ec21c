"""Translates the encoded messages of one agent to one OTLP request. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from google.protobuf.message import Message
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest,
)
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord

from ssgovern.collector.ingest.attributes import attributes_of
from ssgovern.collector.ingest.batch import short
from ssgovern.collector.ingest.deliveries import Signal
from ssgovern.collector.skywalking.agents import ReportingAgent
from ssgovern.collector.skywalking.spans import (
    nanoseconds,
    span_id,
    spans_of,
    texts_in,
)
from ssgovern.sdk.telemetry.trace_ids import stored_id
from ssgovern.wire.pb.skywalking_pb2 import SwJvmSamples, SwLog, SwSegment

_UNTRACED = ("", "N/A", "Ignored_Trace")
"""The trace ids of lines that were written outside a trace, or in one that was not sampled."""


def request_of(
    signal: Signal, agent: ReportingAgent, registered_version: str, messages: Sequence[bytes]
) -> bytes:
    """Return an OTLP request, or nothing if there is nothing to store. The messages must parse."""
    resource = agent.resource(registered_version)
    request: Message
    if signal == "traces":
        request = traces = ExportTraceServiceRequest()
        spans = traces.resource_spans.add(resource=resource).scope_spans.add().spans
        for message in messages:
            spans.extend(spans_of(SwSegment.FromString(message)))
        count = len(spans)
    elif signal == "logs":
        request = logs = ExportLogsServiceRequest()
        records = logs.resource_logs.add(resource=resource).scope_logs.add().log_records
        records.extend(_record_of(SwLog.FromString(message)) for message in messages)
        count = len(records)
    else:
        request = samples = ExportMetricsServiceRequest()
        metrics = samples.resource_metrics.add(resource=resource).scope_metrics.add().metrics
        for message in messages:
            metrics.extend(agent.jvm.metrics_of(SwJvmSamples.FromString(message).samples))
        count = len(metrics)
    return request.SerializeToString() if count else b""


def _record_of(log: SwLog) -> LogRecord:
    texts = texts_in(log.tags.pairs, {"exception": "exception.stacktrace"})
    level = texts.pop("level", "")
    record = LogRecord(
        time_unix_nano=nanoseconds(log.time_ms),
        severity_text=level,
        attributes=attributes_of(texts),
    )
    body, context = log.body, log.context
    # A layout of Logback or Log4j usually ends with a line break.
    record.body.string_value = (body.plain.text or body.json.text or body.yaml.text).rstrip("\r\n")
    if context.trace_id not in _UNTRACED:
        record.trace_id = stored_id(context.trace_id)
        record.span_id = span_id(short(context.segment_id), context.span_id)
    return record
