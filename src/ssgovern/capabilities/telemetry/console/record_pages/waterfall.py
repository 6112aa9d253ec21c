"""Arranges the spans of a trace as a tree on one time axis. Pure.

Invariants: every span gets exactly one row, even if its parent id is invalid. A span is moved in
time in only two cases: its time contradicts its parent's, or it lies so far from the other spans
that their bars would be too small to see. The row of a moved span says how far it was moved.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from ssgovern.capabilities.telemetry.answers import TraceSpan
from ssgovern.capabilities.telemetry.span_trees import parents_of

_GAP_US_MIN, _GAP_FACTOR = 1_000_000, 20
"""The thresholds above which an empty stretch between spans is cut out of the time axis.

The stretch must be longer than 1 s, and also longer than 20 times the duration of the spans around
it.
"""


class WaterfallRow(NamedTuple):
    """A span on the axis."""

    span: TraceSpan
    depth: int
    start_us: int
    """The span's start, measured from the start of the trace."""
    own_us: int
    """The part of the span's duration that no child span covers."""
    moved_us: int
    is_orphan: bool

    @property
    def id(self) -> str:
        """The row's id in URLs.

        It includes the span's kind, because a client span and a server span may have the same id.
        """
        return f"{self.span.span_id}-{self.span.kind}"

    @property
    def end_us(self) -> int:
        """The span's end, measured from the start of the trace."""
        return self.start_us + self.span.duration_us


def waterfall(spans: Sequence[TraceSpan]) -> list[WaterfallRow]:
    """Return one row for each span, with every span followed by its descendants.

    `spans` must be sorted by start time.
    """
    parents = parents_of(spans)
    children: defaultdict[int | None, list[int]] = defaultdict(list)
    for index, parent in enumerate(parents):
        children[parent].append(index)
    rows: dict[int, WaterfallRow] = {}
    first_us = end_us = 0
    # Start from the roots. Then start from every span that has still not been reached, which
    # happens if its chain of parents contains a cycle.
    roots = sorted(children[None], key=lambda index: bool(spans[index].parent_id))
    for root in (*roots, *range(len(spans))):
        if root in rows:
            continue
        span = spans[root]
        if not rows:
            first_us = end_us = span.start_us
        start_us = _near(span, first_us, end_us)
        row = WaterfallRow(span, 0, start_us, 0, start_us - span.start_us, bool(span.parent_id))
        stack = [(root, row)]
        while stack:
            index, row = stack.pop()
            rows[index] = row
            below = [
                (child, _child_row(spans[child], row))
                for child in children[index]
                if child not in rows
            ]
            below.sort(key=lambda entry: entry[1].start_us)
            rows[index] = row._replace(
                own_us=_uncovered_us(row, [waterfall_row for _, waterfall_row in below])
            )
            stack += reversed(below)
            first_us, end_us = min(first_us, row.start_us), max(end_us, row.end_us)
    return [
        waterfall_row._replace(start_us=waterfall_row.start_us - first_us)
        for waterfall_row in rows.values()
    ]


def _near(span: TraceSpan, first_us: int, end_us: int, offset_us: int = 0) -> int:
    """Return the time at which to draw a span's start.

    That is normally its real start, plus `offset_us`. But a span that lies very far from the other
    spans, which last from `first_us` to `end_us`, is drawn directly after them.
    """
    start_us = span.start_us + offset_us
    most_us = max(_GAP_US_MIN, _GAP_FACTOR * (end_us - first_us + span.duration_us))
    is_far = start_us - end_us > most_us or first_us - start_us > most_us
    return end_us if is_far else start_us


def _child_row(span: TraceSpan, parent: WaterfallRow) -> WaterfallRow:
    above = parent.span
    has_same_clock = (span.service, span.instance) == (above.service, above.instance)
    offset_us = parent.moved_us if has_same_clock else 0
    start_us = span.start_us + offset_us
    is_answer = (above.kind, span.kind) == ("client", "server")
    if start_us < parent.start_us or (is_answer and start_us > parent.end_us):
        # The span's time contradicts its parent's, so the two were timed by clocks that differ.
        # Centre the span within its parent. Like NTP, this assumes that the request and the
        # response took equally long to travel.
        start_us = parent.start_us + max(above.duration_us - span.duration_us, 0) // 2
    else:
        start_us = _near(span, parent.start_us, parent.end_us, offset_us)
    return WaterfallRow(
        span, parent.depth + 1, start_us, 0, start_us - span.start_us, is_orphan=False
    )


def _uncovered_us(row: WaterfallRow, children: Sequence[WaterfallRow]) -> int:
    own_us, reached_us = 0, row.start_us
    for child in children:
        own_us += max(min(child.start_us, row.end_us) - reached_us, 0)
        reached_us = max(reached_us, child.end_us)
    return own_us + max(row.end_us - reached_us, 0)
