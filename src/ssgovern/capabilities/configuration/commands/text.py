"""Decodes and checks configuration files, and prints diffs."""

from __future__ import annotations

import difflib
import sys

import click

from ssgovern.capabilities.configuration.sdk.syntax import check_syntax
from ssgovern.cli.output import toned
from ssgovern.errors import InvalidArgumentError
from ssgovern.text import decode_text, looks_like


def checked_text(file: str, raw: bytes, type_: str) -> str:
    """Decode a file and normalize line endings; raise if it is invalid for its type."""
    try:
        text = decode_text(raw)
    except UnicodeDecodeError as error:
        raise InvalidArgumentError(
            f"{file}: byte {error.start + 1} is not UTF-8, this looks like {looks_like(raw)}: save"
            " it as UTF-8",
            field="content",
        ) from error
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    try:
        check_syntax(text.encode(), type_)
    except InvalidArgumentError as error:
        raise InvalidArgumentError(f"{file}: {error.message}", field="content") from error
    return text


def show_difference(
    old: str, new: str, name: str, older: str = "present", newer: str = "new"
) -> None:
    """Print a difference as `diff -u` does."""
    tones = {"+": "good", "-": "bad", "@": "dim"}
    lines = difflib.unified_diff(
        old.splitlines(), new.splitlines(), f"{name} {older}", f"{name} {newer}", lineterm=""
    )
    for line in lines:
        click.echo(toned(line, tones.get(line[:1], ""), sys.stdout))
