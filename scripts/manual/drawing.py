"""Draws boxes, arrows and bilingual labels as SVG. Pure.

A picture follows the reader's colour scheme. It has its own background, so it stays legible on a
page that uses the other scheme.
"""

from __future__ import annotations

from html import escape
from typing import Literal

from ssgovern.bilingual import Text

Label = Text | str
Tone = Literal["plain", "blue", "orange"]

_WIDTH = 800
_LINE_HEIGHT = 19
_STYLE = """<style>
svg { --paper: #fff; --ink: #1f2328; --plain: #656d76; --blue: #0969da; --orange: #bc4c00 }
@media (prefers-color-scheme: dark) {
  svg { --paper: #161b22; --ink: #e6edf3; --plain: #9198a1; --blue: #58a6ff; --orange: #f0883e }
}
text { fill: var(--ink); font-family: sans-serif; font-size: 14px; text-anchor: middle }
.paper { fill: var(--paper) }
.plain { color: var(--plain) }
.blue { color: var(--blue) }
.orange { color: var(--orange) }
.box { fill: currentColor; fill-opacity: .12; stroke: currentColor; stroke-width: 1.5 }
.line { fill: none; stroke: currentColor; stroke-width: 2 }
.frame { fill: none; stroke: var(--plain); stroke-dasharray: 4 }
</style>"""
_ARROWHEADS = [
    f'<marker id="{tone}" class="{tone}" viewBox="0 0 10 10" refX="9" refY="5" markerWidth="5"'
    ' markerHeight="5" orient="auto-start-reverse">'
    '<path d="M0 0L10 5L0 10z" fill="currentColor"/></marker>'
    for tone in ("plain", "blue", "orange")
]


class Drawing:
    """One picture in one language. `x` and `y` are always the centre of a shape."""

    def __init__(self, language: str, height: int) -> None:
        self._language, self._height = language, height
        self._shapes: list[str] = []

    def text(self, x: int, y: int, *lines: Label, has_title: bool = False) -> None:
        top = y + 5 - (len(lines) - 1) * _LINE_HEIGHT // 2
        for number, line in enumerate(lines):
            english, chinese = (line, line) if isinstance(line, str) else line
            words = escape(chinese if self._language == "zh" else english)
            weight = ' font-weight="bold"' if has_title and number == 0 else ""
            place = f'x="{x}" y="{top + number * _LINE_HEIGHT}"'
            self._shapes.append(f"<text {place}{weight}>{words}</text>")

    def box(self, x: int, y: int, width: int, *lines: Label, tone: Tone = "plain") -> None:
        """Draw a box that is 30 high for one line, and 20 more for each further line."""
        self._rectangle(x, y, width, 10 + 20 * len(lines), f"box {tone}")
        self.text(x, y, *lines, has_title=len(lines) > 1)

    def frame(self, x: int, y: int, width: int, height: int, title: Label) -> None:
        self._rectangle(x, y, width, height, "frame")
        self.text(x, y - height // 2 + 18, title, has_title=True)

    def arrow(self, path: str, tone: Tone = "plain", *, is_two_way: bool = False) -> None:
        """Draw an arrow along an SVG path."""
        ends = ("start", "end") if is_two_way else ("end",)
        heads = " ".join(f'marker-{end}="url(#{tone})"' for end in ends)
        self._shapes.append(f'<path class="line {tone}" d="{path}" {heads}/>')

    def svg(self) -> str:
        size = f'width="{_WIDTH}" height="{self._height}"'
        head = (
            f'<svg xmlns="http://www.w3.org/2000/svg" xml:lang="{self._language}" {size}'
            f' viewBox="0 0 {_WIDTH} {self._height}">'
        )
        origin = "<!-- `make references` writes this file from scripts/manual/diagrams.py. -->"
        paper = f'<rect class="paper" {size} rx="8"/>'
        return "\n".join([head, origin, _STYLE, *_ARROWHEADS, paper, *self._shapes, "</svg>\n"])

    def _rectangle(self, x: int, y: int, width: int, height: int, classes: str) -> None:
        self._shapes.append(
            f'<rect class="{classes}" x="{x - width // 2}" y="{y - height // 2}"'
            f' width="{width}" height="{height}" rx="6"/>'
        )
