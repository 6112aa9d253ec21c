"""Checks the built site: every link leads to a page and its anchor, and nothing loads elsewhere."""

from __future__ import annotations

from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit


class _Page(HTMLParser):
    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors = {""}
        self.links: set[tuple[str, str]] = set()
        self.feed(path.read_text("utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src"):
                self.links.add((tag, value))


def faults_of(site: Path) -> list[str]:
    """Return a line for each broken link, and for each file that is loaded from outside."""
    # The page for a missing page has absolute links.
    pages = {file: _Page(file) for file in site.rglob("*.html") if file.name != "404.html"}
    faults = []
    for path, page in pages.items():
        for tag, link in page.links:
            url = urlsplit(link)
            if url.scheme or url.netloc:
                is_sound = tag == "a"
            else:
                target = (path.parent / unquote(url.path)).resolve() if url.path else path
                anchors = pages[target].anchors if target in pages else {""}
                is_sound = target.exists() and unquote(url.fragment) in anchors
            if not is_sound:
                faults.append(f"{path.relative_to(site)}: broken or outside: <{tag}> {link}")
    return sorted(faults)
