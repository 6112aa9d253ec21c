"""`audit`: show the audit log of changes and denied requests."""

from __future__ import annotations

import asyncio
import re
import sys
from datetime import UTC, datetime

import click
from click.core import ParameterSource

from ssgovern import limits
from ssgovern.cli.authors import shown_authors
from ssgovern.cli.connection import ConnectionReport, connected
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.interrupt import until_stopped
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import print_json, toned, visible
from ssgovern.errors import DeadlineExceededError, InvalidArgumentError, UnavailableError
from ssgovern.sdk.client.admin.audit import AuditFilter, AuditTail, audit_page
from ssgovern.sdk.client.admin.audit_wording import LINE, changes_in_words, shown_changes
from ssgovern.wire.audit_meaning import meaning_of
from ssgovern.wire.pb import native_pb2

_POLL_S = 0.5
_VERBS = {
    "config.propose": "propose a change of",
    "config.approve": "approve a change of",
    "config.refuse": "refuse or withdraw a change of",
    "config.refused": "refuse a change of",
    "config.withdrawn": "withdraw a change of",
    "config.read_secret": "read the secret",
    "config.purge": "purge old versions of",
    "access.own_password": "change the password of",
    "namespace.approval_on": "turn approval on for",
    "namespace.approval_off": "turn approval off for",
    "namespace.unmarked": "removed the production mark of",
}
"""The operations whose own verb does not make a sentence with their subject."""

_HELP = """\b
Examples:
  ss-govern audit                         the newest 50 entries, of all nodes
  ss-govern audit --who ann --limit 500   one user's entries; for a token, use "token 4b1f…"
  ss-govern audit --follow --json         one JSON object a line, as entries are logged
  ss-govern audit -n prod --item orders.yaml
  ss-govern audit --service orders --outcome failed
Requires the admin right. A search covers all entries that the nodes keep, or says how far it has
looked. Ctrl-C stops --follow with exit code 130.
"""


@click.command(epilog=_HELP)
@click.option("--who", default="", help="Only this caller, as the log names it, and its tokens.")
@click.option("--item", default="", help="Only configuration items whose names contain this.")
@click.option("--service", default="", help="Only this service, its instances and its rules.")
@click.option(
    "--outcome",
    type=click.Choice(["ok", "failed", "permission_denied", "unauthenticated"]),
    help="Only this outcome; failed is any but ok.",
)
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
    target: Target,
    who: str,
    item: str,
    service: str,
    outcome: str | None,
    limit: int,
    bookkeeping: bool,
    follow: bool,
    count: int | None,
) -> int:
    """Show the audit log: operator changes, changes over HTTP, and denied requests.

    It covers all namespaces, unless you name one with an option.
    """
    # A namespace from the environment must not hide entries.
    source = click.get_current_context().get_parameter_source
    is_named = ParameterSource.COMMANDLINE in (source("namespace"), source("namespace_name"))
    about = AuditFilter(target.namespace if is_named else "", item, service, outcome or "")
    if follow:
        connection = ConnectionReport("entries resume after reconnecting")
        async with connected(target, connection.on_state_change) as registry:
            reader = AuditTail(registry._session, who, bookkeeping=bookkeeping, about=about)
            with connection.while_needed():
                return await until_stopped(_follow(reader, target, limit, count))
    if count:
        raise InvalidArgumentError("--entries requires --follow", field="entries")
    return await _list(target, who, about, limit, bookkeeping=bookkeeping)


async def _follow(reader: AuditTail, target: Target, newest: int, count: int | None) -> None:
    loop = asyncio.get_running_loop()
    printed = 0
    began = False
    while True:
        try:
            entries = await reader.read(loop.time() + target.timeout_s, newest)
            began = True
        except UnavailableError, DeadlineExceededError:
            # Fail only if the server has never answered. Later outages are printed by
            # `ConnectionReport`, and the read is retried.
            if not began:
                raise
            entries = []
        for entry in entries:
            if target.json:
                print_json(_document(entry))
            else:
                print(line_of(entry))
            printed += 1
            if printed == count:
                return
        sys.stdout.flush()
        await asyncio.sleep(_POLL_S)


async def _list(
    target: Target, who: str, about: AuditFilter, limit: int, *, bookkeeping: bool
) -> int:
    found: list[native_pb2.AuditEntry] = []
    failed: dict[int, str] = {}
    after, stopped_at_ms = "", 0
    async with connected(target) as registry:
        while True:
            page = await audit_page(
                registry._session,
                who=who,
                after=after,
                about=about,
                bookkeeping=bookkeeping,
                limit=min(limit - len(found), limits.AUDIT_PAGE_MAX),
                deadline=asyncio.get_running_loop().time() + target.timeout_s,
            )
            found += page.entries
            failed |= page.failed
            after, stopped_at_ms = page.next_after, max(stopped_at_ms, page.stopped_at_ms)
            if not after or len(found) >= limit:
                break
        authors = await shown_authors(registry, (entry.who for entry in found))
    for node, why in failed.items():
        click.echo(f"Node {node} did not answer: {why}", err=True)
    if stopped_at_ms:
        warning = f"The search ran out of time, and may lack entries before {_when(stopped_at_ms)}."
        click.echo(f"{warning} Narrow it, or read audit*.jsonl in the data directories.", err=True)
    if target.json:
        more = bool(after or stopped_at_ms)
        print_json({"entries": [_document(entry) for entry in found], "more": more})
        return EXIT_OK
    for entry in reversed(found):
        print(line_of(entry, authors[entry.who]))
    if not found:
        click.echo("No audit entry matches.", err=True)
    return EXIT_OK


def line_of(entry: native_pb2.AuditEntry, who: str = "") -> str:
    """Format an entry as a sentence, with changed lines below it. Escapes control characters."""
    outcome = toned(entry.outcome, "good" if entry.outcome == "ok" else "bad", sys.stdout)
    # The detail of a request over HTTP begins with its status, which the outcome repeats.
    detail = entry.detail if entry.way == "native" else re.sub(r"^\d{3}\b ?", "", entry.detail)
    said = "; ".join(filter(None, (_request(entry), changes_in_words(entry, "en"), detail)))
    at = toned(
        visible(f"({entry.way}, from {entry.origin or '?'}, node {entry.node_id})"),
        "dim",
        sys.stdout,
    )
    lines = [f"{_when(entry.time_ms)}  {outcome}  {visible(f'{who or entry.who}: {said}')}  {at}"]
    for change in shown_changes(entry):
        for sign, text in (("-", change.before), ("+", change.after)):
            if text and (line := LINE.fullmatch(change.name)):
                lines.append(visible(f"    {line[1]:>4} {sign} {text}"))
    return "\n".join(lines)


def _request(entry: native_pb2.AuditEntry) -> str:
    operation, subject = meaning_of(entry)
    if operation == "namespace.marked":
        return f"marked {subject} as production"
    area, _, verb = operation.partition(".")
    if area in ("", "http"):
        return f"{entry.action} {entry.target}".rstrip()
    kind = "" if area in ("config", "access") else f" {area.removesuffix('s')}"
    words = _VERBS.get(operation, verb.replace("_", " ") + kind)
    return f"{words} {subject}".rstrip()


def _when(time_ms: int) -> str:
    return f"{datetime.fromtimestamp(time_ms / 1000.0, UTC).astimezone():%Y-%m-%d %H:%M:%S}"


def _document(entry: native_pb2.AuditEntry) -> dict[str, object]:
    return {
        "node_id": entry.node_id,
        "number": entry.number,
        "time_ms": entry.time_ms,
        "who": entry.who,
        "origin": entry.origin,
        "way": entry.way,
        "operation": entry.operation,
        "subject": entry.subject,
        "action": entry.action,
        "target": entry.target,
        "outcome": entry.outcome,
        "detail": entry.detail,
        "changes": [
            {"name": field.name, "before": field.before, "after": field.after}
            for field in entry.changes
        ],
    }
