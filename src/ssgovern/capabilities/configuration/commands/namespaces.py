"""The `namespaces` commands, which list and name namespaces."""

from __future__ import annotations

import click

from ssgovern.cli.connection import connected
from ssgovern.cli.doctor.visit import namespaces_of
from ssgovern.cli.options import Target, client_command, print_done
from ssgovern.cli.output import print_json, print_table
from ssgovern.errors import PermissionDeniedError
from ssgovern.model.namespaces import NamedNamespace
from ssgovern.sdk.client.capability import in_namespace
from ssgovern.sdk.configuration.configuration import Configuration
from ssgovern.sdk.configuration.namespaces import (
    namespace_names,
    namespaces_with_items,
    store_namespace,
)

_EXAMPLES = """\b
Examples:
  ss-govern namespaces list
  ss-govern namespaces set 7c1f3a52-9b0e-4d6a-8f21-5e3b9d4c7a10 --name prod --production
  ss-govern config list --namespace-name prod
"""


@click.group(epilog=_EXAMPLES)
def namespaces() -> None:
    """List and name namespaces."""


@namespaces.command("list")
@client_command
async def list_namespaces(target: Target) -> None:
    """List the namespaces that hold something or have a name."""
    async with connected(target) as registry:
        names = await namespace_names(registry, fresh=True)
        ids = {each.id for each in names}
        for source in (namespaces_of, namespaces_with_items):
            try:
                ids.update(await source(registry))
            except PermissionDeniedError as error:
                click.echo(f"warning: the list may be incomplete: {error.message}", err=True)
    found = [names.of(each) for each in sorted(ids, key=names.label)]
    if target.json:
        fields = "id", "name", "description", "production"
        print_json({"namespaces": [dict(zip(fields, each, strict=True)) for each in found]})
    else:
        rows = [
            (e.id, e.name or "-", "yes" if e.is_production else "-", e.description) for e in found
        ]
        print_table(("ID", "NAME", "PRODUCTION", "DESCRIPTION"), rows)


@namespaces.command("set")
@click.argument("id_", metavar="ID")
@click.option("--name", help="What people call it; '' removes the name.")
@click.option("--description", help="What it is for.")
@click.option("--production/--no-production", default=None, help="Mark its pages as production.")
@client_command
async def set_namespace(
    target: Target, id_: str, name: str | None, description: str | None, production: bool | None
) -> int:
    """Name or describe a namespace; omitted options are left unchanged. Requires `admin`."""
    async with connected(target) as registry:

        async def items_of(namespace: str) -> Configuration:
            return in_namespace(registry, namespace).configuration

        names = await namespace_names(registry, fresh=True)
        present = names.of(id_)
        wanted = NamedNamespace(
            id_,
            present.name if name is None else name.strip(),
            present.description if description is None else description.strip(),
            present.is_production if production is None else production,
        )
        await store_namespace(items_of, names, wanted)
    return print_done(target, f"Saved the namespace {id_}.")
