"""Writes the manual's table of Spring's versions from the list that `make compat` runs."""

from __future__ import annotations

import tomllib
from collections.abc import Iterator
from pathlib import Path

from ssgovern.bilingual import LANGUAGES, Text

_ROOT = Path(__file__).parents[1]
_VERSIONS = _ROOT / "tests/compat/spring_field/versions.toml"
_MARK = "<!-- scripts/spring_versions.py writes the rest of this page. -->"
_SMALL = Text("A small application", "小应用")
_FIELD = Text("A small application, and the pair", "小应用，以及成对的应用")


def pages() -> Iterator[tuple[Path, str]]:
    """Yield each page with the text that it should have."""
    versions = tomllib.loads(_VERSIONS.read_text("utf-8"))["versions"]
    for language in LANGUAGES:
        rows = [["Spring Boot", "Spring Cloud", Text("Tested with", "测试对象").of(language)]]
        rows.append(["---"] * 3)
        for version in versions:
            tested = _FIELD if "mybatis" in version else _SMALL
            rows.append([version["boot"], version["cloud"], tested.of(language)])
        path = _ROOT / "docs" / language[:2] / "reference/spring-starter.md"
        start = path.read_text("utf-8").partition(_MARK)[0]
        yield path, f"{start}{_MARK}\n\n" + "".join(f"| {' | '.join(row)} |\n" for row in rows)


if __name__ == "__main__":
    for page, text in pages():
        page.write_text(text, "utf-8")
