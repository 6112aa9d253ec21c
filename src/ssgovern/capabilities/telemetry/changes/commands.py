"""`changes`: list what has changed, and the commands that undo it."""

from __future__ import annotations

import json
from datetime import datetime

import click

from ssgovern.capabilities.telemetry.time_ranges import TIME_FORMS
from ssgovern.cli.authors import shown_authors
from ssgovern.cli.connection import connected
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import print_json, print_table, visible
from ssgovern.wire.pb import telemetry_pb2 as pb

_HELP = """\b
Examples:
  ss-govern changes                                the namespace's last 24 hours
  ss-govern changes orders --callees --since 1h    orders, and the services that it calls
"""


@click.command(epilog=_HELP)
@click.argument("service", default="")
@click.option(
    "--callees",
    is_flag=True,
    help="Also the services that SERVICE calls, and those behind calls that fail.",
)
@click.option("--since", default="24h", show_default=True, help=f"Start: {TIME_FORMS}.")
@click.option("--until", default="", help="End, like --since.  [default: now]")
@click.option("--limit", type=int, default=100, show_default=True, help="Maximum number listed.")
@client_command
async def changes(target: Target, /, **fields: object) -> None:
    """List deployments, crashes, configuration, rules and operators' actions, newest first.

    Each has the command that undoes it. The list covers all groups.
    """
    query = json.dumps({"namespace": target.namespace, **fields}).encode()
    async with connected(target) as registry:
        response = await registry.capability("telemetry").ask(
            "changes",
            pb.TelemetryQueryRequest(query_json=query),
            pb.TelemetryQueryResponse,
            repeatable=True,
        )
        answer = json.loads(response.answer_json)
        authors = await shown_authors(registry, (change["author"] for change in answer["changes"]))
    if target.json:
        print_json(answer)
        return
    rows = [
        [
            f"{datetime.fromtimestamp(change['time_ms'] / 1000).astimezone():%Y-%m-%d %H:%M:%S}",
            change["kind"],
            change["service"] or ", ".join(change["readers"]),
            ", ".join(
                filter(
                    None,
                    (
                        change["text"],
                        change.get("verdict_text"),
                        authors[change["author"]],
                        change["comment"],
                    ),
                )
            ),
            change["undo_command"],
        ]
        for change in answer["changes"]
    ]
    if rows:
        print_table(("TIME", "KIND", "SERVICE", "CHANGE", "WAY BACK"), rows)
    notes = [f"the list may be incomplete: {why}" for why in answer["missing"]]
    if answer["more"]:
        notes.append("there are more changes: name a service, or a shorter time")
    for note in notes or ([] if rows else ["no changes in this time: try an earlier --since"]):
        click.echo(visible(note), err=True)
