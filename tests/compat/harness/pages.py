"""The commands that the pages in examples/clients print."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).parents[3]
EXAMPLES = ROOT / "examples" / "clients"
INSTALLED = ROOT / ".compat"
"""A copy of the examples, in which their pages' commands run."""

_PART = re.compile(r"^## ([^\n]+)$|^```sh\n(.*?)\n```$", re.MULTILINE | re.DOTALL)


def commands(folder: str, page: str = "README.md") -> dict[str, list[str]]:
    """Return the shell blocks of a folder's page, by section."""
    sections: dict[str, list[str]] = {}
    blocks: list[str] = []
    for heading, block in _PART.findall((EXAMPLES / folder / page).read_text("utf-8")):
        if heading:
            blocks = sections[heading] = []
        else:
            blocks.append(block)
    return sections


def stamp_of(folder: str) -> Path:
    """Return the file that exists once a folder's programs are installed."""
    return INSTALLED / folder / ".installed"
