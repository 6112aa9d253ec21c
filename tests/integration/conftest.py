"""The cluster that most tests of clusters begin with."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.clusters import Cluster


@pytest.fixture
def three(tmp_path: Path) -> Iterator[Cluster]:
    """Three candidates that are being started."""
    cluster = Cluster(tmp_path, candidates=3)
    cluster.start()
    yield cluster
    cluster.kill()
