"""`subscribers`, `drain` and `deregister --wait`: track changes reaching subscribers."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from itertools import islice

import click

from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import Cell, counted, duration_text, print_json, print_table, visible
from ssgovern.cli.services.groups import for_reading, naming_group, print_group_advice
from ssgovern.cli.services.other_ports import print_other_ports
from ssgovern.errors import InvalidArgumentError, PermissionDeniedError, SsGovernError
from ssgovern.sdk.client.admin.applications import applications_of
from ssgovern.sdk.client.admin.subscribers import (
    NODE_CLIENT_NAME,
    Delivery,
    Release,
    ServiceSubscribers,
    Subscriber,
)
from ssgovern.sdk.client.registrations.stop_pause import cache_time_s
from ssgovern.sdk.client.registry import Registry

WAIT_S = 30.0
"""How long commands wait for subscribers by default."""
STILL_CALLING = "may call the instance until their next refresh: wait that long before you stop it"
_NAMED_MAX = 3

_SUBSCRIBERS_HELP = """\b
Examples:
  ss-govern subscribers orders
  ss-govern subscribers orders --json | jq '.subscribers[] | select(.behind_s > 5)'
Subscribers report what they have applied with their heartbeats, so a row may be a second old. A
dash means that the client does not report it, as those of other protocols do not. A question mark
follows a name that is guessed from the client's address.
"""

_DRAIN_HELP = """\b
Examples:
  ss-govern drain orders 10.0.0.7:8080                  then it is safe to restart it
  ss-govern drain orders 10.0.0.7:8080 --deregister --grace 10
INSTANCE is an id, or a HOST:PORT that only one instance has.
The instance is disabled, and stays disabled when it registers again: `ss-govern update
orders 10.0.0.7:8080 --enable` puts it back. After --deregister the program's next start gets
calls again, unless it registers through another registry's port. Exit code 1 if a
subscriber rejected the change or did not confirm in time, or if the instance registered again
meanwhile; it is then not deregistered. Callers on the ports of other registries cannot confirm,
so the command waits for their caches: 40 s, or 70 s for Eureka's clients.
"""


@click.command(epilog=_SUBSCRIBERS_HELP)
@click.argument("service")
@client_command
async def subscribers(target: Target, service: str) -> int:
    """Show the subscribers of SERVICE, and the revision each has applied."""
    async with connected(target) as registry:
        target = await for_reading(target, registry, service)
        found = await applications_of(registry, registry._key(service, target.group_name))
    return show_subscribers(target, "service", service, found)


def show_subscribers(target: Target, kind: str, name: str, found: ServiceSubscribers) -> int:
    """Print the subscribers of a service or item, and the revision each has applied."""
    revision = 0 if found.position is None else found.position.revision
    if target.json:
        print_json(
            {
                "namespace": target.namespace,
                "group": target.group_name,
                kind: name,
                "revision": revision,
                "subscribers": [_document(subscriber) for subscriber in found.subscribers],
                "unanswered": list(found.unanswered),
            }
        )
        return EXIT_OK
    if found.subscribers:
        columns: tuple[str, ...] = ("CLIENT", "ADDRESS", "NODE", "SESSION", "REVISION", "BEHIND")
        if any(subscriber.version or subscriber.rejection for subscriber in found.subscribers):
            columns += ("VERSION", "REJECTED")
        print_table(
            columns,
            [_row(subscriber)[: len(columns)] for subscriber in found.subscribers],
            right=("REVISION", "BEHIND", "VERSION"),
        )
    else:
        click.echo(f"{name} has no subscribers.", err=True)
    print_warnings(name, found.subscribers)
    _print_unanswered(found.unanswered)
    return EXIT_OK


def print_warnings(name: str, subscribers: Iterable[Subscriber]) -> None:
    """Print the likely mistakes that programs have found in the version that they use."""
    by_warning: dict[str, list[Subscriber]] = {}
    for subscriber in subscribers:
        if subscriber.warning:
            by_warning.setdefault(subscriber.warning, []).append(subscriber)
    for warning, rows in islice(by_warning.items(), _NAMED_MAX):
        who = _names(tuple(rows), len(rows))
        click.echo(f"warning: {visible(name)}: {visible(warning)}: {who}", err=True)


def _row(subscriber: Subscriber) -> tuple[str | Cell, ...]:
    revision = "-" if subscriber.position is None else str(subscriber.position.revision)
    behind = Cell("", "dim")
    if subscriber.behind_s:
        behind = Cell(
            duration_text(int(subscriber.behind_s * 1000)), "bad" if subscriber.behind_s > 2 else ""
        )
    return (
        Cell(
            visible(subscriber.client_name + ("?" if subscriber.is_name_guessed else "")), "strong"
        ),
        visible(subscriber.address),
        str(subscriber.node_id),
        subscriber.session_id[:8],
        revision,
        behind,
        str(subscriber.version or "-"),
        Cell(visible(subscriber.rejection), "bad"),
    )


def _document(subscriber: Subscriber) -> dict[str, object]:
    return {
        "session": subscriber.session_id,
        "client": subscriber.client_name,
        "is_name_guessed": subscriber.is_name_guessed,
        "address": subscriber.address,
        "node": subscriber.node_id,
        "says": subscriber.says,
        "epoch": None if subscriber.position is None else subscriber.position.epoch,
        "revision": None if subscriber.position is None else subscriber.position.revision,
        "behind_s": subscriber.behind_s,
        "connected": subscriber.connected,
        "version": subscriber.version or None,
        "rejection": subscriber.rejection or None,
        "warning": subscriber.warning or None,
    }


@click.command(epilog=_DRAIN_HELP)
@click.argument("service")
@click.argument("instance_id", metavar="INSTANCE")
@click.option(
    "--deregister", is_flag=True, help="Then deregister it, and wait for subscribers again."
)
@click.option(
    "--grace",
    type=click.FloatRange(min=0.0),
    metavar="SECONDS",
    help="Pause after subscribers have confirmed.  [default: as long as callers' caches need]",
)
@click.option(
    "--wait",
    "wait_s",
    type=click.FloatRange(min=0.0),
    default=WAIT_S,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait for subscribers.",
)
@client_command
async def drain(
    target: Target,
    service: str,
    instance_id: str,
    deregister: bool,
    grace: float | None,
    wait_s: float,
) -> int:
    """Take INSTANCE of SERVICE out of traffic, and wait until all subscribers have applied that."""

    def pause_s(delivery: Delivery) -> float:
        return cache_time_s(delivery) if grace is None else grace

    def print_progress(delivery: Delivery) -> None:
        print_unconfirmed(delivery)
        if delivery.complete and (ports := " and ".join(delivery.unconfirmed_ports)):
            click.echo(f"waiting {pause_s(delivery):g} s for the callers at {ports}", err=True)

    async with connected(target) as registry, naming_group(target, registry, service):
        instance_id = await id_of(target, registry, service, instance_id)
        # A deregistration would hide the instance's host, so this comes first.
        await print_other_ports(target, registry, service, instance_id, is_enabled=False)
        release = await registry.drain(
            service,
            instance_id,
            group=target.group_name,
            any_owner=True,
            deregister=deregister,
            grace=grace,
            timeout=wait_s,
            on_progress=None if target.json else print_progress,
        )
        warn_of_dead_nodes(registry)
        release = await _counting_programs(registry, release)
        await warn_if_none_left(target, registry, service)
    drained = release.drained
    assert drained is not None, "a drain reports its delivery"
    are_caches_out = drained.complete and pause_s(drained) >= cache_time_s(drained)
    code = report(target, release, warns_of_ports=not are_caches_out)
    if deregister and release.complete and release.gone is None:
        if not target.json:
            click.echo("It was not deregistered: it registered again meanwhile.", err=True)
        return EXIT_FAILED
    return code


async def warn_if_none_left(target: Target, registry: Registry, service: str) -> None:
    """Warn if no instance of a service receives calls any more."""
    try:
        instances = await registry.get(service, group=target.group_name)
    except SsGovernError:
        return  # The change is made, even if its author may not list instances.
    if not any(instance.available and instance.weight for instance in instances):
        click.echo(f"warning: {visible(service)} has no instance left in traffic", err=True)


async def id_of(target: Target, registry: Registry, service: str, given: str) -> str:
    """Return the id of the only instance at an address. Any other text is returned as it is."""
    try:
        instances = await registry.get(service, group=target.group_name)
    except PermissionDeniedError:
        # An id needs no right to read.
        return given
    ids = [instance.id for instance in instances if instance.address == given]
    if not ids or any(instance.id == given for instance in instances):
        return given
    if len(ids) > 1:
        raise InvalidArgumentError(
            f"{len(ids)} instances of {service} are at {given}: name {' or '.join(sorted(ids))}",
            field="INSTANCE",
        )
    return ids[0]


async def release_instance(
    target: Target, registry: Registry, service: str, instance_id: str, wait_s: float
) -> int:
    """Remove an instance, wait for subscribers, and print the result."""
    release = await registry.release(
        service,
        instance_id,
        group=target.group_name,
        any_owner=True,
        timeout=wait_s,
        on_progress=None if target.json else print_unconfirmed,
    )
    warn_of_dead_nodes(registry)
    if not release.removed:
        await print_group_advice(target, registry, service)
    return report(target, await _counting_programs(registry, release))


async def _counting_programs(registry: Registry, release: Release) -> Release:
    """Leave the nodes out of a complete delivery's count, as `subscribers` does."""
    if not release.complete:
        return release
    try:
        found = await registry.subscribers(release.key.service, group=release.key.group)
    except SsGovernError:
        # The change is made, and needs no right to read.
        return release
    nodes = sum(subscriber.client_name == NODE_CLIENT_NAME for subscriber in found.subscribers)
    drained, gone = (
        None
        if delivery is None
        else replace(delivery, subscribers=max(0, delivery.subscribers - nodes))
        for delivery in (release.drained, release.gone)
    )
    return replace(release, drained=drained, gone=gone)


def report(target: Target, release: Release, *, warns_of_ports: bool = True) -> int:
    """Print the result and any lagging subscribers; return the exit code."""
    known = release.complete
    asked_to_remove = release.gone is not None
    if target.json:
        print_json(
            {
                "service": release.key.service,
                "instance": release.instance_id,
                "complete": known,
                "drained": _delivery_document(release.drained),
                "removed": release.removed,
                "gone": _delivery_document(release.gone),
                "may_return": release.may_return,
                "stays_disabled": _stays_disabled(release),
            }
        )
        return EXIT_OK if known and (release.removed or not asked_to_remove) else EXIT_FAILED
    place = f"{release.key.service} {visible(release.instance_id)}"
    delivery = release.drained if release.gone is None else release.gone
    assert delivery is not None, "a release drains, removes or does both"
    if asked_to_remove and not release.removed:
        click.echo(f"There is no instance {place}.", err=True)
        return EXIT_FAILED
    done = "deregistered" if asked_to_remove else "out of service:"
    if known:
        count = counted(delivery.subscribers, "subscriber")
        click.echo(f"{done} {place}; {count} know" + ("s" if delivery.subscribers == 1 else ""))
    else:
        click.echo(f"{done} {place}", err=True)
        click.echo(f"Not confirmed by all subscribers: {missing(delivery)}.", err=True)
    print_return(target, place, release.may_return, _stays_disabled(release))
    if delivery.silent_total:
        click.echo(
            f"{counted(delivery.silent_total, 'client')} of an older version cannot confirm the "
            f"change: {_names(delivery.silent, delivery.silent_total)}.",
            err=True,
        )
    if warns_of_ports:
        print_ports(delivery.unconfirmed_ports, STILL_CALLING)
    return EXIT_OK if known else EXIT_FAILED


def _stays_disabled(release: Release) -> bool:
    return release.stays_disabled if release.removed else release.drained is not None


def print_return(target: Target, place: str, may_return: bool, stays_disabled: bool) -> None:
    """Say whether an instance that was taken out can get calls again. `place` names it."""
    if stays_disabled:
        sentence = (
            "It stays out of service when it registers again under this id, until"
            f" `ss-govern update {place} --enable{target.place}`."
        )
    elif may_return:
        sentence = (
            "warning: if its program is still running, it can register again by itself and get"
            f" calls. To keep it out of traffic, run `ss-govern drain {place}{target.place}` then."
        )
    else:
        sentence = "It gets calls again if its program restarts, or registers it anew."
    click.echo(sentence, err=True)


def print_ports(ports: Iterable[str], consequence: str) -> None:
    """Name the ports of other registries, whose callers no wait covers."""
    if names := " or ".join(ports):
        click.echo(
            f"Callers that use the port for {names} cannot confirm the change, and {consequence}.",
            err=True,
        )


def _delivery_document(delivery: Delivery | None) -> dict[str, object] | None:
    if delivery is None:
        return None
    return {
        "complete": delivery.complete,
        "epoch": delivery.position.epoch,
        "revision": delivery.position.revision,
        "subscribers": delivery.subscribers,
        "lacking": [_document(subscriber) for subscriber in delivery.lacking],
        "lacking_total": delivery.lacking_total,
        "rejected": [_document(subscriber) for subscriber in delivery.rejected],
        "rejected_total": delivery.rejected_total,
        "silent_total": delivery.silent_total,
        "unanswered": list(delivery.unanswered),
        "doubts": [{"node": doubt.node_id, "cause": doubt.cause} for doubt in delivery.doubts],
        "unconfirmed_ports": list(delivery.unconfirmed_ports),
    }


def print_unconfirmed(delivery: Delivery) -> None:
    """Print the subscribers and nodes that have not confirmed yet."""
    if delivery.lacking_total or delivery.unanswered or delivery.doubts:
        click.echo(f"waiting: {missing(delivery)}", err=True)


def warn_of_dead_nodes(registry: Registry) -> None:
    """Say after a wait that it has not covered the clients that have just lost their node."""
    shard_map = registry._session.map
    if dead := [
        str(node_id) for node_id in sorted(shard_map.nodes) if not shard_map.is_live(node_id)
    ]:
        click.echo(
            f"warning: node {', '.join(dead)} is down. If that began within the last minute, its"
            " clients may not have reconnected yet: they are not counted, and lack the change.",
            err=True,
        )


def missing(delivery: Delivery) -> str:
    """Describe the subscribers and nodes that have not confirmed yet."""
    parts = []
    if delivery.rejected_total:
        parts.append(f"{delivery.rejected_total} of {delivery.subscribers} rejected it")
    # A caller that may not read the service gets only the counts.
    if delivery.rejected:
        who = _names(delivery.rejected, delivery.rejected_total)
        parts[-1] += f" ({who}): {visible(delivery.rejected[0].rejection)}"
    if delivery.lacking_total:
        who = _names(delivery.lacking, delivery.lacking_total)
        parts.append(f"{delivery.lacking_total} of {delivery.subscribers} lack it ({who})")
    if delivery.unanswered:
        nodes = ", ".join(map(str, delivery.unanswered))
        parts.append(f"no answer from node {nodes}")
    parts += delivery.explain_doubts()
    return "; ".join(parts) or "the set of live nodes changed during the wait"


def _names(rows: tuple[Subscriber, ...], total: int) -> str:
    named = [
        f"{visible(subscriber.client_name)} at {subscriber.address}"
        for subscriber in rows[:_NAMED_MAX]
    ]
    more = total - len(named)
    return ", ".join(named) + (f" and {more} more" if more > 0 else "")


def _print_unanswered(nodes: tuple[int, ...]) -> None:
    if nodes:
        listed = ", ".join(map(str, nodes))
        click.echo(f"No answer from node {listed}: its subscribers are not listed.", err=True)
