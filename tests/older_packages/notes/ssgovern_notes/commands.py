"""`ss-govern note`: notes from a shell."""

from __future__ import annotations

import click

from ssgovern.cli.connection import connected
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import visible
from ssgovern_notes.client import Notes


@click.command()
@click.argument("service")
@click.argument("text", required=False)
@client_command
async def note(target: Target, service: str, text: str | None) -> None:
    """Show the note on SERVICE, or write TEXT in its place."""
    async with connected(target) as registry:
        notes = Notes(registry)
        found = await (notes.read(service) if text is None else notes.write(service, text))
    click.echo(f"{visible(found.text)}  ({visible(found.by) or 'somebody'})")
