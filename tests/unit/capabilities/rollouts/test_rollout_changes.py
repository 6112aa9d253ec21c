"""Which verdict the list of changes shows beside the start of a version."""

from __future__ import annotations

import pytest

from ssgovern.capabilities.rollouts.changes import deployment_at
from ssgovern.capabilities.rollouts.deployments.model import (
    BY_ROLLOUT,
    NO_WORSE,
    NOT_JUDGED,
    WORSE,
    Deployment,
)

DEPLOYMENTS = [
    Deployment(version="v2", started_ms=1_000_000, verdict=BY_ROLLOUT),
    Deployment(version="v3", started_ms=2_000_000, verdict=WORSE),
    Deployment(version="v2", started_ms=3_000_000, verdict=NO_WORSE),
]


@pytest.mark.parametrize(
    ("version", "time_ms", "is_exact", "verdict"),
    [
        ("v2", 999_000, True, BY_ROLLOUT),
        ("v2", 2_999_000, True, NO_WORSE),
        ("v2", 500_000, True, NOT_JUDGED),
        ("v2", 1_400_000, True, NOT_JUDGED),
        ("v2", 1_400_000, False, BY_ROLLOUT),
        ("v3", 2_400_000, True, WORSE),
        ("v4", 3_000_000, True, NOT_JUDGED),
    ],
)
def test_a_start_shows_only_its_own_verdict(
    version: str, time_ms: int, is_exact: bool, verdict: str
) -> None:
    """Regression: other code under the same version showed the verdict of another start."""
    assert deployment_at(DEPLOYMENTS, version, time_ms, is_exact=is_exact).verdict == verdict
