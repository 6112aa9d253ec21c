"""`config proposals`, `approve` and `refuse`: changes that need a second person's approval."""

from __future__ import annotations

import click

from ssgovern.capabilities.configuration.commands.output import (
    describe,
    document,
    print_published,
    published_at,
)
from ssgovern.capabilities.configuration.commands.text import note_if_binary, show_difference
from ssgovern.cli.authors import shown_authors
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import Cell, print_json, print_table, visible
from ssgovern.sdk.client.registry import Registry
from ssgovern.sdk.configuration.values import ConfigProposal

_HELP = """\b
An item is protected if a custom role grants `config-approve` for it. A change to it stays a
proposal until another user with that right approves it.
  ss-govern access roles set release --grant 'prod * config-read,config-approve'
"""


@click.command(epilog=_HELP)
@click.argument("name", default="")
@client_command
async def proposals(target: Target, name: str) -> int:
    """List pending proposals; with NAME, show their changes to that item."""
    async with connected(target) as registry:
        found = [
            each
            for each in await registry.configuration.proposals(group=target.group_name)
            if name in ("", each.name)
        ]
        authors = await shown_authors(registry, (each.version.author for each in found))
        if name and not target.json:
            for each in found:
                await _show(target, registry, each, authors[each.version.author])
    if target.json:
        documents = [document(each.name, each.version) | {"base": each.base} for each in found]
        print_json({"proposals": documents})
    elif not found:
        click.echo("No proposals are pending.", err=True)
    elif not name:
        rows = [
            (
                Cell(each.name, "strong"),
                str(each.number),
                published_at(each.version),
                authors[each.version.author] or "-",
                describe(each.version),
            )
            for each in found
        ]
        print_table(("ITEM", "PROPOSAL", "PROPOSED", "BY", "COMMENT"), rows, right=("PROPOSAL",))
    return EXIT_OK


async def _show(target: Target, registry: Registry, proposal: ConfigProposal, author: str) -> None:
    """Print a proposal and its diff."""
    configuration, group = registry.configuration, target.group_name
    name, version = proposal.name, proposal.version
    heading = f"proposal {proposal.number} by {author}, {published_at(version)}"
    click.echo(visible(f"{heading}: {describe(version)}"))
    if version.secret:
        click.echo("The content is secret: no difference is shown.", err=True)
        return
    whole = await configuration.proposal(name, proposal.number, group=group, masked=True)
    old = b""
    if proposal.base:
        before = await configuration.get(name, proposal.base, group=group, masked=True)
        old = b"" if before.secret else before.content or b""
    new = whole.version.content or b""
    if note_if_binary(old, new):
        return
    show_difference(
        old.decode(), new.decode(), name, str(proposal.base), f"proposal {proposal.number}"
    )


@click.command()
@click.argument("name")
@click.argument("number", type=click.IntRange(min=1))
@client_command
async def approve(target: Target, name: str, number: int) -> int:
    """Approve and publish another user's proposal NUMBER."""
    async with connected(target) as registry:
        version = await registry.configuration.approve(name, number, group=target.group_name)
    print_published(target, name, version, None)
    return EXIT_OK


@click.command()
@click.argument("name")
@click.argument("number", type=click.IntRange(min=1))
@click.option("-c", "--comment", default="", help="Comment for the audit log.")
@client_command
async def refuse(target: Target, name: str, number: int, comment: str) -> int:
    """Reject and discard proposal NUMBER."""
    async with connected(target) as registry:
        await registry.configuration.refuse(name, number, group=target.group_name, comment=comment)
    if target.json:
        print_json({"name": name, "proposal": number, "refused": True})
    else:
        click.echo(f"refused proposal {number} of {visible(name)}")
    return EXIT_OK
