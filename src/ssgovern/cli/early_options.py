"""Lets the options that client commands share stand before the command's name."""

from __future__ import annotations

import click

from ssgovern.cli.unknown_command import unknown_command

_FLAGS = {"--json", "--debug", "--tls"}
_WITH_VALUE = {"-s", "--server", "-n", "--namespace", "-g", "--group", "--timeout"}
_WITH_VALUE |= {
    "--namespace-name",
    "--token",
    "--token-file",
    "--tls-ca",
    "--tls-cert",
    "--tls-key",
}


def moved_behind_command(ctx: click.Context, arguments: list[str]) -> list[str]:
    """Return the arguments with those options after the last word of the command's name.

    A command that lacks one of them then rejects it, as if it had been written there. Raises
    UsageError if a word names no command.
    """
    command: click.Command | None = ctx.command
    words: list[str] = []
    options: list[str] = []
    rest = arguments
    while rest and isinstance(command, click.Group):
        if count := _length(rest[0]):
            options, rest = options + rest[:count], rest[count:]
        elif rest[0].startswith("-"):
            break
        else:
            group, command = command, command.get_command(ctx, rest[0])
            if command is None and not ctx.resilient_parsing:
                problem = unknown_command(words, rest[0], group.list_commands(ctx))
                raise click.UsageError(problem, ctx)
            words, rest = [*words, rest[0]], rest[1:]
    return [*words, *options, *rest] if words else rest


def _length(argument: str) -> int:
    """Return how many arguments a shared option has that begins here, or 0."""
    if argument in _WITH_VALUE:
        return 2
    has_value = argument.partition("=")[0] in _WITH_VALUE or argument[:2] in _WITH_VALUE
    return int(has_value or argument in _FLAGS)
