"""Adds up the statements of all collectors. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from ssgovern.capabilities.telemetry.answers import SlowStatement
from ssgovern.capabilities.telemetry.queries import StatementsQuery
from ssgovern.collector.histograms import grouped
from ssgovern.collector.statement_reads import ranked


def statement_fields(query: StatementsQuery, rows: Sequence[SlowStatement]) -> dict[str, Any]:
    """Return the fields of a `StatementList`."""
    # Collectors that share a store return the same spans.
    sampled = {(row.trace_id, row.span_id): row for row in rows if not row.route}
    distinct = [*(row for row in rows if row.route), *sampled.values()]
    groups = grouped(distinct, lambda row: (row.database, row.route, row.route or row.statement))
    statements = ranked(map(_sum_of, groups.values()), query)
    more = len(statements) > query.top
    return {"statements": statements[: query.top], "examined": len(sampled), "more": more}


def _sum_of(rows: Sequence[SlowStatement]) -> SlowStatement:
    calls = sum(row.calls for row in rows)
    example = max(rows, key=lambda row: (bool(row.trace_id), row.max_ms))
    sums = {
        "callers": sorted({caller for row in rows for caller in row.callers}),
        "calls": calls,
        "errors": sum(row.errors for row in rows),
        "mean_ms": round(sum(row.mean_ms * row.calls for row in rows) / calls, 3),
        "max_ms": max(row.max_ms for row in rows),
    }
    return example.model_copy(update=sums)
