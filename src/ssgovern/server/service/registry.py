"""The registry's use cases: register, deregister, update, read, list.

Works on the shard, session and log cores, and knows nothing of sockets, framing or the shard map: a
`Placement` decides which shards this node may serve. Writes are proposed to their shard's log and
answered through a `Waiter` on commit; reads are answered immediately from committed state. Use this
module from one event loop only.

Invariants: the directory lists exactly the local services that have instances; if a session's end
is queued for a shard, it is proposed before any later write of that session to that shard.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Protocol

from ssgovern import limits
from ssgovern.core.registry.entries import NO_SESSION, Service
from ssgovern.core.registry.events import RecentEvents
from ssgovern.core.registry.sessions import Connection, ServerSession, SessionTable, shards_of
from ssgovern.core.registry.silence import ClientOrigin, origin_of
from ssgovern.core.registry.state import ShardState
from ssgovern.core.registry.topics import TopicChange
from ssgovern.core.replication.proposals import Proposal, Waiter
from ssgovern.errors import (
    InvalidArgumentError,
    OverloadedError,
    ShardMovedError,
    ShardUnavailableError,
    UnsupportedTypeError,
)
from ssgovern.model import (
    LogPosition,
    Outcome,
    Reach,
    ServiceKey,
    SessionId,
    ShardId,
    shard_of,
)
from ssgovern.model.restores import RESTORE_LEASE
from ssgovern.server.components import make_part
from ssgovern.server.service import sizes, validation
from ssgovern.server.service.companions import companions_of
from ssgovern.server.service.directories import Directories
from ssgovern.server.service.health import CheckRunner, TargetPolicy, admit_checks
from ssgovern.server.service.hosts import Hosts
from ssgovern.server.service.leases import Leases
from ssgovern.server.service.pending_session_ends import PendingSessionEnds
from ssgovern.server.service.placement import (
    ALL_SHARDS,
    Placement,
    check_holds,
    mask_from_wire,
    mask_of,
)
from ssgovern.server.service.removals import NotifyOwners
from ssgovern.server.service.validation import Sender
from ssgovern.wire.codec import key_to_wire
from ssgovern.wire.pb import log_pb2, model_pb2, native_pb2, raw_pb2
from ssgovern.wire.records import InstanceToRegister, PartRecord, Record

_PAGE_TOKEN_JOINT = " "
"""Separates group and service in a page token. Names never contain a space."""


class Proposer(Protocol):
    """Appends records to the logs of this node's shards."""

    def check_capacity(self, entries: int, size_bytes: int) -> None:
        """Raise OverloadedError or ShuttingDownError if the log cannot accept this much now."""

    def propose(self, shard: ShardId, record: Record, waiter: Waiter) -> Proposal:
        """Queue a record for the log; the waiter receives its outcome exactly once."""


RegistrationBatch = tuple["RegistryService", Proposer, list[ShardState], SessionId, int, int]
"""The values that the C code needs to propose a batch: consecutive registrations of one client.

They are the registry, its proposer, its shard states, the session's id, the wall time in
milliseconds, and the apply version.
"""


class Followers(Protocol):
    """A consumer of shard changes that must be notified when a shard's state is replaced."""

    def suspend(self, state: ShardState, unsent: list[TopicChange]) -> None:
        """Stop pushing a shard's changes until `resume`, because its state is being discarded.

        `unsent` holds the shard's last changes, which have not been queued for pushing.
        """

    def resume(self, state: ShardState) -> None:
        """Resume pushing a suspended shard, from `state`."""


class PrimaryObserver(Protocol):
    """A capability's service that has work to do in the shards that this node leads."""

    def on_became_primary(self, shard: ShardId) -> None:
        """Start working for a shard. All entries of earlier primaries have been applied."""

    def on_lost_primary(self, shard: ShardId) -> None:
        """Stop working for a shard, which this node may never have led."""


class _Ending:
    """Tracks a proposal to end a session, and passes its outcome on to a waiter.

    While the proposal is pending, this object is listed in the dict `all_`; it adds and removes
    itself. After the waiter has the outcome, `on_done` is told whether the proposal was applied.
    """

    __slots__ = ("_all", "_key", "_on_done", "_waiter")

    def __init__(
        self,
        all_: dict[tuple[SessionId, ShardId], _Ending],
        key: tuple[SessionId, ShardId],
        waiter: Waiter,
        on_done: Callable[[bool], None] | None,
    ) -> None:
        self._all, self._key, self._waiter, self._on_done = all_, key, waiter, on_done
        all_[key] = self

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        if self._all.get(self._key) is self:
            del self._all[self._key]
        self._waiter.on_outcome(proposal, outcome)
        if self._on_done is not None:
            self._on_done(outcome.error is None)


class RegistryService:
    """The registry of one node: all its shards, its sessions and its directory.

    The `states` list is not copied, so replacing a shard's state also changes the caller's list.
    """

    def __init__(
        self,
        states: list[ShardState],
        sessions: SessionTable,
        proposer: Proposer,
        wall_ms: Callable[[], int],
        placement: Placement,
    ) -> None:
        self._states = states
        self._proposer = proposer
        self.wall_ms = wall_ms
        self._pending_ends = PendingSessionEnds()
        self._hosts = Hosts()
        self._hosts.warn_of_stored(states)
        self._ending: dict[tuple[SessionId, ShardId], _Ending] = {}
        """The session ends that are proposed but not yet applied. Their instances still exist."""
        self._ending_instances: dict[ShardId, int] = {}
        """For each shard, how many instances are about to be removed or changed as sessions end.

        This covers the ends that are proposed but not yet applied, and only those of sessions with
        more than `limits.SMALL_END_INSTANCES_MAX` instances in the shard. See also
        `limits.ENDING_INSTANCES_MAX`.
        """
        self.placement = placement
        self.followers: Followers | None = None
        self.check_runner: CheckRunner | None = None
        self.primary_observers: list[PrimaryObserver] = []
        self.check_policy = TargetPolicy()
        self.instance_bytes_max = limits.INSTANCE_BYTES_DEFAULT
        self.primary_since_ms: dict[ShardId, float] = {}
        """When this node last became the primary of each shard."""
        self.sessions = sessions
        sessions.describe = self._origin_of
        self.leases = Leases(self)
        self.events = RecentEvents()
        for state in states:
            state.events = self.events
        self.directories = Directories(states)
        self.directory = self.directories.like("")
        """The directory of services."""
        # These count the requests proposed since startup, whatever their outcome.
        self.registrations = self.deregistrations = self.updates = 0
        self.expirations = 0

    # --- writes ----------------------------------------------------------------------------

    def register(
        self,
        session: ServerSession | None,
        request: native_pb2.RegisterRequest,
        waiter: Waiter,
        lease_ms: int = 0,
        sender: Sender | None = None,
    ) -> list[Proposal]:
        """Propose every registration of the request or none; return the proposals.

        If some shards are not writable on this node, the error names the first of them. Without a
        session the instances have no owner. To register under a lease, call `Leases.register`,
        which passes `lease_ms`. Without a `sender`, health checks may probe only the configured
        networks.
        """
        sent = request.registrations
        if len(sent) != 1:
            return self._register_batch(session, sent[:], waiter, lease_ms, sender)
        # Nearly every request holds one registration, which needs none of the batch's lists.
        registration = sent[0]
        instance = registration.instance
        record = self._record_of(session, registration, instance, self.wall_ms(), lease_ms, sender)
        shard = self._admit(record, instance.host)
        self._proposer.check_capacity(1, len(record.instance))
        return [self._propose_registration(session, shard, record, waiter)]

    def _register_batch(
        self,
        session: ServerSession | None,
        registrations: list[native_pb2.Registration],
        waiter: Waiter,
        lease_ms: int,
        sender: Sender | None,
    ) -> list[Proposal]:
        validation.batch(len(registrations))
        time_ms = self.wall_ms()
        records = [
            self._record_of(session, registration, registration.instance, time_ms, lease_ms, sender)
            for registration in registrations
        ]
        validation.distinct(records)
        placed = [
            (self._admit(record, registration.instance.host), record)
            for record, registration in zip(records, registrations, strict=True)
        ]
        self._proposer.check_capacity(len(records), sum(len(record.instance) for record in records))
        return [self._propose_registration(session, *placement, waiter) for placement in placed]

    def _record_of(
        self,
        session: ServerSession | None,
        registration: native_pb2.Registration,
        instance: model_pb2.Instance,
        time_ms: int,
        lease_ms: int,
        sender: Sender | None,
    ) -> InstanceToRegister:
        """Validate a registration. The caller passes its instance, which is slow to look up."""
        key = validation.service_key(registration.service)
        condition = None
        if registration.HasField("condition"):
            by_client = session is not None and not lease_ms
            condition = validation.condition(registration, by_client=by_client)
            service = self.state_of(key).services.get(key)
            if condition.none and service and service.is_owner(RESTORE_LEASE, instance.id):
                # The instance only holds the place of its returning owner.
                condition = None
        return validation.registered(
            key,
            instance,
            NO_SESSION if session is None else session.id,
            time_ms,
            lease_ms,
            condition,
            self.placement.apply_version,
            self._admit_checks,
            sender,
        )

    def _admit(self, record: InstanceToRegister, host: str) -> ShardId:
        """Return the shard of a registration; raise unless the shard accepts it here and now."""
        shard = shard_of(*record.key)
        self.placement.check_write(shard)
        state = self._states[shard]
        self._hosts.check(host, record, state)
        sizes.check_instance_size(len(record.instance), self.instance_bytes_max)
        sizes.check_registered(state, record)
        return shard

    def _propose_registration(
        self,
        session: ServerSession | None,
        shard: ShardId,
        record: InstanceToRegister,
        waiter: Waiter,
    ) -> Proposal:
        if session is not None:
            if self._pending_ends.by_shard:
                self._end_first(session.id, shard)
            if not session.shards >> shard & 1:
                self.sessions.add_shards(session, 1 << shard)
        self.registrations += 1
        return self._proposer.propose(shard, record, waiter)

    def begin_batch(self, session: ServerSession) -> RegistrationBatch:
        """Return the values that the C code needs to handle consecutive registrations.

        The C code handles such a batch itself, without calling `register` for each request.
        """
        return (
            self,
            self._proposer,
            self._states,
            session.id,
            self.wall_ms(),
            self.placement.apply_version,
        )

    def admit_to_batch(self, session: ServerSession, shard: ShardId) -> None:
        """Prepare a shard for a session's registration, which the caller must propose next.

        Raises unless the shard is writable on this node.
        """
        self.placement.check_write(shard)
        if self._pending_ends.by_shard:
            self._end_first(session.id, shard)
        if not session.shards >> shard & 1:
            self.sessions.add_shards(session, 1 << shard)

    def _admit_checks(
        self, key: ServiceKey, instance: model_pb2.Instance, sender: Sender | None
    ) -> None:
        # Check the placement first, because `placement.apply_version` is not known yet on a node
        # that is still joining the cluster.
        self.placement.check_write(shard_of(*key))
        origin = "" if sender is None else None if sender.is_node else sender.address
        admit_checks(instance, origin, self.check_policy)

    def change_check(self, shard: ShardId, change: log_pb2.CheckChanged, waiter: Waiter) -> None:
        """Propose a new result of a check."""
        self.placement.check_write(shard)
        self._proposer.check_capacity(1, change.ByteSize())
        record = log_pb2.Record(
            time_ms=self.wall_ms(), apply_version=self.placement.apply_version, check_changed=change
        )
        self._proposer.propose(shard, record, waiter)

    def deregister(
        self,
        session: ServerSession | None,
        request: native_pb2.DeregisterRequest,
        waiter: Waiter,
        author: str = "",
    ) -> None:
        """Propose removing an instance. `session` is None if the node itself removes it."""
        key = validation.service_key(request.service)
        validation.named_instance(request.instance_id)
        shard = shard_of(*key)
        self.placement.check_write(shard)
        self._proposer.check_capacity(1, request.ByteSize())
        record = log_pb2.Record(
            time_ms=self.wall_ms(),
            apply_version=self.placement.apply_version,
            deregistered=log_pb2.InstanceDeregistered(
                service=key_to_wire(key),
                instance_id=request.instance_id,
                session_id=self._owner(session, request),
                any_owner=request.any_owner,
                if_revision=request.if_revision,
                author=author,
                is_lost=request.is_lost,
            ),
        )
        if request.any_owner:
            waiter = NotifyOwners(self.sessions, request, waiter)
        self._proposer.propose(shard, record, waiter)
        self.deregistrations += 1

    def update(
        self,
        session: ServerSession,
        request: native_pb2.UpdateRequest,
        waiter: Waiter,
        author: str = "",
    ) -> None:
        """Propose to change fields of an instance."""
        key = validation.service_key(request.service)
        validation.named_instance(request.instance_id)
        validation.change(request.change)
        shard = shard_of(*key)
        self.placement.check_write(shard)
        sizes.check_instance_size(request.change.ByteSize(), self.instance_bytes_max)
        sizes.check_changed(self._states[shard], key, request.instance_id, request.change)
        self._proposer.check_capacity(1, request.ByteSize())
        record = log_pb2.Record(
            time_ms=self.wall_ms(),
            apply_version=self.placement.apply_version,
            updated=log_pb2.InstanceUpdated(
                service=key_to_wire(key),
                instance_id=request.instance_id,
                session_id=self._owner(session, request),
                any_owner=request.any_owner,
                if_revision=request.if_revision,
                change=request.change,
                author=author,
            ),
        )
        self._proposer.propose(shard, record, waiter)
        self.updates += 1

    def propose(
        self,
        shard: ShardId,
        size_bytes: int,
        entry: log_pb2.CapabilityEntry,
        waiter: Waiter,
    ) -> None:
        """Propose a log entry for a capability other than the registry.

        The shard must be writable on this node.
        """
        self.propose_encoded(shard, size_bytes, entry.name, entry.body, waiter)

    def propose_encoded(
        self, shard: ShardId, size_bytes: int, capability: str, body: bytes, waiter: Waiter
    ) -> None:
        """Like `propose`, but faster, for an entry that is already encoded."""
        placement = self.placement
        if capability not in placement.capabilities:
            raise UnsupportedTypeError(
                f"not every node of the cluster has {capability!r} yet: upgrade all, or install"
                " it where it is missing"
            )
        self._proposer.check_capacity(1, size_bytes)
        record = PartRecord(capability, body, self.wall_ms(), placement.apply_version)
        self._proposer.propose(shard, record, waiter)

    def _owner(
        self,
        session: ServerSession | None,
        request: native_pb2.DeregisterRequest | native_pb2.UpdateRequest,
    ) -> SessionId:
        """Return the owner that a request acts as: its lease if it has one, else its session."""
        if request.HasField("lease"):
            return self.leases.owner(request.lease)
        return NO_SESSION if session is None else session.id

    # --- sessions --------------------------------------------------------------------------

    def hello(
        self,
        session_id: SessionId,
        connection: Connection,
        now_ms: float,
        end_waiter: Waiter,
    ) -> tuple[ServerSession, Connection | None, bool]:
        """Open or resume a session on a connection.

        Returns the session, its previous connection (for the caller to close), and whether it was
        resumed with all its registrations intact.
        """
        session = self.sessions.find(session_id)
        if session is not None and session.ended:
            # The session has ended, and some of its instances may be gone already. Remove the rest,
            # then start a new session.
            self.end_session(session, log_pb2.SESSION_END_EXPIRED, end_waiter)
            session = None
        if session is not None and session.is_lease:
            raise InvalidArgumentError(
                "this session id belongs to a lease, which cannot have a connection",
                field="session_id",
            )
        resumed = session is not None and not session.incomplete
        if session is None:
            session = self.sessions.open(session_id, now_ms)
        session.incomplete = False
        before = self.sessions.attach(session, connection, now_ms)
        return session, before, resumed

    def end_session(
        self, session: ServerSession, reason: log_pb2.SessionEnd, waiter: Waiter
    ) -> int:
        """Propose a session's end in each shard where it may own instances.

        Returns the number of proposals. The session is removed from the session table immediately.
        Otherwise it could register an instance after the end record, and that instance would never
        expire. If the client sends another hello, it gets a new session.

        Shards that have moved are left to their new primary. In two cases the end is not proposed
        now, but queued for `retry_ends`. One is that the shard rejects writes at present. The other
        is that the session has many instances in the shard, and the node is already busy removing
        too many instances of other large sessions.
        """
        self.sessions.end(session)
        count = 0
        for shard in shards_of(session.shards):
            if self._may_end(session.id, shard, reason):
                self._propose_end(session.id, shard, reason, waiter)
                count += 1
        if reason == log_pb2.SESSION_END_EXPIRED:
            self.expirations += 1
        return count

    def retry_ends(self) -> int:
        """Propose queued session ends in shards that accept writes again; return how many.

        Call on every tick. The budget of about `limits.ENDS_RETRIED_MAX` per call is split among
        the shards, so that none is starved.
        """
        shards = self._pending_ends.shards()
        if shards:
            self._forget_stuck_ends()
        count = 0
        for shard in shards:
            try:
                self.placement.check_write(shard)
            except ShardMovedError:
                self._pending_ends.drop(shard)
                continue
            except ShardUnavailableError, OverloadedError:
                continue
            share = max(1, limits.ENDS_RETRIED_MAX // len(shards))
            for session_id, reason in self._pending_ends.take(shard, share):
                if self._has_room_to_end(session_id, shard, reason):
                    self._propose_end(session_id, shard, reason, self._pending_ends)
                    count += 1
        return count

    @property
    def ends_due(self) -> int:
        """Number of session ends that wait for their shard to accept writes."""
        return len(self._pending_ends)

    def retry_end(self, session_id: SessionId, shard: ShardId, now_ms: float) -> None:
        """Arrange another attempt to end a session, after the log rejected its end record.

        Normally the session is put back in the session table, to expire again later. If the client
        has reconnected meanwhile, a new end record is queued instead, to remove the client's old
        instances.

        That new record does no harm to instances registered after the reconnect, because this shard
        has none: the log also rejected every write that was proposed after the first end record.
        """
        session = self.sessions.find(session_id)
        if session is not None and not session.ended:
            self._pending_ends.add(session_id, shard, log_pb2.SESSION_END_EXPIRED)
            return
        if session is None:
            session = self.sessions.open(session_id, now_ms)
            session.ended = True
        self.sessions.add_shards(session, 1 << shard)

    def claim(
        self, session: ServerSession, request: native_pb2.ClaimRequest
    ) -> native_pb2.ClaimResponse:
        """Take over a session whose instances were registered at an earlier primary.

        The request lists the instances that the client believes it has. The response names those
        that are absent, owned by another session or about to be removed. The client then registers
        them again.
        """
        validation.claimed(request)
        claims = [(validation.service_key(claim.service), claim) for claim in request.claimed]
        for key, claim in claims:
            shard = shard_of(*key)
            self.placement.check_write(shard)
            # The read check ensures that entries committed by earlier primaries have been applied.
            self.placement.check_read(shard, replica_too=False)
            for instance_id in claim.instance_ids:
                validation.named_instance(instance_id)
        # A queued session end will remove all of the session's instances in its shard. Propose it
        # now, so that those instances are reported as missing below.
        shards = dict.fromkeys(shard_of(*key) for key, _ in claims)
        for shard in shards:
            self._end_first(session.id, shard)
        self.sessions.add_shards(session, mask_of(shards))
        response = native_pb2.ClaimResponse()
        for key, claim in claims:
            shard = shard_of(*key)
            is_ending = (session.id, shard) in self._ending
            service = None if is_ending else self._states[shard].services.get(key)
            missing = [
                instance_id
                for instance_id in claim.instance_ids
                if service is None or not service.is_owner(session.id, instance_id)
            ]
            if missing:
                response.missing.add(service=claim.service, instance_ids=missing)
        return response

    def _origin_of(self, session: ServerSession) -> ClientOrigin | None:
        """Return where a session's client runs, going by its first instance."""
        for shard in shards_of(session.shards):
            for entry in self._states[shard].owned.get(session.id, ()):
                instance = model_pb2.Instance.FromString(entry.encoded)
                if session.is_lease:
                    way = "connection" if session.is_of_connection else "lease"
                    return origin_of(entry.key, instance, way, session.via_node)
                origin = origin_of(entry.key, instance, "session", self.sessions.hold.silence.node)
                return origin._replace(program=session.id.hex())
        return None

    def _may_end(self, session_id: SessionId, shard: ShardId, reason: log_pb2.SessionEnd) -> bool:
        """Whether a session's end can be proposed in a shard now.

        If it cannot, the end is queued for later, unless the shard has moved to another node.
        """
        try:
            self.placement.check_write(shard)
        except ShardMovedError:
            return False
        except ShardUnavailableError, OverloadedError:
            self._pending_ends.add(session_id, shard, reason)
            return False
        return self._has_room_to_end(session_id, shard, reason)

    def _has_room_to_end(
        self, session_id: SessionId, shard: ShardId, reason: log_pb2.SessionEnd
    ) -> bool:
        """Whether a session's end may be proposed now; if not, queue the end.

        The end of a large session must wait while too many instances are already being removed.
        """
        is_large = self._weigh(session_id, shard) > 0
        if is_large and sum(self._ending_instances.values()) >= limits.ENDING_INSTANCES_MAX:
            self._pending_ends.add(session_id, shard, reason)
            return False
        return True

    def _weigh(self, session_id: SessionId, shard: ShardId) -> int:
        """Return how many instances a session owns in a shard, but count a small number as 0."""
        count = len(self._states[shard].owned.get(session_id, ()))
        return count if count > limits.SMALL_END_INSTANCES_MAX else 0

    def _forget_stuck_ends(self) -> None:
        """Stop counting the pending session ends of shards that are unavailable or have moved.

        Large sessions may end only while the total in `_ending_instances` is low. An end in such a
        shard may wait hours for replicas, and would hold up the large sessions of all other shards.
        """
        for shard in list(self._ending_instances):
            try:
                self.placement.check_write(shard)
            except ShardMovedError, ShardUnavailableError:
                del self._ending_instances[shard]
            except OverloadedError:
                continue

    def _on_large_end(self, shard: ShardId, instances: int, applied: bool) -> None:
        # The shard's count may be below `instances`, if `_forget_stuck_ends` has cleared it.
        left = self._ending_instances.pop(shard, 0) - instances
        if left > 0:
            self._ending_instances[shard] = left
        if applied and not self._ending_instances:
            self.retry_ends()

    def _propose_end(
        self, session_id: SessionId, shard: ShardId, reason: log_pb2.SessionEnd, waiter: Waiter
    ) -> None:
        record = log_pb2.Record(time_ms=self.wall_ms(), apply_version=self.placement.apply_version)
        record.session_ended.session_id = session_id
        record.session_ended.reason = reason
        on_done = None
        if instances := self._weigh(session_id, shard):
            self._ending_instances[shard] = self._ending_instances.get(shard, 0) + instances
            on_done = partial(self._on_large_end, shard, instances)
        ending = _Ending(self._ending, (session_id, shard), waiter, on_done)
        self._proposer.propose(shard, record, ending)

    def _end_first(self, session_id: SessionId, shard: ShardId) -> None:
        """If the end of this session is still queued for the shard, propose it now.

        The end must reach the log before the session's next write. The shard must be writable.
        """
        reason = self._pending_ends.take_one(session_id, shard)
        if reason is not None:
            self._propose_end(session_id, shard, reason, self._pending_ends)

    # --- gaining and losing shards ---------------------------------------------------------

    def become_primary(self, shards: Iterable[ShardId], now_ms: float) -> int:
        """Take over session expiry in shards of which this node became primary.

        Every session that owns instances in them gets a full TTL, connected or not. Returns the
        number of (session, shard) pairs.
        """
        table = self.sessions
        count = 0
        for shard in shards:
            state = self._states[shard]
            self.primary_since_ms[shard] = now_ms
            if self.check_runner is not None:
                self.check_runner.on_became_primary(shard)
            for observer in self.primary_observers:
                observer.on_became_primary(shard)
            for session_id in state.owned:
                lease_ms = state.lease_ms(session_id)
                session = table.find(session_id)
                if session is not None and (session.ended or (lease_ms and not session.is_lease)):
                    # The session ended before this node became primary of `shard`, or a client has
                    # connected with the secret of a lease, which it must not keep alive. Queue its
                    # end in the shards that this node led before, and open a new one for `shard`.
                    for other in shards_of(session.shards):
                        self._pending_ends.add(session_id, other, log_pb2.SESSION_END_EXPIRED)
                    table.end(session)
                    session = None
                if session is None and lease_ms:
                    session = table.open_lease(session_id, now_ms, lease_ms)
                elif session is None:
                    session = table.open(session_id, now_ms)
                else:
                    # Renew even a connected session: its client may have sent heartbeats only to
                    # the old primary.
                    table.renew(session, now_ms)
                    if session.is_lease:
                        table.extend(session, lease_ms)
                table.add_shards(session, 1 << shard)
                count += 1
        return count

    def lose_primary(self, shards: Iterable[ShardId]) -> None:
        """Stop expiring sessions in shards of which this node is no longer primary."""
        leaving = list(shards)
        for shard in leaving:
            self._pending_ends.drop(shard)
            if self.check_runner is not None:
                self.check_runner.on_lost_primary(shard)
            for observer in self.primary_observers:
                observer.on_lost_primary(shard)
        self.sessions.remove_shards_from_all(mask_of(leaving))

    def drop_shard(self, shard: ShardId) -> None:
        """Forget the state of a shard that left this node.

        Its subscriptions are kept but receive no pushes. In particular, subscribers are not told
        that their services are empty.
        """
        self.lose_primary((shard,))
        self._replace(ShardState(shard, make_part))

    def adopt_shard(self, shard: ShardId, state: ShardState) -> None:
        """Replace a shard's state after a snapshot was installed.

        If the node holds the shard, subscribers receive the difference immediately. Otherwise they
        receive it when `resume_shard` is called. Also call this when a dropped shard comes back,
        even with an empty state.
        """
        assert state.shard == shard, f"{state!r} offered as shard {shard}"
        self._replace(state)
        if self.placement.holds(shard):
            self.resume_shard(shard)

    def resume_shard(self, shard: ShardId) -> None:
        """Resume pushes for a shard. Harmless if it was never suspended."""
        if self.followers is not None:
            self.followers.resume(self._states[shard])

    def _replace(self, state: ShardState) -> None:
        shard = state.shard
        before = self._states[shard]
        unsent = self.take_changes((shard,))
        if self.followers is not None:
            self.followers.suspend(before, unsent)
        # Discard the new state's pending changes: the directory is updated from its full content.
        state.take_changes()
        state.events = self.events
        self.directories.replace(before, state)
        self._states[shard] = state

    # --- reads -----------------------------------------------------------------------------

    def get(self, request: native_pb2.GetRequest) -> bytes:
        """Return an encoded GetResponse."""
        key = validation.topic(request.service)
        shard = shard_of(*key)
        self.placement.check_read(shard, replica_too=request.replica_too)
        state = self._states[shard]
        service = state.topic(key)
        entries = () if service is None else service.documents.values()
        return raw_pb2.RawGetResponse(
            epoch=state.position.epoch,
            revision=state.position.revision,
            instances=[entry.encoded for entry in entries],
            service_revision=0 if service is None else service.revision,
            companions=companions_of(state, key),
        ).SerializeToString()

    def list_services(
        self, request: native_pb2.ListServicesRequest, reach: Reach | None
    ) -> native_pb2.ListServicesResponse:
        """Return a page of the services that have instances, limited to `reach` if it is given.

        Covers the requested shards (all by default), each of which this node must hold.
        """
        validation.listing(request)
        shards = mask_from_wire(request.shards) or ALL_SHARDS
        check_holds(self.placement, shards)
        size = min(request.page_size or limits.LIST_PAGE_MAX, limits.LIST_PAGE_MAX)
        namespace, group, prefix = request.namespace, request.group, request.prefix
        start = ServiceKey(namespace, group, prefix)
        if request.page_token:
            last_group, _, last_service = request.page_token.partition(_PAGE_TOKEN_JOINT)
            # Names never contain "\0", so appending it gives the smallest key after the cursor.
            start = max(start, ServiceKey(namespace, last_group, last_service + "\0"))
        response = native_pb2.ListServicesResponse()
        for looked_at, key in enumerate(self.directories.like(group).part(reach).after(start)):
            matches = key.service.startswith(prefix)
            if key.namespace != namespace or (group and (key.group != group or not matches)):
                break
            if matches and (shards == ALL_SHARDS or shards >> shard_of(*key) & 1):
                self._summarize(key, response.services.add())
            if len(response.services) == size or looked_at == limits.LIST_SCAN_MAX:
                response.next_page_token = f"{key.group}{_PAGE_TOKEN_JOINT}{key.service}"
                break
        return response

    def _summarize(self, key: ServiceKey, summary: native_pb2.ServiceSummary) -> None:
        service = self.state_of(key).topic(key)
        assert service is not None, f"{key} is in the directory"
        wire_key = summary.service
        wire_key.namespace, wire_key.group, wire_key.service = key
        summary.instances = len(service.documents)
        summary.available = service.available if isinstance(service, Service) else 0
        summary.revision = service.revision

    def state_of(self, key: ServiceKey) -> ShardState:
        """Return the state of the shard that holds a service."""
        return self._states[shard_of(*key)]

    def has_unclaimed(self) -> bool:
        """Whether this node's shards have instances that await their owners after a restore."""
        return any(RESTORE_LEASE in state.owned for state in self._states)

    # --- committed entries -----------------------------------------------------------------

    def state_at(self, shard: ShardId) -> ShardState:
        """Return a shard's current state. The object may be replaced later."""
        return self._states[shard]

    def take_changes(self, shards: Iterable[ShardId]) -> list[TopicChange]:
        """Return and clear the pending changes of these shards, and update the directories."""
        changes: list[TopicChange] = []
        for shard in shards:
            state = self._states[shard]
            if state.emptied:
                self.leases.forget_emptied(state)
            if state.rechecked and self.check_runner is not None:
                self.check_runner.follow(state)
            changes += state.take_changes()
        self.directories.follow(changes)
        return changes

    def totals(self) -> tuple[int, int]:
        """Return how many services have instances and how many instances there are."""
        return len(self.directory), sum(state.instances for state in self._states)

    def position(self, shard: ShardId) -> LogPosition:
        """Return a shard's last applied position."""
        return self._states[shard].position
