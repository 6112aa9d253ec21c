"""How commands show the warnings of a review, and `--strict`."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import ParamSpec, TypeVar

import click

from ssgovern.cli.output import counted, visible
from ssgovern.sdk.configuration.values import ChangeWarning

P = ParamSpec("P")
T = TypeVar("T")

_LISTED_MAX = 20


def strict_options(function: Callable[P, T]) -> Callable[P, T]:
    """Add --strict and --accept to a command."""
    text = "With --strict, a warning with this code does not fail the command. Can be repeated."
    function = click.option("--accept", multiple=True, metavar="CODE", help=text)(function)
    text = "If there is a warning, publish nothing and exit with 1."
    return click.option("--strict", is_flag=True, help=text)(function)


def print_review(warnings: Sequence[ChangeWarning]) -> None:
    """Print the first warnings, each with its code."""
    lines = [*dict.fromkeys(f"warning: {visible(e.message)} [{e.code}]" for e in warnings)]
    for line in lines[:_LISTED_MAX]:
        click.echo(line, err=True)
    if more := len(lines[_LISTED_MAX:]):
        click.echo(f"and {counted(more, 'more warning')}: --json lists them all", err=True)


def check_strictly(warnings: Sequence[ChangeWarning], accepted: Collection[str]) -> None:
    """End the command if a warning is not accepted."""
    if refused := [each for each in warnings if each.code not in accepted]:
        print_review(refused)
        raise click.ClickException(
            f"--strict found {counted(len(refused), 'warning')}, and nothing was published."
            f" If you intend this, add --accept {refused[0].code}"
        )
