"""Runs the four hooks of packages that were written before `Capability.run`."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pkgutil import resolve_name
from typing import Any

from ssgovern.server.components import NodeComponents
from ssgovern.server.node.lifecycle import RunContext


@asynccontextmanager
async def run_older_hooks(
    capability: NodeComponents[Any, Any], node: object, context: RunContext[Any, Any]
) -> AsyncIterator[None]:
    """Call each hook at its own time, with its own arguments."""
    if capability.configure:
        configure = resolve_name(capability.configure)
        configure(context.service, context.config, context.runtime, context.access)
    if capability.duty:
        context.start(resolve_name(capability.duty)(context.service, context.cluster), "duty")
    await context.joined()
    async with AsyncExitStack() as stack:
        if capability.serve and capability.name in context.config.protocols:
            serve = resolve_name(capability.serve)
            await stack.enter_async_context(serve(await context.protocol(), context.settings))
        if capability.companion and context.may_start_processes:
            companion = resolve_name(capability.companion)
            await stack.enter_async_context(companion(node, context.config))
        yield
