"""Decides which instances of a source registry should have copies in a target registry.

Pure: the input is the two registries' lists of instances and the time, and the output is the
changes to make. A *bridge* keeps two registries in step, with one mirror for each direction.

Invariants: only originals are copied, so no arrangement of bridges can form a loop; only copies
with this mirror's origin are changed or removed; an unreadable source causes no removal. All state
is soft: a new mirror finds its copies in the target's list.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ssgovern.bridges.migrate.copies import (
    ServiceAddress,
    SideInstance,
    copy_of,
    is_portless,
    own_copy,
)

MASS_LOSS_MIN = 5
"""How many originals must vanish at once for the source to be suspected of data loss.

They must also be more than half of the copied instances. The copies of those originals are then
kept for `hold_s`, instead of being removed at once.
"""


class PutCopy(NamedTuple):
    """Create a copy, or replace `previous`."""

    copy: SideInstance
    previous: SideInstance | None
    why: str = ""


class RemoveCopy(NamedTuple):
    """Remove a copy, because its original is gone or has moved to the target."""

    copy: SideInstance
    has_moved: bool
    why: str = ""


type CopyChange = PutCopy | RemoveCopy


class TargetTraits(NamedTuple):
    """The properties of a registry that matter when instances are copied into it."""

    lag_s: float = 0.0
    """How long a write may take to appear in this registry's list of instances."""
    one_per_address: bool = False
    """Whether registering an instance replaces any other of its service at that address."""
    needs_port: bool = False
    """Whether instances without a port get no copy."""
    ids_move: bool = True
    """Whether an instance with the id of a missing original is that original, which has moved."""
    keeps_weight: bool = False
    """Whether a listed copy has the weight that was written, unless an operator has changed it."""


class _Written(NamedTuple):
    """A recent write that the target registry may not list yet. `copy` is None for a removal."""

    copy: SideInstance | None
    until_s: float


class Mirror:
    """Tracks the instances copied from one registry into another, and plans changes to them."""

    def __init__(self, origin: str, traits: TargetTraits, hold_s: float) -> None:
        self.origin = origin
        self._traits = traits
        self._hold_s = hold_s
        self.copies: dict[ServiceAddress, SideInstance] = {}
        """The copies to keep alive."""
        self.held = 0
        """The number of copies kept although the source no longer lists their originals."""
        self._written: dict[ServiceAddress, _Written] = {}
        self._wanted: dict[ServiceAddress, tuple[SideInstance, SideInstance]] = {}
        """Each original of the last plan with its copy, which is costly to make again."""
        self._held_until_s: dict[ServiceAddress, float] = {}
        """For each copy, the time until which it is kept even if its original is missing.

        Set after an outage or a suspected data loss, so that the original can register again.
        """

    def __repr__(self) -> str:
        return f"<Mirror {self.origin} copies={len(self.copies)} held={self.held}>"

    def on_listed(self, target: Sequence[SideInstance], now_s: float) -> None:
        """Update `copies` from the target registry's list of instances.

        This lets the copies be renewed even before `plan` is next called.
        """
        self.copies = self._own_copies(target, now_s)

    def hold_all(self, now_s: float) -> None:
        """Keep the present copies for `hold_s`, even if their originals are missing."""
        self._held_until_s = dict.fromkeys(self.copies, now_s + self._hold_s)

    def plan(
        self,
        source: Sequence[SideInstance] | None,
        target: Sequence[SideInstance] | None,
        now_s: float,
        *,
        is_partial: bool = False,
    ) -> list[CopyChange]:
        """Return the changes that make the target registry match the source registry.

        `source` or `target` is None if that registry could not be read. If `is_partial`, `source`
        has only some of the originals, so no copy is removed for lack of one.
        """
        if target is not None:
            self.on_listed(target, now_s)
        if source is None:
            self.hold_all(now_s)
        if target is None:
            return []
        originals = _best_by_address(
            instance
            for instance in source or ()
            if not (instance.origin or (self._traits.needs_port and is_portless(instance.instance)))
        )
        occupied = self._occupied(target, originals)
        changes: list[CopyChange] = [
            RemoveCopy(copy, has_moved=True) for key, copy in self.copies.items() if key in occupied
        ]
        if source is None:
            return changes
        known, self._wanted = self._wanted, self._wanted if is_partial else {}
        for key, original in originals.items():
            before, previous = known.get(key), self.copies.get(key)
            copy = before[1] if before and before[0] is original else copy_of(original, self.origin)
            self._wanted[key] = original, copy
            if key not in occupied and (previous is None or self._differs(copy, previous)):
                changes.append(PutCopy(copy, previous))
        orphans = [key for key in self.copies if key not in originals and key not in occupied]
        return changes if is_partial else changes + self._removals(orphans, target, now_s)

    def wanted(self, key: ServiceAddress) -> SideInstance | None:
        """Return an existing copy as the last plan wanted it; None if its original was missing."""
        return self._wanted[key][1] if key in self._wanted and key in self.copies else None

    def on_applied(self, change: CopyChange, now_s: float) -> None:
        """Record that the target accepted a change."""
        key, until_s = change.copy.key, now_s + self._traits.lag_s
        if isinstance(change, PutCopy):
            self.copies[key] = change.copy
            self._written[key] = _Written(change.copy, until_s)
        else:
            self.copies.pop(key, None)
            self._written[key] = _Written(None, until_s)

    def on_lost(self, copy: SideInstance, now_s: float) -> None:
        """Record that the target refused to renew a copy, so that the next plan restores it."""
        if self.copies.get(copy.key) == copy:
            self.on_applied(RemoveCopy(copy, has_moved=False), now_s)

    def _differs(self, wanted: SideInstance, found: SideInstance) -> bool:
        new, old = wanted.instance, found.instance
        # Nacos rounds a weight below 1 of ours up.
        is_reweighted = self._traits.keeps_weight and abs(new.weight - old.weight) >= 1
        return wanted.digest != found.digest or new.available != old.available or is_reweighted

    def _own_copies(
        self, target: Sequence[SideInstance], now_s: float
    ) -> dict[ServiceAddress, SideInstance]:
        copies = {
            instance.key: copy for instance in target if (copy := own_copy(instance, self.origin))
        }
        for key, (written, until_s) in list(self._written.items()):
            listed = copies.get(key)
            if now_s >= until_s or _digest(listed) == _digest(written):
                del self._written[key]
            elif written is None:
                del copies[key]
            else:
                copies[key] = written
        return copies

    def _occupied(
        self, target: Sequence[SideInstance], originals: dict[ServiceAddress, SideInstance]
    ) -> set[ServiceAddress]:
        """Return the addresses that get no copy, because the target already has an instance."""
        if self._traits.one_per_address:
            return {instance.key for instance in target if instance.origin != self.origin}
        occupied = set()
        for instance in target:
            # Copy a healthy original even if the target has an unhealthy registration at the same
            # address. Such a registration is a leftover: its instance has since moved to the source
            # registry, and Consul never removes the old entry.
            living = originals.get(instance.key) or self.copies.get(instance.key)
            is_leftover = not instance.instance.healthy and living and living.instance.healthy
            if not instance.origin and not is_leftover:
                occupied.add(instance.key)
        return occupied

    def _removals(
        self, orphans: list[ServiceAddress], target: Sequence[SideInstance], now_s: float
    ) -> list[CopyChange]:
        held = {key: self._held_until_s[key] for key in orphans if key in self._held_until_s}
        new = [key for key in orphans if key not in held]
        if len(new) >= MASS_LOSS_MIN and 2 * len(new) > len(self.copies) - len(held):
            held |= dict.fromkeys(new, now_s + self._hold_s)
        self._held_until_s = held
        moved = {
            (instance.service, instance.original_id) for instance in target if not instance.origin
        }
        removals: list[CopyChange] = []
        for key in orphans:
            copy = self.copies[key]
            has_moved = self._traits.ids_move and (copy.service, copy.original_id) in moved
            if has_moved or now_s >= held.get(key, -math.inf):
                removals.append(RemoveCopy(copy, has_moved))
        self.held = len(orphans) - len(removals)
        return removals


def _best_by_address(originals: Iterable[SideInstance]) -> dict[ServiceAddress, SideInstance]:
    """Choose one original instance for each address, preferring available and healthy ones.

    An address can have several, because a restart may have left a stale registration behind.
    """
    ranked = sorted(
        originals,
        key=lambda original: (
            original.key,
            original.instance.available,
            original.instance.healthy,
            original.instance.id,
        ),
    )
    return {instance.key: instance for instance in ranked}


def _digest(copy: SideInstance | None) -> str | None:
    return None if copy is None else copy.digest
