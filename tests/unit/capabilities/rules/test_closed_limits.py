"""A limit with `concurrency: 0` closes a path at the called service."""

from __future__ import annotations

from support.call_cores import Ruled, text_of

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.explaining import explain, request_from
from ssgovern.sdk.rules.enforcers.sdk import features_of
from ssgovern.sdk.rules.language.model import RuleSet

CLOSED = "{name: closed, match: {path: '/export/{id}'}, concurrency: 0}"


def test_a_closed_path_rejects_its_first_request() -> None:
    """This needs no governed caller, and other paths stay open."""
    ruled = Ruled(limit=CLOSED)
    refusal = ruled.admit(path="/export/7").refusal
    assert refusal is not None
    assert refusal.answer is not None
    assert (refusal.answer.status, ruled.admit(path="/export").refusal) == (429, None)


def test_a_closed_path_is_explained_and_needs_a_feature() -> None:
    """Older SDKs skip the rule, so publishing must be able to name them."""
    document = check_text(text_of("limit", CLOSED)).document
    found = explain(RuleSet.of([document], 0), "orders", request_from(path="/export/7"), None)
    assert found.result == "orders.limit#closed rejects the call with status 429"
    assert "concurrency-0" in features_of(document)
