"""Every command and option shown in the documentation exists."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from ssgovern.cli.app import LazyGroup

ROOT = Path(__file__).parents[3]
DOCUMENTS = [
    path
    for folder in (".", "docs/[ez]*/**", "deploy", "deploy/*", "examples", "examples/three-*")
    for path in sorted(ROOT.glob(f"{folder}/*"))
    if path.suffix in (".md", ".toml", ".service", ".yaml")
]
_COMMAND = re.compile(r"(?:^|[`$/( ])ss-govern ((?:[^`#|;&>\n\\]|\\\n)+)", re.MULTILINE)


def shown() -> Iterator[tuple[str, str]]:
    """Yield each document's name with the arguments of each command in it."""
    for path in DOCUMENTS:
        for arguments in _COMMAND.findall(path.read_text("utf-8")):
            first = arguments.split()[0] if arguments.split() else ""
            if first in LazyGroup().list_commands(click.Context(LazyGroup())):
                yield path.name, arguments.replace("\\\n", " ")


def options_of(command: click.Command) -> set[str]:
    """Return the names of a command's options."""
    return {
        name
        for parameter in command.params
        for name in (*parameter.opts, *parameter.secondary_opts)
    }


def names_below(group: click.Group) -> Iterator[str]:
    """Yield the full name of each command and subcommand that the help shows."""
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        if command is not None and not command.hidden:
            yield name
            if isinstance(command, click.Group):
                yield from (f"{name} {below}" for below in names_below(command))


def test_the_chinese_list_has_one_line_for_each_command() -> None:
    """No command is missing, left over or described only in English."""
    page = (ROOT / "docs/zh/reference/command-list.md").read_text("utf-8")
    listed = re.findall(r"^\| \[`(.+?)`\]\S+ \| .*[\u4e00-\u9fff]", page, re.MULTILINE)
    assert sorted(listed) == sorted(names_below(LazyGroup()))


def test_there_are_commands_to_check() -> None:
    """The search finds commands in the documentation."""
    assert len(set(shown())) > 60


@pytest.mark.parametrize(("document", "arguments"), sorted(set(shown())))
def test_a_command_in_a_document_exists(document: str, arguments: str) -> None:
    """Each documented command exists and has the options shown."""
    command: click.Command = LazyGroup()
    # Text in quotes or after two dashes belongs to another program.
    words = re.sub(r"'[^']*'", "''", arguments).partition(" -- ")[0].split()
    while isinstance(command, click.Group) and words and words[0][0].isalpha():
        found = command.get_command(click.Context(command), words.pop(0))
        assert found is not None, f"{document}: ss-govern {arguments}"
        command = found
    named = {re.split("[=)]", word)[0] for word in words if re.match(r"--?[a-z]", word)}
    assert named <= {*options_of(command), "--help"}, f"{document}: ss-govern {arguments}"
