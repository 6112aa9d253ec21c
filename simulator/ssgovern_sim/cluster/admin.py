"""A simulated operator, who sends cluster commands through the SDK while faults are injected.

The nemesis chooses the commands. The cluster may reject them; rejections are counted and are not
violations. The checkers verify that no command loses data.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter, deque
from collections.abc import Awaitable

from ssgovern.errors import ErrorCode, SsGovernError
from ssgovern.model import shard_of
from ssgovern.sdk.client.registry import Registry, connect
from ssgovern_sim.clients.recorder import RECORDED
from ssgovern_sim.clients.workload import Stage, key_of
from ssgovern_sim.cluster.replacement import Replacement, Step
from ssgovern_sim.cluster.scenario import ClusterScenario
from ssgovern_sim.world.runtime import SimRuntime

_FAST_MOVES = {"moves_max": 32}
_PERMANENT_ERRORS = (ErrorCode.INVALID_ARGUMENT, ErrorCode.NOT_FOUND)
"""Errors that a retry cannot fix, such as `stay` for a node that was already removed."""


class Orders:
    """Pending commands and outcome counters. Survives restarts of the operator's process."""

    def __init__(self) -> None:
        self.waiting: deque[str] = deque(maxlen=8)
        self.leaving: dict[int, None] = {}
        """Nodes whose `leave` has not been cancelled by `stay`."""
        self.has_fast_moves = False
        """Whether the limit on concurrent moves has been raised after healing."""
        self.counts: Counter[str] = Counter()


class Admin:
    """One incarnation of the operator's process."""

    def __init__(
        self,
        scenario: ClusterScenario,
        stage: Stage,
        orders: Orders,
        replacement: Replacement,
        runtime: SimRuntime,
    ) -> None:
        process = runtime.process
        self._rng = random.Random(f"{process.world.seed}/{process.name}/{process.incarnation}/use")
        self._scenario = scenario
        self._stage = stage
        self._orders = orders
        self._replacement = replacement
        self._registry: Registry = connect(
            stage.addresses, client_name="admin", timeout=6.0, runtime=runtime
        )

    async def run(self) -> None:
        async with self._registry:
            while True:
                await asyncio.sleep(self._rng.uniform(0.1, 0.4))
                while (step := self._replacement.next_step()) is not None:
                    await self._replace(step)
                    if step.order != "unclean":
                        break
                    # Every shard may need an unclean promotion, so send them in quick succession.
                    await asyncio.sleep(0.01)
                if step is not None:
                    continue
                if self._stage.is_calm:
                    await self._cancel_leaves()
                elif self._orders.waiting and not self._replacement.is_open:
                    await self._command(self._orders.waiting.popleft())

    async def _command(self, order: str) -> None:
        rng, scenario, registry = self._rng, self._scenario, self._registry
        nodes = [int(plan.number) for plan in scenario.nodes]
        match order:
            case "transfer_shard":
                service = rng.choice([*self._stage.services, *RECORDED])
                shard = shard_of(*key_of(service))
                await self._send(order, registry.cluster_transfer(shard, rng.choice(nodes)))
            case "transfer_controller":
                to = rng.randint(1, scenario.topology.candidates)
                await self._send(order, registry.cluster_transfer_controller(to))
            case "change_candidates":
                await self._send(order, registry.cluster_candidates(**self._candidates(nodes)))
            case "change_settings":
                await self._send(order, registry.cluster_settings(**self._settings()))
            case _:
                assert order == "leave", order
                if not self._orders.leaving:
                    node = rng.choice(nodes)
                    self._orders.leaving[node] = None
                    await self._send(order, registry.cluster_leave(node))
                    await asyncio.sleep(rng.choice([0.5, 3.0, 8.0]))
                    await self._cancel_leaves()

    async def _replace(self, step: Step) -> None:
        match step.order:
            case "unclean":
                promotion = self._registry.cluster_unclean(step.shard, step.node)
                await self._send("unclean for the lost", promotion)
            case "leave":
                await self._send("leave of the lost", self._registry.cluster_leave(step.node))
            case order:
                change = self._registry.cluster_candidates(**{order: step.node})
                await self._send(f"{order} for the lost", change)

    def _candidates(self, nodes: list[int]) -> dict[str, int]:
        """Choose a random change that adds, removes or replaces one voter."""
        add, remove = self._rng.choice(nodes), self._rng.choice(nodes)
        return self._rng.choice([{"add": add}, {"remove": remove}, {"add": add, "remove": remove}])

    def _settings(self) -> dict[str, int]:
        rng = self._rng
        copies = self._scenario.nodes[0].server.cluster.copies
        return rng.choice(
            [
                {"moves_max": rng.choice([1, 4, 32])},
                {"min_in_sync": rng.randint(1, max(1, copies - 1))},
                {"copies": rng.randint(2, max(2, min(3, self._scenario.topology.nodes)))},
            ]
        )

    async def _cancel_leaves(self) -> None:
        """Cancel pending leaves. After healing, also raise the limit on concurrent moves."""
        orders = self._orders
        if self._stage.is_calm and not orders.has_fast_moves:
            orders.has_fast_moves = await self._send(
                "hurry", self._registry.cluster_settings(**_FAST_MOVES)
            )
        for node in list(self._orders.leaving):
            if await self._send("stay", self._registry.cluster_stay(node)):
                del self._orders.leaving[node]

    async def _send(self, order: str, command: Awaitable[str]) -> bool:
        try:
            await command
        except SsGovernError as error:
            self._orders.counts[f"{order} {error.code.name}"] += 1
            return error.code in _PERMANENT_ERRORS
        self._orders.counts[order] += 1
        return True
