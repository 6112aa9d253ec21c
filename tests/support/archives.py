"""Unpacks the project's own archives, on every supported Python."""

from __future__ import annotations

import tarfile
from pathlib import Path

PREVIOUS_SOURCE = Path(__file__).resolve().parents[1] / "formats/10-0.9.0/source.tar.xz"
"""The source, the starter and the Spring example of the previous release."""


def extract(archive: Path, target: Path) -> None:
    with tarfile.open(archive) as packed:
        packed.extractall(target)
