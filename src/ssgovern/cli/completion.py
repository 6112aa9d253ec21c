"""Completes the names of services and items in a shell, by asking a node."""

from __future__ import annotations

import asyncio
import re
from dataclasses import replace
from functools import partial

import click
from click.shell_completion import CompletionItem

from ssgovern.cli.connection import connected
from ssgovern.cli.options import Target, target_of
from ssgovern.errors import SsGovernError

_TIMEOUT_S = 1.0
_NAMES_MAX = 1_000
_PLAIN = re.compile(r"[\w.:@/+=-]+")
"""Other names are not offered, because bash would insert them without quotes."""


def complete_names(command: click.Command, top: str) -> None:
    """Give completions to the parameters that name services, and in `config` items."""
    for inner in command.commands.values() if isinstance(command, click.Group) else ():
        complete_names(inner, top)
    if not any(parameter.name == "token_file" for parameter in command.params):
        return
    for parameter in command.params:
        is_item = top == "config" and parameter.name in ("name", "names")
        if is_item or parameter.name in ("service", "pattern"):
            parameter.shell_complete = partial(_complete, is_item=is_item)  # type: ignore[method-assign]


def _complete(ctx: click.Context, incomplete: str, *, is_item: bool) -> list[CompletionItem]:
    try:
        target = replace(target_of(dict(ctx.params)), timeout_s=_TIMEOUT_S)
        names = asyncio.run(_names(target, incomplete, is_item=is_item))
    except SsGovernError:
        # A message would garble the line being typed. Running the command shows the same error.
        return []
    return [CompletionItem(name) for name in sorted(names)[:_NAMES_MAX] if _PLAIN.fullmatch(name)]


async def _names(target: Target, prefix: str, *, is_item: bool) -> set[str]:
    async with connected(target) as registry:
        if is_item:
            items = await registry.configuration.items(prefix, group=target.group_name)
            return {item.name for item in items}
        return {
            service.service for service in await registry.services(prefix, group=target.group_name)
        }
