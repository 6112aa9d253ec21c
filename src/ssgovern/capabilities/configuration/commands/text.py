"""Decodes and checks configuration files, and prints diffs."""

from __future__ import annotations

import difflib
import shutil
import sys
from itertools import zip_longest

import click

from ssgovern.capabilities.configuration.content.difference import (
    DiffLine,
    difference,
    side_by_side,
)
from ssgovern.capabilities.configuration.content.saved_files import read_saved
from ssgovern.capabilities.configuration.sdk.syntax import check_syntax
from ssgovern.cli.output import columns_of, toned, visible
from ssgovern.errors import InvalidArgumentError

_TONES = {"+": "good", "-": "bad", "@": "dim"}
_GUTTER = " | "
_MARGIN_COLUMNS = 7
"""The width of the margin that shows a line's number and its `+` or `-`."""


encoding_option = click.option(
    "--encoding",
    default="",
    metavar="NAME",
    help="Encoding of files that are not Unicode, such as gbk or big5.  [default: detected]",
)


def checked_text(file: str, raw: bytes, type_: str, encoding: str = "") -> str:
    """Decode a file and normalize line endings; raise if it is invalid for its type."""
    try:
        text, form = read_saved(raw, encoding)
        show_form(file, form)
        check_syntax(text.encode(), type_)
    except InvalidArgumentError as error:
        raise InvalidArgumentError(f"{file}: {error.message}", field="content") from error
    return text


def show_form(file: str, form: str) -> None:
    """Print the encoding and line endings that a file was converted from, if it was converted."""
    if form:
        click.echo(f"{visible(file)}: converted from {form}", err=True)


def show_difference(
    old: str, new: str, name: str, older: str = "present", newer: str = "new"
) -> None:
    """Print a difference as `diff -u` does."""
    lines = difflib.unified_diff(
        old.splitlines(), new.splitlines(), f"{name} {older}", f"{name} {newer}", lineterm=""
    )
    for line in lines:
        click.echo(toned(line, _TONES.get(line[:1], ""), sys.stdout))


def show_side_by_side(old: str, new: str, older: str, newer: str) -> None:
    """Print a difference in two columns that fill the terminal. Long lines wrap."""
    width = max((shutil.get_terminal_size((130, 24)).columns - len(_GUTTER)) // 2, 20)
    rows = side_by_side(difference(old, new))
    if rows:
        click.echo(_padded(visible(older), width) + _GUTTER + visible(newer))
    for before, after in rows:
        sides = (
            _side(before, before.old if before else 0, width),
            _side(after, after.new if after else 0, width),
        )
        tones = [_TONES.get(each.sign, "") if each else "" for each in (before, after)]
        for left, right in zip_longest(*sides, fillvalue=""):
            left_side = toned(_padded(left, width), tones[0], sys.stdout)
            click.echo((left_side + _GUTTER + toned(right, tones[1], sys.stdout)).rstrip())


def _side(line: DiffLine | None, number: int, width: int) -> list[str]:
    """Return one side of a row, wrapped to `width` columns."""
    if line is None:
        return []
    if line.sign == "@":
        return ["  ..."]
    pieces, used = [f"{number:>5}{line.sign} "], _MARGIN_COLUMNS
    for character in visible(line.text.expandtabs(4)):
        if used + columns_of(character) > width:
            pieces.append(" " * _MARGIN_COLUMNS)
            used = _MARGIN_COLUMNS
        pieces[-1] += character
        used += columns_of(character)
    return pieces


def _padded(text: str, width: int) -> str:
    return text + " " * (width - columns_of(text))
