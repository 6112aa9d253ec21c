"""Adds up the spans of all collectors into a call tree. Pure.

A *hop* is a call to another service, a database or a queue. The caller's span and the callee's span
of one call are one hop, and internal spans count towards the hop that contains them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ssgovern.capabilities.telemetry import answers, queries
from ssgovern.capabilities.telemetry.answers import SpanSummary
from ssgovern.capabilities.telemetry.peers import WAITING, is_statement
from ssgovern.capabilities.telemetry.span_trees import parents_of
from ssgovern.collector.histograms import grouped

_HOPS_MAX, _DEPTH_MAX = 300, 30


def _distinct(spans: Iterable[SpanSummary]) -> list[SpanSummary]:
    return list({(span.trace_id, span.span_id, span.kind): span for span in spans}.values())


def chosen_requests(
    query: queries.CallTreeQuery, hits: Iterable[SpanSummary]
) -> queries.ChosenTracesQuery | None:
    """Return the query for the spans of some of the requests; None if there are no requests."""
    # Span ids are random, so their order is a fair sample.
    some = sorted(_distinct(hits), key=lambda span: span.span_id)[: query.limit]
    requests = ",".join(span.trace_id + span.span_id for span in some)
    return queries.ChosenTracesQuery(**query.model_dump(), requests=requests) if some else None


@dataclass(slots=True)
class _Hop:
    calls: int = 0
    errors: int = 0
    duration_us: int = 0
    waited_us: float = 0.0
    own_us: float = 0.0
    example: tuple[bool, int, str] = (False, -1, "")
    below: dict[tuple[str, str, bool], _Hop] = field(default_factory=dict)
    """By service, route, and whether the hop takes messages from a queue."""


class _Call(NamedTuple):
    span: SpanSummary
    """The caller's span if there is one, because its clock is that of the other calls."""
    key: tuple[str, str, bool]
    failed: bool
    inside: list[int]
    """The spans whose children this call made."""


class _Trace:
    def __init__(self, spans: Sequence[SpanSummary]) -> None:
        self.spans = spans
        parents = parents_of(spans)
        self._children = grouped(range(len(spans)), parents.__getitem__)
        self._seen: set[int] = set()
        self.is_cut = False

    def add_request(self, index: int, root: _Hop) -> None:
        span, self._seen = self.spans[index], {index}
        self._add(_Call(span, ("", "", False), span.failed, [index]), root, 1.0, 0)

    def _add(self, call: _Call, hop: _Hop, weight: float, depth: int) -> None:
        """Count a call. The request waited for `weight` times its duration."""
        duration_us = call.span.duration_us
        hop.calls += 1
        hop.errors += call.failed
        hop.duration_us += duration_us
        hop.waited_us += weight * duration_us
        hop.example = max(hop.example, (call.failed, duration_us, call.span.trace_id))
        made = list(self._calls_in(call.inside))
        awaited_us = _covered_us(callee_call.span for callee_call in made if not callee_call.key[2])
        hop.own_us += weight * max(duration_us - awaited_us, 0)
        if depth == _DEPTH_MAX:
            self.is_cut |= bool(made)
            return
        for key, some in grouped(made, lambda callee_call: callee_call.key).items():
            covered_us = 0 if key[2] else min(_covered_us(hop.span for hop in some), duration_us)
            part = covered_us / (sum(callee_call.span.duration_us for callee_call in some) or 1)
            for callee_call in some:
                self._add(callee_call, hop.below.setdefault(key, _Hop()), weight * part, depth + 1)

    def _calls_in(self, parents: Sequence[int]) -> Iterator[_Call]:
        stack = [child for parent in parents for child in self._children.get(parent, ())]
        while stack:
            if (index := stack.pop()) in self._seen:
                continue
            self._seen.add(index)
            span, below = self.spans[index], self._children.get(index, [])
            is_outgoing = span.kind in ("client", "producer")
            # An outgoing span without a peer only wraps the real call, as an ORM's may.
            is_wrapper = (
                is_outgoing and not span.peer and any(self._is(child, "client") for child in below)
            )
            if span.kind == "internal" or span.route == WAITING or is_wrapper:
                stack += below
            elif served := [child for child in below if is_outgoing and self._is(child, "server")]:
                self._seen.update(served)
                callee = max(
                    (self.spans[index] for index in served), key=lambda summary: summary.start_us
                )
                key = callee.service, _route_of(callee), False
                yield _Call(span, key, span.failed or callee.failed, [index, *served])
            else:
                service = span.peer if is_outgoing else span.service
                key = service, _route_of(span), span.kind == "consumer"
                yield _Call(span, key, span.failed, [index])

    def _is(self, index: int, kind: str) -> bool:
        return self.spans[index].kind == kind


def _route_of(span: SpanSummary) -> str:
    # A span's name usually holds the method too; without the route, it may hold a raw path.
    is_named = span.route in span.name or is_statement(span.peer, span.route)
    return span.name if is_named else span.route


def _covered_us(spans: Iterable[SpanSummary]) -> int:
    """Return the time during which at least one of the spans ran."""
    covered_us = reached_us = 0
    for start_us, end_us in sorted(
        (span.start_us, span.start_us + span.duration_us) for span in spans
    ):
        covered_us += max(end_us - max(start_us, reached_us), 0)
        reached_us = max(reached_us, end_us)
    return covered_us


def tree_fields(query: queries.CallTreeQuery, hits: Iterable[SpanSummary]) -> dict[str, Any]:
    """Return the fields of a `CallTree`."""
    chosen = set(query.requests.split(",")) if isinstance(query, queries.ChosenTracesQuery) else ()
    root, is_cut = _Hop(), False
    for spans in grouped(_distinct(hits), lambda summary: summary.trace_id).values():
        trace = _Trace(spans)
        for index, span in enumerate(spans):
            if span.trace_id + span.span_id in chosen and span.kind in ("server", "consumer"):
                trace.add_request(index, root)
        is_cut |= trace.is_cut
    hops: list[answers.CallHop] = []
    stack = [(0, (query.service, query.route, False), root)] if root.calls else []
    while stack and len(hops) < _HOPS_MAX:
        depth, (service, route, is_queued), hop = stack.pop()
        hops.append(
            answers.CallHop(
                depth=depth,
                service=service,
                route=route,
                calls=hop.calls,
                per_request=round(hop.calls / root.calls, 3),
                errors=hop.errors,
                mean_ms=round(hop.duration_us / hop.calls) / 1000,
                share=round(hop.waited_us / (root.duration_us or 1), 4),
                own_share=round(hop.own_us / (root.duration_us or 1), 4),
                is_queued=is_queued,
                trace_id=hop.example[2],
            )
        )
        below = sorted(hop.below.items(), key=lambda entry: (entry[1].waited_us, entry[0]))
        stack += [(depth + 1, (*key[:2], is_queued or key[2]), child) for key, child in below]
    return {"requests": root.calls, "hops": hops, "more": is_cut or bool(stack)}
