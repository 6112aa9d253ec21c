"""`ss-govern clients` and `ss-govern uses`."""

from __future__ import annotations

import click

from ssgovern.capabilities.clients.client_search import ProgramUses, UseSearch
from ssgovern.capabilities.clients.console.texts import TEXTS
from ssgovern.capabilities.clients.listing import ClientGroup, list_clients
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import Cell, duration_text, print_json, print_table, visible
from ssgovern.server.api.cluster_client import ClusterClient

_HELP = """\b
Examples:
  ss-govern clients                       all applications, the weakest first
  ss-govern clients orders                one application, address, user or protocol
  ss-govern clients --weak --json         with all addresses
An HTTP client stays listed for 15 minutes after its last request. With accept_plain, a Nacos login
without TLS stays for five hours. Clients state their own names, versions and addresses. The exit
code is 1 if the list may be incomplete.
"""
_USES_HELP = """\b
Examples:
  ss-govern uses 10.0.3.17                what the programs at an address use
  ss-govern uses orders --json            what an application uses, at each of its addresses
It searches all namespaces, and shows only what you may read. A client that polls stays listed for
90 seconds. The exit code is 1 if the list may be incomplete.
"""
_USES = ("registers", "subscribes", "listens")
_COLUMNS = ("PROTOCOL", "APPLICATION", "VERSION", "ADDRESS", "USER", "TLS", "SEEN", "TO TIGHTEN")


@click.command(epilog=_HELP)
@click.argument("text", default="")
@click.option("--weak", is_flag=True, help="Only clients that have something to tighten.")
@click.option(
    "--limit",
    type=click.IntRange(1),
    default=200,
    show_default=True,
    help="Maximum number of rows in the table. JSON is complete.",
)
@client_command
async def clients(target: Target, text: str, weak: bool, limit: int) -> int:
    """List the clients of Nacos's and other protocols' ports on all nodes, by application.

    Clients without a login, with a weak password or without TLS come first. It needs the right
    admin.
    """
    cluster = ClusterClient(lambda: connected(target))
    try:
        listing = await list_clients(cluster, target.timeout_s)
    finally:
        await cluster.close()
    groups = [
        group for group in listing.groups if group.matches(text) and (group.weaknesses or not weak)
    ]
    gaps = [f"Node {node} did not answer: {why}" for node, why in listing.failed]
    gaps += [
        TEXTS["clients_incomplete"].of("en").format(protocol=protocol)
        for protocol in listing.incomplete
    ]
    if target.json:
        print_json({"clients": [group._asdict() for group in groups], "gaps": gaps})
    elif groups:
        print_table(_COLUMNS, map(_row, groups[:limit]))
        if len(groups) > limit:
            click.echo(f"These are {limit} of {len(groups)}; --limit shows more.", err=True)
    else:
        click.echo("No such clients." if text or weak else "No clients.", err=True)
    for gap in gaps:
        click.echo(visible(gap), err=True)
    return EXIT_FAILED if gaps else EXIT_OK


def _row(group: ClientGroup) -> tuple[str | Cell, ...]:
    first, *more = group.addresses
    todo = ", ".join(TEXTS[f"clients_{weakness}"].of("en") for weakness in group.weaknesses)
    return (
        group.protocol,
        Cell(group.application or "-", "strong"),
        group.version or "-",
        f"{first} +{len(more)}" if more else first,
        group.user or "-",
        "yes" if group.is_tls else "no",
        f"{duration_text(group.idle_ms)} ago" if group.idle_ms else "connected",
        Cell(todo, "warn") if todo else "-",
    )


@click.command(epilog=_USES_HELP)
@click.argument("text", metavar="ADDRESS_OR_APPLICATION")
@client_command
async def uses(target: Target, text: str) -> int:
    """Show what an address or an application registers, subscribes to and listens to."""
    cluster = ClusterClient(lambda: connected(target))
    try:
        found = await UseSearch(await cluster.session(), target.timeout_s).by_text(text)
    finally:
        await cluster.close()
    gaps = [TEXTS["clients_failed"].of("en").format(node=node_id) for node_id in found.failed]
    if found.more:
        gaps.append(TEXTS["uses_more"].of("en"))
    rows = [row for client_uses in found.programs for row in _use_rows(client_uses)]
    if target.json:
        print_json({"uses": rows, "gaps": gaps})
    elif rows:
        names = "application", "address", "use", "namespace", "group", "name"
        cells = (
            [
                *(visible(str(row[name])) or "-" for name in names),
                "by address" if row["guessed"] else "",
            ]
            for row in rows
        )
        print_table((*map(str.upper, names), "GUESSED"), cells)
    else:
        click.echo(TEXTS["uses_none"].of("en"), err=True)
    for gap in gaps:
        click.echo(gap, err=True)
    return EXIT_FAILED if gaps else EXIT_OK


def _use_rows(program: ProgramUses) -> list[dict[str, object]]:
    return [
        {
            "application": program.application,
            "address": program.address,
            "use": use,
            "namespace": key.namespace,
            "group": key.group,
            "name": key.service,
            "guessed": use != "registers" and key in program.guessed,
        }
        for use in _USES
        for key in sorted(getattr(program, use))
    ]
