"""`ss-govern clients`."""

from __future__ import annotations

import click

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
    groups = [e for e in listing.groups if e.matches(text) and (e.weaknesses or not weak)]
    gaps = [f"Node {node} did not answer: {why}" for node, why in listing.failed]
    gaps += [TEXTS["clients_incomplete"].of("en").format(protocol=e) for e in listing.incomplete]
    if target.json:
        print_json({"clients": [each._asdict() for each in groups], "gaps": gaps})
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
    todo = ", ".join(TEXTS[f"clients_{each}"].of("en") for each in group.weaknesses)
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
