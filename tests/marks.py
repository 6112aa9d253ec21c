"""Splits the cases of a heavy test: `make check` runs a sample, and `make test` runs them all."""

from __future__ import annotations

from typing import Any

import pytest


def slow(*values: object) -> list[Any]:
    """Return the values as parameters that are marked slow."""
    return [pytest.param(value, marks=pytest.mark.slow) for value in values]


def seed_ranges(count: int, *, fast: int) -> list[Any]:
    """Return the seeds below `count` as two parameters: the first `fast`, and the slow rest."""
    return [
        pytest.param(range(fast), id="sample"),
        pytest.param(range(fast, count), id="rest", marks=pytest.mark.slow),
    ]
