"""Finds the group whose rules a command reads if it has no `--group`."""

from __future__ import annotations

from contextlib import suppress

import click

from ssgovern.capabilities.rules.store import RuleStore
from ssgovern.cli.options import Target
from ssgovern.cli.services.groups import group_advice, in_only_group, other_groups
from ssgovern.errors import PermissionDeniedError
from ssgovern.sdk.client.registry import Registry


async def store_for_reading(target: Target, registry: Registry, service: str) -> RuleStore:
    """Return the rules of a service's only group, unless it has some in the default group."""
    store = RuleStore(registry, target.group_name)
    if target.group or not (groups := await other_groups(target, registry, service)):
        return store
    with suppress(PermissionDeniedError):
        if await store.listed(service):
            advice = group_advice(service, groups)
            click.echo(f"These are the default group's rules. {advice} for its own.", err=True)
            return store
    return RuleStore(registry, in_only_group(target, service, groups).group_name)
