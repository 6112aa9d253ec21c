"""Checks the acknowledgements that clients received against the committed log.

Holds the ledger and the list of violations. Subclasses add the checks that inspect nodes.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from ssgovern.model import ServiceKey, shard_of
from ssgovern.wire.codec import key_from_wire
from ssgovern.wire.pb import log_pb2
from ssgovern_sim.judges.leases import Promises
from ssgovern_sim.judges.ledger import Ledger, LedgerEntry

if TYPE_CHECKING:
    from ssgovern_sim.world.world import World


class Claims:
    """Checks the responses that clients received. The first violation ends the run."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.ledger = Ledger()
        self.violations: list[str] = []
        self.acknowledged = 0
        self.lists_may_be_old = False
        """Whether lists of services may come from replicas, and may therefore be stale."""
        self.promises = Promises(world, self.fail)
        """The lifetimes promised to lease holders."""
        self._may_register: dict[tuple[ServiceKey, str, bytes], bool] = {}
        self._trial: list[str] | None = None

    def fail(self, text: str) -> None:
        """Note a violation and end the run."""
        if self._trial is not None:
            self._trial.append(text)
            return
        self.violations.append(f"{self.world.now:.6f} {text}")
        self.world.note(f"violation: {text}")
        self.world.stop()

    def would_pass(self, check: Callable[[], None]) -> bool:
        """Return whether a check finds no violation now, without ending the run."""
        found = self._trial = []
        try:
            check()
        finally:
            self._trial = None
        return not found

    def expect(self, holds: bool, text: str) -> None:
        if not holds:
            self.fail(text)

    def check_registered(self, record: log_pb2.Record, entry: LedgerEntry) -> None:
        """Check a committed entry against the invariants D2 and S4.

        D2: a client requested the registration, and has not deregistered it since. S4: no lease
        ends before its TTL has elapsed.
        """
        if record.HasField("session_ended"):
            self.promises.on_ended(record.session_ended.session_id)
        if not record.HasField("registered"):
            return
        change = record.registered
        what = (key_from_wire(change.service), change.instance.id, change.session_id)
        if not self._may_register.get(what, False):
            self.fail(
                f"D2: {what[0]} {what[1]} was registered at {entry.epoch}/{entry.revision} by "
                f"session {what[2].hex()[:8]}, which deregistered it or never asked for it"
            )

    def floor(self, key: ServiceKey) -> tuple[int, int]:
        """Return the oldest state that a request starting now is allowed to see.

        The result is `(losses, revision)`. `revision` is the committed revision. `losses` is the
        number of power cuts so far that have dropped acknowledged entries. (Such a loss is allowed
        if the `durability` setting left the entries unsynced.) After another such loss, the result
        no longer applies.
        """
        return self.ledger.losses, self.ledger.revision(key)

    def may_register(self, key: ServiceKey, name: str, session_id: bytes) -> None:
        """Record that a session requested a registration."""
        self._may_register[key, name, session_id] = True

    def is_deregistered(
        self, key: ServiceKey, name: str, session_id: bytes, floor: tuple[int, int]
    ) -> int:
        """Check that an acknowledged removal is in the log, and return its revision.

        The result is 0 if a power cut may have dropped the removal from the log.
        """
        self._may_register[key, name, session_id] = False
        self.acknowledged += 1
        losses, revision = floor
        if losses != self.ledger.losses:
            return 0
        for entry in self.ledger.shard(key).entries[revision:]:
            change = entry.record.deregistered
            if change.instance_id == name and key_from_wire(change.service) == key:
                return entry.revision
        self.fail(f"D2: the removal of {key} {name} was acknowledged and is not in the log")
        return 0

    def is_committed(
        self, key: ServiceKey, name: str, revision: int, floor: tuple[int, int], kind: str
    ) -> None:
        """Check that an acknowledged write is in the log; `kind` is its record type."""
        self.acknowledged += 1
        shard = shard_of(*key)
        for entry in self.ledger.entries_at(shard, revision):
            record = entry.record
            if record.WhichOneof("change") == kind:
                change = getattr(record, kind)
                same = key_from_wire(change.service) == key
                named = change.instance.id if kind == "registered" else change.instance_id
                if same and named == name:
                    break
        else:
            self.fail(f"C3: {kind} {key} {name} was acknowledged at {revision} and never committed")
            return
        if floor[0] == self.ledger.losses and revision <= floor[1]:
            self.fail(
                f"R1: {key} {name} was acknowledged at {revision}, but {floor[1]} was committed "
                "before the request"
            )


def difference(wanted: object, found: object) -> str:
    """Describe how `found` differs from `wanted`."""
    if isinstance(wanted, dict) and isinstance(found, dict):
        missing = sorted(name for name in wanted if name not in found)
        extra = sorted(name for name in found if name not in wanted)
        other = [
            f"{name}: {found[name]!r} instead of {wanted[name]!r}"
            for name in sorted(wanted)
            if name in found and found[name] != wanted[name]
        ]
        return f"missing {missing}, unexpected {extra}, different {other}"
    return f"{found!r} instead of {wanted!r}"
