"""Finds the parent of each span of a trace. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from ssgovern.capabilities.telemetry.answers import SpanSummary


def parents_of(spans: Sequence[SpanSummary]) -> list[int | None]:
    """Return the index of each span's parent.

    A server span that has the same id as a client span is that client span's child.
    """
    clients = {span.span_id: index for index, span in enumerate(spans) if span.kind == "client"}
    by_id = clients | {
        span.span_id: index for index, span in enumerate(spans) if span.kind != "client"
    }
    return [
        clients[span.span_id]
        if span.kind == "server" and span.span_id in clients
        else by_id.get(span.parent_id)
        for span in spans
    ]
