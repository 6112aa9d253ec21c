"""The state of one shard: the result of applying its log from the start.

Pure and deterministic: `apply` reads no clock and no randomness, so replicas that applied the same
entries hold the same bytes. An entry's effect is decided when it is applied, because only then is
the preceding state known. A rejected entry changes nothing but still uses up a revision.

Instances are stored encoded, ready to send. Invariants (`validate`): every instance is listed both
in its service and in its session's set of instances; a service without instances is kept only while
it has history or an operator decision; revisions increase by one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from ssgovern import limits
from ssgovern.compiled import twin
from ssgovern.core.registry.decisions import UNDECIDED, apply_decision, decide
from ssgovern.core.registry.entries import (
    NO_SESSION,
    Removal,
    Service,
    StoredInstance,
    adds_owner,
    entry_of,
    is_available,
    own_document,
    owned_by,
    repeats,
    revision_in,
    same_content,
    visible_owner,
    with_definitions,
)
from ssgovern.core.registry.events import DEREGISTERED, REGISTERED, UPDATED, RecentEvents
from ssgovern.core.registry.health import (
    carry_results,
    has_lost_owner,
    settle_health,
    split_definitions,
)
from ssgovern.core.registry.parts import Part
from ssgovern.core.registry.patch import patch_instance, update_limits
from ssgovern.core.registry.refusals import refusal, refused_by_limit, unmet
from ssgovern.core.registry.topics import CatchUp, Topic, TopicChange, Topics
from ssgovern.errors import NotFoundError, SsGovernError
from ssgovern.model import DONE, LogPosition, Outcome, Pattern, ServiceKey, SessionId, ShardId
from ssgovern.model.topics import split_group
from ssgovern.wire.codec import encode, key_from_wire
from ssgovern.wire.handmade import registered_instance
from ssgovern.wire.pb import log_pb2, model_pb2, native_pb2
from ssgovern.wire.records import (
    APPLY_VERSION_WITH_LASTING_OVERRIDES,
    APPLY_VERSION_WITH_MARKS,
    APPLY_VERSION_WITH_OWNERLESS_MARKS,
    InstanceToRegister,
    PartRecord,
    Record,
    registered_of,
)


class ShardState(Topics[Service]):
    """The state machine of one shard, holding its services and the state of other capabilities."""

    __slots__ = (
        "_apply_version",
        "_make_part",
        "checked",
        "emptied",
        "epoch_starts",
        "events",
        "instances",
        "lost_in",
        "owned",
        "parts",
        "position",
        "rechecked",
        "services",
        "shard",
    )

    def __init__(self, shard: ShardId, make_part: Callable[[str], Part]) -> None:
        """`make_part` returns the empty state of a capability, or raises."""
        super().__init__()
        self._make_part = make_part
        self.shard = shard
        self.position = LogPosition(0, 0)
        """The position of the last applied entry."""
        self.services = self.topics
        self.parts: dict[str, Part] = {}
        """The state of other capabilities, by capability name."""
        self.owned: dict[SessionId, dict[StoredInstance, None]] = {}
        self.emptied: dict[SessionId, None] = {}
        """Live sessions that lost their last instance in this shard since `take_changes` ran."""
        self.lost_in: dict[ServiceKey, None] = {}
        """The services that may have persistent instances whose last owner is gone.

        An index of the instances themselves would add a fifth to their memory.
        """
        self.checked: dict[tuple[ServiceKey, str], StoredInstance] = {}
        """Instances with checks."""
        self.rechecked: dict[tuple[ServiceKey, str], None] = {}
        """The keys whose entry in `checked` changed since `take_changes` ran."""
        self.epoch_starts: list[LogPosition] = []
        self.instances = 0
        self.events: RecentEvents | None = None
        """Optional buffer that records changes for operators."""
        self._apply_version = 0
        """The version of the state machine's logic with which the current entry must be applied.

        Each entry records this version.
        """

    def __repr__(self) -> str:
        return (
            f"<ShardState shard={self.shard} position={self.position!r} "
            f"services={len(self.services)} instances={self.instances}>"
        )

    # --- the log ---------------------------------------------------------------------------

    @twin(
        InstanceToRegister,
        LogPosition,
        PartRecord,
        RecentEvents,
        Service,
        StoredInstance,
        Topic,
        TopicChange,
        Topics,
        DONE=DONE,
        REGISTERED=REGISTERED,
    )
    def apply(self, epoch: int, revision: int, record: Record) -> Outcome:
        """Apply the next committed entry."""
        assert revision == self.position.revision + 1, (
            f"{self!r} asked to apply {epoch}/{revision}: entries commit in order"
        )
        # For speed, bypass the named tuple's constructor, which is written in Python.
        self.position = tuple.__new__(LogPosition, (epoch, revision))
        if isinstance(record, InstanceToRegister):
            return self._registered(revision, record)
        self._apply_version = record.apply_version
        if isinstance(record, PartRecord):
            return self.part(record.capability).apply(self.position, record.time_ms, record.body)
        match record.WhichOneof("change"):
            case "registered":
                return self._registered(revision, registered_of(record))
            case "deregistered":
                return self._deregistered(revision, record.deregistered, record.time_ms)
            case "updated":
                return self._updated(revision, record.updated, record.time_ms)
            case "session_ended":
                return self._session_ended(revision, record.session_ended, record.time_ms)
            case "check_changed":
                return self._check_changed(revision, record.check_changed, record.time_ms)
            case "epoch_started":
                self.epoch_starts.append(self.position)
                del self.epoch_starts[: -limits.EPOCH_STARTS_KEPT]
                return DONE
            case "capability":
                incoming = record.capability
                return self.part(incoming.name).apply(self.position, record.time_ms, incoming.body)
            case _:
                # A newer version wrote this record. That is a bug: a record type must not be
                # written until all nodes support it.
                raise AssertionError(f"{self!r}: record {epoch}/{revision} of an unknown kind")

    def take_changes(self) -> list[TopicChange]:
        """Return and clear the pending changes, one per topic, oldest first."""
        self.emptied.clear()
        self.rechecked.clear()
        changes = super().take_changes()
        for part in self.parts.values():
            changes += part.take_changes()
        return changes

    def _registered(self, revision: int, registered: InstanceToRegister) -> Outcome:
        instance_id = registered.instance_id
        session_id = registered.session_id
        service = self.services.get(registered.key)
        owned = self.owned.get(session_id)
        old = None
        if service is not None:
            old = service.instances.get(instance_id)
        joins = old is not None and registered.apply_version and adds_owner(registered, old)
        if registered.condition is not None:
            error = unmet(registered.condition, instance_id, old, joins=bool(joins))
            if error is not None:
                return Outcome(error=error)
        if (
            service is not None
            and old is None
            and len(service.instances) >= limits.INSTANCES_PER_SERVICE_MAX
        ):
            return refused_by_limit("instances per service", limits.INSTANCES_PER_SERVICE_MAX)
        if (
            owned is not None
            and len(owned) >= limits.INSTANCES_PER_SESSION_MAX
            and (
                service is None
                or old is None
                or owned_by(session_id, service.owners_of(old)) is None
            )
        ):
            return refused_by_limit("instances per session", limits.INSTANCES_PER_SESSION_MAX)
        if service is None:
            service = self.services[registered.key] = Service(registered.key)

        decision = None
        if service.decisions:
            time_ms = registered.time_ms if registered.apply_version else 0
            decision = service.decision_at(instance_id, time_ms, session_id)
        encoded = registered_instance(
            registered.instance,
            revision,
            registered.time_ms,
            out_of_service=decision is not None and decision.out_of_service,
        )
        available = registered.in_traffic
        if decision is not None:
            if decision.changes_document and not joins:
                document = model_pb2.Instance.FromString(encoded)
                apply_decision(document, decision)
                encoded, available = encode(document), is_available(document)
            available = available and not decision.out_of_service
        entry = StoredInstance(
            service.key,
            instance_id,
            encoded,
            session_id,
            registered.persistent,
            available,
            registered.lease_ms,
        )
        if registered.has_checks:
            entry = _with_checks(entry, old, revision, registered.time_ms)
        if joins:
            assert old is not None, "only an existing instance can be joined"
            return self._joined(service, old, entry, revision, registered)
        self._put(service, entry, revision, old)
        if self.events is not None:
            time_ms, position = registered.time_ms, self.position
            self.events.note(time_ms, position, old, entry, session_id, REGISTERED)
        return DONE if old is None else Outcome(before=old.encoded)

    def _joined(
        self,
        service: Service,
        old: StoredInstance,
        entry: StoredInstance,
        revision: int,
        registered: InstanceToRegister,
    ) -> Outcome:
        """Add an owner to an instance, or replace an existing owner's registration."""
        before = service.owners_of(old)
        mine = owned_by(entry.session_id, before)
        condition = registered.condition
        comes_back = condition is not None and condition.or_joins
        # A conditional write increases the instance's revision even if nothing else changes. A
        # second write that expects the same old revision then fails.
        always = condition is not None and not comes_back
        if mine is not None and not always and repeats(entry, mine):
            # Ignore a registration that repeats this owner's previous one. Otherwise every repeat
            # would make its sender the newest owner, and subscribers would see the instance switch
            # back and forth between the owners' registrations.
            return Outcome(before=old.encoded, instance_revision=revision_in(old))
        # If the instance already has the maximum number of owners, a new one evicts the oldest.
        others = tuple(instance for instance in before if instance is not mine)
        others = others[1 - limits.OWNERS_PER_INSTANCE_MAX :]
        # An owner that restores a lost registration is inserted as the oldest, so that it does not
        # hide the registration of a newer owner.
        owners = (entry, *others) if comes_back else (*others, entry)
        shown = self._recompute(service, old, owners, revision, registered.time_ms, always=always)
        if shown.encoded is old.encoded:
            return Outcome(before=old.encoded, instance_revision=revision_in(old))
        if self.events is not None:
            self.events.note(
                registered.time_ms, self.position, old, shown, entry.session_id, REGISTERED
            )
        return Outcome(before=old.encoded)

    def _deregistered(
        self, revision: int, change: log_pb2.InstanceDeregistered, time_ms: int
    ) -> Outcome:
        entry = self._find(change.service, change.instance_id)
        if entry is None:
            return DONE
        service = self.services[entry.key]
        owners = service.owners_of(entry)
        mine = owned_by(change.session_id, owners) or owned_by(NO_SESSION, owners)
        refused = refusal(entry, mine, any_owner=change.any_owner, if_revision=change.if_revision)
        if refused is not None:
            return refused
        if not change.any_owner and len(owners) > 1:
            assert mine is not None, "a non-owner was rejected above"
            self._leave(entry, mine, revision, change.session_id, DEREGISTERED, time_ms)
            return Outcome(removed=True, before=entry.encoded)
        self._remove(entry, revision, time_ms)
        if self.events is not None:
            # Only the node's removal of an instance that stayed unhealthy has no session.
            is_lost = change.is_lost or not change.session_id
            cause = log_pb2.SESSION_END_EXPIRED if is_lost else DEREGISTERED
            self.events.note(time_ms, self.position, entry, None, change.session_id, cause)
            self.events.sign(self.position, change.author)
        sessions = tuple(owner.session_id for owner in owners if owner.session_id)
        if not change.any_owner:
            return Outcome(removed=True, owners=sessions, before=entry.encoded)
        settled = self._settle_overrides(service, entry, owners, is_by_node=not change.session_id)
        return Removal(entry.encoded, sessions, *settled)

    def _settle_overrides(
        self,
        service: Service,
        removed: StoredInstance,
        owners: tuple[StoredInstance, ...],
        *,
        is_by_node: bool,
    ) -> tuple[bool, bool]:
        """Decide what remains of the overrides of an instance that was removed with all owners.

        A successor with the same id must not inherit them. But only the SDK is told of a removal:
        any other client registers again by itself, and must not return to traffic. Return
        `may_return` and `stays_disabled`.
        """
        leases = tuple(owner.session_id for owner in owners if owner.lease_ms)
        # The lease of another registry's client does not tell it from its successor.
        is_foreign = bool(own_document(removed).foreign.protocol)
        kept = service.decisions.get(removed.id, UNDECIDED)
        if self._apply_version < APPLY_VERSION_WITH_LASTING_OVERRIDES:
            kept = UNDECIDED
        elif not (is_foreign or is_by_node):
            kept = kept._replace(only_for=leases) if leases else UNDECIDED
        service.note_decision(removed.id, kept)
        is_out = (kept.unmarked or kept).out_of_service
        return (is_foreign or bool(leases)) and not is_out, is_out and not kept.only_for

    def _updated(self, revision: int, change: log_pb2.InstanceUpdated, time_ms: int) -> Outcome:
        entry = self._find(change.service, change.instance_id)
        if entry is None:
            return Outcome(
                error=NotFoundError(
                    f"no instance {change.instance_id!r} in service {change.service.service!r}",
                    instance_id=change.instance_id,
                )
            )
        service = self.services[entry.key]
        owners = service.owners_of(entry)
        mine = owned_by(change.session_id, owners)
        refused = refusal(
            entry,
            mine or owned_by(NO_SESSION, owners),
            any_owner=change.any_owner,
            if_revision=change.if_revision,
        )
        if refused is not None:
            return refused
        wanted = change.change
        own, operators = wanted, native_pb2.InstanceChange(reset=wanted.reset)
        if wanted.HasField("out_of_service"):
            operators.out_of_service = wanted.out_of_service
        before = service.decisions.get(entry.id, UNDECIDED)
        overrides = any(owner.session_id for owner in owners) or has_lost_owner(own_document(entry))
        if self._apply_version >= APPLY_VERSION_WITH_OWNERLESS_MARKS:
            # An instance without an owner is changed in place, unless the change must outlive it,
            # or an earlier override would hide the change.
            overrides = overrides or wanted.mark_kept_ms > 0 or before.changes_document
        if self._apply_version >= APPLY_VERSION_WITH_LASTING_OVERRIDES:
            # Another registry's client, such as Consul's, would undo a change in place.
            is_operators = not wanted.HasField("mark_kept_ms")
            overrides = overrides or (is_operators and bool(own_document(entry).foreign.protocol))
        if mine is None and change.any_owner and self._apply_version and overrides:
            # Store an operator's change as a decision, so that it still applies after the instance
            # is registered again. Operators' requests have `any_owner` set. Checking only that the
            # sender is not an owner (`mine is None`) would also match a former owner whose session
            # has just ended.
            own, operators = native_pb2.InstanceChange(), wanted
            if wanted.HasField("status"):
                own.status = wanted.status
        if operators.ByteSize():
            # This decision is about the id again, and no longer about the removed process.
            before = before._replace(only_for=())
        allowed = update_limits(self._apply_version)
        is_mark = (
            wanted.HasField("mark_kept_ms") and self._apply_version >= APPLY_VERSION_WITH_MARKS
        )
        decision = decide(
            before,
            operators,
            own_document(mine or entry),
            allowed,
            wanted.mark_kept_ms if is_mark else None,
        )
        if isinstance(decision, SsGovernError):
            return Outcome(error=decision)
        changed: dict[StoredInstance, StoredInstance] = {}
        for owner in owners if mine is None else (mine,):
            document = own_document(owner)
            error = patch_instance(document, own, allowed)
            if error is not None:
                return Outcome(error=error)
            document.revision = revision
            changed[owner] = entry_of(service.key, document, owner.session_id, owner.definitions)
        error = service.note_decision(entry.id, decision)
        if error is not None:
            return Outcome(error=error)
        owners = tuple(changed.get(owner, owner) for owner in owners)
        # A conditional write always increases the instance's revision. A second write that expects
        # the same old revision then fails.
        always = mine is None or change.if_revision > 0 or visible_owner(owners) is changed[mine]
        shown = self._recompute(service, entry, owners, revision, time_ms, always=always)
        if self.events is not None and shown.encoded is not entry.encoded:
            self.events.note(time_ms, self.position, entry, shown, change.session_id, UPDATED)
            self.events.sign(self.position, change.author)
        if mine is not None and shown.session_id != mine.session_id:
            # This instance has several owners, and subscribers see another owner's registration.
            # Return the requester's own registration instead.
            return Outcome(encoded=changed[mine].encoded, before=mine.encoded)
        return Outcome(encoded=shown.encoded, before=entry.encoded)

    def _check_changed(self, revision: int, change: log_pb2.CheckChanged, time_ms: int) -> Outcome:
        entry = self.checked.get((key_from_wire(change.service), change.instance_id))
        results = model_pb2.Instance.FromString(b"" if entry is None else entry.encoded)
        check = next((result for result in results.checks if _is_result_of(change, result)), None)
        if entry is None or check is None:
            return Outcome(
                error=NotFoundError(
                    f"instance {change.instance_id!r} no longer has the check {change.check_id!r}",
                    instance_id=change.instance_id,
                )
            )
        is_event = check.state != change.state
        check.state, check.output = change.state, change.output
        service = self.services[entry.key]
        owners = service.owners_of(entry)
        shown = self._recompute(service, entry, owners, revision, time_ms, results=results)
        if self.events is not None and is_event:
            self.events.note(time_ms, self.position, entry, shown, NO_SESSION, UPDATED)
        return Outcome(encoded=shown.encoded, before=entry.encoded)

    def _session_ended(self, revision: int, change: log_pb2.SessionEnded, time_ms: int) -> Outcome:
        session_id = SessionId(change.session_id)
        owned = self.owned.pop(session_id, None)
        if owned is None:
            return DONE
        for mine in owned:
            service = self.services[mine.key]
            entry = service.instances[mine.id]
            if len(service.owners_of(entry)) > 1:
                self._leave(entry, mine, revision, session_id, change.reason, time_ms)
                continue
            after: StoredInstance | None = None
            if entry.persistent:
                instance = model_pb2.Instance.FromString(entry.encoded)
                if self._apply_version and not instance.unhealthy:
                    instance.unhealthy_since_ms = time_ms
                instance.unhealthy, instance.failing = True, False
                instance.lease_ms = 0
                instance.revision = revision
                after = entry_of(entry.key, instance, NO_SESSION, entry.definitions)
                self._put(service, after, revision, entry)
                self.lost_in[service.key] = None
            else:
                self._remove(entry, revision, time_ms)
            if self.events is not None:
                position = self.position
                self.events.note(time_ms, position, entry, after, session_id, change.reason)
        return Outcome(removed=True)

    def _leave(
        self,
        entry: StoredInstance,
        mine: StoredInstance,
        revision: int,
        session_id: bytes,
        cause: int,
        time_ms: int,
    ) -> None:
        """Remove one of several owners and recompute the instance from the rest."""
        owners = self.services[entry.key].owners_of(entry)
        others = tuple(owner for owner in owners if owner is not mine)
        shown = self._recompute(self.services[entry.key], entry, others, revision, time_ms)
        if self.events is not None and shown.encoded is not entry.encoded:
            self.events.note(time_ms, self.position, entry, shown, session_id, cause)

    def abandoned(self, key: ServiceKey) -> list[StoredInstance]:
        """Return a service's abandoned instances. If there are none, drop it from `lost_in`."""
        if key not in self.lost_in:
            return []
        found = [
            instance for instance in self.services[key].instances.values() if instance.is_abandoned
        ]
        if not found:
            del self.lost_in[key]
        return found

    # --- changing one instance -------------------------------------------------------------

    def _find(self, key: model_pb2.ServiceKey, instance_id: str) -> StoredInstance | None:
        service = self.services.get(ServiceKey(key.namespace, key.group, key.service))
        return None if service is None else service.instances.get(instance_id)

    def _put(
        self, service: Service, entry: StoredInstance, revision: int, old: StoredInstance | None
    ) -> None:
        """Store an instance, replacing `old` and all its owners if given."""
        if old is None:
            self.instances += 1
        else:
            service.available -= old.available
            service.size_bytes -= service.bytes_of(old)
            self._disown(old)
            for other in service.owners.pop(old.id, ()) if service.owners else ():
                self._disown(other)
        if entry.definitions or self.checked:
            self._index_checks(entry, entry)
        service.available += entry.available
        service.size_bytes += len(entry.encoded)
        self._own(entry)
        self.note(service, revision, entry.id, entry.encoded)
        service.instances[entry.id] = entry

    def _recompute(
        self,
        service: Service,
        old: StoredInstance,
        owners: tuple[StoredInstance, ...],
        revision: int,
        time_ms: int,
        *,
        always: bool = False,
        results: model_pb2.Instance | None = None,
    ) -> StoredInstance:
        """Recompute an instance from its owners' registrations (oldest first) and return it.

        If subscribers would see no difference, the instance keeps its encoded bytes and its
        revision, unless `always` is set. The results of its health checks are copied from `results`
        if that is given, and otherwise from `old`.
        """
        visible = visible_owner(owners)
        document = own_document(visible)
        apply_decision(document, service.decisions.get(old.id))
        encoded = old.encoded
        if visible.definitions:
            before = model_pb2.Instance.FromString(encoded) if results is None else results
            carry_results(document, visible.definitions, before, old.definitions, revision)
            settle_health(document, before, time_ms)
        if always or not same_content(document, model_pb2.Instance.FromString(encoded)):
            document.revision = revision
            encoded = encode(document)
            self.note(service, revision, old.id, encoded)
        shown = StoredInstance(
            service.key,
            old.id,
            encoded,
            visible.session_id,
            persistent=visible.persistent,
            available=is_available(document),
            lease_ms=visible.lease_ms,
        )
        shown = with_definitions(shown, visible.definitions)
        self._index_checks(old, shown)
        after = tuple(shown if owner is visible else owner for owner in owners)
        service.size_bytes += sum(len(instance.encoded) for instance in after) - service.bytes_of(
            old
        )
        for owner in service.owners_of(old):
            self._disown(owner)
        for instance in after:
            self._own(instance)
        service.owners.pop(old.id, None)
        if len(after) > 1:
            service.owners[old.id] = after
        service.available += shown.available - old.available
        service.instances[old.id] = shown
        return shown

    def _remove(self, entry: StoredInstance, revision: int, time_ms: int) -> None:
        """Remove an instance with all its owners."""
        service = self.services[entry.key]
        self.note(service, revision, entry.id, None)
        del service.instances[entry.id]
        service.available -= entry.available
        service.size_bytes -= service.bytes_of(entry)
        self.instances -= 1
        for owner in service.owners.pop(entry.id, (entry,)):
            self._disown(owner)
        if not service.instances:
            self.lost_in.pop(entry.key, None)
        if entry.definitions:
            self._index_checks(entry, None)
        if self._apply_version and entry.id in service.decisions:
            service.note_decision(entry.id, service.decisions[entry.id].after_removal(time_ms))

    def _index_checks(self, named: StoredInstance, now: StoredInstance | None) -> None:
        """Update the index of instances with health checks, after `named` was replaced by `now`.

        `now` is None if the instance was removed.
        """
        place = named.key, named.id
        if now is not None and now.definitions:
            self.checked[place] = now
        elif self.checked.pop(place, None) is None:
            return
        self.rechecked[place] = None

    def _own(self, entry: StoredInstance) -> None:
        session_id = entry.session_id
        if session_id:
            owned = self.owned.get(session_id)
            if owned is None:
                owned = self.owned[session_id] = {}
            owned[entry] = None

    def _disown(self, entry: StoredInstance) -> None:
        owned = self.owned.get(entry.session_id)
        if owned is not None and entry in owned:
            del owned[entry]
            if not owned:
                del self.owned[entry.session_id]
                self.emptied[entry.session_id] = None

    # --- topics ---------------------------------------------------------------------------

    def part(self, capability: str) -> Part:
        """Return a capability's state in this shard, creating it if needed."""
        part = self.parts.get(capability)
        if part is None:
            part = self.parts[capability] = self._make_part(capability)
            part.history_floor = self.history_floor
        return part

    def topics_like(self, key: ServiceKey | Pattern) -> Topics[Any] | None:
        """Return the topics of the capability that `key` belongs to, or None if it has no state."""
        capability, _ = split_group(key.group)
        return self.parts.get(capability) if capability else self

    def topic(self, key: ServiceKey) -> Topic[Any] | None:
        """Return the service or other topic with this key."""
        topics = self.topics_like(key)
        return None if topics is None else topics.topics.get(key)

    def all_topics(self) -> Iterator[Topic[Any]]:
        """Yield the topics of all capabilities."""
        yield from self.services.values()
        for part in self.parts.values():
            yield from part.topics.values()

    def begin_at(self, position: LogPosition) -> None:
        """Set the position after restoring a snapshot; there is no history before it."""
        self.position = position
        self.history_floor = position.revision
        for part in self.parts.values():
            part.history_floor = position.revision

    # --- queries ---------------------------------------------------------------------------

    def lease_ms(self, session_id: SessionId) -> int:
        """Return the TTL of a lease that owns instances here, or 0 for a client session."""
        owned = self.owned[session_id]
        # All instances of a lease have `lease_ms` set. If the first instance lacks it, the owner is
        # a client session, and the other instances need not be read.
        if not next(iter(owned)).lease_ms:
            return 0
        return max(entry.lease_ms for entry in owned)

    def catch_up(self, key: ServiceKey, known: LogPosition) -> CatchUp:
        """Return the update for a subscriber whose copy of a topic is at position `known`.

        The subscriber's position is trusted only if it is part of this log. Suppose that this log
        left the position's epoch before it reached the position's revision. Then the subscriber has
        seen entries that this log never committed (as in Kafka's KIP-320), and it gets a snapshot.
        """
        topics = self.topics_like(key)
        if topics is None:
            return CatchUp("snapshot", 0, self.position.revision, [], [])
        revision = known.revision if self._is_ours(known) else 0
        return topics.missing(key, revision, self.position.revision)

    def changed_since(self, topics: Topics[Any], known: LogPosition) -> list[Any] | None:
        """Return the topics changed after `known`, or None if the kept history cannot tell.

        If `known` is ahead of this state, the caller got it from a node that is more up to date.
        The result is then empty.
        """
        if known >= self.position:
            return []
        if known.revision < topics.history_floor or not self._is_ours(known):
            return None
        return topics.changed_after(known.revision)

    def _is_ours(self, known: LogPosition) -> bool:
        if known.revision == 0 or known.revision > self.position.revision:
            return False
        for number, start in enumerate(self.epoch_starts):
            if start.epoch == known.epoch:
                following = self.epoch_starts[number + 1 : number + 2]
                return known.revision >= start.revision and all(
                    known.revision < later.revision for later in following
                )
        return False

    def entries(self) -> Iterator[StoredInstance]:
        """Yield every registered instance."""
        for service in self.services.values():
            yield from service.instances.values()

    def validate(self, now: int | None = None) -> None:
        """Assert every invariant. For tests and the simulator; walks everything."""
        now = self.position.revision if now is None else now
        super().validate(now)
        for part in self.parts.values():
            part.validate(now)
        count = 0
        for key, service in self.services.items():
            assert service.available == sum(
                instance.available for instance in service.instances.values()
            )
            assert service.size_bytes == sum(map(service.bytes_of, service.instances.values()))
            for instance_id, entry in service.instances.items():
                assert entry.id == instance_id
                assert entry.key == key
                owners = service.owners_of(entry)
                assert entry in owners, f"{entry!r} is visible but matches no owner"
                assert len(owners) == len({owner.session_id for owner in owners}), entry
                for owner in owners:
                    if owner.session_id:
                        assert owner in self.owned[owner.session_id], owner
                    else:
                        assert owner.persistent, f"{owner!r} is ephemeral but has no owner"
            assert all(len(owners) > 1 for owners in service.owners.values()), service
            assert service.owners.keys() <= service.instances.keys(), service
            count += len(service.instances)
        assert count == self.instances, self
        checked = {
            (instance.key, instance.id): instance
            for instance in self.entries()
            if instance.definitions
        }
        assert self.checked == checked, self
        assert all(self.services[key].instances for key in self.lost_in), self
        for entry in self.entries():
            if entry.is_abandoned and has_lost_owner(model_pb2.Instance.FromString(entry.encoded)):
                assert entry.key in self.lost_in, f"{entry!r} would never be removed"
        for session_id, owned in self.owned.items():
            assert owned, f"session {session_id.hex()} owns nothing but was not removed"
            for entry in owned:
                service = self.services[entry.key]
                assert entry in service.owners_of(service.instances[entry.id]), entry


def _with_checks(
    entry: StoredInstance, old: StoredInstance | None, revision: int, time_ms: int
) -> StoredInstance:
    """Return the registration with its health check definitions moved out of the encoded instance.

    The results of the checks are carried over from `old`, the registration that it replaces.
    """
    document = model_pb2.Instance.FromString(entry.encoded)
    definitions = split_definitions(document)
    before = model_pb2.Instance.FromString(b"" if old is None else old.encoded)
    carry_results(document, definitions, before, b"" if old is None else old.definitions, revision)
    settle_health(document, before, time_ms)
    return entry_of(entry.key, document, entry.session_id, definitions)


def _is_result_of(change: log_pb2.CheckChanged, check: model_pb2.Check) -> bool:
    if change.check_revision:
        return check.id == change.check_id and check.revision == change.check_revision
    return check.id == change.check_id and check.kind == model_pb2.CHECK_KIND_TTL
