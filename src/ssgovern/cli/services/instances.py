"""`register`, `deregister` and `update`: commands that change one instance."""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable

import click

from ssgovern import limits
from ssgovern.cli.connection import ConnectionReport, connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.interrupt import stop_requested
from ssgovern.cli.options import Target, client_command, pairs
from ssgovern.cli.output import counted, print_json, toned, visible
from ssgovern.cli.services.drain import (
    STILL_CALLING,
    WAIT_S,
    id_of,
    missing,
    print_ports,
    print_return,
    print_unconfirmed,
    release_instance,
    warn_if_none_left,
    warn_of_dead_nodes,
)
from ssgovern.cli.services.formatting import instance_document, print_instances
from ssgovern.cli.services.groups import naming_group, print_group_advice
from ssgovern.cli.services.other_ports import print_other_ports
from ssgovern.errors import PermissionDeniedError, SsGovernError
from ssgovern.model import Instance, LogPosition, Status
from ssgovern.model.health import HealthCheck
from ssgovern.sdk.client.registrations.auto_registration import Place
from ssgovern.sdk.client.registry import Registry

_STATUSES = [status.name.lower() for status in Status]

_REGISTER_HELP = """\b
Examples:
  ss-govern register orders --port 8080 --meta lane=gray
  ss-govern register orders -p 8080 --host 10.0.0.7 --weight 50 --zone eu-1
  ss-govern register users -p 9000 --persistent
  ss-govern register orders -p 8080 --check-http /health    traffic only while that answers 2xx
The command keeps running, sends heartbeats, and survives restarts of the server. Ctrl-C or SIGTERM
deregisters and exits with 0. If it is killed, its session expires.
"""

_DEREGISTER_HELP = """\b
Examples:
  ss-govern deregister orders 10.0.0.7:8080
  ss-govern deregister orders 10.0.0.7:8080 --wait 30   wait for all subscribers
`ss-govern get SERVICE` shows the ids. An instance of the SDK stays removed until its program
registers it again. The Spring starter and other registries' clients do that by themselves, so
use `ss-govern drain` to keep a running instance out of traffic. Exit code 1 if it did not exist.
"""

_UPDATE_HELP = """\b
Examples:
  ss-govern update orders 10.0.0.7:8080 --weight 10 --wait
  ss-govern update orders 10.0.0.7:8080 --meta lane=blue --unset beta
  ss-govern update orders 10.0.0.7:8080 --disable      take it out of traffic
  ss-govern update orders 10.0.0.7:8080 --enable
  ss-govern update orders 10.0.0.7:8080 --reset        restore its own weight and metadata
Weight, metadata and --disable persist until you undo them, even if the instance registers again.
"""


_wait_option = click.option(
    "--wait",
    "wait_s",
    type=click.FloatRange(min=0.0),
    is_flag=False,
    flag_value=WAIT_S,
    default=None,
    metavar="[SECONDS]",
    help="Wait up to this long for all subscribers to confirm; exit code 1 if one does not."
    f"  [with no number: {WAIT_S:g}]",
)


def instance_options[T](function: Callable[..., T], *, needs_port: bool = True) -> Callable[..., T]:
    """Add the options that describe an instance to a command.

    The command receives the port as `port`, and the other options bundled as `place`.
    """

    @functools.wraps(function)
    def placed(
        *,
        host: str | None,
        instance_id: str | None,
        weight: float,
        zone: str,
        version: str,
        meta: dict[str, str],
        **others: object,
    ) -> T:
        place = Place(
            host=host,
            instance_id=instance_id,
            weight=weight,
            zone=zone,
            version=version,
            metadata=meta,
        )
        return function(place=place, **others)

    for option in reversed(
        (
            click.option(
                "-p", "--port", type=int, required=needs_port, help="Port callers connect to."
            ),
            click.option("--host", help="Address callers connect to.  [default: this machine's]"),
            click.option(
                "--id", "instance_id", help="Unique in the service.  [default: host:port]"
            ),
            click.option(
                "--weight", type=float, default=100.0, show_default=True, help="Share of traffic."
            ),
            click.option(
                "--zone", default="", help="Zone, for callers that prefer nearby instances."
            ),
            click.option("--version", default="", help="Version of the software."),
            click.option(
                "-m",
                "--meta",
                multiple=True,
                callback=pairs,
                metavar="KEY=VALUE",
                help="Metadata entry; may be repeated.",
            ),
        )
    ):
        placed = option(placed)
    return placed


@click.command(epilog=_REGISTER_HELP)
@click.argument("service")
@instance_options
@click.option("--persistent", is_flag=True, help="Keep the instance, marked unhealthy, after exit.")
@click.option("--check-http", metavar="PATH|URL", help="Healthy only while a GET answers 2xx.")
@click.option(
    "--check-tcp",
    is_flag=False,
    flag_value="",
    metavar="[HOST:PORT]",
    help="Healthy only while the port accepts connections.",
)
@click.option(
    "--check-grpc",
    is_flag=False,
    flag_value="",
    metavar="[HOST:PORT/SERVICE]",
    help="Healthy only while the gRPC health service answers SERVING.",
)
@click.option(
    "--check-interval",
    type=click.FloatRange(min=limits.CHECK_INTERVAL_MS_MIN / 1000.0),
    default=10.0,
    show_default=True,
    metavar="SECONDS",
    help="Time between the registry's probes.",
)
@client_command
async def register(
    target: Target,
    service: str,
    port: int,
    place: Place,
    persistent: bool,
    check_http: str | None,
    check_tcp: str | None,
    check_grpc: str | None,
    check_interval: float,
) -> int:
    """Register an instance of SERVICE and keep it alive until Ctrl-C."""
    checks = [
        make(where, interval=check_interval)
        for make, where in (
            (HealthCheck.http, check_http),
            (HealthCheck.tcp, check_tcp),
            (HealthCheck.grpc, check_grpc),
        )
        if where is not None
    ]
    connection = ConnectionReport("it is registered again once a node accepts the connection")
    async with connected(target, connection.on_state_change) as registry:
        with connection.while_needed():
            place["group"], place["ephemeral"] = target.group_name, not persistent
            place["checks"] = checks
            registration = await registry.register(service, port=port, **place)
            name = registration.instance.id
            async with stop_requested() as stop:
                _print_event(target, "registered", service, name, "stays until Ctrl-C")
                await stop.wait()
                # If the client is disconnected, do not deregister. The instance is removed when the
                # session expires.
                stays = persistent or not registry.connection.connected
                if not stays:
                    try:
                        await registration.deregister()
                    except SsGovernError:
                        # The failure is harmless. Either the instance is removed when the session
                        # ends, or another process owns it by now.
                        stays = True
    _print_event(target, "left" if stays else "deregistered", service, name, "")
    return EXIT_OK


def _print_event(target: Target, event: str, service: str, instance_id: str, hint: str) -> None:
    if target.json:
        print_json({"event": event, "service": service, "instance": instance_id})
        return
    tail = f"  ({hint})" if hint else ""
    tone = "good" if event == "registered" else "dim"
    click.echo(f"{toned(event, tone, sys.stdout)} {service} {visible(instance_id)}{tail}")
    sys.stdout.flush()


@click.command(epilog=_DEREGISTER_HELP)
@click.argument("service")
@click.argument("instance_id", metavar="INSTANCE")
@click.option("--if-revision", type=int, default=0, help="Only if last changed at this revision.")
@_wait_option
@client_command
async def deregister(
    target: Target, service: str, instance_id: str, if_revision: int, wait_s: float | None
) -> int:
    """Remove INSTANCE of SERVICE, regardless of its owner."""
    if wait_s is not None and if_revision:
        raise click.UsageError("--wait and --if-revision cannot be combined")
    async with connected(target) as registry, naming_group(target, registry, service):
        if wait_s is not None:
            return await release_instance(target, registry, service, instance_id, wait_s)
        answer = await registry._remove(
            service, instance_id, target.group_name, if_revision, any_owner=True
        )
        if not (removed := answer.removed):
            await print_group_advice(target, registry, service)
        else:
            await warn_if_none_left(target, registry, service)
    if target.json:
        afterwards = {"may_return": answer.may_return, "stays_disabled": answer.stays_disabled}
        print_json({"service": service, "instance": instance_id, "removed": removed} | afterwards)
    elif removed:
        place = f"{service} {visible(instance_id)}"
        click.echo(f"deregistered {place}")
        print_return(target, place, answer.may_return, answer.stays_disabled)
    else:
        click.echo(
            f"There is no instance {visible(instance_id)} of {service};"
            f" `ss-govern get {service}{target.place}` lists the ids.",
            err=True,
        )
    return EXIT_OK if removed else EXIT_FAILED


@click.command(epilog=_UPDATE_HELP)
@click.argument("service")
@click.argument("instance_id", metavar="INSTANCE")
@click.option("--weight", type=float, help="Share of traffic; 0 means none.")
@click.option(
    "--status",
    type=click.Choice(_STATUSES, case_sensitive=False),
    help="Set the status that the instance normally reports itself.",
)
@click.option("--enable/--disable", "enabled", default=None, help="Put it into or out of traffic.")
@click.option(
    "-m", "--meta", multiple=True, callback=pairs, metavar="KEY=VALUE", help="Set a metadata entry."
)
@click.option("--unset", multiple=True, metavar="KEY", help="Remove a metadata entry.")
@click.option("--clear-meta", is_flag=True, help="Remove all metadata first.")
@click.option("--reset", is_flag=True, help="Undo operators' changes to weight and metadata.")
@click.option("--if-revision", type=int, default=0, help="Only if last changed at this revision.")
@_wait_option
@client_command
async def update(
    target: Target,
    service: str,
    instance_id: str,
    weight: float | None,
    status: str | None,
    enabled: bool | None,
    meta: dict[str, str],
    unset: tuple[str, ...],
    clear_meta: bool,
    reset: bool,
    if_revision: int,
    wait_s: float | None,
) -> int:
    """Change the given fields of INSTANCE of SERVICE."""
    given = (weight, status, enabled)
    if all(value is None for value in given) and not (meta or unset or clear_meta or reset):
        raise click.UsageError("nothing to change: pass at least one of the options")
    async with connected(target) as registry, naming_group(target, registry, service):
        instance = await registry.update(
            service,
            await id_of(target, registry, service, instance_id),
            group=target.group_name,
            weight=weight,
            status=None if status is None else Status[status.upper()],
            enabled=enabled,
            metadata={} if clear_meta else None,
            metadata_set=meta,
            metadata_remove=unset,
            reset=reset,
            any_owner=True,
            if_revision=if_revision,
        )
        if enabled is not None:
            await print_other_ports(target, registry, service, instance.id, is_enabled=enabled)
        _print_updated(target, service, instance)
        if weight == 0 or enabled is False or (status and not instance.available):
            await warn_if_none_left(target, registry, service)
        if weight is not None and instance.available:
            consequence = "may ignore the weight"
        else:
            consequence = "get it at their next refresh" if instance.available else STILL_CALLING
        return await _report_delivery(target, registry, service, instance, wait_s, consequence)


async def _report_delivery(
    target: Target,
    registry: Registry,
    service: str,
    instance: Instance,
    wait_s: float | None,
    consequence: str,
) -> int:
    """Name the callers that cannot confirm an update, and wait for the others if asked to."""
    group, timeout_s = target.group_name, target.hint_timeout_s if wait_s is None else None
    try:
        found = await registry.subscribers(service, group=group, timeout=timeout_s)
    except SsGovernError as error:
        if wait_s is not None:
            raise
        # The update itself needs no right to read.
        if not isinstance(error, PermissionDeniedError):
            click.echo(f"warning: could not look up the callers of {service}: {error}", err=True)
        return EXIT_OK
    print_ports(found.unconfirmed_ports, consequence)
    if wait_s is None:
        return EXIT_OK
    # A node that lags reports an earlier revision than that of the update.
    epoch, revision = found.position or (1, 0)
    delivery = await registry.await_applied(
        service,
        LogPosition(epoch, max(revision, instance.revision)),
        group=group,
        timeout=wait_s,
        on_progress=None if target.json else print_unconfirmed,
    )
    warn_of_dead_nodes(registry)
    if not delivery.complete:
        click.echo(f"Not confirmed by all subscribers: {missing(delivery)}.", err=True)
        return EXIT_FAILED
    confirmed = delivery.subscribers - delivery.silent_total
    click.echo(
        f"Confirmed by {confirmed} of {counted(delivery.subscribers, 'subscriber')}.", err=True
    )
    return EXIT_OK


def _print_updated(target: Target, service: str, instance: Instance) -> None:
    if not instance.host:
        # If the caller lacks read permission, the node returns only these fields.
        known = {"id": instance.id, "revision": instance.revision, "lease_ms": instance.lease_ms}
        if target.json:
            print_json({"service": service, "instance": known})
        else:
            click.echo(f"{visible(instance.id)} is changed, at revision {instance.revision}.")
    elif target.json:
        print_json({"service": service, "instance": instance_document(instance)})
    else:
        print_instances([instance])
