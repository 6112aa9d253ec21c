"""When a stopping cluster node ends its wait for the hand-over, in virtual time."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from ssgovern.model import NodeId
from ssgovern.server.node.membership.hand_over import ShutdownHandOver
from ssgovern_sim.world.runtime import SimRuntime
from ssgovern_sim.world.world import World

WAITS_S = 5.0


def _play(lost_after_s: float) -> float:
    """Return how long a stopping node waits if both peers disconnect at the given time."""
    waited: list[float] = []

    async def program(runtime: SimRuntime) -> None:
        loop = asyncio.get_running_loop()
        linked = {NodeId(2), NodeId(3)}
        metadata: Any = SimpleNamespace(state=SimpleNamespace(nodes=[1, 2, 3]))
        links: Any = SimpleNamespace(is_open=linked.__contains__)
        member: Any = SimpleNamespace(session=1)
        # Its last write is never acknowledged.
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
        # This makes callbacks that are due at the same time run in one loop iteration.
        world.wake_jitter = world.callback_cost = 0.0
        world.process("node", program).start()
        world.run(30.0)
        assert not world.errors, [str(error) for error in world.errors]
    [waited_s] = waited
    return waited_s


def test_the_wait_ends_when_all_peers_are_gone() -> None:
    """The hand-over wait ends when the last peer disconnects."""
    assert _play(2.0) == pytest.approx(2.0)


def test_losing_all_peers_at_the_deadline_is_harmless() -> None:
    """Losing the last peer in the same loop iteration as the timeout causes no error."""
    assert _play(WAITS_S) == pytest.approx(WAITS_S)
