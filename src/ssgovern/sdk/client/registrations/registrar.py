"""Registers instances and keeps them alive on behalf of clients that have no session. Not public.

The HTTP API and the simulator's lease client both use this module, which knows nothing of HTTP. A
client proves that it owns an instance by presenting the secret of a lease. The instances do not
belong to the session that carries the requests: they are not registered again when that session is
lost, and not removed when it closes.

Every request goes to the shard's primary, which validates it. A conditional request is not retried
after a lost response: its condition would be checked against the result of the first attempt.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol, TypeVar

from google.protobuf.message import Message

from ssgovern import limits
from ssgovern.errors import (
    InvalidArgumentError,
    RemoteProtocolError,
    ShardMovedError,
    SsGovernError,
)
from ssgovern.model import (
    Instance,
    LogPosition,
    NodeId,
    Reach,
    ServiceKey,
    SessionId,
    ShardId,
    session_id_of,
    shard_of,
)
from ssgovern.model.session import SESSION_SECRET_BYTES
from ssgovern.sdk.client.admin.subscribers import Delivery
from ssgovern.sdk.client.registrations.draining import DrainSteps, drain_instance
from ssgovern.wire.capability import report_request
from ssgovern.wire.codec import error_from_message, instance_from_wire, key_to_wire, reach_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import model_pb2, native_pb2, raw_pb2

M = TypeVar("M", bound=Message)

OnChanged = Callable[[model_pb2.Instance, model_pb2.Instance | None], None]
"""Receives an instance before and after an update; after a removal, the second is None."""
RenewLocally = Callable[[ServiceKey, native_pb2.RenewRequest], native_pb2.RenewResponse | None]
"""Renews leases in this process if it is the primary of the key's shard; otherwise returns None."""

AdmitChecks = Callable[[model_pb2.Instance, str], Awaitable[None]]
"""Validates an instance's health checks, and notes in them the address of the requesting client."""


class PrimaryCaller(Protocol):
    """Sends requests to shard primaries; implemented by `api.cluster_client.ClusterClient`."""

    async def call(
        self,
        type_: int,
        request: Message,
        answer: type[M],
        *,
        repeatable: bool,
        key: ServiceKey,
        timeout_ms: int,
    ) -> M:
        """Return the response of the primary of the key's shard, following failovers."""

    def known_primary(self, shard: ShardId) -> NodeId:
        """Return a shard's primary as it was last known, or 0."""


@dataclass(frozen=True, slots=True)
class LeaseGrant:
    """A lease on instances of one shard. Knowing the secret proves ownership.

    `ttl_ms`, the lifetime without a renewal, is used only when registering.
    """

    secret: bytes = field(repr=False)
    ttl_ms: int = limits.LEASE_TTL_MS_DEFAULT

    def __post_init__(self) -> None:
        if len(self.secret) != SESSION_SECRET_BYTES:
            raise InvalidArgumentError(
                f"the secret of a lease has {SESSION_SECRET_BYTES} bytes", field="lease"
            )

    @property
    def id(self) -> SessionId:
        """The lease's session id. Not a secret."""
        return session_id_of(self.secret)

    def to_wire(self, into: native_pb2.Lease | None = None) -> native_pb2.Lease:
        """Return the lease in its wire form. Filling a request's field, `into`, saves a copy."""
        wire = native_pb2.Lease() if into is None else into
        wire.session_id, wire.session_secret, wire.ttl_ms = self.id, self.secret, self.ttl_ms
        return wire


@dataclass(frozen=True, slots=True)
class StreamGrant(LeaseGrant):
    """A lease that a node renews or releases for a program's stream. See `Renewal` in the proto."""

    serial: int = 0
    is_release: bool = False


class InstanceRef(NamedTuple):
    """The instance that a request changes, who asks for it, and under which conditions."""

    key: ServiceKey
    id: str
    lease: LeaseGrant | None = None
    """The owner's lease, or None if an operator makes the request."""
    revision: int = 0
    """The revision that the instance must have, or 0 to accept any revision."""
    must_exist: bool = False
    """Whether the request fails if the instance is missing. Such a request is not retried."""


class LeaseRegistrar:
    """Writes instances for lease owners and operators. Stateless; `timeout_ms` is per request.

    A node that acts for a client passes `reach`, the services in which that client may register,
    and its own id as `via_node`.
    """

    def __init__(
        self,
        primaries: PrimaryCaller,
        *,
        timeout_ms: int = limits.HTTP_FORWARD_MS,
        on_changed: OnChanged | None = None,
        renew_locally: RenewLocally | None = None,
        admit_checks: AdmitChecks | None = None,
        reach: Reach | None = None,
        via_node: int = 0,
    ) -> None:
        self._via_node = via_node
        self._reach = reach_to_wire(reach)
        self._primaries = primaries
        self._timeout_ms = timeout_ms
        self._on_changed = on_changed
        self._renew_locally = renew_locally
        self._admit_checks = admit_checks

    def __repr__(self) -> str:
        return f"<LeaseRegistrar over {self._primaries!r}>"

    async def register(
        self,
        key: ServiceKey,
        instance: model_pb2.Instance,
        lease: LeaseGrant | None,
        condition: native_pb2.Condition | None = None,
        *,
        origin: str = "",
    ) -> native_pb2.RegisterResult:
        """Register an instance, replacing any instance that has the same id.

        The result's `before` holds the replaced instance. `lease` may be None only for a persistent
        instance. Raises RevisionConflictError if the condition does not hold. `origin` is the
        client's address, which the instance's checks may probe.
        """
        if self._admit_checks is not None and instance.checks:
            await self._admit_checks(instance, origin)
        # Fill the request in place, for speed. If a message is passed to a constructor, protobuf
        # copies it by encoding and parsing it.
        request = native_pb2.RegisterRequest(return_previous=True, reach=self._reach)
        request.lease.SetInParent()
        if lease is not None:
            lease.to_wire(request.lease)
        registration = request.registrations.add()
        if condition is not None:
            registration.condition.CopyFrom(condition)
        service = registration.service
        service.namespace, service.group, service.service = key
        registration.instance.CopyFrom(instance)
        response = await self._call(
            key,
            MessageType.REGISTER,
            request,
            native_pb2.RegisterResponse,
            repeatable=condition is None,
        )
        _check_count(len(response.results), 1)
        result = response.results[0]
        if result.HasField("error"):
            raise error_from_message(result.error)
        return result

    async def renew(self, key: ServiceKey, lease: LeaseGrant) -> int:
        """Renew a lease and return its time to live, in milliseconds.

        Return 0 if the lease has expired or has no instances left. The owner must then register
        again.
        """
        [outcome] = await self.renew_all([(key, lease)])
        if isinstance(outcome, SsGovernError):
            raise outcome
        return outcome

    async def renew_all(
        self, leases: Sequence[tuple[ServiceKey, LeaseGrant]], *, of_connections: bool = False
    ) -> list[int | SsGovernError]:
        """Renew leases in batches; return for each the result of `renew`, or its error."""
        outcomes = await self._renew_once(leases, of_connections)
        # In a failover a batch follows its first shard, and the others may go to other nodes.
        if moved := [
            at for at, result in enumerate(outcomes) if isinstance(result, ShardMovedError)
        ]:
            again = await self._renew_once([leases[at] for at in moved], of_connections)
            for at, outcome in zip(moved, again, strict=True):
                outcomes[at] = outcome
        return outcomes

    async def _renew_once(
        self, leases: Sequence[tuple[ServiceKey, LeaseGrant]], of_connections: bool
    ) -> list[int | SsGovernError]:
        outcomes: list[int | SsGovernError] = [0] * len(leases)

        def record(batch: _Renewals, response: native_pb2.RenewResponse) -> None:
            _check_count(len(response.results), len(batch.indices))
            for index, result in zip(batch.indices, response.results, strict=True):
                if result.HasField("error"):
                    outcomes[index] = error_from_message(result.error)
                elif result.known:
                    outcomes[index] = result.ttl_ms

        async def send(batch: _Renewals) -> None:
            kind, answer = MessageType.RENEW, native_pb2.RenewResponse
            try:
                record(batch, await self._call(batch.key, kind, batch.request, answer))
            except SsGovernError as error:
                for index in batch.indices:
                    outcomes[index] = error

        remote: list[_Renewals] = []
        # Do the local renewals before entering the task group. Inside the group, their errors would
        # be wrapped in an exception group.
        for batch in _batched(leases, self._primaries):
            batch.request.reach.extend(self._reach)
            batch.request.via_node, batch.request.is_of_connections = self._via_node, of_connections
            local = self._renew_locally(batch.key, batch.request) if self._renew_locally else None
            if local is None:
                remote.append(batch)
            else:
                record(batch, local)
        async with asyncio.TaskGroup() as tasks:
            for batch in remote:
                tasks.create_task(send(batch))
        return outcomes

    async def report_check(
        self, key: ServiceKey, instance_id: str, check_id: str, state: int, output: str = ""
    ) -> model_pb2.Instance:
        """Set the result of a TTL check and restart its timer; return the instance.

        Raises NotFoundError for an unknown instance or check, and InvalidArgumentError for a check
        of another kind. Reports that change only the check's output are rate-limited, so some of
        them are not stored.
        """
        request = report_request(key, instance_id, check_id, state, output, self._via_node)
        return await self._call(key, MessageType.CAPABILITY, request, model_pb2.Instance)

    async def update(
        self, target: InstanceRef, change: native_pb2.InstanceChange
    ) -> native_pb2.UpdateResponse:
        """Change an instance. Raises NotFoundError, NotOwnerError or RevisionConflictError."""
        request = native_pb2.UpdateRequest(
            service=key_to_wire(target.key),
            instance_id=target.id,
            any_owner=target.lease is None,
            if_revision=target.revision,
            change=change,
            return_previous=True,
        )
        if target.lease is not None:
            target.lease.to_wire(request.lease)
        response = await self._call(
            target.key,
            MessageType.UPDATE,
            request,
            native_pb2.UpdateResponse,
            repeatable=not (target.must_exist or target.revision),
        )
        if self._on_changed is not None:
            self._on_changed(response.before, response.instance)
        return response

    async def deregister(
        self, target: InstanceRef, *, is_lost: bool = False
    ) -> native_pb2.DeregisterResponse:
        """Remove an instance, if it exists. Raises NotOwnerError or RevisionConflictError."""
        request = native_pb2.DeregisterRequest(
            instance_id=target.id,
            any_owner=target.lease is None,
            if_revision=target.revision,
            return_previous=True,
            is_lost=is_lost,
        )
        if target.lease is not None:
            target.lease.to_wire(request.lease)
        service = request.service
        service.namespace, service.group, service.service = target.key
        # A deregistration is safe to retry even with `if_revision`, because revisions are never
        # reused.
        response = await self._call(
            target.key,
            MessageType.DEREGISTER,
            request,
            native_pb2.DeregisterResponse,
            repeatable=not target.must_exist,
        )
        if response.removed and self._on_changed is not None:
            self._on_changed(response.before, None)
        return response

    async def drain(
        self,
        target: InstanceRef,
        wait: Callable[[LogPosition], Awaitable[Delivery]],
        pause: Callable[[Delivery], Awaitable[None]],
        *,
        deregister: bool,
    ) -> tuple[Delivery, native_pb2.DeregisterResponse | None]:
        """Drain an instance; return the delivery report, and the response if it was removed.

        The report comes from `wait`, which waits until subscribers have applied a log position, as
        `Registry.await_applied` does. `pause` follows if they all have.
        """

        async def remove(revision: int) -> native_pb2.DeregisterResponse:
            return await self.deregister(target._replace(revision=revision, must_exist=False))

        async def read() -> Instance | None:
            found = await self.find(target.key, target.id)
            return None if found is None else instance_from_wire(found)

        steps = DrainSteps(lambda change: self.update(target, change), wait, pause, remove, read)
        delivery, removal = await drain_instance(
            steps, as_owner=target.lease is not None, deregister=deregister
        )
        return delivery, removal if removal is not None and removal.removed else None

    async def find(self, key: ServiceKey, instance_id: str) -> model_pb2.Instance | None:
        """Read an instance from its primary. Return None if it does not exist."""
        request = native_pb2.GetRequest(service=key_to_wire(key))
        found = await self._call(key, MessageType.GET, request, raw_pb2.RawGetResponse)
        # Search the encoded instances for the id first. Decoding every instance of a large service
        # would stall the event loop.
        name = instance_id.encode()
        likely = (
            model_pb2.Instance.FromString(instance)
            for instance in found.instances
            if name in instance
        )
        return next((instance for instance in likely if instance.id == instance_id), None)

    def _call(
        self,
        key: ServiceKey,
        type_: int,
        request: Message,
        answer: type[M],
        *,
        repeatable: bool = True,
    ) -> Awaitable[M]:
        return self._primaries.call(
            type_, request, answer, repeatable=repeatable, key=key, timeout_ms=self._timeout_ms
        )


class _Renewals(NamedTuple):
    """A request that renews leases at one primary.

    `indices` gives the position of each of these leases in the caller's list.
    """

    key: ServiceKey
    request: native_pb2.RenewRequest
    indices: list[int]


def _batched(
    leases: Sequence[tuple[ServiceKey, LeaseGrant]], primaries: PrimaryCaller
) -> list[_Renewals]:
    batches: list[_Renewals] = []
    filling: dict[tuple[NodeId, ShardId | None], _Renewals] = {}
    for index, (key, lease) in enumerate(leases):
        shard = shard_of(*key)
        primary = primaries.known_primary(shard)
        # A shard without a primary must not hold up other shards.
        target = primary, None if primary else shard
        batch = filling.get(target)
        if batch is None or len(batch.indices) == limits.RENEWALS_MAX:
            batch = filling[target] = _Renewals(key, native_pb2.RenewRequest(), [])
            batches.append(batch)
        batch.indices.append(index)
        renewal = batch.request.renewals.add(
            service=key_to_wire(key), session_id=lease.id, session_secret=lease.secret
        )
        if isinstance(lease, StreamGrant):
            renewal.stream_serial, renewal.is_release = lease.serial, lease.is_release
    return batches


def _check_count(results: int, expected: int) -> None:
    if results != expected:
        raise RemoteProtocolError(f"the node returned {results} results, expected {expected}")
