"""What a search term matches in stored records, in forms that both stores understand. Pure.

There is no index: the stores scan. A log line's attributes are matched in their JSON, and a span's
and a resource's in their protobuf, so records of every earlier release can be searched.
"""

from __future__ import annotations

import json
import re
import struct
from collections.abc import Iterator

from ssgovern.capabilities.telemetry.search import SearchTerm
from ssgovern.collector.ingest.logs import SEVERITIES
from ssgovern.collector.ingest.repairs import varint
from ssgovern.collector.store.database import re2_literal
from ssgovern.sdk.telemetry.log_text import severity_of

EMITTER_FIELDS = ("service", "instance", "version", "machine")
SPAN_FIELDS = ("name", "route", "peer", "lane")
EXCEPTION_TYPE = r'[{ ]"exception\.type": "(?P<kind>(?:[^"\\]|\\.)*)"'
"""Finds the type of a line's exception in its attributes, still escaped."""

_IN_VALUE = r'(?:[^"\\]|\\u....|\\[^u])*'


def escaped(text: str) -> str:
    """Return a text as it stands between the quotes of stored JSON."""
    return json.dumps(text, ensure_ascii=False)[1:-1]


def in_text(term: SearchTerm) -> str:
    """Return the regular expression that finds a term in a body or in an encoded span."""
    field, value = re2_literal(term.field), re2_literal(term.value)
    if not field:
        return f"(?i){value}"
    return rf"""(?i)(?:^|[^\w.]){field}(?:=|": ?)["']?{value}(?:\W|$)"""


def in_values(term: SearchTerm) -> str:
    """Return the regular expression that finds a term in the values of a line's attributes."""
    field, value = re2_literal(escaped(term.field)), re2_literal(escaped(term.value))
    if not field:
        return f'(?i)": "{_IN_VALUE}{value}'
    return rf'(?i)": "(?:{_IN_VALUE}(?:[^\w."\\]|\\[^u]))?{field}=(?:\\")?{value}\W'


def as_json(term: SearchTerm) -> str:
    """Return the text in a line's attributes that gives a field exactly its value."""
    return f'"{escaped(term.field)}": "{escaped(term.value)}"'


def as_protobuf(term: SearchTerm) -> list[str]:
    """Return each encoding of a term as an OTLP attribute, in capital hexadecimal digits.

    A word has only the encodings of values that are not text, such as a number.
    """
    values = list(_typed(term.value))
    key = b""
    if term.field:
        key = _delimited(1, term.field.encode())
        values.append(_delimited(1, term.value.encode()))
    return [(key + _delimited(2, value)).hex().upper() for value in values]


def _typed(text: str) -> Iterator[bytes]:
    if text in ("true", "false"):
        yield bytes([0x10, text == "true"])
    if re.fullmatch(r"-?[0-9]{1,19}", text):
        yield b"\x18" + varint(int(text) % (1 << 64))
    if re.fullmatch(r"-?[0-9]+(\.[0-9]+)?", text):
        yield b"\x21" + struct.pack("<d", float(text))


def _delimited(number: int, content: bytes) -> bytes:
    return bytes([number << 3 | 2]) + varint(len(content)) + content


def severities(term: SearchTerm) -> range | None:
    """Return the severities that a term such as `level=warn` names."""
    if term.field != "level" or not (severity := severity_of(term.value)):
        return None
    bounds = [*SEVERITIES.values(), 25]
    return range(
        max(bound for bound in bounds if bound <= severity),
        min(bound for bound in bounds if bound > severity),
    )


def trace_id(term: SearchTerm) -> str:
    """Return the 32 digits of the trace that a term names; empty if it names none."""
    is_id = term.field in ("", "trace_id") and re.fullmatch("[0-9a-fA-F]{32}", term.value)
    return term.value.lower() if is_id else ""
