"""The instances and services of one shard, and the rules for instances with several owners.

Pure values and functions; `state` decides when they change. Instances are kept encoded, ready to
be sent.
"""

from __future__ import annotations

from ssgovern import limits
from ssgovern.core.registry.decisions import OperatorDecision
from ssgovern.core.registry.health import has_lost_owner, without_checks
from ssgovern.core.registry.topics import Topic
from ssgovern.errors import LimitExceededError, SsGovernError
from ssgovern.model import Outcome, ServiceKey, SessionId
from ssgovern.wire.codec import encode
from ssgovern.wire.pb import model_pb2
from ssgovern.wire.records import InstanceToRegister

NO_SESSION = SessionId(b"")


class StoredInstance:
    """One registered instance. Immutable, so that snapshots can share it.

    It holds its service's key instead of the `Service` object, to avoid a reference cycle. The
    garbage collector does not scan long-lived objects, so a cycle would leak when a shard's state
    is replaced.
    """

    __slots__ = (
        "available",
        "encoded",
        "id",
        "key",
        "lease_ms",
        "persistent",
        "session_id",
    )

    definitions = b""
    """The encoded definitions of the instance's health checks. Only `CheckedInstance` has any."""

    def __init__(
        self,
        key: ServiceKey,
        instance_id: str,
        encoded: bytes,
        session_id: SessionId,
        persistent: bool,
        available: bool,
        lease_ms: int = 0,
    ) -> None:
        self.key = key
        self.id = instance_id
        self.encoded = encoded
        self.session_id = session_id
        self.persistent = persistent
        self.available = available
        self.lease_ms = lease_ms
        """The TTL of the lease that owns the instance, or 0 if no lease owns it."""

    def __repr__(self) -> str:
        return f"<StoredInstance {self.key} {self.id}>"

    @property
    def is_abandoned(self) -> bool:
        """Whether the instance has no owner and is out of traffic, as after its owner's end."""
        return not (self.session_id or self.available)


class CheckedInstance(StoredInstance):
    """An instance that has health checks.

    This is a separate class so that other instances spend no memory on the field `definitions`.
    """

    __slots__ = ("definitions",)


def with_definitions(entry: StoredInstance, definitions: bytes) -> StoredInstance:
    """Return a copy of `entry` that holds the definitions of its health checks.

    If `definitions` is empty, return `entry` itself.
    """
    if not definitions:
        return entry
    checked = CheckedInstance(
        entry.key,
        entry.id,
        entry.encoded,
        entry.session_id,
        entry.persistent,
        entry.available,
        entry.lease_ms,
    )
    checked.definitions = definitions
    return checked


class Service(Topic[StoredInstance]):
    """A service that has instances, or had some recently."""

    __slots__ = ("available", "decisions", "instances", "owners", "size_bytes")

    def __init__(self, key: ServiceKey) -> None:
        super().__init__(key)
        self.instances = self.documents
        """Alias of `documents`: the instances as subscribers see them."""
        self.available = 0
        self.size_bytes = 0
        """Encoded size of all instances, counting each owner's registration."""
        self.owners: dict[str, tuple[StoredInstance, ...]] = {}
        """Maps the id of each instance with several owners to their registrations, oldest first.

        Subscribers see only the registration that is also in `instances`.
        """
        self.decisions: dict[str, OperatorDecision] = {}
        """Operator decisions by instance id, including ids that are not registered."""

    def __repr__(self) -> str:
        return f"<Service {self.key} instances={len(self.instances)} revision={self.revision}>"

    @property
    def is_needed(self) -> bool:
        return bool(self.instances or self.history or self.decisions)

    def owners_of(self, entry: StoredInstance) -> tuple[StoredInstance, ...]:
        """Return each owner's registration of an instance, oldest first."""
        return self.owners.get(entry.id, (entry,))

    def bytes_of(self, entry: StoredInstance) -> int:
        """Return an instance's share of `size_bytes`."""
        if entry.id not in self.owners:
            return len(entry.encoded)
        return sum(len(owner.encoded) for owner in self.owners[entry.id])

    def is_owner(self, session_id: SessionId, instance_id: str) -> bool:
        """Whether a session is one of an instance's owners."""
        entry = self.instances.get(instance_id)
        return entry is not None and owned_by(session_id, self.owners_of(entry)) is not None

    def decision_at(self, instance_id: str, time_ms: int, owner: bytes) -> OperatorDecision | None:
        """Return the operator override for an instance id that is being registered, if any.

        An override that has expired is deleted instead.
        """
        decision = self.decisions.get(instance_id)
        if decision is not None:
            self.note_decision(instance_id, decision.after_return(time_ms, owner))
        return self.decisions.get(instance_id)

    def note_decision(self, instance_id: str, decision: OperatorDecision) -> SsGovernError | None:
        """Store an instance id's operator override; return an error if the service has too many."""
        decisions = self.decisions
        if decision.is_empty:
            decisions.pop(instance_id, None)
            return None
        most = limits.ADMIN_STATES_PER_SERVICE_MAX
        if instance_id not in decisions and len(decisions) >= most:
            # Evict the decision of an instance that is no longer registered. Such decisions pile
            # up, because nobody re-enables an instance that was drained and then retired.
            gone = next((name for name in decisions if name not in self.instances), None)
            if gone is None:
                return LimitExceededError(
                    f"the service already has the maximum of {most} instances with operator "
                    "decisions: reset or enable some first",
                    limit=most,
                )
            del decisions[gone]
        decisions[instance_id] = decision
        return None


def entry_of(
    key: ServiceKey, instance: model_pb2.Instance, session_id: SessionId, definitions: bytes
) -> StoredInstance:
    entry = StoredInstance(
        key,
        instance.id,
        encode(instance),
        session_id,
        persistent=instance.persistent,
        available=is_available(instance),
        lease_ms=instance.lease_ms,
    )
    return with_definitions(entry, definitions)


def is_available(instance: model_pb2.Instance) -> bool:
    """Whether callers should send traffic to the instance."""
    return (
        instance.status == model_pb2.STATUS_UP
        and not instance.unhealthy
        and not instance.out_of_service
        and instance.weight > 0.0
    )


class Removal(Outcome):
    """The outcome of removing an instance with all its owners; see `DeregisterResponse`."""

    __slots__ = ("may_return", "stays_disabled")

    def __init__(
        self, before: bytes, owners: tuple[SessionId, ...], may_return: bool, stays_disabled: bool
    ) -> None:
        super().__init__(removed=True, owners=owners, before=before)
        self.may_return = may_return
        self.stays_disabled = stays_disabled


def own_document(entry: StoredInstance) -> model_pb2.Instance:
    """Return an instance as its owner registered it, without operator decisions."""
    return undecided(model_pb2.Instance.FromString(entry.encoded))


def undecided(instance: model_pb2.Instance) -> model_pb2.Instance:
    """Remove the operator overrides from an instance, in place, and return the instance."""
    instance.out_of_service = False
    if instance.HasField("own"):
        own = instance.own
        if own.HasField("weight"):
            instance.weight = own.weight
        if own.HasField("metadata"):
            instance.metadata.clear()
            instance.metadata.update(own.metadata.pairs)
        instance.ClearField("own")
    return instance


def owned_by(session_id: bytes, owners: tuple[StoredInstance, ...]) -> StoredInstance | None:
    """Return the registration that a session or lease made, if any.

    Pass `NO_SESSION` to find the registration that has no owner.
    """
    return next((owner for owner in owners if owner.session_id == session_id), None)


def adds_owner(registered: InstanceToRegister, existing: StoredInstance) -> bool:
    """Whether a registration adds an owner to an instance instead of replacing it."""
    incoming = model_pb2.Instance.FromString(registered.instance)
    old = model_pb2.Instance.FromString(existing.encoded)
    return (incoming.host, incoming.port) == (old.host, old.port) and not has_lost_owner(old)


def visible_owner(owners: tuple[StoredInstance, ...]) -> StoredInstance:
    """Return the registration that subscribers see: the newest with status UP, else the newest."""
    if len(owners) > 1:
        for owner in reversed(owners):
            if model_pb2.Instance.FromString(owner.encoded).status == model_pb2.STATUS_UP:
                return owner
    return owners[-1]


def same_content(document: model_pb2.Instance, old: model_pb2.Instance) -> bool:
    """Whether two documents are equal apart from revision and registration time.

    Overwrites those two fields of `old`.
    """
    old.revision = document.revision
    old.registered_at_ms = document.registered_at_ms
    return old == document


def repeats(entry: StoredInstance, before: StoredInstance) -> bool:
    """Whether `entry` repeats the registration `before` unchanged, as a renewal does."""
    new, old = own_document(entry), own_document(before)
    if entry.definitions or before.definitions:
        new, old = without_checks(new), without_checks(old)
    return entry.definitions == before.definitions and same_content(new, old)


def revision_in(entry: StoredInstance) -> int:
    """Return the revision at which an instance was last changed."""
    return model_pb2.Instance.FromString(entry.encoded).revision
