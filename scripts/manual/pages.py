"""Lays out one language's pages for the generator, with their links and their navigation.

A language's README.md is its navigation. A file outside docs/ that a page links
to becomes a page too, so that the site needs no repository.
"""

from __future__ import annotations

import posixpath
import re
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
_LINK_OR_CODE = re.compile(
    r"^ *```(?s:.*?)^ *```|(?P<head>!?\[(?P<text>[^\]]*)\])\((?P<to>[^)\s]+)\)|`[^`\n]*`", re.M
)
_TABLE_ROW = re.compile(r"^\|.*", re.M)
_CODE = re.compile("`[^`]*`")
_CONTENTS_LINE = re.compile(r"^(##+) (.+)|^- \[(.+?)\]\((.+?)\)", re.M)
_CHINESE_MARK = ".zh-CN"
_PLACES = {"README.md": "index.md", "docs/en/README.md": "contents.md"}

Navigation = list[dict[str, "str | Navigation"]]


class Language(NamedTuple):
    """A language of the manual."""

    name: str
    code: str
    folder: str
    mark: str
    """What the names of its files outside docs/ have before `.md`."""
    home: str


ENGLISH = Language("English", "en", "", "", "Home")
CHINESE = Language("中文", "zh", "zh", _CHINESE_MARK, "首页")


def _in_language(source: str, language: Language) -> str:
    """Return the path that a file's translation would have."""
    if source.startswith("docs/"):
        return re.sub("^docs/(en|zh)/", f"docs/{language.code}/", source)
    return source.replace(_CHINESE_MARK, "").replace(".md", f"{language.mark}.md")


def _place_of(source: str) -> str:
    """Return where a file of the repository lies in either language's tree."""
    source = _in_language(source, ENGLISH)
    if source in _PLACES:
        return _PLACES[source]
    place = re.sub("^docs/(en/)?", "", source) if source.startswith("docs/") else f"files/{source}"
    # The generator would turn a README into its folder's index.
    place = place.replace("README.md", "about.md")
    return place if place.endswith((".md", ".png", ".svg")) else f"{place}.md"


def _with_bare_pipes(code: re.Match[str]) -> str:
    """Drop the backslash that the repository's view needs in a table, and the site would show."""
    return code[0].replace("\\|", "|")


def _relative(place: str, start: str) -> str:
    return posixpath.relpath(f"/{place}", posixpath.dirname(f"/{start}"))


class Tree:
    """The pages of one language. An English page stands in where a translation is missing."""

    def __init__(self, language: Language, generated: Mapping[str, str]) -> None:
        """`generated` maps places to text, which is appended if the repository has that page."""
        self.language, self._generated = language, generated
        self._sources: dict[str, str] = {}
        self._add("README.md")
        self.navigation = self._navigation()

    def _add(self, source: str) -> str:
        own = _in_language(source, self.language)
        self._sources[_place_of(source)] = own if (ROOT / own).exists() else source
        return _place_of(source)

    def _navigation(self) -> Navigation:
        levels: list[Navigation] = [[{self.language.home: "index.md"}]]
        contents = self._sources[self._add("docs/en/README.md")]
        for marks, heading, title, link in _CONTENTS_LINE.findall(self._read(contents)):
            if marks:
                levels[len(marks) - 1 :] = [[]]
                levels[-2].append({heading: levels[-1]})
                continue
            place = self._add(posixpath.normpath(posixpath.join(posixpath.dirname(contents), link)))
            below = self._pages_below(place)
            levels[-1].append({title: [{title: place}, *below] if below else place})
        pages = (str(path.relative_to(ROOT)) for path in (ROOT / contents).parent.rglob("*.md"))
        if left_out := sorted(page for page in pages if _place_of(page) not in self._sources):
            raise SystemExit(f"{contents} does not list {', '.join(left_out)}")
        return levels[0]

    def _pages_below(self, place: str) -> Navigation:
        """Add the pages in the folder that is named after a page, such as one for each command."""
        folder = place.replace(".md", "/")
        texts = {name: text for name, text in self._generated.items() if name.startswith(folder)}
        for path in sorted((ROOT / "docs/en" / folder).glob("*.md")):
            texts[self._add(str(path.relative_to(ROOT)))] = path.read_text("utf-8")
        return [{text.partition("\n")[0].removeprefix("# "): name} for name, text in texts.items()]

    def write(self, folder: Path) -> None:
        """Write all pages, and the files that they link to."""
        texts, images = dict(self._generated), set[str]()
        done = set[str]()
        while left := sorted(self._sources.keys() - done):
            for place in left:
                done.add(place)
                if place.endswith((".png", ".svg")):
                    images.add(place)
                else:
                    texts[place] = f"{self._page(place)}\n{texts.get(place, '')}"
        for place in (*texts, *images):
            (folder / place).parent.mkdir(parents=True, exist_ok=True)
            if place in images:
                shutil.copy(ROOT / self._sources[place], folder / place)
            else:
                (folder / place).write_text(texts[place], "utf-8")

    def _read(self, source: str) -> str:
        path = ROOT / source
        if path.is_dir():
            names = sorted(file.name for file in path.iterdir() if file.name[0] not in "._")
            lines = (
                f"- [{name}]({path.name}/{name})" if name.endswith(".md") else f"- `{name}`"
                for name in names
            )
            return f"# {source}/\n\n" + "\n".join(lines)
        if path.suffix != ".md":
            return f"# {source}\n\n````{path.suffix[1:]}\n{path.read_text('utf-8')}````\n"
        return path.read_text("utf-8")

    def _page(self, place: str) -> str:
        source = self._sources[place]
        text = self._read(source)
        if source.endswith(".md") or (ROOT / source).is_dir():
            text = _TABLE_ROW.sub(lambda row: _CODE.sub(_with_bare_pipes, row[0]), text)
            text = _LINK_OR_CODE.sub(lambda found: self._link(found, source, place), text)
        # Source code and design decisions would crowd the manual out of the search's results.
        is_searched = not place.startswith(("files/src/", "files/tests/", "design"))
        return text if is_searched else f"---\nsearch:\n  exclude: true\n---\n{text}"

    def _link(self, found: re.Match[str], source: str, place: str) -> str:
        if not found["to"] or re.match("#|[a-z]+:", found["to"]):
            return found[0]
        path, _, anchor = found["to"].partition("#")
        target = posixpath.normpath(posixpath.join(posixpath.dirname(source), path))
        if target != source and _place_of(target) == place:
            other = CHINESE if self.language == ENGLISH else ENGLISH
            here, there = (
                posixpath.join(language.folder, place) for language in (self.language, other)
            )
            return f'<a href="{_relative(there, here)[:-3]}.html">{found["text"]}</a>'
        there = self._add(target)
        # A translation has other anchors.
        anchor = f"#{anchor}" if anchor and self._sources[there] == target else ""
        return f"{found['head']}({_relative(there, place)}{anchor})"
