"""Finds the parent of each span of a trace. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from ssgovern.capabilities.telemetry.answers import SpanSummary


def parents_of(spans: Sequence[SpanSummary]) -> list[int | None]:
    """Return the index of each span's parent.

    A server span that has the same id as a client span is that client span's child.
    """
    clients = {each.span_id: index for index, each in enumerate(spans) if each.kind == "client"}
    by_id = clients | {e.span_id: index for index, e in enumerate(spans) if e.kind != "client"}
    return [
        clients[each.span_id]
        if each.kind == "server" and each.span_id in clients
        else by_id.get(each.parent_id)
        for each in spans
    ]
