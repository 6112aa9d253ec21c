"""Runs a bridge in both directions: reads both registries, applies changes, renews copies.

Invariant: each registry's copies are renewed by a task that never waits for the other registry.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple, NoReturn

from ssgovern.bridges.migrate.copies import ServiceAddress, SideInstance
from ssgovern.bridges.migrate.mirror import CopyChange, Mirror, PutCopy
from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.side import (
    FAILURES,
    NameFilter,
    OldRegistryDownError,
    RegistrySide,
    RegistrySource,
    for_each,
)
from ssgovern.cli.output import counted
from ssgovern.errors import PermissionDeniedError, Retry, SsGovernError


class BridgeDirection(NamedTuple):
    """One direction of a bridge: instances are copied from `source` to `target`."""

    source: RegistrySource
    target: RegistrySide
    mirror: Mirror


def is_outage(error: Exception) -> bool:
    """Whether an error affects a whole registry and may be temporary."""
    if isinstance(error, SsGovernError):
        return error.retry is not Retry.NEVER
    return isinstance(error, OldRegistryDownError)


class Bridge:
    """Keeps the instances of two registries in step."""

    def __init__(
        self,
        directions: Sequence[BridgeDirection],
        wanted: NameFilter,
        progress: BridgeProgress,
        *,
        is_dry: bool = False,
    ) -> None:
        self.directions = directions
        self._wanted = wanted
        self._progress = progress
        self._is_dry = is_dry
        self._sides = (directions[0].target, directions[0].source)
        self.is_in_step = False
        """Whether the latest step read both registries and wrote every change."""
        self.refused: set[tuple[str, ServiceAddress]] = set()
        """The copies that a target has rejected, each with the title of that target."""

    def summary(self) -> str:
        """Describe the copies that the bridge keeps."""
        return ", ".join(
            f"{counted(len(direction.mirror.copies), 'instance')} of {direction.source.title} "
            f"copied to {direction.target.title}"
            for direction in self.directions
        )

    async def step(self, *, must_read: bool = False, is_first: bool = False) -> None:
        """Compare both registries once and apply the difference.

        If a registry cannot be read, the error is normally only reported. If `must_read` is set,
        the error is raised. If `is_first` is set, the error is raised unless it is an outage.
        """
        read = partial(self.read, must_read=must_read, is_first=is_first)
        # With one direction, read the target first. A list of the source that is older than the
        # target's would make this bridge undo what a second bridge has just written.
        listed = await for_each(self._sides, read, at_once=len(self.directions))
        lists = dict(zip(self._sides, listed, strict=True))
        self.is_in_step = has_read = None not in listed
        now_s = asyncio.get_running_loop().time()
        async with asyncio.TaskGroup() as tasks:
            for direction in self.directions:
                changes = direction.mirror.plan(
                    lists[direction.source], lists[direction.target], now_s
                )
                tasks.create_task(self.write(direction, changes))
                self.report(direction, changes if has_read else None)

    async def remove_copies(self) -> None:
        """Remove the copies from the targets. This works even if the sources are down."""
        for direction in self.directions:
            listed = await direction.target.read(self._wanted)
            changes = direction.mirror.plan([], listed, asyncio.get_running_loop().time())
            await self.write(direction, changes, "as requested")

    async def renew(self, direction: BridgeDirection) -> None:
        """Renew the copies in one registry."""
        _, target, mirror = direction
        try:
            lost = await target.renew(list(mirror.copies.values()))
        except FAILURES as error:
            # Do not report an outage here, because the next read of this registry reports it.
            if not is_outage(error):
                text = f"cannot keep the copies in {target.title} alive: {_explained(error)}"
                self._progress.problem(("renew", target.title), text)
            return
        self._progress.solved(("renew", target.title))
        for copy in lost:
            mirror.on_lost(copy, asyncio.get_running_loop().time())

    async def keep_alive(self, direction: BridgeDirection, every_s: float) -> NoReturn:
        """Renew the copies in one registry until cancelled."""
        while True:
            has_copies = bool(direction.mirror.copies)
            await self.renew(direction)
            # While no copies are known, check again soon. After a restart, the first read may find
            # copies that are about to expire.
            await asyncio.sleep(every_s if has_copies else min(every_s, 0.2))

    async def read(
        self, side: RegistrySource, *, must_read: bool = False, is_first: bool = False
    ) -> list[SideInstance] | None:
        """Return one side's instances; None if they cannot be read. See `step` for the options."""
        try:
            listed = await side.read(self._wanted)
        except FAILURES as error:
            if must_read or (is_first and not is_outage(error)):
                raise
            text = f"cannot read {side.title}, so its copies stay as they are: {error}"
            self._progress.problem(("read", side.title), text)
            return None
        self._progress.solved(("read", side.title), f"{side.title} answers again")
        for direction in self.directions:
            if direction.target is side:
                direction.mirror.on_listed(listed, asyncio.get_running_loop().time())
        return listed

    async def write(
        self, direction: BridgeDirection, changes: Sequence[CopyChange], why_removed: str = ""
    ) -> bool:
        """Apply and print changes. Return whether the target answered; it may reject some."""
        _, target, mirror = direction

        async def apply_one(change: CopyChange) -> None:
            copy = change.copy
            subject = (target.title, copy.key)
            try:
                if not self._is_dry and not await _write(target, change):
                    return
            except FAILURES as error:
                self.is_in_step = False
                if is_outage(error):
                    raise
                text = f"cannot write {copy.service} {copy.instance.address} to {target.title}"
                self._progress.problem(subject, f"{text}: {_explained(error)}")
                self.refused.add(subject)
                return
            mirror.on_applied(change, asyncio.get_running_loop().time())
            self._progress.solved(subject)
            self._progress.instance(target.title, change, why_removed)

        try:
            await for_each(changes, apply_one)
        except FAILURES as error:
            text = f"cannot write to {target.title}: {error}"
            self._progress.problem(("write", target.title), text)
            return False
        self._progress.solved(("write", target.title))
        return True

    def report(self, direction: BridgeDirection, changes: Sequence[CopyChange] | None) -> None:
        """Update the problems of held and rejected copies. Pass None if a side was not read."""
        source, target, mirror = direction
        if changes is not None:
            wanted = {(target.title, removal.copy.key) for removal in changes}
            for subject in [
                refusal for refusal in self.refused - wanted if refusal[0] == target.title
            ]:
                self.refused.remove(subject)
                self._progress.solved(subject)
        if not mirror.held:
            self._progress.solved(("held", target.title))
            return
        self._progress.problem(
            ("held", target.title),
            f"{source.title} may have lost data: the copies of {counted(mirror.held, 'instance')}"
            f" that it no longer lists stay in {target.title} for the time of --hold",
        )


async def _write(target: RegistrySide, change: CopyChange) -> bool:
    if isinstance(change, PutCopy):
        return await target.put(change.copy, change.previous)
    await target.remove(change.copy)
    return True


def _explained(error: Exception) -> str:
    if isinstance(error, PermissionDeniedError):
        return f"{error}; the bridge's token needs the rights read, register and write"
    return str(error)
