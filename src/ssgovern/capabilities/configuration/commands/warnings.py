"""How commands show the warnings of a review, `--strict` and `--accept`."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

import click

from ssgovern.cli.output import counted, visible
from ssgovern.sdk.configuration.hazards import check_accepted, codes_in
from ssgovern.sdk.configuration.values import ChangeWarning

_LISTED_MAX = 20


def accept_option[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Add --accept to a command."""
    return click.option(
        "--accept",
        multiple=True,
        metavar="CODE",
        callback=lambda _context, _option, codes: tuple(codes_in(codes)),
        help="Go on despite the hazard or warning with this code, such as switch-off. Repeatable.",
    )(function)


def strict_options[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Add --strict and --accept to a command."""
    text = "Fail on every warning, and not only on hazards; publish nothing then."
    return click.option("--strict", is_flag=True, help=text)(accept_option(function))


def print_review(warnings: Sequence[ChangeWarning]) -> None:
    """Print the first warnings, each with its code."""
    lines = [
        *dict.fromkeys(
            f"warning: {visible(warning.message)} [{warning.code}]" for warning in warnings
        )
    ]
    for line in lines[:_LISTED_MAX]:
        click.echo(line, err=True)
    if more := len(lines[_LISTED_MAX:]):
        click.echo(f"and {counted(more, 'more warning')}: --json lists them all", err=True)


def check_review(
    warnings: Sequence[ChangeWarning], accepted: Collection[str], *, strict: bool
) -> None:
    """End the command if a hazard is not accepted or, with `strict`, any other warning."""
    check_accepted(warnings, accepted)
    if refused := [warning for warning in warnings if strict and warning.code not in accepted]:
        print_review(refused)
        raise click.ClickException(
            f"--strict found {counted(len(refused), 'warning')}, and nothing was published."
            f" If you intend this, add --accept {refused[0].code}"
        )
