"""Reports the Consul locks and semaphores that are held in both Consul and ss-govern.

The bridge does not hold a lock on the other side to prevent this. It learns of a release only at
its next comparison, and by then each side may have granted the lock.
"""

from __future__ import annotations

from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.consul import ConsulSide
from ssgovern.bridges.migrate.sides.side import FAILURES, for_each
from ssgovern.protocols.consul.labels import SESSION
from ssgovern.protocols.consul.names import unescaped
from ssgovern.sdk.configuration.configuration import Configuration


class LockComparison:
    """Asks Consul about each lock that is held in ss-govern."""

    def __init__(self, old: ConsulSide, ours: Configuration, progress: BridgeProgress) -> None:
        self._old = old
        self._ours = ours
        self._progress = progress
        self._doubled: set[str] = set()
        self._unchecked: set[str] = set()

    async def step(self) -> None:
        """Compare the locks once. A lock that cannot be compared is noted, but is no problem."""
        try:
            items = await self._ours.items(group=self._old.kv_group)
        except FAILURES as error:
            self._note_unchecked("", f"cannot check whether locks are held on both sides: {error}")
            return
        self._unchecked.discard("")
        held = {
            # Each user of a semaphore holds the key FOLDER/SESSION.
            unescaped(each.name).removesuffix(session if each.name.endswith(f"/{session}") else "")
            for each in items
            if (session := each.version.labels.get(SESSION))
        }
        self._unchecked &= held
        await for_each(sorted(held), self._compare)
        for key in sorted(self._doubled - held):
            self._on_single(key)

    async def _compare(self, key: str) -> None:
        try:
            session = await self._old.holder_of(key)
        except FAILURES as error:
            self._note_unchecked(key, f"cannot check whether {key} is held in Consul too: {error}")
            return
        self._unchecked.discard(key)
        if not session:
            self._on_single(key)
            return
        self._doubled.add(key)
        harm = "semaphore can exceed its limit" if key.endswith("/") else "lock has two holders"
        self._progress.problem(
            ("lock", key),
            f"error: {key} is held both in ss-govern and in Consul (session {session}), so this"
            f" {harm}; stop its users on one side now, and then move all of them together",
        )

    def _on_single(self, key: str) -> None:
        self._doubled.discard(key)
        self._progress.solved(("lock", key), f"{key} is no longer held on both sides")

    def _note_unchecked(self, key: str, text: str) -> None:
        if key not in self._unchecked:
            self._unchecked.add(key)
            self._progress.note(f"warning: {text}")
