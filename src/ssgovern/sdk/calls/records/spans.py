"""The record of a call that has ended, and the span that can be built from it later."""

from __future__ import annotations

from ssgovern.sdk.calls.records.counts import CALLER_SIDE, MARKED, CallSpan, SeriesKey
from ssgovern.sdk.calls.refusal import CallRefusal
from ssgovern.sdk.calls.selection.balancing import Upstream

RELATED = "related"
"""The value of `CallSpan.kept` for a span that is kept because its parent or child was."""
RELATED_CALLS_MAX = 32

type EndedCall = tuple[
    str, SeriesKey, str, Upstream | None, int, str, CallRefusal | None, int, float, float
]
"""A finished call, from which `span_of_call` builds a span; see there for the fields' names.

It is a plain tuple for speed, because every call builds one.
"""


def span_of_call(call: EndedCall, parent_id: str, wall_ahead_s: float) -> CallSpan:
    """Build a call's span. `wall_ahead_s` is Unix time minus monotonic time."""
    kept, key, traceparent, upstream, status, error, refusal, retries, started_s, duration_s = call
    _, trace_id, span_id, _ = traceparent.split("-")
    return CallSpan(
        trace_id=trace_id,
        span_id=span_id,
        parent_id=parent_id,
        side=CALLER_SIDE,
        caller=key[0],
        callee=key[1],
        route=key[2],
        method=key[3],
        lane=key[5],
        version=key[6],
        address="" if upstream is None else upstream.address,
        status=status if refusal is None else refusal.status,
        error=(error or ("" if status else "cancelled")) if refusal is None else refusal.kind,
        rule="" if refusal is None else refusal.rule,
        attempts=0 if upstream is None else retries + 1,
        started_s=started_s + wall_ahead_s,
        duration_s=duration_s,
        kept=kept or RELATED,
        is_marked=key[4] > MARKED,
    )
