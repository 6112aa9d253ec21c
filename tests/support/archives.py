"""Unpacks the project's own archives, on every supported Python."""

from __future__ import annotations

import tarfile
from pathlib import Path


def extract(archive: Path, target: Path) -> None:
    with tarfile.open(archive) as packed:
        # Python 3.12 warns without a filter, and filters came only with 3.11.4.
        packed.extraction_filter = getattr(tarfile, "data_filter", None)
        packed.extractall(target)
