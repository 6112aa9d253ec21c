"""`ss-govern migrate`: its options and credentials."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import click
from click.core import ParameterSource

from ssgovern import limits
from ssgovern.bridges.migrate.check.check_command import check
from ssgovern.bridges.migrate.group_bridge import BridgeOptions, OldRegistryLink, run_bridge
from ssgovern.bridges.migrate.nacos.move_commands import bridge, finish
from ssgovern.bridges.migrate.nacos.one_group import NacosScope, NacosSide
from ssgovern.bridges.migrate.nacos.translation import SILENCE_S_MAX
from ssgovern.bridges.migrate.nacos.users.import_command import import_users
from ssgovern.bridges.migrate.options import (
    check_bridge_name,
    login_options,
    name_option,
    open_old,
    patterns_option,
    seconds_option,
)
from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.consul import LOCKS_WARNING, ConsulSide
from ssgovern.bridges.migrate.sides.eureka import EurekaSide
from ssgovern.cli.options import Target, client_command
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE
from ssgovern.protocols.nacos.names import NACOS_GROUP, PUBLIC, our_group, their_group
from ssgovern.runtime.real import RealRuntime


def _bridge_options[F: Callable[..., Any]](function: F) -> F:
    ttl_s = limits.LEASE_TTL_MS_MIN / 1000, limits.LEASE_TTL_MS_MAX / 1000
    declared: list[Callable[[F], F]] = [
        click.argument("url"),
        patterns_option("--service", "services", "Only the services that match, such as 'shop-*'."),
        patterns_option("--skip", "skipped", "Leave out the services that match."),
        click.option(
            "--direction",
            type=click.Choice(["both", "in", "out"]),
            default="both",
            show_default=True,
            help="`in` copies only into ss-govern, `out` only into the old registry.",
        ),
        click.option("--dry-run", is_flag=True, help="Show the difference and change nothing."),
        click.option("--once", is_flag=True, help="Apply the difference once, and exit."),
        click.option("--remove-copies", is_flag=True, help="Remove the copies, and exit."),
        seconds_option("--interval", 3.0, 0.05, 3600, "Time between comparisons."),
        seconds_option("--ttl", 120.0, *ttl_s, "How long copies outlive the bridge."),
        seconds_option(
            "--hold", 90.0, 0, 86_400, "Delay of removals after an outage or a mass loss."
        ),
        name_option,
        login_options,
    ]
    for declare in reversed(declared):
        function = declare(function)
    return function


@click.group()
def migrate() -> None:
    """Keep ss-govern and Eureka, Nacos or Consul in step while services move.

    Each side gets a copy of the instances that only the other side has, so callers find every
    service wherever it registers. The `from-` commands run until Ctrl-C, and change no original.

    To leave a whole Nacos by one change at a load balancer, run `check`, `import-users`, `bridge`
    and `finish`, in this order.

    \b
    Examples:
      ss-govern migrate bridge http://nacos-1:8848 --credentials-file nacos.txt
      ss-govern migrate from-eureka http://eureka:8761/eureka --dry-run
      ss-govern migrate from-nacos http://nacos:8848 --config '*'
      ss-govern migrate from-consul http://127.0.0.1:8500 --service 'shop-*'
    """


migrate.add_command(check)
migrate.add_command(import_users)
migrate.add_command(bridge)
migrate.add_command(finish)


@migrate.command("from-eureka")
@_bridge_options
@client_command
async def from_eureka(target: Target, /, url: str, **given: Any) -> int:
    """Keep in step with Eureka. URL is the clients' `defaultZone`, and may list several servers.

    \b
    Examples:
      ss-govern migrate from-eureka http://eureka:8761/eureka --dry-run
      ss-govern migrate from-eureka http://eureka-1:8761/eureka,http://eureka-2:8761/eureka
    """
    options = BridgeOptions(**given)
    end, credentials = _open("Eureka", url, (8761, "/eureka"), target, options)
    old = EurekaSide(end.http, credentials, options.ttl, RealRuntime().wall_ms)
    return await run_bridge(target, target.namespace, target.group_name, options, end, old, None)


@migrate.command("from-nacos")
@_bridge_options
@patterns_option(
    "--config", "items", "Also copy the configuration whose data ids match; '*' for all."
)
@click.option("--nacos-namespace", metavar="ID", help="[default: like --namespace, or public]")
@click.option("--nacos-group", metavar="NAME", help="[default: like --group, or DEFAULT_GROUP]")
@client_command
async def from_nacos(
    target: Target, /, url: str, nacos_namespace: str | None, nacos_group: str | None, **given: Any
) -> int:
    """Keep in step with one group of one Nacos namespace. URL may list several servers.

    A namespace or group that is given for only one side has the same name on the other.

    \b
    Examples:
      ss-govern migrate from-nacos http://nacos:8848 --config '*' --dry-run
      ss-govern migrate from-nacos http://nacos:8848 --nacos-namespace prod --nacos-group SHOP
    """
    options = BridgeOptions(**given)
    namespace = target.namespace
    chosen_by = click.get_current_context().get_parameter_source("namespace")
    if not nacos_namespace:
        nacos_namespace = PUBLIC if namespace == DEFAULT_NAMESPACE else namespace
    elif chosen_by is ParameterSource.DEFAULT and nacos_namespace != PUBLIC:
        namespace = nacos_namespace
    group = target.group or our_group(nacos_group or NACOS_GROUP)
    item_group = group if nacos_group or target.group else None
    nacos_group = nacos_group or their_group(group)
    scope = NacosScope(nacos_namespace, nacos_group, item_group)
    end, credentials = _open("Nacos", url, (8848, "/nacos"), target, options)
    if (nacos_namespace, nacos_group) != (PUBLIC, NACOS_GROUP):
        part = f"/{nacos_namespace}/{nacos_group}"
        end = replace(end, origin=end.origin + part, shown=f"{end.shown} ({part[1:]})")
    elif not options.remove_copies:
        end.progress.note(
            f"this copies only Nacos's namespace {PUBLIC}, and of its instances only {NACOS_GROUP};"
            " run it again with --nacos-namespace or --nacos-group for each other one"
        )
    if options.ttl > SILENCE_S_MAX and options.direction != "in" and not options.remove_copies:
        end.progress.note(
            f"copies in Nacos outlive the bridge by at most {SILENCE_S_MAX} s, not by --ttl, unless"
            " you raise nacos.naming.client.expired.time in Nacos"
        )
    old = NacosSide(end.http, credentials, options.ttl, scope, end.progress.note)
    return await run_bridge(target, namespace, group, options, end, old, old)


@migrate.command("from-consul")
@_bridge_options
@patterns_option("--config", "items", "Also copy the KV keys that match; '*' for all.")
@click.option(
    "--kv-group",
    default="",
    show_default=DEFAULT_GROUP,
    metavar="NAME",
    help="Group for the copied keys, as in the nodes' `consul.kv_group`.",
)
@patterns_option(
    "--move-lock",
    "moved_locks",
    "Let ss-govern grant the locks on the keys that match; '*' for all.",
)
@client_command
async def from_consul(target: Target, /, url: str, kv_group: str, **given: Any) -> int:
    """Keep in step with Consul. URL is the agent that holds the copies.

    The token may also be in CONSUL_HTTP_TOKEN.

    Both sides could grant the same lock, so ss-govern grants only those that --move-lock names.
    That lasts until --remove-copies, or for an hour after the bridge has stopped.

    \b
    Examples:
      ss-govern migrate from-consul http://127.0.0.1:8500 --dry-run
      ss-govern migrate from-consul http://127.0.0.1:8500 --config 'config/*'
    """
    options = BridgeOptions(**given)
    end, token = _open("Consul", url, (8500, ""), target, options, "CONSUL_HTTP_TOKEN")
    if options.items and not kv_group:
        click.echo(
            f"warning: the keys go to the group {DEFAULT_GROUP}, but a cluster from `cluster init`"
            " may serve the group consul. Pass the nodes' consul.kv_group as --kv-group.",
            err=True,
        )
    old = ConsulSide(end.http, token, options.ttl, kv_group or DEFAULT_GROUP)
    end = replace(end, warning=LOCKS_WARNING)
    return await run_bridge(target, target.namespace, target.group_name, options, end, old, old)


def _open(
    title: str,
    url: str,
    defaults: tuple[int, str],
    target: Target,
    options: BridgeOptions,
    *variables: str,
) -> tuple[OldRegistryLink, str]:
    """Validate the options; return the connection to the old registry, and its credentials."""
    if options.items and (options.direction == "out" or options.remove_copies):
        raise click.UsageError("--config only copies into ss-govern; leave it out here")
    check_bridge_name(options.name)
    http, credentials = open_old(
        title, url, defaults, target.timeout_s, options.credentials_file, options.old_ca, *variables
    )
    servers = http.servers
    name = options.name or min(server.authority for server in servers)
    progress = BridgeProgress(as_json=target.json, with_time=not options.is_single)
    link = OldRegistryLink(http, f"{title.lower()}/{name}", f"{title} at {servers[0]}", progress)
    return link, credentials
