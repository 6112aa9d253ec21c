"""Writes the generated references into docs/en/reference/, and the diagrams: `make references`.

A page at the top keeps its introduction, which ends at the mark. The folder of the same name holds
only generated pages. The Python API is not among them, because only the site can render it.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Mapping
from pathlib import Path

from manual import commands, diagrams, http_api, limits, settings
from manual.pages import ROOT

MARK = "<!-- `make references` writes the rest of this page from the code. Do not edit it. -->"
MANUAL = ROOT / "docs/en"


def pages() -> dict[str, str]:
    """Return the generated text of each page, by its path in the English manual."""
    return commands.pages() | settings.pages() | limits.pages() | http_api.pages()


def changes(manual: Path, generated: Mapping[str, str]) -> dict[Path, str | None]:
    """Return the new text of each outdated page, and None for a page that must be deleted."""
    wanted: dict[Path, str | None] = {}
    for place, text in generated.items():
        path = manual / place
        if path.parent.name == "reference":
            head, mark, _ = path.read_text("utf-8").partition(MARK)
            if not mark:
                raise SystemExit(f"{path} needs this line after its introduction: {MARK}")
            body = text
            for below in path.with_suffix("").glob("*.md"):
                wanted.setdefault(below, None)
        else:
            head, _, body = text.partition("\n")
        wanted[path] = f"{head.strip()}\n\n{MARK}\n\n{body.strip()}\n"
    return {
        path: text
        for path, text in sorted(wanted.items())
        if not path.exists() or path.read_text("utf-8") != text
    }


def apply(outdated: Mapping[Path, str | None]) -> None:
    """Write and delete the pages that `changes` has returned."""
    for path, text in outdated.items():
        if text is None:
            path.unlink()
        else:
            path.parent.mkdir(exist_ok=True)
            path.write_text(text, "utf-8")


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m manual.references", description=__doc__)
    parser.add_argument("--check", action="store_true", help="only fail if a page is outdated")
    asked = parser.parse_args()
    outdated = changes(MANUAL, pages()) | diagrams.outdated()
    if not asked.check:
        apply(outdated)
    elif outdated:
        names = "\n".join(str(path.relative_to(ROOT)) for path in outdated)
        sys.exit(f"These pages differ from the code. Run `make references`.\n{names}")


if __name__ == "__main__":
    main()
