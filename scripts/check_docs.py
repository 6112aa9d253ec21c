"""Check the documents: every relative link leads to a file, every anchor to a heading."""

from __future__ import annotations

import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
LINK = re.compile(r"(?<!!)\[[^\]]*\]\(([^)\s]+)\)|!\[[^\]]*\]\(([^)\s]+)\)")
FENCE = re.compile(r"^(```|~~~).*?^\1", re.MULTILINE | re.DOTALL)
HEADING = re.compile(r"^#+\s+(.*?)\s*#*$", re.MULTILINE)


def anchors(text: str) -> set[str]:
    """Return the anchors that headings get on GitHub."""
    found: set[str] = set()
    for heading in HEADING.findall(FENCE.sub("", text)):
        plain = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", heading).lower()
        found.add(re.sub(r"[^\w\- ]", "", plain).replace(" ", "-"))
    return found


def documents() -> list[Path]:
    """Return the Markdown files of the project."""
    return sorted([*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")])


def broken(document: Path) -> list[str]:
    """Return the broken links of one document."""
    text = document.read_text(encoding="utf-8")
    found = []
    for match in LINK.finditer(FENCE.sub("", text)):
        link = match[1] or match[2]
        if re.match(r"[a-z]+:", link):
            continue
        path, _, anchor = link.partition("#")
        target = (document.parent / path).resolve() if path else document
        if not target.is_relative_to(ROOT) or not target.exists():
            found.append(f"{document.relative_to(ROOT)}: no file {path}")
        elif anchor and target.suffix == ".md" and anchor not in anchors(target.read_text("utf-8")):
            found.append(f"{document.relative_to(ROOT)}: no heading for {link}")
    return found


def unlisted_decisions() -> list[str]:
    """Return a fault for each ADR that its index lacks."""
    index = (ROOT / "docs/design/README.md").read_text(encoding="utf-8")
    names = sorted(path.name for path in ROOT.glob("docs/design/[0-9]*.md"))
    return [f"docs/design/README.md does not list {name}" for name in names if name not in index]


def main() -> None:
    faults = [fault for document in documents() for fault in broken(document)]
    faults += unlisted_decisions()
    if faults:
        sys.exit("\n".join(faults))


if __name__ == "__main__":
    main()
