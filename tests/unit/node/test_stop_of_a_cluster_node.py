"""How a node of a cluster ends its waiting while it stops. In virtual time."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from ssgovern.model import NodeId
from ssgovern.node.membership.hand_over import ShutdownHandOver
from ssgovern.sim.world.runtime import SimRuntime
from ssgovern.sim.world.world import World

WAITS_S = 5.0


def _play(lost_after_s: float) -> float:
    """Return for how long a node waited that lost two others, one right after the other."""
    waited: list[float] = []

    async def program(runtime: SimRuntime) -> None:
        loop = asyncio.get_running_loop()
        linked = {NodeId(2), NodeId(3)}
        metadata: Any = SimpleNamespace(state=SimpleNamespace(nodes=[1, 2, 3]))
        links: Any = SimpleNamespace(is_open=linked.__contains__)
        member: Any = SimpleNamespace(session=1)
        # What it was given last is never acknowledged.
        host: Any = SimpleNamespace(uncommitted=lambda: 1)
        handing_over = ShutdownHandOver(NodeId(1), metadata, links, member, host)

        def lose() -> None:
            linked.clear()
            handing_over.on_link_lost()
            loop.call_soon(handing_over.on_link_lost)

        started = loop.time()
        loop.call_later(lost_after_s, lose)
        await handing_over.run(None)
        waited.append(loop.time() - started)

    with World(1) as world:
        # What is due at one moment is then run in one turn.
        world.wake_jitter = world.callback_cost = 0.0
        world.process("node", program).start()
        world.run(30.0)
        assert not world.errors, [str(error) for error in world.errors]
    [waited_s] = waited
    return waited_s


def test_who_loses_everybody_waits_no_longer() -> None:
    """Where all nodes stop nobody takes the shards: the wait ends with the last connection."""
    assert _play(2.0) == pytest.approx(2.0)


def test_who_loses_everybody_just_when_the_time_is_up_stops_as_well() -> None:
    """A connection lost in the very turn in which the wait ends breaks nothing (cluster 100477)."""
    assert _play(WAITS_S) == pytest.approx(WAITS_S)
