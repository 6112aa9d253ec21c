"""Decodes and checks configuration files, and prints diffs."""

from __future__ import annotations

import difflib
import re
import shutil
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from itertools import zip_longest
from pathlib import Path

import click

from ssgovern.capabilities.configuration.content.difference import (
    DiffLine,
    difference,
    is_binary,
    side_by_side,
)
from ssgovern.capabilities.configuration.content.saved_files import is_legacy, read_saved
from ssgovern.capabilities.configuration.validating.validation import hidden
from ssgovern.cli.output import columns_of, toned, visible
from ssgovern.errors import (
    InvalidArgumentError,
    LimitExceededError,
    NotFoundError,
    PermissionDeniedError,
)
from ssgovern.model.passwords import hidden_lines
from ssgovern.sdk.configuration import limits
from ssgovern.sdk.configuration.configuration import Configuration
from ssgovern.sdk.configuration.content import check_size
from ssgovern.sdk.configuration.syntax import check_syntax

_HEADER_LINES = 2
_TONES = {"+": "good", "-": "bad", "@": "dim"}
_GUTTER = " | "
_MARGIN_COLUMNS = 7
"""The width of the margin that shows a line's number and its `+` or `-`."""
_FILE_BYTES_MAX = 4 * limits.CONFIG_CONTENT_BYTES_MAX
"""The longest file that is decoded. UTF-16 with CRLF needs up to four bytes for one of ours."""


encoding_option = click.option(
    "--encoding",
    default="",
    metavar="NAME",
    help="Encoding of files that are not Unicode, such as gbk or big5.  [default: detected]",
)


def read_text(file: str | Path, encoding: str = "") -> str:
    """Decode a file, or standard input for the string `-`, and normalize its line endings.

    Raises LimitExceededError if the text is too long for an item, without reading all of it.
    """
    with nullcontext(sys.stdin.buffer) if file == "-" else Path(file).open("rb") as opened:
        raw = opened.read(_FILE_BYTES_MAX + 1)
    if len(raw) <= _FILE_BYTES_MAX:
        try:
            text, form = read_saved(raw, encoding)
        except InvalidArgumentError as error:
            raise InvalidArgumentError(f"{file}: {error.message}", field="content") from error
        if len(text.encode()) <= limits.CONFIG_CONTENT_BYTES_MAX:
            show_form(str(file), form)
            return text
    limit = limits.CONFIG_CONTENT_BYTES_MAX
    raise LimitExceededError(
        f"{file} is too long: an item holds at most {limit >> 10} KiB ({limit} bytes). Split it",
        field="content",
        limit=limit,
    )


async def check_file(
    configuration: Configuration,
    group: str,
    name: str,
    content: bytes,
    type_: str,
    *,
    secret: bool | None = None,
) -> None:
    """Raise unless the content of an item has a permitted size and valid syntax."""
    check_size(content)
    async with hiding_secrets(configuration, group, name, secret=secret):
        check_syntax(content, type_)


@asynccontextmanager
async def hiding_secrets(
    configuration: Configuration, group: str, name: str, *, secret: bool | None = None
) -> AsyncIterator[None]:
    """Hide the details of a validation error in the block if the item is or becomes secret."""
    try:
        yield
    except InvalidArgumentError as error:
        if secret or await is_secret(configuration, group, name):
            raise hidden(name, error) from None
        raise


async def is_secret(configuration: Configuration, group: str, name: str) -> bool:
    """Whether an item's next version may be secret. A deleted item stays secret."""
    try:
        return (await configuration.history(name, group=group))[0].secret
    except NotFoundError:
        return False
    except PermissionDeniedError:
        return True


def show_form(file: str, form: str) -> None:
    """Print the encoding and line endings that a file was converted from, if it was converted."""
    if form:
        remedy = ". To read it in another encoding, pass --encoding" if is_legacy(form) else ""
        click.echo(f"{visible(file)}: converted from {form}{remedy}", err=True)


def note_if_binary(old: bytes | None, new: bytes | None) -> bool:
    """If either content is binary, print whether they differ, and return True."""
    if not (is_binary(old or b"") or is_binary(new or b"")):
        return False
    if old != new:
        click.echo("The contents differ. Binary content cannot be compared line by line.")
    return True


def show_difference(
    old: str,
    new: str,
    name: str,
    older: str = "present",
    newer: str = "new",
    *,
    with_passwords: bool = False,
) -> None:
    """Print a difference as `diff -u` does. It hides passwords, because it may end up in a log."""
    before, after = old.splitlines(), new.splitlines()
    shown = (before, after) if with_passwords else (hidden_lines(before), hidden_lines(after))
    numbers = [0, 0]
    lines = difflib.unified_diff(before, after, f"{name} {older}", f"{name} {newer}", lineterm="")
    for position, line in enumerate(lines):
        sign, text = line[0], line
        if sign == "@":
            numbers = [int(first) for first in re.findall(r"[-+](\d+)", line)]
        elif position >= _HEADER_LINES:
            side = int(sign == "+")
            text = sign + shown[side][numbers[side] - 1]
            numbers = [numbers[0] + (sign != "+"), numbers[1] + (sign != "-")]
        click.echo(toned(text, _TONES.get(sign, ""), sys.stdout))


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
        tones = [_TONES.get(line.sign, "") if line else "" for line in (before, after)]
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
