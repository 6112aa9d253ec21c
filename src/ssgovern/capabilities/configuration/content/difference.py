"""A line-based diff of two texts. Pure.

Invariant: the cost is bounded. The common prefix and suffix are stripped first; if the rest is too
long to compare, all of it is shown as replaced.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from difflib import SequenceMatcher
from itertools import groupby, zip_longest
from typing import NamedTuple

from ssgovern.capabilities.configuration.content.inline_diff import Marked, alike, marked
from ssgovern.model.passwords import hidden_lines

_CONTEXT = 3
"""Lines shown before and after a change."""
COMPARED_MAX = 5_000
"""Maximum number of lines compared per text."""
_ROWS_MAX = 1_000
"""Maximum number of rows shown."""
_LINE_CHARS_MAX = 1_000
_MARKED_CHARS_MIN, _MARKED_ROWS_MAX = 60, 50


class DiffLine(NamedTuple):
    """One line of a diff.

    `old` and `new` are its line numbers in the two texts, or 0 for a text that lacks the line.
    """

    sign: str
    """`+` if added, `-` if removed, a space if unchanged, or `@` in place of omitted lines."""
    old: int
    new: int
    text: str
    ends: bool = True
    """Whether the line ends with a newline. Only the last line of a text may lack one."""
    parts: Marked = ()
    """For a long line beside another, its text with the differences marked."""


DiffRow = tuple[DiffLine | None, DiffLine | None]
"""The old and the new side of one row. A side is None if its text has no line there."""


class Diff(NamedTuple):
    """A diff, truncated for display."""

    rows: Sequence[DiffRow]
    more: int
    """Number of rows that are not shown."""
    is_binary: bool = False
    """The contents differ, but have no rows because at least one of them is no text."""


_Step = tuple[str, int, int, int, int]


def difference(old: str, new: str, compared_max: int = COMPARED_MAX) -> list[DiffLine]:
    """Return the changed lines with context; empty if the texts are equal.

    A changed region longer than `compared_max` lines is shown as replaced.
    """
    before, after = old.splitlines(keepends=True), new.splitlines(keepends=True)
    head = alike(before, after)
    if head == len(before) == len(after):
        return []
    tail = alike(before[head:][::-1], after[head:][::-1])
    start = max(0, head - _CONTEXT)
    a = before[start : len(before) - max(0, tail - _CONTEXT)]
    b = after[start : len(after) - max(0, tail - _CONTEXT)]
    found: list[DiffLine] = []
    if max(len(a), len(b)) <= compared_max:
        groups = SequenceMatcher(None, a, b).get_grouped_opcodes(_CONTEXT)
    else:
        groups = iter([_replaced(len(a), len(b), head - start, min(tail, _CONTEXT))])
    for group in groups:
        if start + group[0][1] > 0:
            found.append(DiffLine("@", 0, 0, ""))
        for step in group:
            found += _lines(step, a, b, start)
    return found


def side_by_side(lines: Iterable[DiffLine]) -> list[DiffRow]:
    """Arrange a diff in two columns, with removed lines beside the lines that replace them."""
    rows: list[DiffRow] = []
    for is_change, group in groupby(lines, lambda line: line.sign in "+-"):
        run = list(group)
        if is_change:
            removed, added = ([line for line in run if line.sign == sign] for sign in "-+")
            rows += zip_longest(removed, added)
        else:
            rows += zip(run, run, strict=True)
    return rows


def is_binary(content: bytes) -> bool:
    """Whether a content is unfit for a diff: it is not UTF-8, or it contains a null byte."""
    try:
        return "\0" in content.decode()
    except UnicodeDecodeError:
        return True


def shown_difference(before: str | bytes, after: str | bytes) -> Diff:
    """Return a side-by-side diff, truncated for display."""
    return _shown(before, after, list)


def previewed_difference(before: str | bytes, after: str | bytes) -> Diff:
    """Like `shown_difference`, without passwords. A changed one shows as a changed line."""
    return _shown(before, after, hidden_lines)


def _shown(
    before: str | bytes, after: str | bytes, shown: Callable[[Sequence[str]], list[str]]
) -> Diff:
    if any(isinstance(content, bytes) and is_binary(content) for content in (before, after)):
        return Diff([], 0, is_binary=before != after)
    old, new = (
        content.decode() if isinstance(content, bytes) else content for content in (before, after)
    )
    all_rows, rows, marks_left = side_by_side(difference(old, new)), [], _MARKED_ROWS_MAX
    # Lines are numbered from 1.
    old_lines, new_lines = (["", *shown(text.splitlines())] for text in (old, new))
    for row in all_rows[:_ROWS_MAX]:
        left = row[0] and row[0]._replace(text=old_lines[row[0].old])
        right = row[1] and row[1]._replace(text=new_lines[row[1].new])
        is_long = any(line and len(line.text) > _MARKED_CHARS_MIN for line in row)
        if left and right and left.sign == "-" and is_long and marks_left:
            parts, marks_left = marked(left.text, right.text), marks_left - 1
            left, right = left._replace(parts=parts[0]), right._replace(parts=parts[1])
        rows.append((left and _shortened(left), right and _shortened(right)))
    return Diff(rows, len(all_rows) - len(rows))


def _shortened(line: DiffLine) -> DiffLine:
    most = _LINE_CHARS_MAX
    return line if len(line.text) <= most else line._replace(text=line.text[:most] + "…")


def _replaced(a: int, b: int, head: int, tail: int) -> list[_Step]:
    """Return difflib opcodes that keep the first `head` and the last `tail` lines, and replace
    everything between them. The texts have `a` and `b` lines.
    """
    i, j = a - tail, b - tail
    return [
        ("equal", 0, head, 0, head),
        ("replace", head, i, head, j),
        ("equal", i, a, j, b),
    ]


def _lines(step: _Step, a: Sequence[str], b: Sequence[str], start: int) -> Iterable[DiffLine]:
    tag, i1, i2, j1, j2 = step
    if tag == "equal":
        for i, j in zip(range(i1, i2), range(j1, j2), strict=True):
            yield _line(" ", start + i + 1, start + j + 1, a[i])
        return
    for i in range(i1, i2):
        yield _line("-", start + i + 1, 0, a[i])
    for j in range(j1, j2):
        yield _line("+", 0, start + j + 1, b[j])


def _line(sign: str, old: int, new: int, text: str) -> DiffLine:
    plain = text.rstrip("\r\n")
    return DiffLine(sign, old, new, plain, plain != text)
