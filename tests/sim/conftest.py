"""Fixtures of the simulation tests."""

from __future__ import annotations

import pytest
from seed_search import SeedSearch


@pytest.fixture
def search(request: pytest.FixtureRequest) -> SeedSearch:
    test = f"{request.path.name}::{request.node.name}"
    return SeedSearch(test, rewrite=request.config.getoption("--rewrite"))
