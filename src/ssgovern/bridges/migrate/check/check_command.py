"""`ss-govern migrate check`: its options, its steps in order, and its exit code."""

from __future__ import annotations

from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from ssgovern.bridges.migrate.check.comparison import SETTLE_S, add_our_clients
from ssgovern.bridges.migrate.check.others import check_other
from ssgovern.bridges.migrate.check.report import CheckReport
from ssgovern.bridges.migrate.group_bridge import fail
from ssgovern.bridges.migrate.nacos.check.steps import NacosCheck
from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.options import (
    NACOS_DEFAULTS,
    access_log_option,
    login_options,
    open_old,
)
from ssgovern.bridges.migrate.sides.consul import ConsulSide
from ssgovern.bridges.migrate.sides.eureka import EurekaSide
from ssgovern.bridges.migrate.sides.http import OldRegistryHttp
from ssgovern.bridges.migrate.sides.side import OldRegistryError
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import print_json
from ssgovern.model import DEFAULT_GROUP
from ssgovern.protocols.nacos.names import NacosNames
from ssgovern.runtime.real import RealRuntime
from ssgovern.sdk.client.connections.tls import Tls
from ssgovern.server.api.cluster_client import ClusterClient

_DEFAULTS = {"nacos": NACOS_DEFAULTS, "eureka": (8761, "/eureka"), "consul": (8500, "")}
_EUREKA_SETTLE_S = 40.0
"""Eureka refreshes its list every 30 s."""


@dataclass(frozen=True, slots=True)
class _Options:
    kind: str
    compare: bool
    our_url: str | None
    logs: tuple[Path, ...]
    settle: float | None
    kv_group: str
    credentials_file: str | None
    old_ca: str | None


@click.command()
@click.argument("url")
@click.option(
    "--from",
    "kind",
    type=click.Choice(list(_DEFAULTS), case_sensitive=False),
    default="nacos",
    show_default=True,
    help="The kind of the old registry.",
)
@access_log_option
@click.option(
    "--compare", is_flag=True, help="Compare with ss-govern. Implied by -s and --our-url."
)
@click.option(
    "--our-url",
    metavar="URL",
    help="Our Nacos port. Also ask it for every list and item, with the same login as Nacos.",
)
@click.option(
    "--settle",
    type=click.FloatRange(0, 3600),
    metavar="SECONDS",
    help=f"Report only differences that last this long.  [default: {SETTLE_S:g};"
    f" Eureka: {_EUREKA_SETTLE_S:g}]",
)
@click.option(
    "--kv-group",
    default=DEFAULT_GROUP,
    show_default=True,
    metavar="NAME",
    help="Group of Consul's keys, as in the nodes' `consul.kv_group`.",
)
@login_options
@client_command
async def check(target: Target, /, url: str, **given: Any) -> int:
    """Find out what a move would break, and how the two sides differ. It only reads.

    URL lists every server of the old registry, with commas. Both sides need an administrator's
    credentials. For Nacos, --namespace is the nodes' `nacos.namespace`.

    The exit code is 0 if the check passes, 1 if it fails, and 3 if a side does not answer.

    \b
    Examples:
      ss-govern migrate check http://nacos:8848 --access-log /home/nacos/logs
      ss-govern migrate check http://nacos:8848 --compare --our-url http://node1:8848
      ss-govern migrate check --from eureka http://eureka:8761/eureka --compare
    """
    options = _Options(**given)
    kind, title = options.kind, options.kind.title()
    if kind != "nacos" and (options.logs or options.our_url):
        raise click.UsageError("--access-log and --our-url are only for Nacos")
    variables = ["CONSUL_HTTP_TOKEN"] if kind == "consul" else []
    files = options.credentials_file, options.old_ca
    source = click.get_current_context().get_parameter_source("server")
    async with AsyncExitStack() as stack:
        http, credentials = open_old(
            title, url, _DEFAULTS[kind], target.timeout_s, *files, *variables
        )
        stack.push_async_callback(http.close)
        cluster = our_port = None
        if options.compare or options.our_url or source is ParameterSource.COMMANDLINE:
            cluster = ClusterClient(lambda: connected(target))
            stack.push_async_callback(cluster.close)
        if options.our_url:
            ca = str(target.tls.ca) if isinstance(target.tls, Tls) and target.tls.ca else None
            ours, _ = open_old(
                "ss-govern", options.our_url, NACOS_DEFAULTS, target.timeout_s, None, ca
            )
            stack.push_async_callback(ours.close)
            our_port = OldNacosClient(ours, credentials)
        try:
            if kind == "nacos":
                client, names = OldNacosClient(http, credentials), NacosNames(target.namespace)
                settle_s = SETTLE_S if options.settle is None else options.settle
                steps = NacosCheck(client, names, cluster, options.logs, settle_s)
                report = await steps.run(our_port, target.timeout_s)
            else:
                report = await _of_other(target, options, http, credentials, cluster)
        except OldRegistryError as error:
            return fail(error, as_json=target.json)
    if target.json:
        print_json(report.document())
    else:
        click.echo("\n".join(report.lines(title)))
    return EXIT_OK if report.has_passed else EXIT_FAILED


async def _of_other(
    target: Target,
    options: _Options,
    http: OldRegistryHttp,
    credentials: str,
    cluster: ClusterClient | None,
) -> CheckReport:
    side: EurekaSide | ConsulSide
    if options.kind == "eureka":
        side, usual_s = EurekaSide(http, credentials, 0, RealRuntime().wall_ms), _EUREKA_SETTLE_S
    else:
        side, usual_s = ConsulSide(http, credentials, 0, options.kv_group), SETTLE_S
    settle_s = usual_s if options.settle is None else options.settle
    report = await check_other(side, target, cluster, settle_s)
    if cluster is not None:
        await add_our_clients(report, cluster, options.kind, target.timeout_s)
    return report
