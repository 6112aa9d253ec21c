"""Decides what one cycle writes to each side, and why.

Pure: a plan depends only on the lists, the times and the confirmed writes that were passed in.
"""

from __future__ import annotations

import math
from dataclasses import replace
from typing import NamedTuple

from ssgovern.bridges.migrate.copies import MARKS, ServiceAddress, SideInstance
from ssgovern.bridges.migrate.mirror import CopyChange, Mirror, PutCopy, RemoveCopy, TargetTraits
from ssgovern.bridges.migrate.nacos.switches import CarryChanges, HandOver, SwitchTracker
from ssgovern.bridges.migrate.nacos.values import Lifespan, PlacedInstance, as_placed

LAG_S_MAX = 120.0
"""Nacos lists a change only when its push is due, which can take long while clients arrive."""
OUR_TRAITS = TargetTraits(ids_move=False)
THEIR_TRAITS = TargetTraits(
    lag_s=LAG_S_MAX, one_per_address=True, needs_port=True, ids_move=False, keeps_weight=True
)
_DOUBLES_MAX = 10
"""More copies than this stay beside their originals until a switch is over, because a busy
server would push each removal to all subscribers.
"""
_UNDONE_S = 3600.0
_RECOVERY_S = 300.0
"""For this long after an outage, Nacos itself loses copies, so nobody is blamed for that."""
_HAS_MOVED = "its own client has registered that address"


class CycleLists(NamedTuple):
    """What a cycle has read. None stands for a side that it has not read."""

    nacos: list[PlacedInstance] | None
    ours: list[PlacedInstance] | None
    lost: set[str]
    """The connections to our nodes that a balancer seems to have cut."""
    omitted: dict[ServiceAddress, str]
    """The copies that one of Nacos's servers omits, each with that server."""
    is_nacos_awaited: bool = False
    """Whether Nacos's list is missing because it is slow, and not because it has failed."""


class SidePlan(NamedTuple):
    """The writes to one side, in their order."""

    updates: dict[ServiceAddress, CarryChanges | HandOver]
    copies: list[CopyChange]


class CyclePlanner:
    """`switches` edits the lists, and a mirror for each direction compares them."""

    def __init__(
        self, origins: tuple[str, str], hold_s: float, keep_s: float, *, writes_nacos: bool = True
    ) -> None:
        self.switches = SwitchTracker(hold_s, keep_s, writes_nacos=writes_nacos)
        self.inward = Mirror(origins[0], OUR_TRAITS, hold_s)
        self.outward = Mirror(origins[1], THEIR_TRAITS, hold_s)
        self.writes_nacos, self._is_new = writes_nacos, True
        self.resumes_way_back = False
        """Set if the previous bridge was keeping stranded instances."""
        self.undone: dict[str, float] = {}
        """The changes to our copies in Nacos that recent plans undo, each with its time."""
        self._intact: dict[ServiceAddress, SideInstance] = {}
        """The copies that Nacos last listed as they should be."""
        self._recovered_at_s = -math.inf

    def decide(self, lists: CycleLists, now_s: float) -> tuple[SidePlan, SidePlan]:
        """Return the writes to ss-govern, and those to Nacos."""
        has_nacos, has_ours = lists.nacos is not None, lists.ours is not None
        if self.resumes_way_back and has_ours:
            self.resumes_way_back = False
            originals = map(_original_of, self.inward.copies.values())
            self.switches.resume_way_back(
                [original for original in originals if original.instance.ephemeral], now_s
            )
        # A new bridge may be in the middle of a switch, so it starts as after an outage.
        if self._is_new or not (has_nacos or lists.is_nacos_awaited):
            self.inward.hold_all(now_s)
        if self._is_new or not has_ours:
            self.outward.hold_all(now_s)
        self._is_new = self._is_new and not (has_nacos and has_ours)

        nacos, ours = self.switches.on_listed(lists.nacos, lists.ours, now_s, lists.lost)
        inward, outward = [], []
        if has_ours:
            inward = self.inward.plan(nacos.source, ours.target, now_s, is_partial=not has_nacos)
        if has_nacos and self.writes_nacos:
            outward = self.outward.plan(ours.source if has_ours else None, nacos.target, now_s)
            outward = self._note_undone(outward, nacos.target, now_s)
            outward += self._repairs(lists.omitted, outward, now_s)
        elif not lists.is_nacos_awaited:
            self._recovered_at_s = now_s + _RECOVERY_S
        return self._plan(inward, now_s, to_nacos=False), self._plan(outward, now_s, to_nacos=True)

    def on_updated(
        self, key: ServiceAddress, update: CarryChanges | HandOver, now_s: float
    ) -> None:
        """Record that a side has answered one of a plan's updates."""
        self.switches.on_updated(key, update)
        if isinstance(update, HandOver):
            self.outward.on_applied(RemoveCopy(update.original, has_moved=True), now_s)

    def _plan(self, changes: list[CopyChange], now_s: float, *, to_nacos: bool) -> SidePlan:
        if self.switches.is_switching(now_s) and sum(map(_is_double, changes)) > _DOUBLES_MAX:
            changes = [removal for removal in changes if not _is_double(removal)]
        updates = self.switches.updates(to_nacos=to_nacos)
        plan = SidePlan(updates, [])
        for removal in sorted(changes, key=_urgency):
            why = removal.why or self.switches.explain(removal.copy.key, is_from_nacos=not to_nacos)
            if not isinstance(updates.get(removal.copy.key), HandOver):
                plan.copies.append(removal._replace(why=_HAS_MOVED if _is_double(removal) else why))
        return plan

    def _repairs(
        self, omitted: dict[ServiceAddress, str], changes: list[CopyChange], now_s: float
    ) -> list[CopyChange]:
        if self.switches.is_switching(now_s):
            # The servers' lists lag during a switch, and more writes would only add to that.
            return []
        return [
            PutCopy(copy, None, f"Nacos's server {omitted[key]} omits it")
            for key in sorted(omitted.keys() - {removal.copy.key for removal in changes})
            if (copy := self.outward.wanted(key))
        ]

    def _note_undone(
        self, changes: list[CopyChange], listed: list[PlacedInstance], now_s: float
    ) -> list[CopyChange]:
        """Explain the writes of copies that were intact, and whose originals have not changed."""
        self.undone = {text: at_s for text, at_s in self.undone.items() if now_s - at_s < _UNDONE_S}
        copies = {placed.key: placed for placed in listed if placed.origin == self.outward.origin}
        planned = {removal.copy.key: removal for removal in changes}
        is_calm = now_s > self._recovered_at_s and not self.switches.is_switching(now_s)
        for key, change in planned.items():
            before, now = self._intact.get(key), copies.get(key)
            if isinstance(change, PutCopy) and before and before.digest == change.copy.digest:
                edit = _edit_between(before, now)
                if edit and (now or is_calm):
                    self.undone[f"{key.service} {before.instance.address} {edit}"] = now_s
                    planned[key] = change._replace(why=f"the copy {edit} in Nacos")
        self._intact = {key: copy for key, copy in copies.items() if key not in planned}
        return list(planned.values())


def _edit_between(before: SideInstance, now: SideInstance | None) -> str:
    if now is None:
        return "was deregistered or lost"
    if now.instance.enabled != before.instance.enabled:
        return "was put online" if now.instance.enabled else "was taken offline"
    return "got another weight" if now.instance.weight != before.instance.weight else ""


def _original_of(copy: SideInstance) -> PlacedInstance:
    metadata = {key: value for key, value in copy.instance.metadata.items() if key not in MARKS}
    instance = replace(copy.instance, id=copy.original_id, metadata=metadata)
    return replace(as_placed(copy), instance=instance)


def _is_double(change: CopyChange) -> bool:
    return isinstance(change, RemoveCopy) and change.has_moved


def _urgency(change: CopyChange) -> tuple[bool, bool]:
    # The registration that a client with heartbeats has left behind is about to become unhealthy.
    return _is_double(change), as_placed(change.copy).lifespan is not Lifespan.HEARTBEATS
