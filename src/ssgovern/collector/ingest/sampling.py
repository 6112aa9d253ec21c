"""Leaves out the ordinary spans and log lines of a request, once they are counted. Pure.

Only the request itself is known. So a trace loses the records that arrive apart from its failed or
slow span or its error line, unless it is in the sample.
"""

from __future__ import annotations

from itertools import compress
from operator import itemgetter

from ssgovern.capabilities.telemetry import limits
from ssgovern.capabilities.telemetry.peers import WAITING
from ssgovern.collector.ingest.batch import LossName, TelemetryBatch
from ssgovern.collector.ingest.fields import EMITTER, LOG_SEVERITY, TIME_US, TRACE_HI, TRACE_LO
from ssgovern.collector.ingest.span_table import SPAN_NUMBERS, SpanTable
from ssgovern.sdk.telemetry.log_text import ERROR, WARNING

COUNTED_ONLY = "counted-only"
"""The reason of these losses. They name no service, which would cost a row for each request."""
_SPANS, _LOGS = (LossName("", "", what, COUNTED_ONLY) for what in ("spans", "logs"))
_trace_of = itemgetter(TRACE_HI, TRACE_LO)


def is_sampled(hi: int, lo: int) -> bool:
    """Whether a trace is in the sample that every collector keeps. Zeros stand for no trace."""
    return bool(hi or lo) and ((hi ^ lo) & (1 << 63) - 1) % limits.TELEMETRY_SAMPLE_EVERY == 0


def drop_ordinary(batch: TelemetryBatch, slow_us: int) -> None:
    """Replace a batch's spans and lines with those that are not ordinary, and count the rest."""
    notable = {_trace_of(line) for line in batch.logs if line[LOG_SEVERITY] >= ERROR} - {(0, 0)}
    for _, _, failed, _, route, _, numbers, _, _ in batch.spans.runs:
        for _, hi, lo, _, _, duration_us in SPAN_NUMBERS.iter_unpack(numbers):
            if failed or (duration_us >= slow_us and route != WAITING) or is_sampled(hi, lo):
                notable.add((hi, lo))
    if spans := batch.spans:
        batch.spans = SpanTable()
        for run in spans.runs if notable else ():
            emitter, kind, failed, peer, route, lane, numbers, names, encodings = run
            rows = list(SPAN_NUMBERS.iter_unpack(numbers))
            if any(stays := [(hi, lo) in notable for _, hi, lo, _, _, _ in rows]):
                numbers = b"".join(SPAN_NUMBERS.pack(*row) for row in compress(rows, stays))
                names, encodings = list(compress(names, stays)), list(compress(encodings, stays))
                batch.spans.add(
                    (emitter, kind, failed, peer, route, lane, numbers, names, encodings)
                )
        if dropped := len(spans) - len(batch.spans):
            batch.losses[_SPANS] += dropped
    lines, batch.logs = batch.logs, []
    for line in lines:
        trace = _trace_of(line)
        if line[LOG_SEVERITY] >= WARNING or trace in notable or is_sampled(*trace):
            batch.logs.append(line)
        else:
            batch.counted_lines.append((line[TIME_US], line[EMITTER]))
    if batch.counted_lines:
        batch.losses[_LOGS] += len(batch.counted_lines)
