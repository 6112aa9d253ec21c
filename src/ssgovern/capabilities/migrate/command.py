"""`ss-govern migrate`: options, and the wiring of a bridge."""

from __future__ import annotations

import asyncio
import os
import ssl
import sys
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NoReturn, TypeVar

import click
from click.core import ParameterSource

from ssgovern import limits
from ssgovern.api.gateway import Gateway
from ssgovern.capabilities.migrate.bridge import Bridge, BridgeDirection
from ssgovern.capabilities.migrate.configuration import ItemCopier
from ssgovern.capabilities.migrate.mirror import Mirror
from ssgovern.capabilities.migrate.progress import BridgeProgress
from ssgovern.capabilities.migrate.sides.consul import ConsulSide
from ssgovern.capabilities.migrate.sides.eureka import EurekaSide
from ssgovern.capabilities.migrate.sides.http import OldRegistryHttp, parse_servers
from ssgovern.capabilities.migrate.sides.nacos import (
    NACOS_GROUP,
    NACOS_NAMESPACE,
    NacosScope,
    NacosSide,
    our_group,
)
from ssgovern.capabilities.migrate.sides.ours import OurSide
from ssgovern.capabilities.migrate.sides.side import (
    FAILURES,
    NameFilter,
    OldItemSource,
    OldRegistryDownError,
    OldRegistryError,
    RegistrySide,
)
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK, EXIT_UNREACHABLE
from ssgovern.cli.interrupt import until_stopped
from ssgovern.cli.options import Target, client_command
from ssgovern.cli.output import counted, print_json, visible
from ssgovern.model import DEFAULT_GROUP, DEFAULT_NAMESPACE, check_name
from ssgovern.runtime.real import RealRuntime
from ssgovern.runtime.tasks import TaskGroup

F = TypeVar("F", bound=Callable[..., Any])

CREDENTIALS_VARIABLE = "SS_GOVERN_MIGRATE_CREDENTIALS"
_CREDENTIALS_BYTES_MAX = 16 << 10
_NAME_CHARS_MAX = 64
_RENEWAL_S_MAX = 15.0
_ITEM_INTERVALS = 3
"""Configuration is read with its content, and therefore only every few intervals."""


@dataclass(frozen=True, slots=True)
class BridgeOptions:
    """The options that all three commands share."""

    services: tuple[str, ...]
    direction: str
    dry_run: bool
    once: bool
    remove_copies: bool
    interval: float
    ttl: float
    hold: float
    name: str
    credentials_file: str | None
    old_ca: str | None
    items: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class _OldEnd:
    """The connection to the old registry, and the name under which its copies are marked."""

    http: OldRegistryHttp
    origin: str
    shown: str


def _bridge_options(function: F) -> F:
    seconds = {"show_default": True, "metavar": "SECONDS"}
    ttl_range = click.FloatRange(limits.LEASE_TTL_MS_MIN / 1000, limits.LEASE_TTL_MS_MAX / 1000)
    declared: list[tuple[tuple[str, ...], str, dict[str, Any]]] = [
        (
            ("--service", "services"),
            "Only services that match, such as 'shop-*'. Repeatable.",
            {"multiple": True, "metavar": "PATTERN"},
        ),
        (
            ("--direction",),
            "`in` copies only into ss-govern, `out` only into the old registry.",
            {"type": click.Choice(["both", "in", "out"]), "default": "both", "show_default": True},
        ),
        (("--dry-run",), "Show the difference, change nothing, and exit.", {"is_flag": True}),
        (("--once",), "Apply the difference once, and exit.", {"is_flag": True}),
        (("--remove-copies",), "Remove the bridge's copies, and exit.", {"is_flag": True}),
        (
            ("--interval",),
            "Time between comparisons.",
            {"type": click.FloatRange(0.05, 3600), "default": 3.0, **seconds},
        ),
        (
            ("--ttl",),
            "How long copies outlive the bridge.",
            {"type": ttl_range, "default": 120.0, **seconds},
        ),
        (
            ("--hold",),
            (
                "After an outage or a mass loss, how long instances have to register again before"
                " their copies are removed."
            ),
            {"type": click.FloatRange(0, 86_400), "default": 90.0, **seconds},
        ),
        (
            ("--name",),
            "Bridges with the same name share their copies.  [default: from the URL]",
            {"default": ""},
        ),
        (
            ("--credentials-file",),
            (
                "File with USER:PASSWORD, or Consul's token, for the old registry."
                f"  [env with the value: {CREDENTIALS_VARIABLE}]"
            ),
            {"metavar": "PATH"},
        ),
        (("--old-ca",), "CA of the old registry's certificate.", {"metavar": "PATH"}),
    ]
    for names, text, settings in reversed(declared):
        function = click.option(*names, help=text, **settings)(function)
    return click.argument("url")(function)


def _items_option(what: str) -> Callable[[F], F]:
    text = f"Also copy the {what} that match into the configuration; '*' for all. Repeatable."
    return click.option("--config", "items", multiple=True, metavar="PATTERN", help=text)


@click.group()
def migrate() -> None:
    """Keep ss-govern and Eureka, Nacos or Consul in step while services move.

    Each side gets a copy of the instances that only the other side has, so callers find every
    service wherever it registers. Originals are never changed. Runs until Ctrl-C.

    \b
    Examples:
      ss-govern migrate from-eureka http://eureka:8761/eureka --dry-run
      ss-govern migrate from-nacos http://nacos:8848 --config '*'
      ss-govern migrate from-consul http://127.0.0.1:8500 --service 'shop-*'
    """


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
    return await _run(target, target.namespace, target.group_name, options, end, old, None)


@migrate.command("from-nacos")
@_bridge_options
@_items_option("data ids")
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
        nacos_namespace = NACOS_NAMESPACE if namespace == DEFAULT_NAMESPACE else namespace
    elif chosen_by is ParameterSource.DEFAULT and nacos_namespace != NACOS_NAMESPACE:
        namespace = nacos_namespace
    group = target.group or our_group(nacos_group or NACOS_GROUP)
    item_group = group if nacos_group or target.group else None
    nacos_group = nacos_group or (NACOS_GROUP if group == DEFAULT_GROUP else group)
    scope = NacosScope(nacos_namespace, nacos_group, item_group)
    end, credentials = _open("Nacos", url, (8848, "/nacos"), target, options)
    if (nacos_namespace, nacos_group) != (NACOS_NAMESPACE, NACOS_GROUP):
        part = f"/{nacos_namespace}/{nacos_group}"
        end = _OldEnd(end.http, end.origin + part, f"{end.shown} ({part[1:]})")
    old = NacosSide(end.http, credentials, options.ttl, scope)
    return await _run(target, namespace, group, options, end, old, old)


@migrate.command("from-consul")
@_bridge_options
@_items_option("KV keys")
@client_command
async def from_consul(target: Target, /, url: str, **given: Any) -> int:
    """Keep in step with Consul. URL is the agent that holds the copies.

    The token may also be in CONSUL_HTTP_TOKEN.

    \b
    Examples:
      ss-govern migrate from-consul http://127.0.0.1:8500 --dry-run
      ss-govern migrate from-consul http://127.0.0.1:8500 --config 'config/*'
    """
    options = BridgeOptions(**given)
    end, token = _open("Consul", url, (8500, ""), target, options, "CONSUL_HTTP_TOKEN")
    old = ConsulSide(end.http, token, options.ttl)
    return await _run(target, target.namespace, target.group_name, options, end, old, old)


def _open(
    title: str,
    url: str,
    defaults: tuple[int, str],
    target: Target,
    options: BridgeOptions,
    *variables: str,
) -> tuple[_OldEnd, str]:
    """Validate the options; return the connection to the old registry, and its credentials."""
    if options.items and (options.direction == "out" or options.remove_copies):
        raise click.UsageError("--config only copies into ss-govern; leave it out here")
    if options.name:
        check_name("--name", options.name)
        if len(options.name) > _NAME_CHARS_MAX:
            raise click.UsageError(f"--name may have at most {_NAME_CHARS_MAX} characters")
    try:
        servers = parse_servers(url, *defaults)
    except ValueError as error:
        example = f"http://host:{defaults[0]}{defaults[1]}"
        raise click.UsageError(
            f"the URL is unusable: {error}. Write it like {example}, and percent-encode a password"
        ) from None
    found = [
        _read_credentials(options.credentials_file),
        *(each.credentials for each in servers),
        *(os.environ.get(each, "").strip() for each in (CREDENTIALS_VARIABLE, *variables)),
    ]
    credentials = next(filter(None, found), "")
    if not credentials.isprintable():
        raise click.UsageError("the credentials must be one line: USER:PASSWORD, or a token")
    if credentials and ":" not in credentials and not variables:
        raise click.UsageError(f"the credentials for {title} must be USER:PASSWORD")
    tls = None
    if any(each.is_tls for each in servers):
        try:
            tls = ssl.create_default_context(cafile=options.old_ca)
        except OSError as error:
            raise click.UsageError(f"--old-ca {options.old_ca}: {error.strerror}") from None
    http = OldRegistryHttp(title, servers, target.timeout_s, tls)
    name = options.name or min(each.authority for each in servers)
    return _OldEnd(http, f"{title.lower()}/{name}", f"{title} at {servers[0]}"), credentials


def _read_credentials(path: str | None) -> str:
    if path is None:
        return ""
    try:
        with Path(path).open("rb") as file:
            content = file.read(_CREDENTIALS_BYTES_MAX + 1)
    except OSError as error:
        raise click.UsageError(f"--credentials-file {path}: {error.strerror}") from None
    if not content.strip() or len(content) > _CREDENTIALS_BYTES_MAX:
        raise click.UsageError(f"--credentials-file {path}: write USER:PASSWORD or a token into it")
    return content.decode(errors="replace").strip()


async def _run(
    target: Target,
    namespace: str,
    group: str,
    options: BridgeOptions,
    end: _OldEnd,
    old: RegistrySide,
    old_items: OldItemSource | None,
) -> int:
    check_name("group", group)
    is_single = options.dry_run or options.once or options.remove_copies
    progress = BridgeProgress(as_json=target.json, with_time=not is_single)
    gateway = Gateway(lambda: connected(target))
    ours = OurSide(gateway, namespace, group, ttl_s=options.ttl, timeout_s=target.timeout_s)
    our_origin = "/".join(filter(None, ("ss-govern", namespace, group, options.name)))
    hold_s = 0.0 if options.dry_run or options.remove_copies else options.hold
    directions = [
        BridgeDirection(source, into, Mirror(origin, into.traits, hold_s))
        for name, source, into, origin in (
            ("in", old, ours, end.origin),
            ("out", ours, old, our_origin),
        )
        if options.direction in ("both", name)
    ]
    bridge = Bridge(
        directions, NameFilter(options.services or ("*",)), progress, is_dry=options.dry_run
    )
    try:
        configuration = (await gateway.registry(namespace)).configuration
        copier = None
        if old_items is not None and options.items:
            wanted = NameFilter(options.items)
            copier = ItemCopier(
                old_items, configuration, end.origin, wanted, progress, is_dry=options.dry_run
            )
        if is_single:
            return await _run_once(bridge, directions, copier, options, progress)
        progress.note(
            f"keeping {end.shown} and ss-govern at {target.server} ({namespace}/{group}) in step;"
            " Ctrl-C stops"
        )
        if old_items is not None and copier is None:
            progress.note("configuration is not copied; --config '*' copies all of it")
        await until_stopped(_run_until_cancelled(bridge, directions, copier, options, progress))
        progress.note(
            f"stopped; the copies expire in {options.ttl:g} s unless a bridge runs, and"
            " --remove-copies removes them now"
        )
        return EXIT_OK
    except OldRegistryError as error:
        return _fail(error, as_json=target.json)
    finally:
        end.http.close()
        await gateway.close()


async def _run_once(
    bridge: Bridge,
    directions: list[BridgeDirection],
    copier: ItemCopier | None,
    options: BridgeOptions,
    progress: BridgeProgress,
) -> int:
    await (bridge.remove_copies() if options.remove_copies else bridge.step(must_read=True))
    for each in () if options.dry_run else directions:
        await bridge.renew(each)
    if copier is not None:
        await copier.step()
    done = f"{counted(progress.changes, 'change')}{' to make' if options.dry_run else ''}"
    if not options.dry_run and any(each.mirror.copies for each in directions):
        done += f"; the copies of instances expire in {options.ttl:g} s unless a bridge runs"
    problems = progress.problems
    progress.note(f"{counted(problems, 'problem')}, {done}" if problems else done)
    return EXIT_FAILED if problems else EXIT_OK


async def _run_until_cancelled(
    bridge: Bridge,
    directions: list[BridgeDirection],
    copier: ItemCopier | None,
    options: BridgeOptions,
    progress: BridgeProgress,
) -> None:
    try:
        async with TaskGroup() as tasks:
            for each in directions:
                tasks.create_task(bridge.keep_alive(each, min(options.ttl / 4, _RENEWAL_S_MAX)))
            await bridge.step(is_first=True)
            progress.note(bridge.summary())
            if copier is not None:
                tasks.create_task(_repeat(copier.step, _ITEM_INTERVALS * options.interval))
            await asyncio.sleep(options.interval)
            await _repeat(bridge.step, options.interval)
    except ExceptionGroup as group:
        # Only the first step raises these errors, for a wrong URL or wrong credentials.
        if len(group.exceptions) == 1 and isinstance(group.exceptions[0], FAILURES):
            raise group.exceptions[0] from None
        raise


async def _repeat(step: Callable[[], Awaitable[None]], pause_s: float) -> NoReturn:
    while True:
        await step()
        await asyncio.sleep(pause_s)


def _fail(error: OldRegistryError, *, as_json: bool) -> int:
    """Print an error of the old registry, for which the usual advice would be wrong."""
    is_down = isinstance(error, OldRegistryDownError)
    if as_json:
        code = "UNAVAILABLE" if is_down else "PEER_REFUSED"
        body = {"code": code, "message": str(error), "next": "", "fields": {}}
        print_json({"error": body}, stream=sys.stderr)
    else:
        click.echo(f"Error: {visible(str(error))}.", err=True)
    return EXIT_UNREACHABLE if is_down else EXIT_FAILED
