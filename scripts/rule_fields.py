"""Writes the manual's table of rule fields and their enforcers from the code."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from ssgovern.bilingual import LANGUAGES, Language, Text
from ssgovern.sdk.rules.enforcers.reports import ENFORCERS
from ssgovern.sdk.rules.enforcers.support import Enforcer
from ssgovern.sdk.rules.language.fields import declared_fields

_DOCS = Path(__file__).parents[1] / "docs"
_PAGES = "en/reference/rule-fields.md", "zh/reference/rule-fields.md"
_MARK = "<!-- scripts/rule_fields.py writes the rest of this page. -->"


def _cell(enforcer: Enforcer, path: str, language: Language) -> str:
    if not enforcer.lists(path):
        return "–"
    condition = enforcer.conditions.get(path) or enforcer.conditions.get(path.rpartition(".")[0])
    return (condition or Text("Yes", "是")).of(language)


def pages() -> Iterator[tuple[Path, str]]:
    """Yield each page with the text that it should have."""
    for language, name in zip(LANGUAGES, _PAGES, strict=True):
        head = [
            heading.of(language) for heading in (Text("Field", "字段"), Text("Meaning", "含义"))
        ]
        head += [enforcer.title for enforcer in ENFORCERS]
        rows = [head, ["---"] * len(head)]
        for path, field in declared_fields().items():
            cells = (_cell(enforcer, path, language) for enforcer in ENFORCERS)
            rows.append([f"`{path}`", field.label.of(language), *cells])
        start = (_DOCS / name).read_text("utf-8").partition(_MARK)[0]
        yield (
            _DOCS / name,
            f"{start}{_MARK}\n\n" + "".join(f"| {' | '.join(row)} |\n" for row in rows),
        )


if __name__ == "__main__":
    for page, text in pages():
        page.write_text(text, "utf-8")
