"""Reads and checks local files of rules."""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import click

from ssgovern.capabilities.configuration.content.saved_files import is_legacy, read_saved
from ssgovern.capabilities.rules.checking.documents import CheckedDocument, check_beside, check_text
from ssgovern.capabilities.rules.checking.source import split_documents
from ssgovern.cli.output import visible
from ssgovern.errors import InvalidArgumentError, LimitExceededError, SsGovernError
from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language.items import DocumentName
from ssgovern.sdk.rules.language.model import RuleDocument
from ssgovern.text import looks_like

_SUFFIXES = (".yaml", ".yml", ".json")


class LocalDocument(NamedTuple):
    """A valid document and the file that holds it."""

    file: str
    checked: CheckedDocument


def read_text(file: str) -> str:
    """Return a file's text with Unix line ends; `-` is standard input."""
    most = limits.RULE_FILE_BYTES_MAX
    try:
        if file == "-":
            raw = sys.stdin.buffer.read(most + 1)
        else:
            with Path(file).open("rb") as opened:
                raw = opened.read(most + 1)
    except OSError as error:
        raise InvalidArgumentError(f"cannot be read: {error.strerror}", field="file") from None
    if len(raw) > most:
        raise LimitExceededError(f"a file has at most {most} bytes", field="file", limit=most)
    try:
        text, form = read_saved(raw)
    except InvalidArgumentError:
        text, form = "\0", ""
    if "\0" in text:
        raise InvalidArgumentError(
            f"this looks like {looks_like(raw)}: save it as UTF-8 text", field="file"
        )
    if form and not form.startswith(("UTF-8", "CR")):
        remedy = (
            ". If that is the wrong encoding, save the file as UTF-8" if is_legacy(form) else ""
        )
        click.echo(f"{visible(file)}: converted from {form}{remedy}", err=True)
    return text


def read_documents(paths: Sequence[str]) -> dict[DocumentName, LocalDocument]:
    """Read and validate the rule documents in these files and folders.

    If any are invalid, raise a single error that lists the faults of all of them.
    """
    found: dict[DocumentName, LocalDocument] = {}
    faults: list[str] = []
    for file in dict.fromkeys(_files(paths)):
        try:
            pieces = list(split_documents(read_text(file)))
        except SsGovernError as error:
            faults.append(f"{file}: {error.message}")
            continue
        for line, text in pieces:
            try:
                local = LocalDocument(file, check_text(text, line))
            except SsGovernError as error:
                faults.append(f"{file}: {error.message}")
                continue
            first = found.setdefault(local.checked.name, local)
            if first is not local:
                faults.append(
                    f"{file}: line {line}: {local.checked.name.title} is in {first.file} already: "
                    "merge the two, or give one a 'part'"
                )
    _raise_all(faults)
    if not found:
        raise InvalidArgumentError(
            f"there are no rules in {', '.join(paths)}: files end in {', '.join(_SUFFIXES)}",
            field="PATH",
        )
    check_together(found.values(), [document.checked.document for document in found.values()])
    return found


def check_together(documents: Iterable[LocalDocument], others: list[RuleDocument]) -> None:
    """Raise if a rule can never match because of an earlier rule in another document."""
    faults: dict[str, str] = {}
    by_service = defaultdict[str, list[RuleDocument]](list)
    for other in others:
        by_service[other.service].append(other)
    for file, checked in documents:
        try:
            check_beside(checked, by_service[checked.document.service])
        except InvalidArgumentError as error:
            # Both documents report the same conflict, each with its own line number. Keep only the
            # first report.
            faults.setdefault(error.message.partition(": ")[2], f"{file}: {error.message}")
    _raise_all(list(faults.values()))


def _raise_all(faults: list[str]) -> None:
    if faults:
        raise InvalidArgumentError("\n".join(map(visible, faults)), field="content")


def _files(paths: Iterable[str]) -> Iterator[str]:
    for given in paths:
        if given == "-" or not Path(given).is_dir():
            yield given
            continue
        for path in sorted(Path(given).rglob("*")):
            is_hidden = any(part.startswith(".") for part in path.relative_to(given).parts)
            if path.suffix.lower() in _SUFFIXES and not is_hidden and not path.is_dir():
                yield str(path)
