"""Runs `ss-govern config` commands in the event loop of a simulated node that has a key."""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

import ssgovern
from ssgovern.capabilities.configuration.commands.config import config
from ssgovern.capabilities.configuration.settings import ConfigurationSettings
from ssgovern.cli.connection import connected
from ssgovern.cli.options import Target
from ssgovern_sim.world.runtime import SimRuntime
from support.nodes import config_of, run_world, serving

Command = Callable[..., Awaitable[int]]
"""Takes the words after `ss-govern config`, or another command and its words.

It returns the exit code or raises.
"""


def with_commands(body: Callable[[Command, ssgovern.Configuration], Awaitable[None]]) -> None:
    """Run a test body with the commands and the items of one node."""
    with_commands_and_client(lambda command, registry: body(command, registry.configuration))


def with_commands_and_client(body: Callable[[Command, ssgovern.Registry], Awaitable[None]]) -> None:
    """Run a test body with the commands and the SDK of one node."""

    async def life(runtime: SimRuntime) -> None:
        settings = config_of(config=ConfigurationSettings(keys="0a" * 32))
        async with serving(settings, runtime) as stage:
            target = Target(f"127.0.0.1:{stage.ready.port}", "prod", None, 5.0, False, False)

            async def command(name: str | click.Command, *words: str | Path) -> int:
                found: Any = config.commands[name] if isinstance(name, str) else name
                parsed = found.make_context(found.name, list(map(str, words))).params
                function = found.callback.__wrapped__
                own = list(inspect.signature(function).parameters)[1:]
                aimed = replace(
                    target, json="--json" in words, group=parsed["group"] if "-g" in words else None
                )
                return int(await function(aimed, **{option: parsed[option] for option in own}))

            async with connected(target) as registry:
                await body(command, registry)

    run_world(0, life)
