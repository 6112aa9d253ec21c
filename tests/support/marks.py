"""Splits the cases of a heavy test: `make check` runs a sample, and `make test-all` runs all."""

from __future__ import annotations

import os
from typing import Any

import pytest

_IS_SAMPLE = bool(os.environ.get("TEST_SAMPLE"))
"""Set by `make check`."""


def slow(*values: object) -> list[Any]:
    """Return the values as parameters that are marked slow."""
    return [pytest.param(value, marks=pytest.mark.slow) for value in values]


def sampled(count: int) -> int:
    """Return this number of cases, or a fifth of it in `make check`."""
    return max(1, count // 5) if _IS_SAMPLE else count
