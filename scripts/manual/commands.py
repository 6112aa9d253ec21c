"""Generates the reference of the command line from click's commands."""

from __future__ import annotations

import inspect
from collections.abc import Iterator

import click

from manual.tables import RepeatedRows, Row, plain, table
from ssgovern.cli.app import app
from ssgovern.cli.overview import under_headings

_HEADS = ("Option", "Meaning")
_SHARED = "[shared options](../commands.md#shared-options)"


def pages() -> dict[str, str]:
    """Return a page for each command, and their list."""
    root = click.Context(app, info_name="ss-govern")
    found, listed = {}, ""
    shared = _options(_command(root, "services"))
    for heading, names in under_headings(app.list_commands(root)).items():
        rows = []
        for name in names:
            context = _command(root, name)
            found[f"reference/commands/{name}.md"] = _page(context, shared)
            summary = plain(context.command.get_short_help_str(200))
            rows.append((f"[`{name}`](commands/{name}.md)", summary))
        listed += f"## {heading}\n\n{table(('Command', 'Purpose'), rows)}"
    listed += f"## Shared options\n\n{table(_HEADS, shared)}"
    return found | {"reference/commands.md": f"{listed}## Exit codes\n\n{_exit_codes()}"}


def _command(parent: click.Context, name: str) -> click.Context:
    assert isinstance(parent.command, click.Group), "only a group has commands"
    command = parent.command.get_command(parent, name)
    assert command is not None, "its group has listed it"
    return click.Context(command, parent, name)


def _exit_codes() -> str:
    return _prose("\b\n" + (app.epilog or "").partition("Exit codes:\n")[2])


def _options(context: click.Context) -> list[Row]:
    options = (
        parameter for parameter in context.command.params if isinstance(parameter, click.Option)
    )
    records = (option.get_help_record(context) for option in options if option.name != "help")
    return [(f"`{record[0]}`", plain(record[1])) for record in records if record]


def _prose(text: str) -> str:
    """Convert a help text, whose paragraphs that begin with a backspace are not wrapped."""
    paragraphs = filter(None, inspect.cleandoc(text).replace("\n\b", "\n\n\b").split("\n\n"))
    return "".join(
        f"```text{paragraph.lstrip()[1:]}\n```\n\n"
        if "\b" in paragraph
        else f"{plain(paragraph)}\n\n"
        for paragraph in paragraphs
    )


def _with_subcommands(context: click.Context) -> Iterator[click.Context]:
    yield context
    if isinstance(context.command, click.Group):
        for name in context.command.list_commands(context):
            yield from _with_subcommands(_command(context, name))


def _name(context: click.Context) -> str:
    return context.command_path.partition(" ")[2]


def _page(top: click.Context, shared: list[Row]) -> str:
    options = {subcommand: _options(subcommand) for subcommand in _with_subcommands(top)}
    sharing = [option for option in options if set(shared) <= set(options[option])]
    for context in sharing:
        options[context] = [row for row in options[context] if row not in shared]
    remarks = _remarks_on_sharing(list(options), sharing)
    if _name(top) == "server":
        remarks[top] = "Every [setting](../settings.md) is an option too.\n\n"
        options[top] = [option for option in options[top] if "default: " not in option[1]]
    repeated = RepeatedRows(options.values(), _HEADS, "Common options")
    sections = (
        _description(context) + remarks.get(context, "") + repeated.table_of(rows)
        for context, rows in options.items()
    )
    return "".join(sections) + repeated.section()


def _remarks_on_sharing(
    contexts: list[click.Context], sharing: list[click.Context]
) -> dict[click.Context, str]:
    """Say which commands take the shared options: once at the top, if most of a page's do."""
    commands = [context for context in contexts if not isinstance(context.command, click.Group)]
    others = [f"`{_name(command)}`" for command in commands if command not in sharing]
    if len(commands) == 1 or len(others) >= len(sharing):
        return dict.fromkeys(sharing, f"It takes the {_SHARED}.\n\n")
    exceptions = f", except {', '.join(others)}" if others else ""
    return {contexts[0]: f"Its subcommands take the {_SHARED}{exceptions}.\n\n"}


def _description(context: click.Context) -> str:
    command, name = context.command, _name(context)
    pieces = command.collect_usage_pieces(context)
    # Without arguments, the line of usage would only repeat the heading.
    has_arguments = any(isinstance(parameter, click.Argument) for parameter in command.params)
    usage = f"```text\n{context.command_path} {' '.join(pieces)}\n```\n\n" if has_arguments else ""
    return (
        f"{'#' * len(name.split())} {name}\n\n{usage}"
        f"{_prose(command.help or '')}{_prose(command.epilog or '')}"
    )
