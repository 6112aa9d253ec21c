"""Keeps ss-govern from granting Consul's locks, and reports those that both sides hold anyway.

The bridge does not hold a lock on the other side. It learns of a release only at its next
comparison, and by then each side may have granted the lock.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

from ssgovern import limits
from ssgovern.bridges.migrate.progress import BridgeProgress
from ssgovern.bridges.migrate.sides.consul import ConsulSide
from ssgovern.bridges.migrate.sides.side import FAILURES, for_each
from ssgovern.capabilities.election.labels import SESSION
from ssgovern.errors import PermissionDeniedError
from ssgovern.model.session import SESSION_SECRET_BYTES
from ssgovern.protocols.consul.bridge_gate import gate_key, gate_record
from ssgovern.protocols.consul.names import unescaped
from ssgovern.sdk.client.registrations.registrar import InstanceRef, LeaseGrant, LeaseRegistrar
from ssgovern.sdk.configuration.configuration import Configuration


class LockGate:
    """Keeps the record that bars locks at our Consul port; see `bridge_gate`."""

    def __init__(
        self, registrar: LeaseRegistrar, namespace: str, origin: str, moved: Sequence[str]
    ) -> None:
        self._registrar = registrar
        self._key, self._record = gate_key(namespace), gate_record(origin, moved)
        # The longest lease, because Consul goes on granting locks while the bridge is down.
        secret = hashlib.sha256(f"locks {namespace} {origin}".encode()).digest()[
            :SESSION_SECRET_BYTES
        ]
        self._lease = LeaseGrant(secret, limits.LEASE_TTL_MS_MAX)

    async def close(self) -> None:
        """Write or renew the record."""
        try:
            await self._registrar.register(self._key, self._record, self._lease)
        except PermissionDeniedError:
            raise PermissionDeniedError(
                "the bridge must keep ss-govern from granting Consul's locks: give its token the"
                f" right register on {self._key.group}/{self._key.service}"
            ) from None

    async def keep_closed(self, progress: BridgeProgress) -> None:
        """Like `close`, but report a failure."""
        try:
            await self.close()
        except FAILURES as error:
            progress.problem("gate", f"cannot renew the bar on Consul's locks: {error}")
        else:
            progress.solved("gate")

    async def open(self) -> None:
        """Remove the record, if there is one."""
        await self._registrar.deregister(InstanceRef(self._key, self._record.id, self._lease))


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
            unescaped(item.name).removesuffix(session if item.name.endswith(f"/{session}") else "")
            for item in items
            if (session := item.version.labels.get(SESSION))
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
