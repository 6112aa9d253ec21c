"""`config list`: list or search the items of a group or a namespace."""

from __future__ import annotations

from collections.abc import Sequence

import click

from ssgovern.capabilities.configuration.commands.output import item_document, published_at
from ssgovern.cli.authors import shown_authors
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import Cell, bytes_text, counted, print_json, print_table, visible
from ssgovern.sdk.configuration.values import ConfigItem

_NAMES_SHOWN = 10
_REASONS = {"secret": "secret", "binary": "not UTF-8", "trial": "only the version on trial"}
_HELP = """\b
Examples:
  ss-govern config list shop/
  ss-govern config list --search db.internal -n prod --all-groups
A search ignores case and shows the first matching line of each current version that you may read.
It names the items that it could not search. Without a match, the exit code is 1 unless --json.
"""

_Listed = list[tuple[str, ConfigItem]]
"""Items, each with its group."""


@click.command("list", epilog=_HELP)
@click.argument("prefix", default="")
@click.option("--search", default="", metavar="TEXT", help="Only items that contain this text.")
@click.option("--all-groups", is_flag=True, help="Cover every group of the namespace.")
@client_command
async def list_items(target: Target, prefix: str, search: str, all_groups: bool) -> int:
    """List items, or those whose names start with PREFIX."""
    if all_groups and target.group:
        raise click.UsageError("pass either --group or --all-groups")
    listed: _Listed = []
    searched: _Listed = []
    async with connected(target) as registry:
        configuration = registry.configuration
        for group in await configuration.groups() if all_groups else [target.group_name]:
            listed += [(group, item) for item in await configuration.items(prefix, group=group)]
            if search:
                found = await configuration.items(prefix, search=search, left_out=True, group=group)
                searched += [(group, item) for item in found]
        groups = [] if listed or all_groups else await configuration.groups()
        authors = await shown_authors(registry, (item.version.author for _, item in listed))
    where = f"namespace {target.namespace}" + ("" if all_groups else f", group {target.group_name}")
    if search:
        return _show_search(target, where, listed, searched, all_groups=all_groups)
    if target.json:
        print_json({"items": _documents(listed)})
    elif listed:
        _show_list(listed, authors, all_groups=all_groups)
    elif prefix and (all_groups or target.group_name in groups):
        click.echo(f"No item in {where} has a name that starts with {visible(prefix)}.", err=True)
    elif others := ", ".join(
        visible(group_name) for group_name in groups if group_name != target.group_name
    ):
        hint = f"There are items in the groups {others}: pass -g GROUP."
        click.echo(f"Nothing in {where}. {hint}", err=True)
    else:
        hint = "Publish a file: ss-govern config publish orders.yaml"
        click.echo(f"Nothing in {where}. {hint}", err=True)
    return EXIT_OK


def _documents(items: _Listed) -> list[dict[str, object]]:
    return [item_document(item) | {"group": group} for group, item in items]


def _show_list(listed: _Listed, authors: dict[str, str], *, all_groups: bool) -> None:
    rows = [
        (
            group,
            Cell(item.name, "strong"),
            f"{item.version.version}" + (f", {item.trial} on trial" if item.trial else ""),
            f"{item.version.type}, secret" if item.version.secret else item.version.type,
            bytes_text(item.version.size_bytes),
            published_at(item.version),
            authors[item.version.author] or "-",
        )
        for group, item in listed
    ]
    columns = ("GROUP", "ITEM", "VERSION", "TYPE", "SIZE", "PUBLISHED", "BY")
    first = 0 if all_groups else 1
    print_table(columns[first:], [row[first:] for row in rows], right=("VERSION", "SIZE"))


def _show_search(
    target: Target, where: str, listed: _Listed, searched: _Listed, *, all_groups: bool
) -> int:
    """Print the matches, how many items were searched, and which were not."""
    matches = [(group, item) for group, item in searched if item.line]
    left_out = [(group, item.name, "secret") for group, item in listed if item.version.secret]
    left_out += [
        (group, item.name, "binary") for group, item in searched if item.left_out == "binary"
    ]
    count = len(listed) - len(left_out)
    left_out += [(group, item.name, "trial") for group, item in listed if item.trial]
    if target.json:
        skipped = [{"group": group, "name": name, "reason": why} for group, name, why in left_out]
        print_json({"items": _documents(matches), "searched": count, "left_out": skipped})
        return EXIT_OK
    if matches:
        first = 0 if all_groups else 1
        rows = [
            (group, Cell(item.name, "strong"), str(item.line), Cell(item.found))[first:]
            for group, item in matches
        ]
        print_table(("GROUP", "ITEM", "LINE", "FOUND")[first:], rows, right=("LINE",))
    hint = "" if all_groups else " --all-groups searches the whole namespace."
    summary = f"Found in {len(matches)} of {counted(count, 'item')} searched in {where}.{hint}"
    click.echo(summary, err=True)
    for reason, text in _REASONS.items():
        names = [
            f"{group}/{name}" if all_groups else name
            for group, name, why in left_out
            if why == reason
        ]
        if names:
            click.echo(f"Not searched ({text}): {_some_of(names)}", err=True)
    return EXIT_OK if matches else EXIT_FAILED


def _some_of(names: Sequence[str]) -> str:
    more = len(names) - _NAMES_SHOWN
    return visible(", ".join(names[:_NAMES_SHOWN])) + (f" and {more} more" if more > 0 else "")
