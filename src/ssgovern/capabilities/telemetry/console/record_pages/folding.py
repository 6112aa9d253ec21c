"""Chooses the rows of a trace that are shown, after folding and searching. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from ssgovern.capabilities.telemetry.answers import TraceSpan
from ssgovern.capabilities.telemetry.console.record_pages.waterfall import WaterfallRow

_TOGGLED_MAX = 40
"""How many rows may be folded or unfolded one by one, so that they fit into a URL."""


class ShownRow(NamedTuple):
    """A row, and what lies below it."""

    row: WaterfallRow
    toggled: str = ""
    """The parameter `fold` that folds or unfolds it; empty if it cannot be folded."""
    hidden: int = 0
    hides_failure: bool = False
    is_match: bool = True


def folded(rows: Sequence[WaterfallRow], levels: int, toggled: str) -> list[ShownRow]:
    """Show `levels` levels, or all if that is 0, but do the opposite at the `toggled` rows."""
    keys = [part for part in toggled.split(".") if part]
    shown, index = [], 0
    while index < len(rows):
        row, end = rows[index], index + 1
        if end == len(rows) or rows[end].depth <= row.depth:
            shown.append(ShownRow(row))
        else:
            key = row.span.span_id[-8:] + row.span.kind[0]
            if (0 < levels <= row.depth + 1) != (key in keys):
                while end < len(rows) and rows[end].depth > row.depth:
                    end += 1
            others = [other for other in keys if other != key] if key in keys else [*keys, key]
            below = rows[index + 1 : end]
            fold = ".".join(others[-_TOGGLED_MAX:]) or "."
            shown.append(
                ShownRow(
                    row, fold, len(below), any(waterfall_row.span.failed for waterfall_row in below)
                )
            )
        index = end
    return shown


def found(rows: Sequence[WaterfallRow], text: str, *, failed: bool) -> list[ShownRow]:
    """Show the spans that contain every word of `text`, and their ancestors."""
    words = text.casefold().split()
    shown: list[ShownRow] = []
    depth = 0
    for row in reversed(rows):
        content = _text_of(row.span) if words else ""
        is_match = (row.span.failed or not failed) and all(word in content for word in words)
        if is_match or row.depth < depth:
            shown.append(ShownRow(row, is_match=is_match))
            depth = row.depth
    return shown[::-1]


def _text_of(span: TraceSpan) -> str:
    texts = [span.service, span.name, span.peer, span.instance, span.message, span.span_id]
    for attributes in (span.attributes, *(event.attributes for event in span.events)):
        texts += (f"{key}={value}" for key, value in attributes.items())
    return "\n".join(texts).casefold()
