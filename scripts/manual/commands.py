"""Generates the reference of the command line from click's commands."""

from __future__ import annotations

import inspect
from collections.abc import Iterator

import click

from manual.tables import plain, table
from ssgovern.cli.app import app
from ssgovern.cli.overview import under_headings


def pages() -> dict[str, str]:
    """Return a page for each command, and their list."""
    root = click.Context(app, info_name="ss-govern")
    found, listed = {}, ""
    shared = _options(_command(root, "services"))
    for heading, names in under_headings(app.list_commands(root)).items():
        rows = []
        for name in names:
            context = _command(root, name)
            found[f"reference/commands/{name}.md"] = "".join(_sections(context, shared))
            summary = plain(context.command.get_short_help_str(200))
            rows.append((f"[`{name}`](commands/{name}.md)", summary))
        listed += f"## {heading}\n\n{table(('Command', 'Purpose'), rows)}"
    listed += f"## Shared options\n\n{table(('Option', 'Meaning'), shared)}"
    return found | {"reference/commands.md": f"{listed}## Exit codes\n\n{_exit_codes()}"}


def _command(parent: click.Context, name: str) -> click.Context:
    assert isinstance(parent.command, click.Group), "only a group has commands"
    command = parent.command.get_command(parent, name)
    assert command is not None, "its group has listed it"
    return click.Context(command, parent, name)


def _exit_codes() -> str:
    return _prose("\b\n" + (app.epilog or "").partition("Exit codes:\n")[2])


def _options(context: click.Context) -> list[tuple[str, str]]:
    options = (each for each in context.command.params if isinstance(each, click.Option))
    records = (each.get_help_record(context) for each in options if each.name != "help")
    return [(f"`{each[0]}`", plain(each[1])) for each in records if each]


def _prose(text: str) -> str:
    """Convert a help text, whose paragraphs that begin with a backspace are not wrapped."""
    paragraphs = filter(None, inspect.cleandoc(text).replace("\n\b", "\n\n\b").split("\n\n"))
    return "".join(
        f"```text{each.lstrip()[1:]}\n```\n\n" if "\b" in each else f"{plain(each)}\n\n"
        for each in paragraphs
    )


def _sections(context: click.Context, shared: list[tuple[str, str]]) -> Iterator[str]:
    command, words = context.command, context.command_path.split()[1:]
    yield f"{'#' * len(words)} {' '.join(words)}\n\n"
    usage = " ".join(command.collect_usage_pieces(context))
    yield f"```text\n{context.command_path} {usage}\n```\n\n"
    yield _prose(command.help or "") + _prose(command.epilog or "")
    options = _options(context)
    if words == ["server"]:
        yield "Every [setting](../settings.md) is an option too.\n\n"
        options = [each for each in options if "default: " not in each[1]]
    elif set(shared) <= set(options):
        yield "It takes the [shared options](../commands.md#shared-options).\n\n"
        options = [each for each in options if each not in shared]
    yield table(("Option", "Meaning"), options)
    for name in command.list_commands(context) if isinstance(command, click.Group) else ():
        yield from _sections(_command(context, name), shared)
