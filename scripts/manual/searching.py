"""Adapts the site's search to the words that readers type.

The generator's search finds only sections that contain every word of the query, and ranks by the
headings. So question words must not count as words, and search_words.toml adds entries, like a
book's index, for tasks that readers know under other names.
"""

from __future__ import annotations

import json
import tomllib
from pathlib import Path

from manual.pages import Language

_PUNCTUATION = r'[\s\-_,:!?=\[\]()\\"`/]+|\.(?!\d)'
_ENGLISH = "[Hh]ow|[Ww]hat|[Ww]hy|[Cc]an|[Dd]o|[Dd]oes|[Ii]s|I|my|an?|the|to|for|of|in|with|through"
_CHINESE = (
    "如何|怎么样|怎么办|怎么|怎样|为什么|请问|关于|能否|是否支持|是否|支持(?=[^，。]*吗)"
    "|问题$|疑问$|[吗呢的了]"
)
SEPARATOR = rf"{_PUNCTUATION}|\b(?:{_ENGLISH})\b|{_CHINESE}"
"""A JavaScript expression. What it matches is dropped from the pages and from queries alike."""


def add_index_entries(site: Path, language: Language) -> None:
    """Add the entries of search_words.toml to the search index of one language's site."""
    file = site / "search.json"
    index = json.loads(file.read_text("utf-8"))
    sections = {item["location"]: item for item in index["items"]}
    words = tomllib.loads(Path(__file__).with_name("search_words.toml").read_text("utf-8"))
    for place, entry in words[language.code].items():
        page, mark, anchor = place.partition("#")
        if (section := sections.get(f"{page}.html{mark}{anchor}")) is None:
            raise SystemExit(f"search_words.toml: the {language.name} site has no section {place}")
        title, _, more = entry.partition(" | ")
        # The further words come last, so that the result's excerpt begins with the section's text.
        text = f"{section['text']} <p>{more}</p>"
        index["items"].append(section | {"title": title, "text": text})
    file.write_text(json.dumps(index, ensure_ascii=False), "utf-8")
