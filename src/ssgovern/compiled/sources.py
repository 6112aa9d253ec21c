"""Lists the C source files, computes their checksum, and reads the switch that disables them.

Both the build and the loader use this file. The build hook loads it by its path, so it imports only
the standard library.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from pathlib import Path

FOLDER = Path(__file__).parent / "c"
BINARY_NAME = "_twins.abi3.so"
PURE_VARIABLE = "SS_GOVERN_PURE_PYTHON"


def is_pure_wanted(environ: Mapping[str, str]) -> bool:
    """Whether the environment asks for pure Python."""
    return environ.get(PURE_VARIABLE, "").strip().lower() not in ("", "0", "false", "no", "off")


def source_digest() -> str:
    """Return a checksum of the C sources. Each binary embeds it, so a stale one is detected."""
    digest = hashlib.sha256()
    for path in sorted(FOLDER.glob("[!.]*.[ch]")):
        digest.update(path.read_bytes())
    return digest.hexdigest()
