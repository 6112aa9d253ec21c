"""A reference model of the registry, built from every committed log entry.

The model is deliberately simple, and shares only the protobuf messages with `core.registry`. So
a bug in the registry goes unnoticed only if the model has the same bug. The model survives node
crashes and keeps the state of every service at every revision.

Invariants: `entries[i]` has revision `i + 1`; a service's `versions` are in revision order.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping
from copy import deepcopy
from dataclasses import dataclass, field, replace
from functools import cache
from types import MappingProxyType
from typing import NamedTuple, Protocol

from ssgovern import limits
from ssgovern.core.registry.parts import Part
from ssgovern.model import SHARDS, Instance, LogPosition, ServiceKey, Status, shard_of
from ssgovern.wire.codec import instance_from_wire, key_from_wire
from ssgovern.wire.pb import log_pb2, native_pb2
from ssgovern.wire.records import (
    APPLY_VERSION_WITH_LASTING_OVERRIDES,
    APPLY_VERSION_WITH_MARKS,
    APPLY_VERSION_WITH_OWNERLESS_MARKS,
)
from ssgovern_sim.components import judged

NO_INSTANCES: Mapping[str, Instance] = MappingProxyType({})


class PartLedger(Protocol):
    """The expected state of one capability in one shard."""

    def apply(self, revision: int, body: bytes) -> None:
        """Apply the next committed entry."""

    def faults(self, part: Part | None, revision: int) -> Iterator[str]:
        """Yield each mismatch between this ledger and a node's state at `revision`.

        `part` is the node's state for this capability, or None if the node has none.
        """


@cache
def _part_ledgers() -> Mapping[str, Callable[[], PartLedger]]:
    return {name: support.ledger for name, support in judged().items()}


class LedgerEntry(NamedTuple):
    """A committed entry. `when` is in the virtual time of the simulated world."""

    epoch: int
    revision: int
    body: bytes
    when: float

    @property
    def record(self) -> log_pb2.Record:
        return log_pb2.Record.FromString(self.body)


class Owned(NamedTuple):
    instance: Instance
    session_id: bytes


@dataclass(slots=True)
class OperatorDecisions:
    """The values that an operator has overridden for one instance id, such as its weight."""

    out: bool = False
    weight: float | None = None
    pairs: dict[str, str] = field(default_factory=dict)
    removed: set[str] = field(default_factory=set)
    left_ms: int = 0
    unmarked: OperatorDecisions | None = None
    """The overrides that remain when marks end; None if no mark was set."""
    marks_kept_ms: int = 0
    only_for: list[bytes] = field(default_factory=list)

    def over(self, instance: Instance) -> Instance:
        metadata = {k: v for k, v in instance.metadata.items() if k not in self.removed}
        weight = instance.weight if self.weight is None else self.weight
        return replace(
            instance, enabled=not self.out, weight=weight, metadata={**metadata, **self.pairs}
        )

    def hidden(self, instance: Instance) -> tuple[object, ...]:
        """Return the values that the instance registered but an operator's overrides now hide.

        Subscribers receive these original values too, so a change to them counts as a change of the
        instance.
        """
        decides_metadata = self.pairs or self.removed
        return (
            None if self.weight is None else instance.weight,
            dict(instance.metadata) if decides_metadata else None,
        )


@dataclass(slots=True)
class ServiceHistory:
    """A service's current state, and its state at each revision that changed it."""

    now: dict[str, Owned] = field(default_factory=dict)
    """Each instance as subscribers see it, with the owner that registered it, by instance id."""
    owners: dict[str, list[Owned]] = field(default_factory=dict)
    """The registrations of all owners of each instance, oldest first, by instance id."""
    decided: dict[str, OperatorDecisions] = field(default_factory=dict)
    hidden: dict[str, tuple[object, ...]] = field(default_factory=dict)
    revisions: list[int] = field(default_factory=list)
    versions: list[Mapping[str, Instance]] = field(default_factory=list)

    def at(self, revision: int) -> Mapping[str, Instance]:
        index = bisect_right(self.revisions, revision)
        return self.versions[index - 1] if index else NO_INSTANCES

    def between(self, first: int, last: int) -> Iterator[Mapping[str, Instance]]:
        """Yield the state at revision `first` and after each change up to `last`."""
        yield self.at(first)
        for index in range(bisect_right(self.revisions, first), bisect_right(self.revisions, last)):
            yield self.versions[index]


class ShardLedger:
    """One shard's committed entries and the resulting state."""

    def __init__(self) -> None:
        self.entries: list[LedgerEntry] = []
        self.services: dict[ServiceKey, ServiceHistory] = {}
        self.parts: dict[str, PartLedger] = {}
        """The ledgers of capabilities other than the registry, by capability name."""

    @property
    def revision(self) -> int:
        return len(self.entries)

    @property
    def position(self) -> LogPosition:
        if not self.entries:
            return LogPosition(0, 0)
        return LogPosition(self.entries[-1].epoch, len(self.entries))

    def entry(self, revision: int) -> LedgerEntry | None:
        return self.entries[revision - 1] if 1 <= revision <= len(self.entries) else None

    def service(self, key: ServiceKey) -> ServiceHistory:
        history = self.services.get(key)
        if history is None:
            history = self.services[key] = ServiceHistory()
        return history

    def at(self, key: ServiceKey, revision: int) -> Mapping[str, Instance]:
        history = self.services.get(key)
        return NO_INSTANCES if history is None else history.at(revision)

    def up_to(self, revision: int) -> ShardLedger:
        """Return the ledger as it was at a revision."""
        shorter = ShardLedger()
        for entry in self.entries[:revision]:
            shorter.apply(entry)
        return shorter

    # --- applying entries ------------------------------------------------------------------

    def apply(self, entry: LedgerEntry) -> log_pb2.Record:
        assert entry.revision == self.revision + 1, f"{entry} does not follow {self.position!r}"
        self.entries.append(entry)
        record = entry.record
        match record.WhichOneof("change"):
            case "registered":
                self._registered(entry.revision, record)
            case "deregistered":
                self._deregistered(entry.revision, record)
            case "updated":
                self._updated(entry.revision, record)
            case "session_ended":
                self._session_ended(entry.revision, record)
            case "capability":
                self.part(record.capability.name).apply(entry.revision, record.capability.body)
            case _:
                assert record.HasField("epoch_started"), record
        return record

    def part(self, capability: str) -> PartLedger:
        """Return the ledger of a capability other than the registry, creating it if needed."""
        found = self.parts.get(capability)
        if found is None:
            found = self.parts[capability] = _part_ledgers()[capability]()
        return found

    def _registered(self, revision: int, record: log_pb2.Record) -> None:
        change = record.registered
        history = self.service(key_from_wire(change.service))
        instance = replace(
            instance_from_wire(change.instance),
            healthy=True,
            revision=revision,
            registered_at_ms=record.time_ms,
        )
        name = instance.id
        current = history.now.get(name)
        joins = (
            record.apply_version > 0
            and current is not None
            and current.instance.healthy
            and (current.instance.host, current.instance.port) == (instance.host, instance.port)
        )
        if change.HasField("condition"):
            comes_back = joins and change.condition.or_joins
            if not comes_back and not _holds(change.condition, history, name):
                return
        decided = history.decided.get(name)
        if decided is not None:
            gone_ms = record.time_ms - decided.left_ms if decided.left_ms else 0
            is_successor = decided.only_for and change.session_id not in decided.only_for
            if is_successor or (record.apply_version and gone_ms > limits.DECISION_KEPT_MS):
                del history.decided[name]
            elif decided.unmarked is not None and gone_ms > decided.marks_kept_ms:
                history.decided[name] = decided.unmarked
            decided.left_ms = 0
        mine = Owned(instance, change.session_id)
        if not joins:
            history.owners[name] = [mine]
            self._recompute(history, revision, name, always=True)
            return
        names_revision = change.HasField("condition") and not change.condition.or_joins
        if not names_revision and any(_repeats(mine, owned) for owned in history.owners[name]):
            return
        others = [owned for owned in history.owners[name] if owned.session_id != change.session_id]
        others = others[1 - limits.OWNERS_PER_INSTANCE_MAX :]
        if change.condition.or_joins:
            history.owners[name] = [mine, *others]
        else:
            history.owners[name] = [*others, mine]
        self._recompute(history, revision, name, always=names_revision)

    def _deregistered(self, revision: int, record: log_pb2.Record) -> None:
        change = record.deregistered
        history = self.service(key_from_wire(change.service))
        name = change.instance_id
        if name not in history.now or not _may_change(history, change):
            return
        if change.any_owner:
            leases = [owned.session_id for owned in history.owners[name] if owned.instance.lease_ms]
            lasts = leases or not change.session_id
            if not lasts or record.apply_version < APPLY_VERSION_WITH_LASTING_OVERRIDES:
                history.decided.pop(name, None)
            elif change.session_id and name in history.decided:
                decided = history.decided[name]
                decided.only_for = leases
                if decided.unmarked is not None and not decided.marks_kept_ms:
                    decided.unmarked.only_for = leases
            history.owners[name] = []
        else:
            acting = _acting_owner(history, name, change.session_id)
            history.owners[name] = [o for o in history.owners[name] if o.session_id != acting]
        self._recompute(
            history, revision, name, time_ms=record.time_ms if record.apply_version else 0
        )

    def _updated(self, revision: int, record: log_pb2.Record) -> None:
        change, wanted = record.updated, record.updated.change
        history = self.service(key_from_wire(change.service))
        name = change.instance_id
        if name not in history.now or not _may_change(history, change):
            return
        decided = history.decided.setdefault(name, OperatorDecisions())
        is_mark = (
            wanted.HasField("mark_kept_ms") and record.apply_version >= APPLY_VERSION_WITH_MARKS
        )
        is_operators = change.any_owner and not any(
            owned.session_id == change.session_id for owned in history.owners[name]
        )
        if is_operators or wanted.reset or wanted.HasField("out_of_service"):
            decided.only_for = []
        before = deepcopy(decided)
        layers = [decided] if is_mark or decided.unmarked is None else [decided, decided.unmarked]
        for layer in layers:
            if wanted.HasField("out_of_service"):
                layer.out = wanted.out_of_service
            if wanted.reset:
                layer.weight, layer.pairs, layer.removed = None, {}, set()
        owners = history.owners[name]
        is_owner = any(owned.session_id == change.session_id for owned in owners)
        visible = history.now[name]
        overrides = any(owned.session_id for owned in owners) or not visible.instance.healthy
        if record.apply_version >= APPLY_VERSION_WITH_OWNERLESS_MARKS:
            is_overridden = before.weight is not None or bool(before.pairs or before.removed)
            overrides = overrides or wanted.mark_kept_ms > 0 or is_overridden
        if not is_owner and change.any_owner and record.apply_version and overrides:
            for layer in layers:
                _decide(layer, wanted, visible.session_id, owners)
            wanted = native_pb2.InstanceChange(
                status=wanted.status if wanted.HasField("status") else None
            )
        if is_mark and decided != before:
            decided.unmarked = decided.unmarked or before
            decided.unmarked.out &= decided.out
            decided.marks_kept_ms = record.updated.change.mark_kept_ms
        history.owners[name] = [
            Owned(replace(patched(owned.instance, wanted), revision=revision), owned.session_id)
            if not is_owner or owned.session_id == change.session_id
            else owned
            for owned in owners
        ]
        acting = (
            change.session_id if is_owner else _effective_owner(history.owners[name]).session_id
        )
        is_effective = _effective_owner(history.owners[name]).session_id == acting
        self._recompute(history, revision, name, always=is_effective or change.if_revision > 0)

    def _session_ended(self, revision: int, record: log_pb2.Record) -> None:
        session_id = record.session_ended.session_id
        for history in self.services.values():
            for name, owners in list(history.owners.items()):
                left = [owned for owned in owners if owned.session_id != session_id]
                if len(left) == len(owners):
                    continue
                [mine] = [owned for owned in owners if owned.session_id == session_id]
                if not left and not mine.instance.ephemeral:
                    lost = replace(mine.instance, healthy=False, lease_ms=0)
                    left = [Owned(lost, b"")]
                history.owners[name] = left
                self._recompute(
                    history, revision, name, time_ms=record.time_ms if record.apply_version else 0
                )

    def _recompute(
        self,
        history: ServiceHistory,
        revision: int,
        name: str,
        *,
        always: bool = False,
        time_ms: int = 0,
    ) -> None:
        """Recompute the instance that subscribers see, from its registrations and overrides."""
        decided = history.decided.get(name, OperatorDecisions())
        if not history.owners[name]:
            del history.owners[name], history.now[name]
            history.hidden.pop(name, None)
            if decided.unmarked is not None and not decided.marks_kept_ms:
                decided = history.decided[name] = decided.unmarked
            decided.left_ms = time_ms or decided.left_ms
            self._record_version(history, revision)
            return
        effective = _effective_owner(history.owners[name])
        visible = replace(decided.over(effective.instance), revision=revision)
        hidden = decided.hidden(effective.instance)
        before = history.now.get(name)
        if before is not None and not always and hidden == history.hidden[name]:
            same = replace(
                before.instance, revision=revision, registered_at_ms=visible.registered_at_ms
            )
            if same == visible:
                visible = before.instance
        history.now[name], history.hidden[name] = Owned(visible, effective.session_id), hidden
        own = replace(
            effective.instance, revision=visible.revision, registered_at_ms=visible.registered_at_ms
        )
        history.owners[name] = [
            Owned(own, effective.session_id) if owned is effective else owned
            for owned in history.owners[name]
        ]
        if visible.revision == revision:
            self._record_version(history, revision)

    def _record_version(self, history: ServiceHistory, revision: int) -> None:
        version = {name: owned.instance for name, owned in history.now.items()}
        if history.revisions and history.revisions[-1] == revision:
            history.versions[-1] = version
            return
        history.revisions.append(revision)
        history.versions.append(version)


class Ledger:
    """The ledgers of all shards, plus the proposed entries that are not known to be committed."""

    def __init__(self) -> None:
        self.shards = [ShardLedger() for _ in range(SHARDS)]
        self.branches: list[list[ShardLedger]] = [[] for _ in range(SHARDS)]
        """For each shard, its earlier ledgers: one is saved whenever the shard loses entries.

        This covers only the losses that the `durability` setting permits.
        """
        self.losses = 0
        self._proposed: dict[tuple[int, int, int], bytes] = {}

    def shard(self, key: ServiceKey) -> ShardLedger:
        return self.shards[shard_of(*key)]

    def revision(self, key: ServiceKey) -> int:
        return self.shard(key).revision

    def states_at(self, key: ServiceKey, revision: int) -> Iterator[Mapping[str, Instance]]:
        """Yield each state that a service has had at a revision.

        There can be several: if a shard loses entries, their revisions are used again. The state in
        the current log comes first.
        """
        shard = shard_of(*key)
        for branch in (self.shards[shard], *reversed(self.branches[shard])):
            if revision <= branch.revision:
                yield branch.at(key, revision)

    def entries_at(self, shard: int, revision: int) -> Iterator[LedgerEntry]:
        """Yield each entry that has had this revision: the current one, then any lost ones."""
        for branch in (self.shards[shard], *reversed(self.branches[shard])):
            entry = branch.entry(revision)
            if entry is not None:
                yield entry

    def propose(self, shard: int, epoch: int, revision: int, body: bytes) -> None:
        self._proposed[shard, epoch, revision] = body

    def proposed(self, shard: int, epoch: int, revision: int) -> bytes | None:
        return self._proposed.get((shard, epoch, revision))

    def withdraw(self, shard: int, epoch: int, revision: int) -> None:
        self._proposed.pop((shard, epoch, revision), None)

    def lose(self, shard: int, revision: int) -> list[LedgerEntry]:
        """Drop and return the entries after `revision`, because a power cut has lost them."""
        before = self.shards[shard]
        self.branches[shard].append(before)
        self.shards[shard] = before.up_to(revision)
        self.losses += 1
        return before.entries[revision:]

    @property
    def names(self) -> list[ServiceKey]:
        """Every service that ever existed."""
        return [key for shard in self.shards for key in shard.services]

    def services(self) -> Iterator[tuple[ServiceKey, ServiceHistory]]:
        for shard in self.shards:
            yield from shard.services.items()


def _holds(condition: native_pb2.Condition, history: ServiceHistory, name: str) -> bool:
    owned = history.now.get(name)
    if condition.none or owned is None:
        return condition.none and owned is None
    return condition.any or condition.revision == owned.instance.revision


def _effective_owner(owners: list[Owned]) -> Owned:
    up = [owned for owned in owners if owned.instance.status is Status.UP]
    return (up or owners)[-1]


def _acting_owner(history: ServiceHistory, name: str, session_id: bytes) -> bytes | None:
    """Return the id of the owner on whose behalf a session may change an instance.

    A session that owns the instance acts for itself. Any other session acts for the owner whose
    session id is empty. If there is no such owner, the change is not allowed and the result is
    None.
    """
    owners = [owned.session_id for owned in history.owners[name]]
    return next((owner for owner in (session_id, b"") if owner in owners), None)


def _may_change(
    history: ServiceHistory, change: log_pb2.InstanceDeregistered | log_pb2.InstanceUpdated
) -> bool:
    name = change.instance_id
    acting = _acting_owner(history, name, change.session_id)
    if acting is None and not change.any_owner:
        return False
    known = [owned for owned in history.owners[name] if owned.session_id == acting]
    revisions = {owned.instance.revision for owned in (history.now[name], *known)}
    return not change.if_revision or change.if_revision in revisions


def _decide(
    decided: OperatorDecisions,
    wanted: native_pb2.InstanceChange,
    effective: bytes,
    owners: list[Owned],
) -> None:
    [own] = [owned.instance.metadata for owned in owners if owned.session_id == effective]
    if wanted.HasField("weight"):
        decided.weight = wanted.weight
    if wanted.metadata_clear:
        decided.pairs, decided.removed = {}, decided.removed | set(own)
    for name in wanted.metadata_remove:
        decided.pairs.pop(name, None)
        if name in own:
            decided.removed.add(name)
    for name, value in wanted.metadata_set.items():
        decided.pairs[name] = value
        decided.removed.discard(name)


def _repeats(owned: Owned, before: Owned) -> bool:
    """Return whether an owner repeats its previous registration unchanged."""
    new, old = owned.instance, before.instance
    old = replace(old, revision=new.revision, registered_at_ms=new.registered_at_ms)
    return (owned.session_id, new) == (before.session_id, old)


def patched(instance: Instance, wanted: native_pb2.InstanceChange) -> Instance:
    """Return an instance with the changes an update asks for."""
    metadata = {} if wanted.metadata_clear else dict(instance.metadata)
    for name in wanted.metadata_remove:
        metadata.pop(name, None)
    metadata.update(wanted.metadata_set)
    if wanted.HasField("weight"):
        instance = replace(instance, weight=wanted.weight)
    if wanted.HasField("status"):
        instance = replace(instance, status=Status(wanted.status))
    return replace(instance, metadata=metadata)
