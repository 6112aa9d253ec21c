"""`audit`: show the audit log of changes and denied requests."""

from __future__ import annotations

import asyncio
import sys
from datetime import UTC, datetime

import click

from ssgovern import limits
from ssgovern.cli.authors import shown_authors
from ssgovern.cli.connection import ConnectionReport, connected
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.interrupt import until_stopped
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import print_json, toned, visible
from ssgovern.errors import DeadlineExceededError, InvalidArgumentError, UnavailableError
from ssgovern.sdk.client.operating.audit import AuditTail, audit_page
from ssgovern.wire.pb import native_pb2

_POLL_S = 0.5

_HELP = """\b
Examples:
  ss-govern audit                         the newest 50 entries, of all nodes
  ss-govern audit --who ann --limit 500   one user's entries; for a token, use "token 4b1f…"
  ss-govern audit --follow --json         one JSON object a line, as entries are logged
  ss-govern audit --json | jq '.entries[] | select(.outcome != "ok")'
Requires the admin right. Nodes return their newest 2,000 entries; older ones are in the
files audit*.jsonl of their data directories. Ctrl-C stops --follow with exit code 130.
"""


@click.command(epilog=_HELP)
@click.option("--who", default="", help="Only this caller, as the log names it, and its tokens.")
@click.option(
    "--limit",
    type=click.IntRange(1, 100_000),
    default=50,
    show_default=True,
    help="Number of recent entries to show.",
)
@click.option(
    "--bookkeeping",
    is_flag=True,
    help="Also show the nodes' writes to their own state, such as the ledger of alarms.",
)
@click.option("--follow", "-f", is_flag=True, help="Keep printing new entries.")
@click.option(
    "--entries", "count", type=click.IntRange(min=1), help="With --follow: exit after this many."
)
@client_command
async def audit(
    target: Target, who: str, limit: int, bookkeeping: bool, follow: bool, count: int | None
) -> int:
    """Show the audit log: operator changes, changes over HTTP, and denied requests."""
    if follow:
        connection = ConnectionReport("entries resume after reconnecting")
        async with connected(target, connection.on_state_change) as registry:
            reader = AuditTail(registry._session, who, bookkeeping=bookkeeping)
            with connection.while_needed():
                return await until_stopped(_follow(reader, target, limit, count))
    if count:
        raise InvalidArgumentError("--entries requires --follow", field="entries")
    return await _list(target, who, limit, bookkeeping=bookkeeping)


async def _follow(reader: AuditTail, target: Target, newest: int, count: int | None) -> None:
    loop = asyncio.get_running_loop()
    printed = 0
    began = False
    while True:
        try:
            entries = await reader.read(loop.time() + target.timeout_s, newest)
            began = True
        except (UnavailableError, DeadlineExceededError):
            # Fail only if the server has never answered. Later outages are printed by
            # `ConnectionReport`, and the read is retried.
            if not began:
                raise
            entries = []
        for each in entries:
            if target.json:
                print_json(_document(each))
            else:
                print(line_of(each))
            printed += 1
            if printed == count:
                return
        sys.stdout.flush()
        await asyncio.sleep(_POLL_S)


async def _list(target: Target, who: str, limit: int, *, bookkeeping: bool) -> int:
    found: list[native_pb2.AuditEntry] = []
    failed: dict[int, str] = {}
    after = ""
    async with connected(target) as registry:
        while True:
            page = await audit_page(
                registry._session,
                who=who,
                after=after,
                bookkeeping=bookkeeping,
                limit=min(limit - len(found), limits.AUDIT_PAGE_MAX),
                deadline=asyncio.get_running_loop().time() + target.timeout_s,
            )
            found += page.entries
            failed |= page.failed
            after = page.next_after
            if not after or len(found) >= limit:
                break
        authors = await shown_authors(registry, (each.who for each in found))
    for node, why in failed.items():
        click.echo(f"Node {node} did not answer: {why}", err=True)
    if target.json:
        print_json({"entries": [_document(each) for each in found], "more": bool(after)})
        return EXIT_OK
    for each in reversed(found):
        print(line_of(each, authors[each.who]))
    if not found:
        click.echo("No recent audit entries.", err=True)
    return EXIT_OK


def line_of(each: native_pb2.AuditEntry, who: str = "") -> str:
    """Format an entry as one line, escaping control characters."""
    when = datetime.fromtimestamp(each.time_ms / 1000.0, UTC).astimezone()
    outcome = toned(each.outcome, "good" if each.outcome == "ok" else "bad", sys.stdout)
    text = f"{who or each.who} from {each.origin or '?'} ({each.way}): {each.action} {each.target}"
    if each.operation:
        named = "" if each.subject == each.target else each.subject
        text = f"{text.rstrip()} [{f'{each.operation} {named}'.rstrip()}]"
    changes = [f"{one.name} {one.before or '-'} -> {one.after or '-'}" for one in each.changes]
    rest = ", ".join([each.detail, *changes] if each.detail else changes)
    line = f"{when:%Y-%m-%d %H:%M:%S}  {outcome}  {visible(text.rstrip())}"
    at = toned(f"  at node {each.node_id}", "dim", sys.stdout)
    return f"{line}{visible(f', {rest}') if rest else ''}{at}"


def _document(each: native_pb2.AuditEntry) -> dict[str, object]:
    return {
        "node_id": each.node_id,
        "number": each.number,
        "time_ms": each.time_ms,
        "who": each.who,
        "origin": each.origin,
        "way": each.way,
        "operation": each.operation,
        "subject": each.subject,
        "action": each.action,
        "target": each.target,
        "outcome": each.outcome,
        "detail": each.detail,
        "changes": [
            {"name": one.name, "before": one.before, "after": one.after} for one in each.changes
        ],
    }
