"""One cycle of the bridge to a whole Nacos, which keeps the instances of both sides in step.

Each side gets a copy of every instance that is registered only on the other. Once a second:

1. **Read** both sides' lists. This writes to neither side.
2. **Decide** what to write, in `planner.py`, without I/O. A copy normally follows its original.
   While clients change sides, it stays until they have arrived. Each write carries its reason.
3. **Write** the plan: first the updates of instances that have moved, and then the copies. Each is
   printed with its reason. The next cycle plans again what has failed or has not fitted.
4. **Report** what lasts: a switch, stranded instances, and held or rejected copies.

Other tasks renew the copies, compare Nacos's servers with each other, exchange configuration and
store the report; see `bridge_tasks.py`.

Invariant: a slow Nacos never holds up our side. While it is awaited, cycles go on without it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Coroutine
from typing import Any, TypeVar

from ssgovern.bridges.migrate.bridge import Bridge, BridgeDirection, is_outage
from ssgovern.bridges.migrate.copies import ServiceAddress
from ssgovern.bridges.migrate.nacos.our_instances import OurInstances
from ssgovern.bridges.migrate.nacos.planner import CycleLists, CyclePlanner, SidePlan
from ssgovern.bridges.migrate.nacos.switches import HandOver
from ssgovern.bridges.migrate.nacos.their_instances import TheirInstances
from ssgovern.bridges.migrate.nacos.values import PlacedInstance, as_placed
from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.side import FAILURES, NameFilter, for_each, unwrapped

T = TypeVar("T")

_NACOS_WRITES_MAX, _WRITING_S_MAX, _WRITES_PER_BATCH = 500, 1.5, 50
"""How much one cycle writes to Nacos. A switch must not overload it, or delay the next read."""
_PATIENCE_S = 2.0
"""Well below the time for which a node keeps the instances of a lost connection."""


class NacosCycle:
    """Runs the cycles. `bridge` sends the requests for copies, and prints their errors."""

    def __init__(
        self,
        sides: tuple[TheirInstances, OurInstances],
        planner: CyclePlanner,
        wanted: NameFilter,
        progress: BridgeProgress,
        *,
        is_dry: bool = False,
    ) -> None:
        self.nacos, self.ours = nacos, ours = sides
        self.planner, self._progress, self._is_dry = planner, progress, is_dry
        self._in = BridgeDirection(nacos, ours, planner.inward)
        self._out = BridgeDirection(ours, nacos, planner.outward)
        self.directions = [self._in, self._out] if planner.writes_nacos else [self._in]
        self.bridge = Bridge(self.directions, wanted, progress, is_dry=is_dry)
        self._our_list: list[PlacedInstance] | None = None
        self._was_switching = self._has_written_ours = False
        self._clock = asyncio.get_running_loop().time

    async def run(self, **strictness: bool) -> bool:
        """Run one cycle; return whether it has reached both sides. See `Bridge.step` for errors."""
        theirs = await self._both(self._read_ours(**strictness), self._read_nacos(**strictness))
        lists = CycleLists(theirs, self._our_list, self.ours.lost, self.nacos.omitted)

        inward, outward = self.planner.decide(lists, self._clock())

        has_written = await self._both(self._write_ours(inward), self._write_nacos(outward))

        has_read = lists.nacos is not None and lists.ours is not None
        self.bridge.report(self._in, inward.copies if has_read else None)
        self.bridge.report(self._out, outward.copies if has_read else None)
        self._report_switch()
        return has_read and has_written and self._has_written_ours

    async def _run_without_nacos(self) -> None:
        await self._read_ours()
        lists = CycleLists(None, self._our_list, self.ours.lost, {}, is_nacos_awaited=True)
        inward, _ = self.planner.decide(lists, self._clock())
        await self._write_ours(inward)
        self._report_switch()
        if inward.copies:
            # The cycle that waits would otherwise plan these writes again.
            await self._read_ours()

    async def _both(self, at_ours: Awaitable[None], at_nacos: Coroutine[Any, Any, T]) -> T:
        """Work at both sides at once, and return Nacos's result."""
        with unwrapped():
            async with asyncio.TaskGroup() as tasks:
                task, ended = tasks.create_task(at_nacos), asyncio.Event()
                task.add_done_callback(lambda _: ended.set())
                await at_ours
                while not (task.done() or self._is_dry):
                    try:
                        async with asyncio.timeout(_PATIENCE_S):
                            await ended.wait()
                    except TimeoutError:
                        await self._run_without_nacos()
        return task.result()

    async def run_first(self, *, must_read: bool) -> None:
        """Run a cycle that raises for a wrong URL or login, and with `must_read` for an outage."""
        await self.ours.find_namespaces()
        await self.run(must_read=must_read, is_first=True)

    async def remove_copies(self) -> None:
        """Remove the copies from ss-govern, and then from Nacos."""
        self.nacos.include(await self.ours.find_namespaces())
        await self.bridge.remove_copies()

    async def _read_ours(self, **strictness: bool) -> None:
        listed = await self.bridge.read(self.ours, **strictness)
        self._our_list = None if listed is None else list(map(as_placed, listed))

    async def _read_nacos(self, **strictness: bool) -> list[PlacedInstance] | None:
        self.nacos.include(self.ours.namespaces)
        listed = await self.bridge.read(self.nacos, **strictness)
        return None if listed is None else list(map(as_placed, listed))

    async def _write_ours(self, plan: SidePlan) -> None:
        await self._update(self.ours, plan)
        self._has_written_ours = await self.bridge.write(self._in, plan.copies)

    async def _write_nacos(self, plan: SidePlan) -> bool:
        await self._update(self.nacos, plan)
        if self._is_dry or not plan.copies:
            return await self.bridge.write(self._out, plan.copies)
        # Copies that Nacos keeps rejecting must not use up the cycle.
        refused, until_s = self.bridge.refused, self._clock() + _WRITING_S_MAX
        copies = sorted(plan.copies, key=lambda copy: (self.nacos.title, copy.copy.key) in refused)
        for at in range(0, min(len(copies), _NACOS_WRITES_MAX), _WRITES_PER_BATCH):
            has_answered = await self.bridge.write(self._out, copies[at : at + _WRITES_PER_BATCH])
            if not has_answered or self._clock() >= until_s:
                break
        return has_answered

    async def _update(self, side: TheirInstances | OurInstances, plan: SidePlan) -> None:
        async def update_one(key: ServiceAddress) -> None:
            update = plan.updates[key]
            placed = update.original if isinstance(update, HandOver) else update.arrived
            fields = {"service": placed.service, "address": placed.instance.address}
            try:
                if isinstance(update, HandOver):
                    await self.nacos.hand_over(placed)
                else:
                    await side.carry(placed, update.wanted)
                self._progress.change("change", side.title, fields, str(update))
            except FAILURES as error:
                if is_outage(error):
                    raise
                self._progress.note(f"cannot update {' '.join(fields.values())}: {error}")
            self.planner.on_updated(key, update, self._clock())

        try:
            await for_each(() if self._is_dry else plan.updates, update_one)
            self._progress.solved(("update", side.title))
        except FAILURES as error:
            text = f"cannot update the instances that move: {error}"
            self._progress.problem(("update", side.title), text)

    def _report_switch(self) -> None:
        is_switching = self.planner.switches.is_switching(self._clock())
        if is_switching and not self._was_switching:
            self._progress.note(
                "instances are changing sides, or many have vanished; the copies of those that"
                " vanish now stay for the time of --hold"
            )
        self._was_switching, switches = is_switching, self.planner.switches
        if switches.remaining_s:
            self._progress.problem(
                "stranded",
                f"{len(switches.stranded)} instances have left ss-govern and have not arrived at"
                f" Nacos. They stay listed for another {switches.remaining_s:.0f} s (--keep);"
                " switch the balancer forward to ss-govern again",
            )
        else:
            self._progress.solved("stranded", "no stranded instances are kept any longer")
