"""Removes credentials and the values of query parameters from other senders' spans. Pure.

Decoding a span costs several times as much as storing it, so only the spans whose bytes hold one of
the `_SIGNS` are decoded.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import lru_cache
from itertools import compress, count

from opentelemetry.proto.common.v1.common_pb2 import KeyValue
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from ssgovern.collector.ingest.batch import short
from ssgovern.wire.pb.otlp_views_pb2 import EncodedSpansView, SpanFieldsView

REDACTED = "REDACTED"
"""The word that OpenTelemetry's conventions prescribe."""

Sign = Callable[[bytes], object]

# Each begins with a literal, for which `re` searches far faster than for alternatives.
_SIGNS: list[Sign] = [
    re.compile(pattern).search
    for pattern in (
        rb"\?(?!,)[^\x00-\x20?=]++=",
        rb"://[^/\x00-\x20?#@]*+@",
        rb"\.(?:query(?!\.[^s]|\.su)|header|metadata\.|param|connection_string)",
    )
]
_QUERY_KEYS = ("url.query", "http.query.string")
_URL_KEYS = ("url.full", "url.original", "http.url", "http.target", "url")
_is_secret = re.compile(
    r"\.(?:header|metadata)\..*(?:auth(?!ority)|cookie|credential|key|member|pass|secret|session|sign|token)"
    r"|\.request\.parameter\.|\Adb\.connection_string\Z"
    r"|\Ahttp\.(?:headers|params)\Z",  # SkyWalking's agents put all of them into one text
    re.IGNORECASE,
).search
_USER = re.compile(r"://[^/\s?#]*@")
_WORD_WITH_QUERY = re.compile(r"(?<!\S)([^\s?]*+\?)(\S++)")
_VALUE = re.compile(r"=[^&]+")


def signs_in(body: bytes) -> list[Sign]:
    """Return the tests by which `redacted` finds the spans of a request that it must decode."""
    return [sign for sign in _SIGNS if sign(body)]


def redacted(encodings: Sequence[bytes], signs: list[Sign]) -> list[bytes]:
    """Return encoded spans without their secrets."""
    suspects = {encoded for sign in signs for encoded in filter(sign, encodings)}
    return [
        _redacted_span(encoded, signs) if encoded in suspects else encoded for encoded in encodings
    ]


def redacted_request(body: bytes) -> bytes:
    """Return an encoded export request without the secrets of its spans."""
    if not (signs := signs_in(body)):
        return body
    # The view keeps the fields that it does not declare.
    request = EncodedSpansView.FromString(body)
    for resource in request.resources:
        for scope in resource.scopes:
            scope.spans[:] = redacted(scope.spans[:], signs)
    return request.SerializeToString()


def _redacted_span(encoded: bytes, signs: list[Sign]) -> bytes:
    span = Span.FromString(encoded)
    span.name = _redacted_text(span.name)
    if span.status.message:
        span.status.message = _redacted_text(span.status.message)
    encoded_attributes = SpanFieldsView.Span.FromString(encoded).attributes[:]
    for sign in signs:
        for index in compress(count(), map(sign, encoded_attributes)):
            _redact(span.attributes[index])
    for event in span.events[:]:
        for attribute in event.attributes:
            _redact(attribute)
    return span.SerializeToString()


def _redact(attribute: KeyValue) -> None:
    value, redact = attribute.value, _redaction_of(short(attribute.key))
    if redact is None:
        value.string_value = REDACTED
    elif text := value.string_value:
        if (safe := redact(text)) != text:
            value.string_value = safe
    elif value.HasField("array_value"):
        for member in value.array_value.values:
            if member.string_value:
                member.string_value = redact(member.string_value)


@lru_cache(maxsize=1024)
def _redaction_of(key: str) -> Callable[[str], str] | None:
    """Return None for an attribute whose whole value is secret."""
    if _is_secret(key):
        return None
    return (
        _redacted_query
        if key in _QUERY_KEYS
        else _redacted_url
        if key in _URL_KEYS
        else _redacted_text
    )


def _redacted_query(query: str) -> str:
    return _VALUE.sub(f"={REDACTED}", query)


def _redacted_url(url: str) -> str:
    """Some libraries decode a URL, so its query may hold spaces."""
    head, mark, query = url.partition("?")
    return _redacted_text(head) + mark + _redacted_query(query)


def _redacted_text(text: str) -> str:
    """Redact the URLs in a text, such as an exception's message."""
    if "@" in text:
        text = _USER.sub(f"://{REDACTED}@", text)
    if "?" not in text:
        return text
    # Without a slash before it, a question mark is rather a placeholder of SQL.
    return _WORD_WITH_QUERY.sub(
        lambda word: word[1] + _redacted_query(word[2]) if "/" in word[1] else word[0], text
    )
