"""The `namespaces` commands, which list and name namespaces."""

from __future__ import annotations

import time

import click

from ssgovern.capabilities.configuration.approval_switch import approval_of, set_approval
from ssgovern.cli.connection import connected
from ssgovern.cli.doctor.visit import namespaces_of
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.options import Target, client_command, print_done
from ssgovern.cli.output import print_json, print_table
from ssgovern.errors import PermissionDeniedError
from ssgovern.model.namespaces import NamedNamespace
from ssgovern.sdk.client.admin.access import AccessAdministration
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
  ss-govern namespaces approval prod on --reviewer ann --reviewer bob
  ss-govern config list --namespace-name prod
"""


@click.group(epilog=_EXAMPLES)
def namespaces() -> None:
    """List and name namespaces, and turn approval on or off."""


@namespaces.command("list")
@client_command
async def list_namespaces(target: Target) -> None:
    """List the namespaces that hold something or have a name."""
    async with connected(target) as registry:
        names = await namespace_names(registry, fresh=True)
        ids = {namespace.id for namespace in names}
        for source in (namespaces_of, namespaces_with_items):
            try:
                ids.update(await source(registry))
            except PermissionDeniedError as error:
                click.echo(f"warning: the list may be incomplete: {error.message}", err=True)
    found = [names.of(namespace_id) for namespace_id in sorted(ids, key=names.label)]
    if target.json:
        fields = "id", "name", "description", "production"
        print_json(
            {"namespaces": [dict(zip(fields, namespace, strict=True)) for namespace in found]}
        )
    else:
        rows = [
            (
                namespace.id,
                namespace.name or "-",
                "yes" if namespace.is_production else "-",
                namespace.description,
            )
            for namespace in found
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


@namespaces.command()
@click.argument("id_", metavar="ID")
@click.argument("state", type=click.Choice(["on", "off"]), required=False)
@click.option(
    "--reviewer",
    "reviewers",
    multiple=True,
    metavar="USER",
    help="A user who may approve; repeat it. The list replaces the earlier reviewers.",
)
@client_command
async def approval(target: Target, id_: str, state: str | None, reviewers: tuple[str, ...]) -> int:
    """Show whether changes need approval, or turn that on or off.

    While it is on, a change of configuration or rules is a proposal until a reviewer or another
    administrator approves it. Requires `admin`.
    """
    if reviewers and state != "on":
        raise click.UsageError("--reviewer needs the state on")
    async with connected(target) as registry:
        administration, names = AccessAdministration(registry), await namespace_names(registry)
        if id_ not in names and (ids := names.ids_named(id_)):
            raise click.UsageError(f"{id_} is the name of a namespace: use its id, {ids[0]}")
        if state is None:
            found = approval_of((await administration.show()).state, id_)
        else:
            found = await set_approval(
                administration,
                id_,
                time.time() * 1000,
                on=state == "on",
                reviewers=reviewers or None,
            )
    if target.json:
        print_json({"namespace": id_, **found._asdict()})
        return EXIT_OK
    if found.is_on:
        who = ", ".join(found.reviewers) or "none yet, so only administrators can approve"
        click.echo(f"Approval is on in {id_}. Reviewers, with the role {found.role}: {who}.")
    else:
        click.echo(f"The switch for approval is off in {id_}.")
    if found.other_roles:
        click.echo(
            "Whatever the switch says, changes need approval where these roles grant"
            f" config-approve: {', '.join(found.other_roles)}."
        )
    # A pipeline that turns approval off must not go on as if its changes were published at once.
    return EXIT_FAILED if state == "off" and found.other_roles else EXIT_OK
