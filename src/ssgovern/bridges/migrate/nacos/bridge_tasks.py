"""Assembles the bridge to a whole Nacos, and runs it until the move is finished."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from typing import NamedTuple, NoReturn

from ssgovern.bridges.migrate.nacos.client import OldNacosClient
from ssgovern.bridges.migrate.nacos.cycle import NacosCycle
from ssgovern.bridges.migrate.nacos.item_exchange import ItemExchange
from ssgovern.bridges.migrate.nacos.left_behind import UNSEEN
from ssgovern.bridges.migrate.nacos.our_instances import OurInstances
from ssgovern.bridges.migrate.nacos.planner import CyclePlanner
from ssgovern.bridges.migrate.nacos.reader import NacosReader
from ssgovern.bridges.migrate.nacos.register import MoveRegister
from ssgovern.bridges.migrate.nacos.their_instances import TheirInstances
from ssgovern.bridges.migrate.nacos.values import LeftBehind
from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.side import NameFilter, OldRegistryError, unwrapped
from ssgovern.cli.doctor.bridges import STALE_MS, BridgeReport
from ssgovern.cli.options import Target
from ssgovern.errors import SsGovernError
from ssgovern.protocols.nacos.names import NacosNames
from ssgovern.runtime.real import RealRuntime

_REPORT_S, _FINISH_S, _MEMBERS_S = 5.0, 0.5, 3.0
_ITEM_INTERVALS, _SERVER_INTERVALS = 2, 10
_LINES_MAX, _LINE_CHARS_MAX = 10, 400
_wall_ms = RealRuntime().wall_ms


class MoveOptions(NamedTuple):
    """The options of `ss-govern migrate bridge`. Times are in seconds."""

    name: str = ""
    skipped: tuple[str, ...] = ()
    direction: str = "both"
    dry_run: bool = False
    interval: float = 1.0
    ttl: float = 120.0
    hold: float = 0.0
    keep: float = 0.0


class NacosMove:
    """The parts of one move from Nacos."""

    def __init__(
        self,
        target: Target,
        register: MoveRegister,
        nacos: OldNacosClient,
        options: MoveOptions,
        progress: BridgeProgress,
    ) -> None:
        self._options, self.progress, self.is_dry = options, progress, options.dry_run
        self.register, self.nacos = register, nacos
        self.client = client = register.client
        # Two clusters that bridge to one Nacos need different names, as with `from-nacos`.
        origins = register.origin, "/".join(filter(None, ("ss-govern", options.name)))
        wanted = NameFilter(skipped=options.skipped)
        sides = (
            TheirInstances(NacosReader(nacos), NacosNames(target.namespace), options.ttl),
            OurInstances(client, target.namespace, ttl_s=options.ttl, timeout_s=target.timeout_s),
        )
        planner = CyclePlanner(
            origins, options.hold, options.keep, writes_nacos=options.direction == "both"
        )
        self.cycle = NacosCycle(sides, planner, wanted, progress, is_dry=options.dry_run)
        self.items = ItemExchange(self.cycle, client, wanted, progress, is_dry=options.dry_run)
        self._report = BridgeReport(origins[0], _wall_ms())
        self._in_step_ms = {"instances": 0, "items": 0}
        self._named: set[LeftBehind] = set()

    async def compare_once(self) -> None:
        """Compare both sides once. Raises if the instances of a side cannot be read."""
        await self.cycle.run_first(must_read=True)
        await self.items.step()
        self._name_left_behind()
        self._note_unseen()

    async def run(self) -> None:
        """Copy and report until cancelled, or until the move is finished."""
        with unwrapped():
            async with asyncio.TaskGroup() as tasks:
                copying = tasks.create_task(self._copy())
                while not await self._is_finished():
                    await asyncio.sleep(_FINISH_S)
                copying.cancel()

    async def _is_finished(self) -> bool:
        try:
            return await self.register.is_finished()
        except SsGovernError:
            # Each step reads ss-govern too, and reports the error.
            return False

    async def _copy(self) -> None:
        options, cycle = self._options, self.cycle
        known = (await self.register.reports()).get(self.register.origin)
        if known is not None:
            # A restart must not make old copies look new.
            self._report = known
            self._in_step_ms = dict.fromkeys(self._in_step_ms, known.in_step_ms)
            cycle.planner.resumes_way_back = bool(known.stranded)
        async with asyncio.TaskGroup() as tasks:
            for direction in cycle.directions:
                tasks.create_task(cycle.bridge.keep_alive(direction, options.ttl / 4))
            # Only a bridge that has run before outlasts an outage at its start, to keep its copies.
            await cycle.run_first(must_read=known is None)
            self.progress.note(cycle.bridge.summary())
            self._note_unseen()
            tasks.create_task(_paced(self._find_members, _MEMBERS_S))
            tasks.create_task(_paced(self._copy_instances, options.interval))
            tasks.create_task(_paced(self._copy_items, _ITEM_INTERVALS * options.interval))
            tasks.create_task(_paced(self._send_report, min(_REPORT_S, 5 * options.interval)))
            if cycle.planner.writes_nacos:
                interval_s = _SERVER_INTERVALS * options.interval
                tasks.create_task(_paced(self._compare_servers, interval_s))

    async def _find_members(self) -> None:
        members = self.cycle.nacos.members
        if self.cycle.nacos.has_read:
            await members.refresh()
        if members.gaps and not self.nacos.api.forwards_writes:
            self.progress.problem("members", f"cannot ask every server of Nacos: {members.gaps[0]}")
        else:
            self.progress.solved("members", "every server of Nacos answers again")

    async def _compare_servers(self) -> None:
        try:
            await self.cycle.nacos.compare_servers()
        except OldRegistryError as error:
            self.progress.problem("servers", f"cannot compare the servers of Nacos: {error}")
        else:
            self.progress.solved("servers")

    async def _copy_instances(self) -> None:
        began_ms = _wall_ms()
        if await self.cycle.run():
            self._in_step_ms["instances"] = began_ms

    async def _copy_items(self) -> None:
        began_ms = _wall_ms()
        is_done = await self.items.step()
        # After a long first copy, the bridge is still starting, and has not become stale.
        if is_done and (self._in_step_ms["items"] or _wall_ms() - began_ms < STALE_MS / 3):
            self._in_step_ms["items"] = began_ms
        self._name_left_behind()

    def _left_behind(self) -> list[LeftBehind]:
        return [*self.cycle.nacos.left_behind, *self.items.left_behind]

    def _name_left_behind(self) -> None:
        left = self._left_behind()
        for leftover in left:
            if leftover not in self._named:
                self.progress.note(f"not carried: {leftover}")
        self._named = set(left)

    def _note_unseen(self) -> None:
        self.progress.note(f"Nacos does not list, so the bridge cannot carry: {UNSEEN}")

    async def _send_report(self) -> None:
        texts, left = self.progress.by_subject(), self._left_behind()
        conflicts = [texts.pop(key) for key in self.items.conflicts if key in texts]
        texts.pop("stranded", None)
        planner = self.cycle.planner
        here, *there = (len(direction.mirror.copies) for direction in self.cycle.directions)
        report = replace(
            self._report,
            reported_ms=_wall_ms(),
            in_step_ms=min(self._in_step_ms.values()),
            copies_here=here,
            copies_there=sum(there),
            items=self.items.count,
            conflict_count=len(conflicts),
            problem_count=len(texts),
            left_count=len(left),
            conflicts=_first_lines(conflicts),
            problems=_first_lines(reversed(texts.values())),
            left_behind=_first_lines(left),
            stranded=len(planner.switches.stranded),
            kept_ms=round(1000 * planner.switches.remaining_s),
            undone_count=len(planner.undone),
            undone=_first_lines(reversed(planner.undone)),
            unconditional=int(planner.writes_nacos and (2,) < self.nacos.version < (2, 3)),
        )
        try:
            other = (await self.register.reports()).get(report.origin)
            # A second bridge that fails must not hide the report of one that works.
            if other is None or other.in_step_ms <= report.in_step_ms + 2000 * _REPORT_S:
                await self.register.store(report)
        except SsGovernError as error:
            self.progress.problem("report", f"cannot store the bridge's report: {error}")
        else:
            self.progress.solved("report")


async def _paced(step: Callable[[], Awaitable[None]], interval_s: float) -> NoReturn:
    """Start a step in each interval. After a slow step, both sides get a pause nonetheless."""
    loop = asyncio.get_running_loop()
    while True:
        began_s = loop.time()
        await step()
        await asyncio.sleep(max(began_s + interval_s - loop.time(), interval_s / 2))


def _first_lines(values: Iterable[object]) -> str:
    first = zip(range(_LINES_MAX), values, strict=False)
    return "\n".join(" ".join(str(reason).split())[:_LINE_CHARS_MAX] for _, reason in first)
