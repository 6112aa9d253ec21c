"""`rules explain` lists only the retries that can happen."""

from __future__ import annotations

import pytest
from support.call_cores import text_of

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.explaining import explain, request_from
from ssgovern.sdk.rules.language.model import RuleSet


@pytest.mark.parametrize(
    ("rule", "said"),
    [
        ("{timeout: 2s}", "on connect refused reset 502 503 for"),
        ("{attempt-timeout: 1s}", "on connect refused reset timeout 502 503 for"),
        ("{timeout: 2s, retry: {on: [timeout]}}", "no retry"),
    ],
)
def test_a_timeout_is_retried_only_with_an_attempt_timeout(rule: str, said: str) -> None:
    """The timeout of the whole call is not listed as a cause of retries."""
    rules = RuleSet.of([check_text(text_of("call", rule)).document], 0)
    steps = explain(rules, "orders", request_from(path="/"), None).steps
    assert any(said in step.outcome for step in steps)
