"""Points to another namespace if `--namespace` seems to be forgotten."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

import click

from ssgovern.cli.doctor.visit import namespaces_of
from ssgovern.cli.options import Target
from ssgovern.cli.output import visible
from ssgovern.errors import NotFoundError, PermissionDeniedError, SsGovernError
from ssgovern.model import DEFAULT_NAMESPACE
from ssgovern.sdk.client.capability import in_namespace
from ssgovern.sdk.client.registry import Registry

_NAMED_MAX = 3


async def print_namespace_advice(
    target: Target, registry: Registry, find: Callable[[Registry], Awaitable[object]], sentence: str
) -> None:
    """Name the namespaces in which `find` succeeds. Only those with services are searched."""
    if registry.namespace != DEFAULT_NAMESPACE:
        return
    found: list[str] = []
    # The command's own work is done, and a hint must neither fail it nor hold it up.
    with suppress(SsGovernError, TimeoutError):
        async with asyncio.timeout(target.hint_timeout_s):
            for name in await namespaces_of(registry):
                if name != DEFAULT_NAMESPACE and len(found) < _NAMED_MAX:
                    with suppress(NotFoundError, PermissionDeniedError):
                        if await find(in_namespace(registry, name)):
                            found.append(f"-n {name}")
    if found:
        click.echo(visible(f"{sentence} Did you mean {' or '.join(found)}?"), err=True)
