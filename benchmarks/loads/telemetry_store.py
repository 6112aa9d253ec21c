"""Fills a collector's directory for `telemetry-queries`.

The stores' own `write` and `maintain` run with the default settings under a made-up clock, so
files, row groups and roll-ups are as a collector leaves them. A full directory takes minutes, so
it is kept: a later run only adds the histograms since the last one.
"""

import json
import os
import random
import shutil
import time
from array import array
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from benchmarks.loads.span_sender import SPANS, template
from ssgovern.capabilities.telemetry.answers import CallView
from ssgovern.capabilities.telemetry.settings import TelemetrySettings
from ssgovern.collector.ingest.addresses import AddressBook
from ssgovern.collector.ingest.batch import (
    INTERVAL_S,
    TRACE_ID,
    CallName,
    TelemetryBatch,
)
from ssgovern.collector.ingest.deliveries import TelemetryDelivery, batch_of
from ssgovern.collector.ingest.span_table import START, TRACE_HI, TRACE_LO, column_of
from ssgovern.collector.store.counts import CountStore
from ssgovern.collector.store.levels import DAY_S, HOUR_S
from ssgovern.collector.store.segments import DuckRecords

SERVICES, CELLS, TRACE_SPANS = 60, 3_000, 10
_CELLS_PER_NAME = 12
_KEPT_S = 6 * HOUR_S
"""How long a directory is used again. Retention must not reach its oldest spans meanwhile."""
_SETTINGS = TelemetrySettings()


class StoreSize(NamedTuple):
    """The hours of histograms, and the spans with the hours over which they arrived."""

    hours: int
    spans: int
    span_hours: int


FULL = StoreSize(24, 10_000_000, _SETTINGS.records_hours - _KEPT_S // HOUR_S - 2)
"""The spans are spread over nearly all files that retention allows, which is the slowest case."""
QUICK = StoreSize(2, 200_000, 4)


def trace_id(number: int) -> str:
    """Return the id of a stored trace."""
    return TRACE_ID.pack(*_halves(number)).hex()


def _halves(number: int) -> tuple[int, int]:
    hi, lo = (number + 1) * 0xC2B2AE3D27D4EB4F, (number + 1) * 0x9E3779B97F4A7C15
    return hi % (1 << 64) - (1 << 63), lo % (1 << 64) - (1 << 63)


def fill(directory: Path, size: StoreSize) -> None:
    """Bring a directory up to the present."""
    note, now_s = directory / "filled.json", int(time.time())
    spans_s, calls_s, filled = json.loads(note.read_text()) if note.exists() else (0, 0, ())
    # Without its note, a directory that was left half written is not used again.
    note.unlink(missing_ok=True)
    if now_s - spans_s > _KEPT_S or tuple(filled) != size:
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        _write_spans(directory, size, now_s)
        spans_s, calls_s = now_s, (now_s - size.hours * HOUR_S) // INTERVAL_S * INTERVAL_S
    note.write_text(json.dumps([spans_s, _write_calls(directory, calls_s), size]))


def _write_calls(directory: Path, time_s: int) -> int:
    """Write one commit for each interval from a time to the present; return the next interval."""
    names = [
        CallName(
            *("default", f"s{n % SERVICES}", f"s{(n * 7 + n // SERVICES + 1) % SERVICES}"),
            *("/r", "GET", 2, "", "", int(CallView.CALLER)),
        )
        for n in range(CELLS // _CELLS_PER_NAME)
    ]
    rng = random.Random(time_s)
    shapes = [
        [(-130 + 4 * n + rng.randrange(4), rng.randint(1, 20)) for n in range(_CELLS_PER_NAME)]
        for _ in range(4_096)
    ]
    counts = CountStore(directory, _SETTINGS.memory_bytes // 2)
    with closing(counts.database):
        while time_s < time.time():
            batch = TelemetryBatch(time_s * 1000)
            for name, shape in zip(names, rng.choices(shapes, k=len(names)), strict=True):
                batch.calls[name] = {(time_s, cell): count for cell, count in shape}
            counts.write([batch], {}, {}, time_s)
            counts.maintain(time_s, _SETTINGS.counts_days * DAY_S, _SETTINGS.disk_bytes // 3)
            time_s += INTERVAL_S
    return time_s


def _write_spans(directory: Path, size: StoreSize, now_s: int) -> None:
    """Write commits of one request from each service of a trace."""
    bodies = [os.urandom(8).join(template(number)) for number in range(TRACE_SPANS)]
    batches = [
        batch_of(TelemetryDelivery("traces", body), body, AddressBook(), now_s * 1000)
        for body in bodies
    ]
    commits = -(-size.spans // (TRACE_SPANS * SPANS))
    with closing(DuckRecords(directory / "records", _SETTINGS.memory_bytes // 2)) as records:
        for commit in range(commits):
            time_s = now_s - (commits - commit) * size.span_hours * HOUR_S // commits
            heads = [(time_s * 10**6 + n, *_halves(commit * SPANS + n)) for n in range(SPANS)]
            columns = [array("q", column) for column in zip(*heads, strict=True)]
            for batch in batches:
                _overwrite(batch, dict(zip((START, TRACE_HI, TRACE_LO), columns, strict=True)))
            records.maintain(time_s, _SETTINGS.records_hours * HOUR_S, _SETTINGS.disk_bytes)
            records.write(batches, time_s)


def _overwrite(batch: TelemetryBatch, columns: dict[int, array[int]]) -> None:
    """Replace numbers of a batch's spans, given by their positions."""
    first = 0
    for *_, numbers, names, _ in batch.spans.runs:
        for position, column in columns.items():
            column_of(numbers, position)[:] = column[first : first + len(names)]
        first += len(names)
