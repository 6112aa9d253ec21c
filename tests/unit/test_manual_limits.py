"""The manual's reference of limits is generated from the code."""

from __future__ import annotations

import ast
import importlib
import re
from itertools import zip_longest
from pathlib import Path
from types import ModuleType

import pytest

ROOT = Path(__file__).parents[2]


@pytest.fixture
def generator(monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    """Import the generator as `make site` does."""
    monkeypatch.syspath_prepend(ROOT / "scripts")
    return importlib.import_module("manual.limits")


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


def test_the_page_has_the_code_s_values_and_real_settings(generator: ModuleType) -> None:
    """A limit that capped a Spring fleet was once lost among the internal constants."""
    page = generator.pages()["reference/limits.md"]
    assert "| An item's content | 512 KiB | Refused |" in page
    assert "Spring starter | 12,000 | Raise `limits.polling_programs_max` |" in page
    settings = (ROOT / "docs/en/reference/settings.md").read_text("utf-8")
    for name in re.findall("Raise (`.*`)", page):
        assert f"| {name} |" in settings


def test_every_constant_has_a_meaning() -> None:
    """The internal bounds are explained only in the code, by a docstring after each."""
    for path in (ROOT / "src").glob("ssgovern/**/limits.py"):
        body = [] if path.parent.name == "compiling" else ast.parse(path.read_text("utf-8")).body
        for statement, following in zip_longest(body, body[1:]):
            if isinstance(statement, ast.Assign):
                assert isinstance(following, ast.Expr), (path, statement.lineno)
