"""Finds the group of a service that a command names without `--group`.

A command that only reads uses the service's only group. A command that writes never guesses.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

import click

from ssgovern.cli.options import Target
from ssgovern.cli.output import visible
from ssgovern.errors import NotFoundError, PermissionDeniedError, SsGovernError
from ssgovern.model import check_name
from ssgovern.sdk.client.registry import Registry


async def other_groups(target: Target, registry: Registry, service: str) -> list[str]:
    """Return the visible groups of a service that has no instance in the target's group."""
    if service in ("", "*"):
        return []
    check_name("service", service)
    try:
        # This needs one shard, whereas the listing needs all of them.
        if await registry.get(service, group=target.group_name):
            return []
    except PermissionDeniedError:
        # The user may have rights only in the service's own group.
        pass
    try:
        listed = await registry.services(service)
    except PermissionDeniedError:
        return []
    except SsGovernError as error:
        click.echo(f"warning: other groups were not searched: {visible(error.message)}", err=True)
        return []
    return sorted(
        {summary.group for summary in listed if summary.service == service} - {target.group_name}
    )


def group_advice(service: str, groups: list[str]) -> str:
    """Return the sentence that names the option to add."""
    options = " or ".join(f"-g {group}" for group in groups)
    return visible(f"{service} is registered in {' and '.join(groups)}: pass {options}")


def in_only_group(target: Target, service: str, groups: list[str]) -> Target:
    """Return the target in the only one of some groups, and print the choice."""
    if len(groups) == 1:
        click.echo(visible(f"{service} is in the group {groups[0]}."), err=True)
        return replace(target, group=groups[0])
    if groups:
        click.echo(f"{group_advice(service, groups)}.", err=True)
    return target


async def for_reading(target: Target, registry: Registry, service: str) -> Target:
    """Return the target in which to read a service. A group that the user has named stays."""
    groups = [] if target.group else await other_groups(target, registry, service)
    return in_only_group(target, service, groups)


async def print_group_advice(target: Target, registry: Registry, service: str) -> None:
    """Name the group to use, if a service is registered only elsewhere."""
    if groups := await other_groups(target, registry, service):
        click.echo(f"{group_advice(service, groups)}.", err=True)


@asynccontextmanager
async def naming_group(target: Target, registry: Registry, service: str) -> AsyncIterator[None]:
    """Name the group to use if a write finds nothing, or is denied."""
    try:
        yield
    except NotFoundError, PermissionDeniedError:
        await print_group_advice(target, registry, service)
        raise
