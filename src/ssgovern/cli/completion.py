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
    if not any(each.name == "token_file" for each in command.params):
        return
    for each in command.params:
        is_item = top == "config" and each.name in ("name", "names")
        if is_item or each.name in ("service", "pattern"):
            each.shell_complete = partial(_complete, is_item=is_item)  # type: ignore[method-assign]


def _complete(ctx: click.Context, incomplete: str, *, is_item: bool) -> list[CompletionItem]:
    try:
        target = replace(target_of(dict(ctx.params)), timeout_s=_TIMEOUT_S)
        names = asyncio.run(_names(target, incomplete, is_item=is_item))
    except SsGovernError:
        # A message would garble the line being typed. Running the command shows the same error.
        return []
    return [CompletionItem(each) for each in sorted(names)[:_NAMES_MAX] if _PLAIN.fullmatch(each)]


async def _names(target: Target, prefix: str, *, is_item: bool) -> set[str]:
    async with connected(target) as registry:
        if is_item:
            items = await registry.configuration.items(prefix, group=target.group_name)
            return {each.name for each in items}
        return {each.service for each in await registry.services(prefix, group=target.group_name)}
