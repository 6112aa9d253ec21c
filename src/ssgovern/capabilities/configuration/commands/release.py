"""`config release`: publish several files atomically."""

from __future__ import annotations

from pathlib import Path

import click

from ssgovern.capabilities.configuration.commands.text import encoding_option, read_text
from ssgovern.capabilities.configuration.commands.warnings import (
    accept_option,
    print_review,
)
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import Cell, counted, print_json, print_table, visible
from ssgovern.errors import InvalidArgumentError
from ssgovern.sdk.configuration.values import ConfigRelease

_HELP = """\b
Examples:
  ss-govern config release 2026-12-21 orders.yaml limits.yaml
  ss-govern config release 2026-12-21                          list its items
  ss-govern config release back --roll-back 2026-12-21
Programs that use several of the items see all of a release or none.
"""


@click.command(epilog=_HELP)
@click.argument("name")
@click.argument("files", nargs=-1, type=click.Path(exists=True, dir_okay=False))
@click.option(
    "--roll-back",
    metavar="RELEASE",
    help="Instead of FILES, restore the items of RELEASE to their state before it.",
)
@click.option("-c", "--comment", default="", help="Comment for the history.")
@accept_option
@encoding_option
@client_command
async def release(
    target: Target,
    name: str,
    files: tuple[str, ...],
    roll_back: str | None,
    comment: str,
    accept: tuple[str, ...],
    encoding: str,
) -> int:
    """Publish FILES atomically as release NAME; without FILES, show that release."""
    if files and roll_back:
        raise InvalidArgumentError("--roll-back takes no files", field="FILES")
    contents: dict[str, str | bytes | None] = {}
    for file in files:
        item = Path(file).name
        if item in contents:
            raise InvalidArgumentError(f"two files are called {item}", field="FILES")
        contents[item] = read_text(file, encoding)
    async with connected(target) as registry:
        configuration, group = registry.configuration, target.group_name
        if roll_back:
            found = await configuration.roll_back(
                roll_back, name, group=group, comment=comment, accept=accept
            )
        elif contents:
            found = await configuration.release(
                name, contents, group=group, comment=comment, accept=accept
            )
        else:
            found = await configuration.released(name, group=group)
        if roll_back or contents:
            print_review(await configuration.review_release(found, group=group))
    show_release(target, found, published=bool(roll_back or contents))
    return EXIT_OK


def show_release(target: Target, release: ConfigRelease, *, published: bool) -> None:
    """Print the items of a release."""
    if target.json:
        members = [
            {
                "name": member.item,
                "version": member.version,
                "before": member.before or None,
                "deleted": member.deleted,
            }
            for member in release.members
        ]
        print_json({"name": release.name, "items": members})
        return
    if published:
        count = counted(len(release.members), "item")
        click.echo(f"published release {visible(release.name)}: {count}")
    rows = [
        (
            Cell(member.item, "strong"),
            "deleted" if member.deleted else str(member.version),
            str(member.before or "-"),
        )
        for member in release.members
    ]
    print_table(("ITEM", "VERSION", "BEFORE"), rows, right=("VERSION", "BEFORE"))
