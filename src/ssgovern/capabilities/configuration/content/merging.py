"""Merges two edits of one text, line by line. Pure.

Invariant: no line of either edit is dropped. Where both change the same lines differently, or add
lines at the same place, the result has both between markers.
"""

from __future__ import annotations

from collections.abc import Sequence
from difflib import SequenceMatcher
from typing import NamedTuple

from ssgovern.capabilities.configuration.content.difference import COMPARED_MAX
from ssgovern.capabilities.configuration.content.inline_diff import alike

MINE, BETWEEN, THEIRS = "<<<<<<< your edit", "=======", ">>>>>>> published meanwhile"


class Merged(NamedTuple):
    """A merged text, and the number of places at which it has markers."""

    text: str
    conflicts: int


class _Edit(NamedTuple):
    """Replaces the lines of the base from `start` to before `end`."""

    start: int
    end: int
    is_mine: bool
    lines: Sequence[str]


def merge(base: str, mine: str, theirs: str) -> Merged:
    """Apply to `base` the changes of both other texts."""
    old, own, other = (text.replace("\r\n", "\n").split("\n") for text in (base, mine, theirs))
    groups: list[list[_Edit]] = []
    end = 0
    for edit in sorted([*_edits(old, own, is_mine=True), *_edits(old, other, is_mine=False)]):
        if groups and (edit.start < end or edit[:2] == groups[-1][-1][:2]):
            groups[-1].append(edit)
        else:
            groups.append([edit])
        end = max(end, edit.end)
    lines: list[str] = []
    at = conflicts = 0
    for group in groups:
        start, end = group[0].start, max(member.end for member in group)
        lines += old[at:start]
        a, b = (
            _applied(old, start, end, [member for member in group if member.is_mine == is_mine])
            for is_mine in (True, False)
        )
        if len(group) == 1 or a == b:
            lines += a if group[0].is_mine else b
        else:
            lines += [MINE, *a, BETWEEN, *b, THEIRS]
            conflicts += 1
        at = end
    return Merged("\n".join(lines + old[at:]), conflicts)


def marked_line(text: str) -> int:
    """Return the number of the first line with a marker of `merge`, or 0."""
    lines = enumerate(text.split("\n"), 1)
    return next((number for number, line in lines if line.strip() in (MINE, THEIRS)), 0)


def _edits(old: list[str], new: list[str], *, is_mine: bool) -> list[_Edit]:
    head = alike(old, new)
    tail = alike(old[head:][::-1], new[head:][::-1])
    a, b = old[head : len(old) - tail], new[head : len(new) - tail]
    if max(len(a), len(b)) > COMPARED_MAX:
        return [_Edit(head, head + len(a), is_mine, b)]
    return [
        _Edit(head + i1, head + i2, is_mine, b[j1:j2])
        for tag, i1, i2, j1, j2 in SequenceMatcher(None, a, b).get_opcodes()
        if tag != "equal"
    ]


def _applied(old: list[str], start: int, end: int, edits: Sequence[_Edit]) -> list[str]:
    lines: list[str] = []
    for edit in edits:
        lines += [*old[start : edit.start], *edit.lines]
        start = edit.end
    return lines + old[start:end]
