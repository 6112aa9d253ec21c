"""The tests here compare twins with their references, so most need the binary."""

from __future__ import annotations

import pytest

from ssgovern import compiled


@pytest.fixture
def twins() -> None:
    if compiled.WHY_PURE:
        pytest.skip(f"{compiled.HOT_PATH}: run scripts/build_compiled.py")
