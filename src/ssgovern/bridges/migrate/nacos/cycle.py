"""Keeps the instances of a whole Nacos and of ss-govern in step, also through a switch."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from ssgovern.bridges.migrate.bridge import Bridge, BridgeDirection, SideLists, is_outage
from ssgovern.bridges.migrate.copies import ServiceAddress, SideInstance
from ssgovern.bridges.migrate.mirror import CopyChange, Mirror, RemoveCopy
from ssgovern.bridges.migrate.nacos.our_instances import OurInstances
from ssgovern.bridges.migrate.nacos.switches import (
    CarryChanges,
    HandOver,
    Lifespan,
    PlacedInstance,
    SwitchTracker,
)
from ssgovern.bridges.migrate.nacos.their_instances import TheirInstances, as_placed
from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.side import FAILURES, NameFilter, RegistrySource, for_each

_NACOS_WRITES_MAX, _WRITING_S_MAX, _WRITES_PER_BATCH = 500, 1.5, 50
"""How much one step writes to Nacos. A switch must not overload it, or delay the next read."""
_DOUBLES_MAX = 10
"""More copies than this stay beside their originals until a switch is over, because a busy
server would push each removal to all subscribers.
"""


class NacosCycle(Bridge):
    """A bridge whose mirrors see the lists as `SwitchTracker` has edited them."""

    def __init__(
        self,
        sides: tuple[TheirInstances, OurInstances],
        origins: tuple[str, str],
        wanted: NameFilter,
        progress: BridgeProgress,
        *,
        hold_s: float,
        writes_nacos: bool = True,
        is_dry: bool = False,
    ) -> None:
        self.nacos, self.ours = nacos, ours = sides
        self.directions = [BridgeDirection(nacos, ours, Mirror(origins[0], ours.traits, hold_s))]
        if writes_nacos:
            outward = Mirror(origins[1], nacos.traits, hold_s)
            self.directions.append(BridgeDirection(ours, nacos, outward))
        super().__init__(self.directions, wanted, progress, is_dry=is_dry)
        self._moves = SwitchTracker(hold_s, writes_nacos=writes_nacos)
        self._has_planned = False
        self._was_switching = False
        self.is_current = False
        """Whether the latest step reached both sides. Single copies may have been rejected."""

    async def step(self, *, must_read: bool = False, is_first: bool = False) -> None:
        """Compare both sides once and apply the difference."""
        await super().step(must_read=must_read, is_first=is_first)
        subjects = self._progress.by_subject()
        self.is_current = not any(
            (verb, side.title) in subjects for verb in ("read", "write") for side in self._sides
        )

    async def remove_copies(self) -> None:
        """Remove the copies from ss-govern, and then from Nacos."""
        await self._include_our_namespaces()
        await super().remove_copies()

    async def _include_our_namespaces(self) -> None:
        # Nacos 3 does not list a namespace in which it has only our copies.
        for namespace in await self.ours.find_namespaces():
            self.nacos.include(namespace)

    async def _edited(self, lists: SideLists, now_s: float) -> tuple[SideLists, SideLists]:
        nacos, ours = self.nacos, self.ours
        for namespace in ours.namespaces:
            nacos.include(namespace)
        if not self._has_planned:
            # The bridge may have been restarted in the middle of a switch, so it holds the copies
            # without an original, as it does after an outage.
            self._has_planned = True
            for each in self.directions:
                each.mirror.plan(None, None, now_s)
        edited = self._moves.on_listed(_all_placed(lists[nacos]), _all_placed(lists[ours]), now_s)
        self._report_switch(now_s)
        try:
            await for_each(list(self._moves.pending), self._write)
        except FAILURES as error:
            self._progress.problem("moves", f"cannot update the instances that move: {error}")
        else:
            self._progress.solved("moves")
        sources: SideLists = dict.fromkeys(lists)
        targets: SideLists = dict.fromkeys(lists)
        sides: tuple[RegistrySource, ...] = (nacos, ours)
        for side, (source, target) in zip(sides, edited, strict=True):
            if lists[side] is not None:
                sources[side], targets[side] = source, target
        return sources, targets

    async def _read_both(self, *, must_read: bool, is_first: bool) -> SideLists:
        if must_read or is_first:
            await self._include_our_namespaces()
        return await super()._read_both(must_read=must_read, is_first=is_first)

    def _report_switch(self, now_s: float) -> None:
        is_switching = self._moves.is_switching(now_s)
        if is_switching and not self._was_switching:
            self._progress.note(
                "instances are changing sides, or many have vanished; the copies of those that"
                " vanish now stay for the time of --hold"
            )
        self._was_switching = is_switching

    async def _write(self, key: ServiceAddress) -> None:
        write = self._moves.pending[key]
        try:
            await (self._hand_over(write) if isinstance(write, HandOver) else self._carry(write))
        except FAILURES as error:
            if is_outage(error):
                raise
            self._progress.note(f"cannot update {key.service} {key.host}:{key.port}: {error}")
        del self._moves.pending[key]

    async def _hand_over(self, write: HandOver) -> None:
        await self.nacos.hand_over(write.original)
        removal = RemoveCopy(write.original, has_moved=True)
        self.directions[1].mirror.on_applied(removal, asyncio.get_running_loop().time())
        detail = "no longer a copy; it stays if its client sends heartbeats there"
        self._print(self.nacos.title, write.original, detail)

    async def _carry(self, write: CarryChanges) -> None:
        side = self.nacos if write.is_to_nacos else self.ours
        await side.carry(write.arrived, write.wanted)
        old, new = write.arrived.instance, write.wanted.instance
        changes = [f"metadata {key}" for key, _ in new.metadata.items() - old.metadata.items()]
        if new.weight != old.weight:
            changes.append(f"weight {new.weight:g}")
        if new.enabled != old.enabled:
            changes.append("enabled" if new.enabled else "out of service")
        self._print(side.title, write.arrived, f"as before its move: {', '.join(sorted(changes))}")

    def _print(self, title: str, each: PlacedInstance, detail: str) -> None:
        fields = {"service": each.service, "address": each.instance.address}
        self._progress.change("change", title, fields, detail)

    async def _apply(
        self, direction: BridgeDirection, changes: Sequence[CopyChange], why_removed: str = ""
    ) -> None:
        if self._was_switching and sum(map(_is_double, changes)) > _DOUBLES_MAX:
            changes = [each for each in changes if not _is_double(each)]

        def urgency(change: CopyChange) -> tuple[bool, bool, bool]:
            is_refused = (direction.target.title, change.copy.key) in self._refused
            # The registration that such a client has left behind is about to become unhealthy.
            can_wait = as_placed(change.copy).lifespan is not Lifespan.HEARTBEATS
            return is_refused, _is_double(change), can_wait

        changes, clock = sorted(changes, key=urgency), asyncio.get_running_loop().time
        if direction.target is not self.nacos or why_removed or self._is_dry or not changes:
            await super()._apply(direction, changes, why_removed)
            return
        until_s = clock() + _WRITING_S_MAX
        for at in range(0, min(len(changes), _NACOS_WRITES_MAX), _WRITES_PER_BATCH):
            await super()._apply(direction, changes[at : at + _WRITES_PER_BATCH])
            if clock() >= until_s:
                break


def _is_double(change: CopyChange) -> bool:
    return isinstance(change, RemoveCopy) and change.has_moved


def _all_placed(listed: Sequence[SideInstance] | None) -> list[PlacedInstance] | None:
    return None if listed is None else list(map(as_placed, listed))
