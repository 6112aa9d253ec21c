"""The order in which a node takes capabilities through their `run`."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest

from ssgovern.errors import ConfigError
from ssgovern.server.node.config.topology import Address
from ssgovern.server.node.lifecycle import Lifecycle, RunContext

ADDRESS = Address("127.0.0.1", 7420)


async def live(steps: list[str], *names: str, joins: bool = True) -> None:
    """Act as a node. A capability's name selects what its `run` does."""

    async def work() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            steps.append("task ends")

    @asynccontextmanager
    async def run(context: RunContext[None, None]) -> AsyncIterator[None]:
        await asyncio.sleep(0)
        steps.append(f"{context.name} begins")
        if context.name == "worker":
            context.start(work(), "work")
        elif context.name == "portless":
            await context.protocol()
        else:
            assert await context.joined() == await context.joined() == ADDRESS
            await asyncio.sleep(0)
            steps.append(f"{context.name} opens")
        try:
            yield
        finally:
            await asyncio.sleep(0)
            steps.append(f"{context.name} closes")

    unused: list[Any] = [None] * 16
    async with asyncio.TaskGroup() as group:
        lifecycle = Lifecycle(group)
        for name in names:
            await lifecycle.begin(run, RunContext(name, *unused, lifecycle))
        steps.append("listening")
        if joins:
            await lifecycle.serve(ADDRESS, {})
            steps.append("ready")
        await lifecycle.end()
        steps.append("drained")
        lifecycle.cancel()


def test_the_node_waits_for_each_step() -> None:
    """Capabilities begin before the node listens, open before it is ready, and close in reverse."""
    steps: list[str] = []
    asyncio.run(live(steps, "a", "worker", "b"))
    assert steps == [
        *("a begins", "worker begins", "b begins", "listening", "a opens", "b opens", "ready"),
        *("b closes", "worker closes", "a closes", "drained", "task ends"),
    ]


def test_a_node_that_never_joins_opens_nothing() -> None:
    """A `run` that waits for the node to join does not delay its stop."""
    steps: list[str] = []
    asyncio.run(live(steps, "a", "worker", joins=False))
    assert steps[2:] == ["listening", "worker closes", "drained", "task ends"]


def test_an_error_stops_the_node_and_closes_the_others() -> None:
    """A node whose capability cannot open is never ready, and leaves nothing open."""
    steps: list[str] = []
    with pytest.RaisesGroup(pytest.RaisesExc(ConfigError, match="must be a ProtocolSection")):
        asyncio.run(live(steps, "a", "portless"))
    assert steps[2:] == ["listening", "a opens", "a closes"]


def test_descriptors_import_no_component() -> None:
    """Finding the capabilities loads only their descriptors, and every component can be loaded."""
    program = """
import dataclasses, sys
from ssgovern.capability import capabilities
found = capabilities().values()
loaded = {name for name in sys.modules if name.startswith("ssgovern.")}
print(*sorted(name for name in loaded if not hasattr(sys.modules[name], "CAPABILITY")))
for each in found:
    components = [getattr(each, f.name) for f in dataclasses.fields(each) if f.default is None]
    for load in (*filter(None, components), *(load for load, _ in each.commands.values())):
        assert load() is not None
"""
    output = subprocess.check_output([sys.executable, "-c", program], text=True, timeout=120)
    assert {name.removeprefix("ssgovern.") for name in output.split()} == {
        *("version", "errors", "components", "capability"),
        *("capabilities", "protocols", "bridges", "server", "cli"),
        *("server.components", "cli.components"),
    }
