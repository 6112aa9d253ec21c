"""Endpoints that read the committed instances of a service.

If this node holds the service's shard, it reads its own copy. Otherwise it asks the shard's
primary. The work for a request is bounded by the page size: nothing here scans all of a node's
state.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from typing import NamedTuple, Protocol, get_args

from ssgovern import limits
from ssgovern.core.registry.entries import StoredInstance, is_available
from ssgovern.errors import (
    InvalidArgumentError,
    NotFoundError,
    RevisionConflictError,
    ShardMovedError,
    ShardUnavailableError,
)
from ssgovern.model import LogPosition, ServiceKey, check_instance_id, shard_of, valid_key
from ssgovern.sdk.client.registrations.registrar import LeaseRegistrar
from ssgovern.server.api.cluster_client import ClusterClient
from ssgovern.server.api.http import bodies, parameters
from ssgovern.server.api.http.answers import Answer
from ssgovern.server.api.http.backend import Backend
from ssgovern.server.api.http.context import ApiContext
from ssgovern.server.api.http.request import ApiRequest
from ssgovern.wire.codec import check_from_wire, key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import model_pb2, native_pb2, raw_pb2

STATUS_NAMES: tuple[bodies.StatusName, ...] = ("up", "starting", "stopping", "down")


class Encoded(Protocol):
    """Encoded instances, in an order that is stable for a given revision."""

    def __len__(self) -> int: ...

    def __iter__(self) -> Iterator[bytes]: ...


class InstanceList(NamedTuple):
    """The instances of a service at one revision."""

    key: ServiceKey
    position: LogPosition
    """The shard's epoch, and the revision of the service's last change (0 if that is unknown)."""
    encoded: Encoded

    @property
    def tag(self) -> str:
        """The ETag, which changes whenever the list does."""
        return f"{self.position.epoch}.{self.position.revision}"


def key_of(request: ApiRequest) -> ServiceKey:
    """Return the service that a path names. Raises InvalidArgumentError."""
    path = request.path
    return valid_key(path["namespace"], path["group"], path["service"])


def is_here(backend: Backend, key: ServiceKey, *, fresh: bool = False) -> bool:
    """Return whether a service can be read on this node.

    With `fresh`, the read must include all acknowledged writes, so a replica does not qualify.
    """
    try:
        backend.registry.placement.check_read(shard_of(*key), replica_too=not fresh)
    except ShardMovedError, ShardUnavailableError:
        return False
    return True


def position_here(context: ApiContext, key: ServiceKey) -> LogPosition:
    """Return the position of a service's last change in the local copy."""
    state = context.backend.registry.state_of(key)
    service = state.services.get(key)
    return LogPosition(state.position.epoch, 0 if service is None else service.revision)


async def instances(context: ApiContext, request: ApiRequest) -> Answer:
    """Return a page of the instances of a service.

    The local copy may lag slightly behind the primary; the page includes its revision.
    """
    query = request.query
    assert isinstance(query, parameters.InstancesQuery), "the operation declares this type"
    key = key_of(request)
    if is_here(context.backend, key, fresh=query.fresh):
        return page_here(context, key, query)
    found = await _read_from_primary(context.backend.cluster_client, key)
    position = LogPosition(found.epoch, found.service_revision)
    return page_of(InstanceList(key, position, found.instances), query)


async def encoded_instances(context: ApiContext, key: ServiceKey) -> Sequence[bytes]:
    """Return a service's instances, as a list that later changes do not modify."""
    if not is_here(context.backend, key):
        return (await _read_from_primary(context.backend.cluster_client, key)).instances
    service = context.backend.registry.state_of(key).services.get(key)
    return [] if service is None else list(_Entries(service.instances))


async def _read_from_primary(
    cluster_client: ClusterClient, key: ServiceKey
) -> raw_pb2.RawGetResponse:
    """Fetch the whole list undecoded: decoding a large one would stall the event loop."""
    return await cluster_client.call(
        MessageType.GET,
        native_pb2.GetRequest(service=key_to_wire(key)),
        raw_pb2.RawGetResponse,
        repeatable=True,
        key=key,
    )


async def positions_there(context: ApiContext, key: ServiceKey) -> tuple[LogPosition, LogPosition]:
    """Ask the primary for two positions: of the service's last change, and of the shard's."""
    found = await _read_from_primary(context.backend.cluster_client, key)
    epoch = found.epoch
    return LogPosition(epoch, found.service_revision), LogPosition(epoch, found.revision)


def page_here(context: ApiContext, key: ServiceKey, query: parameters.InstancesQuery) -> Answer:
    """Return a page of instances from the local copy."""
    position = position_here(context, key)
    state = context.backend.registry.state_of(key)
    service = state.services.get(key)
    usual = query.model_fields_set <= {"fresh", "after", "wait"}
    tag = f"{position.epoch}.{position.revision}"
    if usual:
        kept = context.pages.get(key, tag)
        if kept is not None:
            return Answer(kept, f"{tag}.0.{query.page_size}")
    entries = {} if service is None else service.instances
    shown = _Entries(entries)
    answer = page_of(InstanceList(key, position, shown), query)
    if usual:
        assert not isinstance(answer.body, bytes), "`page_of` returns a model"
        encoded = answer.body.model_dump_json().encode()
        context.pages.put(key, tag, encoded)
        return Answer(encoded, answer.tag)
    return answer


class _Entries:
    """A view of a service's locally stored instances that yields each one's encoded bytes."""

    __slots__ = ("_by_id",)

    def __init__(self, by_id: Mapping[str, StoredInstance]) -> None:
        self._by_id = by_id

    def __len__(self) -> int:
        return len(self._by_id)

    def __iter__(self) -> Iterator[bytes]:
        return (entry.encoded for entry in self._by_id.values())


def page_of(shown: InstanceList, query: parameters.InstancesQuery) -> Answer:
    """Return the page of a list that a query asks for.

    Instances come in storage order, which is stable for a given revision. Sorting a service of
    100,000 instances for every page would be too slow.
    """
    first = _first_of(query.page_token, shown.tag)
    found: list[bodies.Instance] = []
    scanned = first
    wanted = _Filter(query)
    for encoded in islice(shown.encoded, first, None):
        if len(found) == query.page_size or scanned - first == limits.HTTP_SCAN_MAX:
            break
        scanned += 1
        message = model_pb2.Instance.FromString(encoded)
        if wanted.matches_all or wanted.matches(message):
            found.append(instance_body(message))
    more = scanned < len(shown.encoded)
    # Stored instances were validated on write; validating again would double the cost.
    page = bodies.InstancePage.model_construct(
        namespace=shown.key.namespace,
        group=shown.key.group,
        service=shown.key.service,
        epoch=shown.position.epoch,
        revision=shown.position.revision,
        total=len(shown.encoded),
        instances=found,
        next_page_token=f"{shown.tag}.{scanned}" if more else None,
    )
    return Answer(page, f"{shown.tag}.{first}.{query.page_size}")


class _Filter:
    """The instance filter of a query."""

    def __init__(self, query: parameters.InstancesQuery) -> None:
        self._query = query
        self._pairs = dict(pair.partition("=")[::2] for pair in query.metadata)
        self.matches_all = not (
            query.model_fields_set
            & {"zone", "version", "healthy", "enabled", "available", "metadata"}
        )

    def matches(self, message: model_pb2.Instance) -> bool:
        query = self._query
        return (
            (not query.zone or message.zone == query.zone)
            and (not query.version or message.version == query.version)
            and query.healthy in (None, not message.unhealthy)
            and query.enabled in (None, not message.out_of_service)
            and query.available in (None, is_available(message))
            and all(message.metadata.get(key) == value for key, value in self._pairs.items())
        )


def _first_of(token: str, tag: str) -> int:
    """Return the offset at which the page for `token` begins.

    Raises an error if the service has changed since the token was issued.
    """
    if not token:
        return 0
    of, _, first = token.rpartition(".")
    if not (first.isascii() and first.isdigit() and len(first) <= 9 and of.count(".") == 1):
        raise InvalidArgumentError("page_token is not valid", field="page_token")
    if of != tag:
        raise RevisionConflictError(
            "the service changed between two pages: begin with the first again", field="page_token"
        )
    return int(first)


def instance_body(message: model_pb2.Instance) -> bodies.Instance:
    """Convert an instance to its response body."""
    return bodies.Instance(
        id=message.id,
        host=message.host,
        port=message.port,
        weight=message.weight,
        status=STATUS_NAMES[message.status],
        healthy=not message.unhealthy,
        enabled=not message.out_of_service,
        available=is_available(message),
        ephemeral=not message.persistent,
        lease_ms=message.lease_ms,
        zone=message.zone,
        version=message.version,
        metadata=dict(sorted(message.metadata.items())),
        revision=message.revision,
        registered_at_ms=message.registered_at_ms,
        checks=list(map(_check_body, message.checks)) if message.checks else [],
        own=_own_body(message.own) if message.HasField("own") else None,
    )


def _check_body(message: model_pb2.Check) -> bodies.InstanceCheck:
    check = check_from_wire(message)
    return bodies.InstanceCheck(
        id=check.id,
        kind=get_args(bodies.CheckKindName)[check.kind],
        target=check.target,
        interval_ms=check.interval_ms,
        state=get_args(bodies.CheckStateName)[check.state],
        output=check.output,
    )


def _own_body(own: model_pb2.Own) -> bodies.Own:
    pairs = own.metadata.pairs
    return bodies.Own(
        weight=own.weight if own.HasField("weight") else None,
        metadata=dict(sorted(pairs.items())) if own.HasField("metadata") else None,
    )


# --- one instance -------------------------------------------------------------------------


async def instance(context: ApiContext, request: ApiRequest) -> Answer:
    """Return one instance, with its revision as the ETag for use in If-Match."""
    query = request.query
    assert isinstance(query, parameters.InstanceQuery), "the operation declares this type"
    key, instance_id = key_of(request), request.path["id"]
    check_instance_id(instance_id)
    found = await find_instance(context, key, instance_id, fresh=query.fresh)
    if found is None:
        raise no_such_instance(key, instance_id)
    body = bodies.InstanceAnswer(instance=instance_body(found))
    return Answer(body, str(found.revision))


async def find_instance(
    context: ApiContext, key: ServiceKey, instance_id: str, *, fresh: bool
) -> model_pb2.Instance | None:
    """Read an instance locally or from its shard's primary; return None if it does not exist."""
    if is_here(context.backend, key, fresh=fresh):
        service = context.backend.registry.state_of(key).services.get(key)
        entry = None if service is None else service.instances.get(instance_id)
        return None if entry is None else model_pb2.Instance.FromString(entry.encoded)
    return await LeaseRegistrar(context.backend.cluster_client).find(key, instance_id)


def no_such_instance(key: ServiceKey, instance_id: str) -> NotFoundError:
    """Return the error for an instance that does not exist."""
    return NotFoundError(
        f"no instance {instance_id!r} in service {key.service!r}", instance_id=instance_id
    )
