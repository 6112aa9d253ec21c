"""The fixture of conformance tests."""

from __future__ import annotations

import pytest
from places import PLACES, Run


@pytest.fixture(params=sorted(PLACES))
def run(request: pytest.FixtureRequest) -> Run:
    """Run a coroutine function on each kind of loop, and return its result."""
    return PLACES[request.param]
