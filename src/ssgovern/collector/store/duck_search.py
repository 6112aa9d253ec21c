"""The conditions of a search, in DuckDB's SQL."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from ssgovern.capabilities.telemetry.queries import LinesQuery
from ssgovern.capabilities.telemetry.search import SearchTerm, terms_of
from ssgovern.collector.ingest.logs import SEVERITIES
from ssgovern.collector.store import matching
from ssgovern.collector.store.database import Conditions
from ssgovern.collector.store.records import trace_numbers

EMITTERS = "@emitters"
"""Stands for the table of emitters in the file that is searched."""

_Clause = tuple[str, *tuple[object, ...]]
"""A condition, followed by its parameters."""


def line_conditions(query: LinesQuery[Any]) -> Conditions:
    """Return the conditions on the table `logs`, except for the range and the emitter."""
    where = Conditions()
    where.equal(lane=query.lane)
    if query.level:
        where.add("severity >= ?", SEVERITIES[query.level])
    for term in terms_of(query.text):
        if (levels := matching.severities(term)) is not None:
            _add_term(where, term, [("severity >= ? and severity < ?", levels.start, levels.stop)])
        else:
            _add_term(where, term, [*_in_line(term), *_in_columns(term, ("lane",))])
    return where


def add_span_search(where: Conditions, text: str) -> None:
    """Add the conditions of a search's text on the table `spans`."""
    for term in terms_of(text):
        clauses: list[_Clause] = [
            ("regexp_matches(decode(encoded, 'replace'), ?)", matching.in_text(term))
        ]
        if encodings := matching.as_protobuf(term):
            clauses.append(("regexp_matches(hex(encoded), ?)", "|".join(encodings)))
        _add_term(where, term, [*clauses, *_in_columns(term, matching.SPAN_FIELDS)])


def _in_line(term: SearchTerm) -> Iterator[_Clause]:
    # `contains` is several times as fast as a regular expression, so it goes first.
    contains = "contains(lower({0}), lower(?))"
    matches = f"case when {contains} then regexp_matches({{0}}, ?) else false end"
    if term.field:
        yield "contains(attributes, ?)", matching.as_json(term)
        yield matches.format("body"), term.field, matching.in_text(term)
    else:
        yield contains.format("body"), term.value
    clue = f"{term.field}=" if term.field else matching.escaped(term.value)
    yield matches.format("attributes"), clue, matching.in_values(term)


def _in_columns(term: SearchTerm, columns: Sequence[str]) -> Iterator[_Clause]:
    if trace_id := matching.trace_id(term):
        yield "trace_hi = ? and trace_lo = ?", *trace_numbers(trace_id)
    if term.field in columns:
        yield f"{term.field} = ?", term.value
    elif term.field in matching.EMITTER_FIELDS:
        yield f"emitter in (select id from {EMITTERS} where {term.field} = ?)", term.value
    elif term.field:
        yield (
            f"emitter in (select id from {EMITTERS} where regexp_matches(hex(resource), ?))",
            "|".join(matching.as_protobuf(term)),
        )


def _add_term(where: Conditions, term: SearchTerm, clauses: Sequence[_Clause]) -> None:
    sql = " or ".join(f"({clause[0]})" for clause in clauses)
    if term.is_excluded:
        sql = f"not coalesce({sql}, false)"
    where.add(sql, *(value for clause in clauses for value in clause[1:]))
