"""Which of a team's routes a rollout's document overrides."""

from __future__ import annotations

import pytest

from ssgovern.capabilities.rules.checking.documents import check_text
from ssgovern.capabilities.rules.enforcement.of_rollouts import overridden_routes

TESTERS = "{name: testers, match: {path: /qa}, to: {version: v3}}"
PIN = "{name: pin, to: {version: v1}}"
LATE = "{name: late, order: 2000, match: {path: /x}, to: {version: v1}}"
BESIDE = "{order: 1000, to: {version: v2}}"
TAKEOVER = "{order: -1, to: {version: v2}}"
AFTER_TESTERS = "{order: -1, match: {not: {any: [{path: /qa}]}}, to: {version: v2}}"


@pytest.mark.parametrize(
    ("own", "steering", "expected"),
    [
        ([TESTERS], BESIDE, []),
        ([TESTERS, LATE], BESIDE, ["late"]),
        ([PIN], TAKEOVER, ["pin"]),
        ([TESTERS, PIN], AFTER_TESTERS, ["pin"]),
    ],
)
def test_only_a_route_that_gets_no_call_is_overridden(own, steering, expected):
    team = check_text(f"{{kind: route, service: orders, rules: [{', '.join(own)}]}}")
    rollout = check_text(f"{{kind: route, service: orders, part: rollout, rules: [{steering}]}}")
    found = overridden_routes([team.document], rollout.document)
    assert found == {f"orders.route#{name}" for name in expected}
