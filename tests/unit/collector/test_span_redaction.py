"""Stored spans have no credentials and no values of query parameters, whoever sends them."""

from __future__ import annotations

from contextlib import closing

import pytest
from support.telemetry import Stores, key_values, span, spans_of

from ssgovern.capabilities.telemetry import queries as q
from ssgovern.collector.skywalking.spans import spans_of as translated
from ssgovern.wire.pb.skywalking_pb2 import SwSegment

SAFE_URL = "https://REDACTED@pay.example/a?key=REDACTED&all&to=REDACTED"
URL = "https://ann:hun@ter2@pay.example/a?key=hunter2&all&to=hunter2"


@pytest.fixture
def stored(tmp_path):
    with closing(Stores(tmp_path)) as stores:

        def store(sent):
            stores.send("traces", spans_of("a", sent))
            [kept] = stores.ask(q.TraceQuery(trace_id=sent["trace_id"].hex())).spans
            return kept

        yield store


@pytest.mark.parametrize(
    ("key", "sent", "expected"),
    [
        ("url.full", URL, SAFE_URL),
        ("url.full", "redis://:hunter2@cache", "redis://REDACTED@cache"),
        ("http.url", "http://a/b?q=two words&r=1", "http://a/b?q=REDACTED&r=REDACTED"),
        ("http.url", "http://a/b?ids[0]=1", "http://a/b?ids[0]=REDACTED"),
        ("http.url", "http://a/b?a,b&c=1", "http://a/b?a,b&c=REDACTED"),
        ("http.target", "/b?q=hunter2", "/b?q=REDACTED"),
        ("url.query", "q=hunter2&r=", "q=REDACTED&r="),
        ("http.query.string", "q=hunter2", "q=REDACTED"),
        ("request_line", "GET /b?q=hunter2 HTTP/1.1", "GET /b?q=REDACTED HTTP/1.1"),
        ("http.request.header.authorization", "Bearer hunter2", "REDACTED"),
        ("http.request.header.x_api_key", "hunter2", "REDACTED"),
        ("http.request.header.ssg-member", "hunter2", "REDACTED"),
        ("http.response.header.set-cookie", "id=hunter2", "REDACTED"),
        ("rpc.grpc.request.metadata.authorization", "hunter2", "REDACTED"),
        ("servlet.request.parameter.q", "hunter2", "REDACTED"),
        ("db.connection_string", "Server=a;Password=hunter2", "REDACTED"),
        ("http.request.header.accept", "text/html", None),
        ("db.query.text", "update t set a=?,b=? where c=?and(d=1) -- /a?", None),
        ("url.full", "http://a/users/ann@example.com", None),
    ],
)
def test_an_attribute_loses_only_its_secrets(stored, key, sent, expected):
    """None stands for no change."""
    assert stored(span(2, {key: sent})).attributes[key] == (expected or sent)


def test_urls_in_names_messages_and_lists_are_redacted(stored):
    """A client's exception often quotes its URL."""
    texts = {"exception.message": f"404 for {URL} now", "exception.stacktrace": f"E: {URL}\n at a"}
    sent = span(2, {}, name="GET /a?key=hunter2", status={"code": 2, "message": URL})
    sent["events"] = [{"name": "exception", "attributes": key_values(texts)}]
    referers = {"array_value": {"values": [{"string_value": URL}]}}
    sent["attributes"] = [{"key": "http.request.header.referer", "value": referers}]
    kept = stored(sent)
    assert "ter2" not in repr(kept)
    assert kept.events[0].attributes["exception.message"] == f"404 for {SAFE_URL} now"


def test_skywalkings_tags_are_redacted(stored):
    """Its agents put all parameters into one tag, and all headers into another."""
    tags = {"url": URL, "http.params": "key=[hunter2]", "http.headers": "Authorization=[hunter2]"}
    given = {"parent_id": -1, "tags": [{"key": key, "value": tags[key]} for key in tags]}
    [converted] = translated(SwSegment(trace_id="t", segment_id="s", spans=[given]))
    kept = stored({**span(2, {}), "attributes": converted.attributes})
    assert (kept.attributes["url.full"], "hunter2" in repr(kept)) == (SAFE_URL, False)
