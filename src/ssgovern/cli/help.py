"""`ss-govern help`, for those who expect it beside `--help`."""

from __future__ import annotations

import click

_HELP = """\b
Examples:
  ss-govern help config publish

\b
To complete commands, options, and names of services and items with Tab, add to
  ~/.bashrc:    eval "$(_SS_GOVERN_COMPLETE=bash_source ss-govern)"
  ~/.zshrc:     eval "$(_SS_GOVERN_COMPLETE=zsh_source ss-govern)"
  config.fish:  _SS_GOVERN_COMPLETE=fish_source ss-govern | source
"""


@click.command("help", epilog=_HELP)
@click.argument("words", metavar="[COMMAND]...", nargs=-1)
@click.pass_context
def help_(ctx: click.Context, words: tuple[str, ...]) -> None:
    """Show the help of a COMMAND, or list all commands."""
    root = ctx.find_root()
    root.command.main([*words, "--help"], root.info_name)
