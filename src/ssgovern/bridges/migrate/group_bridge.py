"""Assembles the bridge of a `from-` command, and runs it once or until it is stopped."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import NoReturn

import click

from ssgovern.bridges.migrate.bridge import Bridge, BridgeDirection
from ssgovern.bridges.migrate.configuration import ItemCopier
from ssgovern.bridges.migrate.locks import LockComparison, LockGate
from ssgovern.bridges.migrate.mirror import Mirror
from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.consul import ConsulSide
from ssgovern.bridges.migrate.sides.http import OldRegistryHttp
from ssgovern.bridges.migrate.sides.ours import OurSide
from ssgovern.bridges.migrate.sides.side import (
    NameFilter,
    OldItemSource,
    OldRegistryDownError,
    OldRegistryError,
    RegistrySide,
    unwrapped,
)
from ssgovern.cli.connection import connected
from ssgovern.cli.exits import EXIT_FAILED, EXIT_OK, EXIT_UNREACHABLE
from ssgovern.cli.interrupt import until_stopped
from ssgovern.cli.options import Target
from ssgovern.cli.output import counted, print_json, visible
from ssgovern.model import check_name
from ssgovern.sdk.client.registrations.registrar import LeaseRegistrar
from ssgovern.server.api.cluster_client import ClusterClient

_OtherStep = tuple[Callable[[], Awaitable[object]], float]
"""A comparison of items or locks, and the pause between its runs."""
_RENEWAL_S_MAX = 15.0
_ITEM_INTERVALS = 3
"""The bridge reads configuration items only once in this many intervals.

Such a read is expensive, because it fetches the content of every item.
"""


@dataclass(frozen=True, slots=True)
class BridgeOptions:
    """The options that all three commands share."""

    services: tuple[str, ...]
    skipped: tuple[str, ...]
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
    moved_locks: tuple[str, ...] = ()

    @property
    def is_single(self) -> bool:
        """Whether the bridge exits after one comparison."""
        return self.dry_run or self.once or self.remove_copies


@dataclass(frozen=True, slots=True)
class OldRegistryLink:
    """The connection to the old registry, and the name by which copies refer to that registry.

    That name is `origin`. Every copy of one of the old registry's instances is marked with it.
    """

    http: OldRegistryHttp
    origin: str
    shown: str
    progress: BridgeProgress
    warning: str = ""
    """What the user must know before moving a service. Dry runs and lasting bridges print it."""


async def run_bridge(
    target: Target,
    namespace: str,
    group: str,
    options: BridgeOptions,
    end: OldRegistryLink,
    old: RegistrySide,
    old_items: OldItemSource | None,
) -> int:
    """Run a bridge between the old registry and one ss-govern group; return the exit code."""
    check_name("group", group)
    progress = end.progress
    cluster_client = ClusterClient(lambda: connected(target))
    ours = OurSide(cluster_client, namespace, group, ttl_s=options.ttl, timeout_s=target.timeout_s)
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
        directions,
        NameFilter(options.services or ("*",), options.skipped),
        progress,
        is_dry=options.dry_run,
    )
    try:
        configuration = (await cluster_client.registry(namespace)).configuration
        others: list[_OtherStep] = []
        if old_items is not None and options.items:
            wanted = NameFilter(options.items)
            copier = ItemCopier(
                old_items, configuration, end.origin, wanted, progress, is_dry=options.dry_run
            )
            others.append((copier.step, _ITEM_INTERVALS * options.interval))
        if isinstance(old, ConsulSide):
            registrar = LeaseRegistrar(cluster_client, timeout_ms=round(target.timeout_s * 1000))
            gate = LockGate(registrar, namespace, end.origin, options.moved_locks)
            if not options.is_single:
                await gate.close()
                others.append((partial(gate.keep_closed, progress), _RENEWAL_S_MAX))
            if not options.remove_copies:
                others.append((LockComparison(old, configuration, progress).step, options.interval))
            elif not options.dry_run:
                others.append((gate.open, 0.0))
        if options.is_single:
            code = await _run_once(bridge, others, options, progress)
            if end.warning and options.dry_run:
                progress.note(end.warning)
            return code
        progress.note(
            f"keeping {end.shown} and ss-govern at {target.server} ({namespace}/{group}) in step;"
            " Ctrl-C stops"
        )
        if end.warning:
            progress.note(end.warning)
        if old_items is not None and not options.items:
            progress.note("configuration is not copied; --config '*' copies all of it")
        await until_stopped(_run_until_cancelled(bridge, others, options, progress))
        progress.note(
            f"stopped; the copies expire in {options.ttl:g} s unless a bridge runs, and"
            " --remove-copies removes them now"
        )
        return EXIT_OK
    except OldRegistryError as error:
        return fail(error, as_json=target.json)
    finally:
        await end.http.close()
        await cluster_client.close()


async def _run_once(
    bridge: Bridge, others: list[_OtherStep], options: BridgeOptions, progress: BridgeProgress
) -> int:
    with unwrapped():
        await (bridge.remove_copies() if options.remove_copies else bridge.step(must_read=True))
        for direction in () if options.dry_run else bridge.directions:
            await bridge.renew(direction)
        for step, _ in others:
            await step()
    done = f"{counted(progress.changes, 'change')}{' to make' if options.dry_run else ''}"
    if not options.dry_run and any(direction.mirror.copies for direction in bridge.directions):
        done += f"; the copies of instances expire in {options.ttl:g} s unless a bridge runs"
    problems = progress.problems
    progress.note(f"{counted(problems, 'problem')}, {done}" if problems else done)
    return EXIT_FAILED if problems else EXIT_OK


async def _run_until_cancelled(
    bridge: Bridge, others: list[_OtherStep], options: BridgeOptions, progress: BridgeProgress
) -> None:
    with unwrapped():
        async with asyncio.TaskGroup() as tasks:
            for direction in bridge.directions:
                tasks.create_task(
                    bridge.keep_alive(direction, min(options.ttl / 4, _RENEWAL_S_MAX))
                )
            await bridge.step(is_first=True)
            progress.note(bridge.summary())
            for step, pause_s in others:
                tasks.create_task(repeat(step, pause_s))
            await asyncio.sleep(options.interval)
            await repeat(bridge.step, options.interval)


async def repeat(step: Callable[[], Awaitable[object]], pause_s: float) -> NoReturn:
    """Run a step until cancelled, with a pause after each run."""
    while True:
        await step()
        await asyncio.sleep(pause_s)


def fail(error: OldRegistryError, *, as_json: bool) -> int:
    """Print an error of the old registry, without the CLI's usual advice about ss-govern."""
    is_down = isinstance(error, OldRegistryDownError)
    if as_json:
        code = "UNAVAILABLE" if is_down else "PEER_REFUSED"
        body = {"code": code, "message": str(error), "next": "", "fields": {}}
        print_json({"error": body}, stream=sys.stderr)
    else:
        click.echo(f"Error: {visible(str(error))}.", err=True)
    return EXIT_UNREACHABLE if is_down else EXIT_FAILED
