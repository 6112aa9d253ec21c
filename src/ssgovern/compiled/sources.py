"""Locates and fingerprints the C sources.

The build hook loads this file by its path, so it imports only the standard library.
"""

from __future__ import annotations

import hashlib
from pathlib import Path

FOLDER = Path(__file__).parent / "c"
BINARY_NAME = "_twins.abi3.so"


def source_digest() -> str:
    """Return a checksum of the sources. A binary carries that of the sources it was built from."""
    digest = hashlib.sha256()
    for path in sorted(FOLDER.glob("*.[ch]")):
        digest.update(path.read_bytes())
    return digest.hexdigest()
