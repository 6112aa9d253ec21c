"""Check that the built site's search leads to the right page for each of search_queries.txt."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from manual.pages import CHINESE, ENGLISH, ROOT, Language

_HERE = Path(__file__).parent
_RANK_MAX = 3


def _queries(file: Path, language: Language) -> dict[str, list[str]]:
    """Return the right pages for each query. A query with Chinese characters is for that site."""
    lines = [line for line in file.read_text("utf-8").splitlines() if line and line[0] != "#"]
    pages = {
        query.strip(): names.split() for query, names, *_ in (line.split("|") for line in lines)
    }
    return {
        query: names
        for query, names in pages.items()
        if bool(re.search(r"[\u4e00-\u9fff]", query)) == (language == CHINESE)
    }


def misses(site: Path, file: Path, language: Language) -> Iterator[str]:
    """Yield a line for each query whose first results are on none of the right pages."""
    queries, folder = _queries(file, language), site / language.folder
    (worker,) = folder.glob("assets/javascripts/workers/search.*.js")
    files = (_HERE / "search_check.js", worker, folder / "search.json")
    command = ["node", *map(str, files), *queries]
    results = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)
    for (query, pages), locations in zip(queries.items(), results, strict=True):
        first = locations[:_RANK_MAX]
        if not any(location.partition(".html")[0] in pages for location in first):
            yield f"{query!r} should find {' or '.join(pages)}, but finds {first or 'nothing'}"


def main() -> None:
    """Check site/, with the queries of the file in the first argument if there is one."""
    file = Path(sys.argv[1]) if sys.argv[1:] else _HERE / "search_queries.txt"
    if found := [
        miss for language in (ENGLISH, CHINESE) for miss in misses(ROOT / "site", file, language)
    ]:
        sys.exit("\n".join([*found, "Improve the page's heading, or add to search_words.toml."]))


if __name__ == "__main__":
    main()
