"""`sessions` and `events`: list client sessions and recent changes."""

from __future__ import annotations

import sys
from datetime import UTC, datetime

import click

from ssgovern.cli.connection import ConnectionReport, connected
from ssgovern.cli.exits import EXIT_OK
from ssgovern.cli.interrupt import until_stopped
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import (
    Cell,
    duration_text,
    print_json,
    print_table,
    toned,
    visible,
)
from ssgovern.errors import ClosedError, InvalidArgumentError
from ssgovern.model import DEFAULT_GROUP
from ssgovern.sdk.client.admin.event_feed import EventFeed
from ssgovern.sdk.client.admin.observed import Event, EventKind, SessionPage, SessionStatus
from ssgovern.sdk.client.registry import Registry

_SESSIONS_HELP = """\b
Examples:
  ss-govern sessions                      sessions on all nodes
  ss-govern sessions --client shop        clients whose name contains "shop"
  ss-govern sessions 6f3a                 session ids that start with 6f3a
  ss-govern sessions --json | jq '.sessions[] | select(.instances > 100)'
A lease keeps instances that were registered over HTTP; it has no connection.
"""

_EVENTS_HELP = """\b
Examples:
  ss-govern events                        recent events in the namespace
  ss-govern events orders -g shop         one service only
  ss-govern events --cluster --all        all namespaces, plus node and shard events
  ss-govern events --follow --json        one JSON object a line, as it happens
Nodes keep about the last 10,000 changes in memory. Ctrl-C stops --follow with exit code 130.
"""

_TONES = {
    EventKind.REGISTERED: "good",
    EventKind.IN_SERVICE: "good",
    EventKind.EXPIRED: "bad",
    EventKind.UNHEALTHY: "bad",
    EventKind.MISSED: "bad",
    EventKind.OUT_OF_SERVICE: "warn",
    EventKind.CLUSTER: "strong",
}


@click.command(epilog=_SESSIONS_HELP)
@click.argument("id_prefix", metavar="[ID]", default="")
@click.option("--client", "client_name", default="", help="Only clients whose name contains this.")
@click.option(
    "--limit",
    type=click.IntRange(1, 100_000),
    default=200,
    show_default=True,
    help="Maximum number of sessions to list.",
)
@client_command
async def sessions(target: Target, id_prefix: str, client_name: str, limit: int) -> int:
    """List client sessions and leases, optionally only those whose id starts with ID."""
    found: list[SessionStatus] = []
    after = ""
    async with connected(target) as registry:
        while True:
            page = await registry.sessions(
                id_prefix=id_prefix,
                client_name=client_name,
                after=after,
                limit=min(1_000, limit - len(found)),
            )
            found += page.sessions
            after = page.next_after
            if not after or len(found) >= limit:
                break
    _print_failed(page)
    if target.json:
        print_json(
            {"sessions": [_session_document(session) for session in found], "more": bool(after)}
        )
        return EXIT_OK
    if not found:
        click.echo("No such sessions." if id_prefix or client_name else "No sessions.", err=True)
        return EXIT_OK
    print_table(
        ("SESSION", "CLIENT", "ADDRESS", "STATE", "HEARD", "INSTANCES", "SUBSCRIPTIONS", "NODES"),
        [
            (
                Cell(session.session_id[:12], "strong"),
                session.client_name or "-",
                session.address or "-",
                _state(session),
                f"{duration_text(session.heard_ms)} ago",
                str(session.instances),
                str(session.subscriptions),
                ",".join(str(node.node_id) for node in session.nodes),
            )
            for session in found
        ],
        right=("INSTANCES", "SUBSCRIPTIONS"),
    )
    if after:
        click.echo(f"These are the first {len(found)}; --limit shows more.", err=True)
    return EXIT_OK


def _print_failed(page: SessionPage) -> None:
    for node, why in page.failed:
        click.echo(f"Node {node} did not answer: {why}", err=True)


def _state(session: SessionStatus) -> Cell:
    if session.is_protected:
        return Cell("protected", "bad")
    if session.lease:
        return Cell(f"lease, {duration_text(session.ttl_ms)}", "good")
    if session.connected:
        return Cell(f"connected {duration_text(session.connected_ms)}", "good")
    closed_ms = max(node.closed_ms for node in session.nodes)
    return Cell("lost" if closed_ms else "elsewhere", "warn")


def _session_document(session: SessionStatus) -> dict[str, object]:
    return {
        "id": session.session_id,
        "client": session.client_name,
        "address": session.address,
        "connected": session.connected,
        "lease": session.lease,
        "ttl_ms": session.ttl_ms,
        "connected_ms": session.connected_ms,
        "heard_ms": session.heard_ms,
        "instances": session.instances,
        "subscriptions": session.subscriptions,
        "protected": session.is_protected,
        "nodes": [
            {
                "node": node.node_id,
                "connected": node.connected,
                "heard_ms": node.heard_ms,
                "closed_ms": node.closed_ms,
                "shards": node.shards,
                "instances": node.instances,
                "subscriptions": node.subscriptions,
            }
            for node in session.nodes
        ],
    }


# --- events -------------------------------------------------------------------------------


@click.command(epilog=_EVENTS_HELP)
@click.argument("service", default="")
@click.option("--follow", "-f", is_flag=True, help="Keep printing new events.")
@click.option("--cluster", is_flag=True, help="Include node and shard events.")
@click.option("--all", "all_namespaces", is_flag=True, help="Include all namespaces.")
@click.option(
    "--limit",
    type=click.IntRange(1, 500),
    default=50,
    show_default=True,
    help="Number of recent events to show.",
)
@click.option(
    "--events", "count", type=click.IntRange(min=1), help="With --follow: exit after this many."
)
@client_command
async def events(
    target: Target,
    service: str,
    follow: bool,
    cluster: bool,
    all_namespaces: bool,
    limit: int,
    count: int | None,
) -> int:
    """Show recent instance events of SERVICE, or of all services."""
    if count and not follow:
        raise InvalidArgumentError("--events requires --follow", field="events")
    connection = ConnectionReport("events may be missing")
    async with connected(target, connection.on_state_change if follow else None) as registry:
        if follow:
            with connection.while_needed():
                async with registry.follow_events(
                    service,
                    group=target.group or "",
                    all_namespaces=all_namespaces,
                    cluster=cluster,
                    limit=limit,
                ) as feed:
                    return await until_stopped(_show(feed, target, count))
        return await _list(registry, target, service, all_namespaces, cluster, limit)


async def _list(
    registry: Registry,
    target: Target,
    service: str,
    all_namespaces: bool,
    cluster: bool,
    limit: int,
) -> int:
    page = await registry.events(
        service,
        group=target.group or "",
        all_namespaces=all_namespaces,
        cluster=cluster,
        limit=limit,
    )
    for node, why in page.failed:
        click.echo(f"Node {node} did not answer: {why}", err=True)
    if target.json:
        print_json({"events": [_event_document(event) for event in page.events]})
        return EXIT_OK
    for event in page.events:
        print(_line(event))
    if not page.events:
        click.echo("No recent events.", err=True)
    return EXIT_OK


async def _show(feed: EventFeed, target: Target, count: int | None) -> None:
    printed = 0
    async for event in feed:
        if target.json:
            print_json(_event_document(event))
        else:
            print(_line(event))
            sys.stdout.flush()
        printed += 1
        if printed == count:
            return
    raise ClosedError("the event stream was closed")


def _line(event: Event) -> str:
    when = f"{_local(event.time_ms):%Y-%m-%d %H:%M:%S}" if event.time_ms else "?" * 19
    kind = toned(
        f"{event.kind.value.replace('_', ' '):<14}", _TONES.get(event.kind, ""), sys.stdout
    )
    if event.kind is EventKind.MISSED:
        return f"{when}  {kind}  some events are no longer retained"
    if event.is_cluster or event.key is None:
        return f"{when}  {kind}  {visible(event.reason)}"
    text = f"{event.key.service} {event.instance_id}"
    if event.key.group != DEFAULT_GROUP:
        text = f"{event.key.group}/{text}"
    if event.instance_id != event.address:
        text += f" at {event.address}"
    for change in event.changes:
        text += f", {change.name} {change.before or '-'} -> {change.after or '-'}"
    by = f"  by {event.session_id[:12]}" if event.session_id else ""
    return f"{when}  {kind}  {visible(text)}{toned(by, 'dim', sys.stdout)}"


def _local(time_ms: int) -> datetime:
    return datetime.fromtimestamp(time_ms / 1000.0, UTC).astimezone()


def _event_document(event: Event) -> dict[str, object]:
    document: dict[str, object] = {"event": event.kind.value, "time_ms": event.time_ms}
    if event.key is not None:
        document |= {
            "namespace": event.key.namespace,
            "group": event.key.group,
            "service": event.key.service,
            "instance_id": event.instance_id,
            "address": event.address,
            "shard": event.shard,
            "epoch": event.position.epoch,
            "session_id": event.session_id,
            "author": event.author,
            "changes": [
                {"name": change.name, "before": change.before, "after": change.after}
                for change in event.changes
            ],
        }
    else:
        document["reason"] = event.reason
    document["revision"] = event.position.revision
    return document
