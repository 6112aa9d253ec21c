"""`config purge`: drop an item's old versions for good."""

from __future__ import annotations

import click

from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.options import Target, client_command, print_done
from ssgovern.cli.output import counted, print_json, visible
from ssgovern.errors import NotFoundError

_HELP = """\b
After a password was published in clear:
  ss-govern config publish db.yaml --secret      with a new password
  ss-govern config purge db.yaml
Purged versions cannot be restored. Their bytes stay in the nodes' files until these are rewritten,
and in audit logs and older backups, so change the password in any case. Requires the right admin.
"""


@click.command(epilog=_HELP)
@click.argument("name")
@click.option(
    "--before",
    type=click.IntRange(min=1),
    metavar="VERSION",
    help="The oldest version to keep.  [default: the current one]",
)
@client_command
async def purge(target: Target, name: str, before: int | None) -> int:
    """Drop an item's old versions for good.

    This also drops its closed and outdated proposals, and works for a deleted item too.
    """
    async with connected(target) as registry:
        configuration, group = registry.configuration, target.group_name
        count = await configuration.purge(name, before=before or 0, group=group)
        try:
            kept = (await configuration.history(name, group=group))[::-1]
        except NotFoundError:
            return print_done(target, f"purged the closed proposals of {visible(name)}")
    in_clear = [version.version for version in kept if not (version.secret or version.deleted)]
    if target.json:
        print_json({"name": name, "purged": count, "oldest": kept[0].version, "in_clear": in_clear})
        return EXIT_OK
    click.echo(
        f"purged {counted(count, 'version')} of {visible(name)}; "
        f"the oldest is now {kept[0].version}"
    )
    if in_clear:
        click.echo(f"Versions still in clear: {', '.join(map(str, in_clear))}.", err=True)
    return EXIT_OK
