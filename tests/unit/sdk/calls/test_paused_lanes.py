"""A lane's requests do not reach the other instances while its member is paused."""

from __future__ import annotations

import pytest
from support.call_cores import Ruled, instance, text_of

import ssgovern
from ssgovern.capabilities.polling.services.rendering import service_body
from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.model import Instance
from ssgovern.sdk.calls.call import AttemptError
from ssgovern.sdk.rules.language.model import RuleSet
from ssgovern.sdk.rules.language.paused import placeholder_for

_GIVEN = placeholder_for("laptop", 80, "ann")
_PAUSED = Instance("paused", "laptop", 80, status=_GIVEN["status"], metadata=_GIVEN["metadata"])
_CANARY = "name: ann, enter: [{at: edge, share: 5%}]"


@pytest.mark.parametrize(
    ("rules", "is_refused"), [({}, True), ({"lane": "name: ann"}, True), ({"lane": _CANARY}, False)]
)
def test_a_placeholder_closes_its_lane(rules: dict[str, str], is_refused: bool) -> None:
    """Other calls go on, and so do a canary's users. Starters receive the same decision."""
    ruled = Ruled(["a", _PAUSED], 0, **rules)
    with ssgovern.lane("ann"):
        assert (ruled.begin().refusal is not None) == is_refused
    with ssgovern.lane("bob"):
        assert ruled.call() == "a"
    documents = [check_text(text_of(*rule)).document for rule in rules.items()]
    body = service_body("orders", RuleSet.of(documents, 0.0), [instance("a"), _PAUSED])
    assert [lane.otherwise == "fail" for lane in body.rules.lanes] == [is_refused]
    assert [listed.id for listed in body.instances] == ["a"]


@pytest.mark.parametrize(
    ("lane", "error", "stays"),
    [("name: ann", "timeout", True), ("name: ann", "connect", False), (_CANARY, "timeout", False)],
)
def test_a_timeout_moves_no_call_out_of_its_lane(
    lane: str, error: AttemptError, stays: bool
) -> None:
    """Neither a retry nor an ejection does. A member that is gone is replaced."""
    ruled = Ruled(["a", instance("b", lane="ann")], lane=lane, call="{attempt-timeout: 1s}")
    with ssgovern.lane("ann"):
        tried = "".join(ruled.call({"b": error}) for _ in range(10))
    assert any("is ejected" in line for line in ruled.log)
    assert ("a" not in tried) == stays
