"""Leases: sessions that a client keeps alive with renewal requests instead of a connection.

A lease is a session, identified by the hash of its secret, that owns instances in one shard. This
module registers under a lease, renews it and verifies its secret. Expiry, protection and failover
work as for any session. Callers pass the time.

Invariants: a lease exists while it owns instances or has registrations in flight; if a lease was
granted several TTLs, the longest applies; a renewal extends the lease even while the shard is
unavailable, but is reported as successful only while this node may act as the primary.

Anybody can compute the secret of a port's lease. Keeping such a lease alive therefore also needs
the right `register` on its service. Callers pass `reach`, the services for which the client has
that right; None means all.
"""

from __future__ import annotations

from typing import Protocol

from ssgovern.core.registry.sessions import ServerSession, SessionTable, shards_of
from ssgovern.core.registry.state import ShardState
from ssgovern.core.replication.proposals import Proposal, Waiter
from ssgovern.errors import (
    InvalidArgumentError,
    OutcomeUnknownError,
    PermissionDeniedError,
    SsGovernError,
)
from ssgovern.model import Outcome, Reach, SessionId, ShardId, shard_of
from ssgovern.server.service import validation
from ssgovern.server.service.placement import Placement
from ssgovern.wire.codec import error_to_wire
from ssgovern.wire.pb import log_pb2, model_pb2, native_pb2


class SessionRegistry(Protocol):
    """The operations of `RegistryService` that leases share with ordinary sessions."""

    sessions: SessionTable
    placement: Placement

    def register(
        self,
        session: ServerSession | None,
        request: native_pb2.RegisterRequest,
        waiter: Waiter,
        lease_ms: int = 0,
        sender: validation.Sender | None = None,
    ) -> list[Proposal]:
        """Propose every registration of the request, or none."""

    def end_session(
        self, session: ServerSession, reason: log_pb2.SessionEnd, waiter: Waiter
    ) -> int:
        """Propose a session's end in each shard where it may own instances."""

    def state_at(self, shard: ShardId) -> ShardState:
        """Return a shard's current state."""


class Leases:
    """Opens and renews one node's leases, and registers instances under them."""

    def __init__(self, registry: SessionRegistry) -> None:
        self._registry = registry
        self._table = registry.sessions
        self.renewals = 0

    def __repr__(self) -> str:
        return f"<Leases renewals={self.renewals}>"

    def __len__(self) -> int:
        """Return the number of leases."""
        return self._table.counts.leases

    # --- requests --------------------------------------------------------------------------

    def register(
        self,
        request: native_pb2.RegisterRequest,
        waiter: Waiter,
        end_waiter: Waiter,
        now_ms: float,
        sender: validation.Sender | None = None,
        reach: Reach | None = None,
    ) -> list[Proposal]:
        """Propose the request's registrations under its lease, either all of them or none.

        If the lease has ended but the log has not recorded that yet, the record that ends it is
        proposed first. `end_waiter` receives the outcome of that proposal.
        """
        validation.batch(len(request.registrations))
        if validation.is_ownerless(request.lease):
            validation.persistent(request.registrations)
            return self._registry.register(None, request, waiter, sender=sender)
        lease_id = self.owner(request.lease)
        ttl_ms = validation.lease_ttl_ms(request.lease.ttl_ms)
        shard = _only_shard(request)
        if reach is not None:
            self._check_right(lease_id, shard, reach)
        lease = self._open(lease_id, shard, ttl_ms, now_ms, end_waiter)
        try:
            proposals = self._registry.register(
                lease, request, _LeaseWaiter(self, lease, waiter), ttl_ms, sender
            )
        except SsGovernError:
            self._table.drop_idle(lease)
            raise
        lease.in_flight += len(proposals)
        return proposals

    def owner(self, lease: native_pb2.Lease) -> SessionId:
        """Check the secret of a lease, and return the lease's id. Raises SessionForeignError."""
        return validation.lease_id(lease.session_id, lease.session_secret)

    def renew(
        self, request: native_pb2.RenewRequest, now_ms: float, reach: Reach | None = None
    ) -> native_pb2.RenewResponse:
        """Renew each lease in the request for a full TTL, and report for each whether it exists."""
        validation.renewals(len(request.renewals))
        response = native_pb2.RenewResponse()
        for renewal in request.renewals:
            result = response.results.add()
            try:
                ttl_ms = self._renew(request, renewal, now_ms, reach)
            except SsGovernError as error:
                result.error.CopyFrom(error_to_wire(error))
            else:
                result.known, result.ttl_ms = ttl_ms > 0, ttl_ms
        self.renewals += len(request.renewals)
        return response

    def _renew(
        self,
        request: native_pb2.RenewRequest,
        renewal: native_pb2.Renewal,
        now_ms: float,
        reach: Reach | None,
    ) -> int:
        key = validation.service_key(renewal.service)
        lease_id = validation.lease_id(renewal.session_id, renewal.session_secret)
        shard = shard_of(*key)
        if reach is not None:
            self._check_right(lease_id, shard, reach)
        lease = self._table.find(lease_id)
        if lease is not None and (
            lease.ended or not lease.is_lease or not lease.shards >> shard & 1
        ):
            lease = None
        if lease is not None and renewal.is_release:
            self._table.release(lease, renewal.stream_serial, now_ms)
        elif lease is not None:
            # Renew before checking that the shard is available. A lease that is renewed on time
            # then survives a period in which its shard is unavailable.
            self._table.on_renewal(
                lease,
                now_ms,
                request.via_node,
                is_of_connection=request.is_of_connections,
                stream_serial=renewal.stream_serial,
            )
        self._registry.placement.check_read(shard, replica_too=False)
        if lease is None or self._maybe_forget(lease, self._registry.state_at(shard)):
            return 0
        return int(lease.ttl_ms)

    def _check_right(self, lease_id: SessionId, shard: ShardId, reach: Reach) -> None:
        """Raise if the lease keeps an instance that a port registered outside `reach`."""
        for entry in self._registry.state_at(shard).owned.get(lease_id, ()):
            key = entry.key
            if (
                not reach.matches(key)
                and model_pb2.Instance.FromString(entry.encoded).foreign.protocol
            ):
                raise PermissionDeniedError(
                    f"renewing this lease needs the right 'register' for {key.namespace}/"
                    f"{key.group}/{key.service}, because it keeps an instance of that service",
                    action="register",
                    namespace=key.namespace,
                    service=f"{key.group}/{key.service}",
                )

    def _open(
        self,
        lease_id: SessionId,
        shard: ShardId,
        ttl_ms: int,
        now_ms: float,
        end_waiter: Waiter,
    ) -> ServerSession:
        lease = self._table.find(lease_id)
        if lease is not None and lease.ended:
            # The lease has ended, and some of its instances may be gone already. Remove the rest,
            # then start a new lease.
            self._registry.end_session(lease, log_pb2.SESSION_END_EXPIRED, end_waiter)
            lease = None
        if lease is None:
            return self._table.open_lease(lease_id, now_ms, ttl_ms)
        if not lease.is_lease:
            raise InvalidArgumentError(
                "the lease has the secret of a client's session; it needs one of its own",
                field="lease",
            )
        if lease.shards & ~(1 << shard):
            [other, *_] = shards_of(lease.shards)
            raise InvalidArgumentError(
                f"the lease keeps instances of shard {other}, and these are of shard {shard}: "
                "each shard needs a lease of its own",
                field="lease",
            )
        self._table.renew(lease, now_ms)
        self._table.extend(lease, ttl_ms)
        return lease

    # --- outcomes --------------------------------------------------------------------------

    def settled(self, lease: ServerSession, proposal: Proposal, outcome: Outcome) -> None:
        """Handle the outcome of a registration under a lease."""
        if isinstance(outcome.error, OutcomeUnknownError):
            # The next primary may still commit the registration, so keep counting it as in flight.
            # This node then remembers the lease until the shard moves or the lease expires, and it
            # logs the end of the lease after the registration, not before.
            return
        lease.in_flight -= 1
        if outcome.error is not None:
            self._maybe_forget(lease, self._registry.state_at(proposal.shard))

    def forget_emptied(self, state: ShardState) -> None:
        """Drop the leases that lost their last instance in a shard."""
        for session_id in state.emptied:
            session = self._table.find(session_id)
            if session is not None and session.is_lease:
                self._maybe_forget(session, state)

    def _maybe_forget(self, lease: ServerSession, state: ShardState) -> bool:
        """Drop a lease if it has no instances and no registrations in flight.

        Return whether the lease was dropped.
        """
        if lease.in_flight or lease.id in state.owned or self._table.find(lease.id) is not lease:
            return False
        self._table.remove_shards(lease, 1 << state.shard)
        return self._table.drop_idle(lease)


class _LeaseWaiter:
    """Updates a lease with a registration's outcome, then calls the wrapped waiter."""

    __slots__ = ("_lease", "_leases", "_waiter")

    def __init__(self, leases: Leases, lease: ServerSession, waiter: Waiter) -> None:
        self._leases = leases
        self._lease = lease
        self._waiter = waiter

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        self._leases.settled(self._lease, proposal, outcome)
        self._waiter.on_outcome(proposal, outcome)


def _only_shard(request: native_pb2.RegisterRequest) -> ShardId:
    """Return the shard of a request's registrations, which must all be in the same shard."""
    # Slice the container into a list for speed. A loop over a protobuf container ends by raising an
    # IndexError internally, which is slow.
    shards = {
        shard_of(*validation.service_key(registration.service))
        for registration in request.registrations[:]
    }
    if len(shards) > 1:
        raise InvalidArgumentError(
            f"a lease keeps instances of one shard, but these span {len(shards)}",
            field="registrations",
        )
    return shards.pop()
