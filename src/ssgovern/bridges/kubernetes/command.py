"""`ss-govern kubernetes`: its options, and the assembly of a sync."""

from __future__ import annotations

import asyncio
import os
import re
import threading
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import click

from ssgovern import limits
from ssgovern.bridges.kubernetes.api import KubeApi, WatchedList, patiently
from ssgovern.bridges.kubernetes.credentials import find_access
from ssgovern.bridges.kubernetes.deployments import deployment_of
from ssgovern.bridges.kubernetes.exporting import LABEL_VALUE, Exporter
from ssgovern.bridges.kubernetes.importing import ImportMirror
from ssgovern.bridges.kubernetes.objects import DEPLOYMENTS, labels_of, origin_of
from ssgovern.bridges.kubernetes.syncing import (
    EVERY_SERVICE,
    Export,
    KubeSource,
    PersistentSide,
    WatchedLists,
    keep_healthy,
)
from ssgovern.bridges.kubernetes.update_guard import keep_annotated
from ssgovern.bridges.migrate.bridge import Bridge, BridgeDirection
from ssgovern.bridges.migrate.group_bridge import fail, repeat
from ssgovern.bridges.migrate.options import seconds_option
from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.side import OldRegistryError, for_each
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.interrupt import until_stopped
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import counted
from ssgovern.errors import SsGovernError
from ssgovern.limits import ZONE_BYTES_MAX
from ssgovern.model import check_name, instance_id
from ssgovern.model.hosts import is_any
from ssgovern.server.api.cluster_client import ClusterClient

_TTL_S = limits.LEASE_TTL_MS_MIN / 1000, limits.LEASE_TTL_MS_MAX / 1000
_TIMEOUT_S = 10.0
_OBJECT_NAME = re.compile(r"[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?")


def _access_options[F: Callable[..., Any]](function: F) -> F:
    function = click.option("--context", metavar="NAME", help="The kubeconfig's context.")(function)
    return click.option(
        "--kubeconfig", metavar="PATH", help="[default: as kubectl, or the pod's service account]"
    )(function)


def _names(_: click.Context, __: click.Parameter, given: str | tuple[str, ...] | None) -> object:
    for name in (given,) if isinstance(given, str) else given or ():
        if not _OBJECT_NAME.fullmatch(name):
            raise click.BadParameter(f"{name!r} is no name in Kubernetes")
    return given


def _ports(_: click.Context, __: click.Parameter, given: tuple[str, ...]) -> dict[str, int]:
    ports: dict[str, int] = {}
    for option in given:
        found = re.fullmatch(r"([^=]+)(?:=([0-9]{1,5}))?", option)
        if found is None or not 0 < (port := int(found[2] or 80)) <= 65535:
            raise click.BadParameter(f"{option!r} is neither PATTERN nor PATTERN=PORT")
        ports.setdefault(found[1], port)
    return ports


@asynccontextmanager
async def _opened(
    kubeconfig: str | None, context: str | None, timeout_s: float, *, as_json: bool = False
) -> AsyncIterator[KubeApi]:
    api = KubeApi(find_access(kubeconfig, context), timeout_s)
    try:
        yield api
    except OldRegistryError as error:
        raise SystemExit(fail(error, as_json=as_json)) from None
    finally:
        await api.close()


@click.group()
def kubernetes() -> None:
    """Import and export Kubernetes Services, and scale Deployments for rollouts.

    \b
    Examples:
      ss-govern kubernetes sync --name east --import-from shop --export 'legacy-*'
      ss-govern rollout start orders --to v2 --exec 'ss-govern kubernetes scale'
    """


@kubernetes.command()
@click.option("--name", required=True, help="Marks the copies; unique among all syncs.")
@click.option(
    "--import-from",
    multiple=True,
    metavar="NAMESPACE",
    callback=_names,
    help="Kubernetes namespace to import from. Repeatable.  [default: the context's]",
)
@click.option("--no-import", is_flag=True, help="Only export.")
@click.option(
    "--export",
    multiple=True,
    metavar="PATTERN[=PORT]",
    callback=_ports,
    help="Export the services that match, at this port or 80. Repeatable.",
)
@click.option(
    "--export-to",
    metavar="NAMESPACE",
    callback=_names,
    help="Kubernetes namespace to export to.  [default: the context's]",
)
@click.option("--istio", is_flag=True, help="Export ServiceEntries instead of Services.")
@click.option("--dry-run", is_flag=True, help="Show the difference and change nothing.")
@click.option("--once", is_flag=True, help="Apply the difference once, and exit.")
@click.option("--remove-copies", is_flag=True, help="Remove the imported instances, and exit.")
@seconds_option("--interval", 1.0, 0.05, 3600, "Time between comparisons.")
@seconds_option("--ttl", 120.0, *_TTL_S, "How long imported instances stay healthy without a sync.")
@_access_options
@client_command
async def sync(target: Target, /, **given: Any) -> int:
    """Keep ss-govern and Kubernetes in step, until Ctrl-C.

    The pods of each Service with the label ss-govern/import=true become instances, with the version
    and lane of their labels. Each service that --export names becomes a Service. If this command
    stops, the imported instances become unhealthy after --ttl, and the exported Services stay.

    \b
    Examples:
      kubectl label service orders ss-govern/import=true
      ss-govern kubernetes sync --name east --dry-run
      ss-govern kubernetes sync --name east --export 'legacy-*' --export stock-db=5432
    """
    check_name("group", target.group_name)
    if not LABEL_VALUE.fullmatch(given["name"]):
        raise click.UsageError("--name takes up to 63 letters and digits, with - _ . between them")
    if given["no_import"] and (given["import_from"] or not given["export"]):
        raise click.UsageError("--no-import needs --export, and excludes --import-from")
    is_single = given["dry_run"] or given["once"] or given["remove_copies"]
    progress = BridgeProgress(as_json=target.json, with_time=not is_single)
    cluster_client = ClusterClient(lambda: connected(target))
    try:
        if given["remove_copies"]:
            # It needs no API server, because that may be gone for good.
            await _import(cluster_client, target, given, progress, None).remove_copies()
        else:
            async with _opened(
                given["kubeconfig"], given["context"], target.timeout_s, as_json=target.json
            ) as api:
                running = _run(api, cluster_client, target, given, progress, is_single=is_single)
                await (running if is_single else until_stopped(running))
    finally:
        await cluster_client.close()
    if not is_single:
        progress.note(f"stopped; {_expiry(given)}")
        return EXIT_OK
    done = counted(progress.changes, "change") + (" to make" if given["dry_run"] else "")
    if given["once"] and not (given["dry_run"] or given["remove_copies"]):
        done += f"; {_expiry(given)}"
    progress.note(f"{counted(progress.problems, 'problem')}, {done}" if progress.problems else done)
    return EXIT_FAILED if progress.problems else EXIT_OK


def _expiry(given: dict[str, Any]) -> str:
    return f"imported instances become unhealthy in {given['ttl']:g} s unless a sync runs"


def _our_side(cluster_client: ClusterClient, target: Target, ttl_s: float) -> PersistentSide:
    place = target.namespace, target.group_name
    return PersistentSide(cluster_client, *place, ttl_s=ttl_s, timeout_s=target.timeout_s)


def _import(
    cluster_client: ClusterClient,
    target: Target,
    given: dict[str, Any],
    progress: BridgeProgress,
    lists: WatchedLists | None,
) -> Bridge:
    mirror = ImportMirror(origin_of(given["name"]))
    watched = {} if lists is None else lists.to_import(given["import_from"])
    ours = _our_side(cluster_client, target, given["ttl"])
    direction = BridgeDirection(KubeSource(watched, mirror, progress), ours, mirror)
    return Bridge([direction], EVERY_SERVICE, progress, is_dry=given["dry_run"])


async def _run(
    api: KubeApi,
    cluster_client: ClusterClient,
    target: Target,
    given: dict[str, Any],
    progress: BridgeProgress,
    *,
    is_single: bool,
) -> None:
    lists = WatchedLists(api)
    directions: list[Bridge | Export] = []
    if not given["no_import"]:
        directions.append(_import(cluster_client, target, given, progress, lists))
    if given["export"]:
        exporter = Exporter(given["name"], given["export"], given["istio"])
        ours, namespace = _our_side(cluster_client, target, given["ttl"]), given["export_to"]
        directions.append(
            Export(lists, namespace, exporter, ours, progress, is_dry=given["dry_run"])
        )
    await for_each(lists.values(), WatchedList.refresh)
    for direction in directions:
        await direction.step(must_read=is_single, is_first=True)
    imports = [
        candidate
        for candidate in directions
        if isinstance(candidate, Bridge) and not given["dry_run"]
    ]
    if is_single:
        for bridge in imports:
            await bridge.renew(bridge.directions[0])
        return
    progress.note(
        f"keeping Kubernetes at {api.access.server} and ss-govern"
        f" ({target.namespace}/{target.group_name}) in step; Ctrl-C stops"
    )
    async with asyncio.TaskGroup() as tasks:
        for watched in lists.values():
            tasks.create_task(watched.follow())
        for bridge in imports:
            tasks.create_task(keep_healthy(bridge, given["ttl"]))
        await asyncio.sleep(given["interval"])
        for direction in directions:
            tasks.create_task(repeat(direction.step, given["interval"]))


@kubernetes.command()
@click.argument("service", envvar="ROLLOUT_SERVICE")
@click.argument("version", default="", envvar="ROLLOUT_VERSION")
@click.argument("instances", type=click.IntRange(0), envvar="ROLLOUT_INSTANCES")
@click.option(
    "--in",
    "namespace",
    metavar="NAMESPACE",
    callback=_names,
    help="Kubernetes namespace of the Deployments.  [default: the context's]",
)
@_access_options
def scale(service: str, version: str, instances: int, namespace: str | None, **access: Any) -> int:
    """Set the replicas of the Deployment that runs a version of a service.

    Its pods must have the labels app.kubernetes.io/name (or app) and app.kubernetes.io/version (or
    version). Under `rollout --exec`, the arguments come from the rollout.

    \b
    Examples:
      ss-govern rollout start orders --to v2 --exec 'ss-govern kubernetes scale --in shop'
      ss-govern kubernetes scale orders v2 3
    """

    async def set_replicas(api: KubeApi) -> str:
        place = namespace or api.access.namespace
        deployments, _ = await api.list(DEPLOYMENTS, place)
        if (name := deployment_of(deployments, service, version, instances)) is None:
            return f"no Deployment in {place} runs {service} {version}"
        change = {"spec": {"replicas": instances}}
        await api.send("PATCH", DEPLOYMENTS.path(place, name, "scale"), change)
        return f"scaled {place}/{name} to {instances}"

    async def run() -> str:
        async with _opened(**access, timeout_s=_TIMEOUT_S) as api:
            return await patiently(
                lambda: set_replicas(api), lambda line: click.echo(line, err=True)
            )

    click.echo(asyncio.run(run()))
    return EXIT_OK


@kubernetes.command()
@click.argument("host", callback=_names)
@_access_options
def zone(host: str, **access: Any) -> int:
    """Print the zone of a Kubernetes node.

    \b
    Examples:
      ss-govern kubernetes zone worker-1
    """
    try:
        click.echo(asyncio.run(_zone_of(host, **access)))
    except OldRegistryError as error:
        return fail(error, as_json=False)
    return EXIT_OK


async def _zone_of(host: str, kubeconfig: str | None, context: str | None) -> str:
    api = KubeApi(find_access(kubeconfig, context), _TIMEOUT_S)
    try:
        found = await api.send("GET", f"/api/v1/nodes/{host}")
    finally:
        await api.close()
    return labels_of(found).get("topology.kubernetes.io/zone", "")


@kubernetes.command("server")
@click.argument("host", callback=_names)
@click.option("--zone", "known", default="", help="The pod's zone, if Kubernetes has told it.")
@click.option("--look-up-zone", is_flag=True, help="Otherwise, ask the API server for it.")
@click.option(
    "--guard", metavar="POD", callback=_names, help="Mark on this pod whether the node may stop."
)
@_access_options
def serve(host: str, known: str, look_up_zone: bool, guard: str | None, **access: Any) -> int:
    """Run `ss-govern server` in the zone of the Kubernetes node HOST, as the chart's pods do.

    A host without a zone counts as one, so that copies go to different hosts where possible.

    \b
    Examples:
      ss-govern kubernetes server worker-1 --look-up-zone
    """
    from ssgovern.cli.server import server

    if look_up_zone and not known:
        try:
            known = asyncio.run(_zone_of(host, **access))
        except (SsGovernError, OldRegistryError) as error:
            # The registry must start while the API server is away.
            click.echo(f"starting without a zone: {error}", err=True)
    zone_flag = f"--node-zone={known or host[:ZONE_BYTES_MAX]}"
    with server.make_context("server", [zone_flag]) as context:
        if guard:
            _start_guard(guard, context.params["config_file"], access)
        return int(server.invoke(context))


def _start_guard(pod: str, config_file: Path | None, access: dict[str, Any]) -> None:
    from ssgovern.server.node.config.load import load_config

    config = load_config(config_file, os.environ, {})
    host = "127.0.0.1" if is_any(config.http.hosts[0]) else config.http.hosts[0]
    url = f"{'https' if config.tls.cert else 'http'}://{instance_id(host, config.http.port)}"
    guarding = keep_annotated(lambda: KubeApi(find_access(**access), _TIMEOUT_S), pod, url)
    # The main thread runs the node's event loop, or the supervisor of several nodes.
    threading.Thread(target=asyncio.run, args=(guarding,), name="guard", daemon=True).start()
