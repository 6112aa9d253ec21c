"""The conditions of a search, in the query language of VictoriaLogs.

`emitters` is always the filter for the entries that describe the processes in the searched range.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from json.encoder import encode_basestring as _quoted

from ssgovern.capabilities.telemetry.search import SearchTerm, terms_of
from ssgovern.collector.store import matching
from ssgovern.collector.store.database import re2_literal

_DECODE = 'format "<base64decode:otlp>" as raw | format "<hexencode:raw>" as hex'


def line_filters(text: str, emitters: str) -> list[str]:
    """Return a filter on log lines for each term."""
    filters = []
    for term in terms_of(text):
        if (levels := matching.severities(term)) is not None:
            filters.append(_any(term, [f"severity:range[{levels.start}, {levels.stop})"]))
            continue
        places = [
            f"(_msg:~{_quoted(matching.in_text(term))} -blank:=1)",
            f"attributes:~{_quoted(matching.in_values(term))}",
            *_in_columns(term, ("lane",), emitters),
        ]
        if term.field:
            places.append(f"attributes:~{_quoted(re2_literal(matching.as_json(term)))}")
        filters.append(_any(term, places))
    return filters


def span_pipes(text: str, emitters: str) -> str:
    """Return the pipes that keep the spans that match, each followed by `|`."""
    filters = []
    for term in terms_of(text):
        places = [
            f"raw:~{_quoted(matching.in_text(term))}",
            *_in_hex(term),
            *_in_columns(term, matching.SPAN_FIELDS, emitters),
        ]
        filters.append(_any(term, places))
    return f"{_DECODE} | filter {' '.join(filters)} | delete raw, hex | " if filters else ""


def _any(term: SearchTerm, places: Sequence[str]) -> str:
    return f"{'!' * term.is_excluded}({' OR '.join(places)})"


def _in_hex(term: SearchTerm) -> list[str]:
    return [f'hex:~"{encoding}"' for encoding in matching.as_protobuf(term)]


def _in_columns(term: SearchTerm, columns: Sequence[str], emitters: str) -> Iterator[str]:
    if trace_id := matching.trace_id(term):
        yield f'trace_id:="{trace_id}"'
    if term.field in (*columns, *matching.EMITTER_FIELDS):
        yield f"{term.field}:={_quoted(term.value)}"
    elif term.field:
        having = " OR ".join(_in_hex(term))
        yield f"emitter:in({emitters} | {_DECODE} | filter ({having}) | fields emitter)"
