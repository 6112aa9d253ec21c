"""The manual's reference of limits is generated from the code."""

from __future__ import annotations

import importlib
from pathlib import Path
from types import ModuleType

import pytest

ROOT = Path(__file__).parents[2]
SOURCE = '''"""The limits of a test."""
FIRST_MAX = 1
# --- later ones ----------
SECOND_MAX, THIRD_MAX = 2, 3
"""Both of these."""
'''


@pytest.fixture
def generator(monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    """Import the generator as `make site` does."""
    monkeypatch.syspath_prepend(ROOT / "scripts")
    return importlib.import_module("manual.limits")


def test_a_constant_gets_its_section_and_its_docstring(generator: ModuleType) -> None:
    """A docstring belongs to the assignment just before it, and to no earlier one."""
    values = {"FIRST_MAX": 1, "SECOND_MAX": 2, "THIRD_MAX": 3}
    assert list(generator.limits_in(SOURCE, values)) == [
        ("", "FIRST_MAX", 1, ""),
        ("later ones", "SECOND_MAX", 2, "Both of these."),
        ("later ones", "THIRD_MAX", 3, "Both of these."),
    ]


@pytest.mark.parametrize(
    ("name", "value", "shown"),
    [
        ("BODY_BYTES_MAX", 64 << 10, "64 KiB"),
        ("PROBE_BYTES", 10_000, "10,000 bytes"),
        ("IDLE_MS", 620_000, "620 s"),
        ("TIMEOUT_MS_MAX", 7 * 86_400_000, "7 d"),
        ("DOUBT_S", 900.0, "15 min"),
        ("MOVED_PER_S", 200, "200"),
        ("WEIGHT_MAX", 10_000.0, "10,000"),
    ],
)
def test_a_value_is_shown_exactly(
    generator: ModuleType, name: str, value: float, shown: str
) -> None:
    """The unit comes from the name, and no value is rounded."""
    assert generator.with_unit(name, value) == shown


def test_the_page_has_every_limit(generator: ModuleType) -> None:
    """A `limits.py` must begin with "The limits of ...", or the page would leave it out."""
    page = generator.pages()["reference/limits.md"]
    for path in (ROOT / "src").glob("ssgovern/**/limits.py"):
        if path.parent.name == "compiling":
            continue
        name = ".".join(path.relative_to(ROOT / "src").with_suffix("").parts)
        for constant in filter(str.isupper, vars(importlib.import_module(name))):
            assert f"| `{constant}` |" in page, path
    assert "| `CONFIG_CONTENT_BYTES_MAX` | 512 KiB | Size of the content of one version" in page


def test_every_row_has_a_meaning(generator: ModuleType) -> None:
    """Each constant needs a docstring directly after it, or its row shows only a number."""
    lines = generator.pages()["reference/limits.md"].splitlines()
    rows = [line.strip("|").split("|", 2) for line in lines if line.startswith("| `")]
    assert rows
    assert [name.strip(" `") for name, _, meaning in rows if not meaning.strip()] == []
