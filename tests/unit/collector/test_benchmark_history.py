"""The history that the reference company gets, read through the real queries."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest
from support.telemetry import Stores, now_ms

from benchmarks.company.history import write_history
from benchmarks.company.plan import Company
from ssgovern.capabilities.telemetry import queries as q


@pytest.mark.slow
def test_the_history_of_the_benchmark_is_dense_at_every_resolution(tmp_path: Path) -> None:
    """Fourteen services with five instances each receive or make 42 calls a second."""
    write_history(tmp_path, Company(0.02), 3)
    with closing(Stores(tmp_path, now_ms())) as stores:
        for since in "15m", "3h":
            for is_counting in False, True:
                query = q.CallSeriesQuery(since=since, until="5m").focused(is_counting=is_counting)
                assert stores.ask(query).series[0].total.rate == pytest.approx(42, rel=0.15)
