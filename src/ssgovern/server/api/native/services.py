"""Handlers for registry requests that do not wait for the log: listings, claims and renewals.

The handlers only translate between messages and service calls. Writes and subscriptions are handled
in `connection`.
"""

from __future__ import annotations

from itertools import islice

from ssgovern import limits
from ssgovern.core.registry.directory import Directory
from ssgovern.core.registry.sessions import ServerSession
from ssgovern.errors import ErrorCode, InvalidArgumentError
from ssgovern.model import SHARDS, LogPosition, Pattern, Reach, ShardId, check_prefix
from ssgovern.server.api.native import audit
from ssgovern.server.api.native.connection import Handler, NativeConnection
from ssgovern.server.service import validation
from ssgovern.server.service.changes import read_changes
from ssgovern.server.service.registry import RegistryService
from ssgovern.server.service.search import find
from ssgovern.wire.codec import decode, error_from_message, key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2, raw_pb2


def _claim(
    connection: NativeConnection, session: ServerSession, request_id: int, body: bytes
) -> None:
    request = decode(native_pb2.ClaimRequest, body)
    response = connection.host.registry.claim(session, request)
    connection.reply(MessageType.CLAIM, request_id, response.SerializeToString())


def _list_services(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    request = decode(native_pb2.ListServicesRequest, body)
    under = request.namespace, request.prefix
    reach = connection.reach(request.reach, like=request.group, under=under)
    scanned = Pattern(request.namespace, request.group, request.prefix)
    is_cheap = connection.host.registry.directories.is_narrow(scanned, reach)
    if not (is_cheap or connection.try_admit(MessageType.LIST_SERVICES, request_id, body)):
        return
    home = connection.host.home if connection.subscriptions else None
    response = None if home is None else home.maybe_list(request, reach)
    if response is None:
        response = connection.host.registry.list_services(request, reach)
    connection.reply(MessageType.LIST_SERVICES, request_id, response.SerializeToString())


def _find_instances(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    if not connection.try_admit(MessageType.FIND_INSTANCES, request_id, body):
        return
    request = decode(native_pb2.FindInstancesRequest, body)
    response = find(connection.host.registry, request, connection.reach(request.reach))
    connection.reply(MessageType.FIND_INSTANCES, request_id, response.SerializeToString())


def page_of_namespaces(
    directory: Directory, request: native_pb2.NamespacesRequest, reach: Reach | None
) -> native_pb2.NamespacesResponse:
    """Return a page of the namespaces that have services, counting only those in `reach`.

    Raises InvalidArgumentError.
    """
    check_prefix("prefix", request.prefix)
    check_prefix("after", request.after)
    size = min(request.page_size or limits.LIST_PAGE_MAX, limits.LIST_PAGE_MAX)
    namespaces = directory.part(reach).namespaces(request.prefix, request.after)
    found = list(islice(namespaces, size + 1))
    return native_pb2.NamespacesResponse(namespaces=found[:size], more=len(found) > size)


def _namespaces(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    request = decode(native_pb2.NamespacesRequest, body)
    directory = connection.host.registry.directory
    response = page_of_namespaces(directory, request, connection.reach(request.reach))
    connection.reply(MessageType.NAMESPACES, request_id, response.SerializeToString())


def changes_of(
    registry: RegistryService, request: native_pb2.ChangesRequest, reach: Reach | None
) -> raw_pb2.RawChangesResponse:
    """Return the changes that the request asks for, in the services that `reach` covers.

    Raises InvalidArgumentError, or ShardMovedError for shards that this node does not hold.
    """
    pattern = validation.pattern(request.pattern)
    known = {ShardId(at.shard): LogPosition(at.epoch, at.revision) for at in request.known}
    if len(known) != len(request.known) or any(shard >= SHARDS for shard in known):
        raise InvalidArgumentError(
            f"known: shards must be distinct and below {SHARDS}", field="known"
        )
    for shard in known:
        registry.placement.check_read(shard, replica_too=True)
    found = read_changes(registry, pattern, known, reach)
    return raw_pb2.RawChangesResponse(
        told=[
            native_pb2.KnownShard(shard=shard, epoch=position.epoch, revision=position.revision)
            for shard, position in found.covered.items()
        ],
        whole=found.whole,
        services=[
            raw_pb2.RawDelta(
                service=key_to_wire(delta.key),
                epoch=delta.position.epoch,
                since=delta.since,
                revision=delta.position.revision,
                upserted=delta.upserted,
                removed=delta.removed,
            ).SerializeToString()
            for delta in found.services
        ],
    )


def _changes(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    request = decode(native_pb2.ChangesRequest, body)
    reach = connection.reach(request.reach, like=request.pattern.group)
    response = changes_of(connection.host.registry, request, reach)
    connection.reply(MessageType.CHANGES, request_id, response.SerializeToString())


def _renew(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    request = decode(native_pb2.RenewRequest, body)
    host = connection.host
    reach = connection.register_reach(request.reach)
    response = host.registry.leases.renew(request, host.now_ms(), reach)
    for result in () if reach is None else response.results:
        if result.error.code == ErrorCode.PERMISSION_DENIED:
            audit.note(connection, "renew", error=error_from_message(result.error))
            break
    connection.reply(MessageType.RENEW, request_id, response.SerializeToString())


HANDLERS: dict[int, Handler] = {
    MessageType.CLAIM: _claim,
    MessageType.LIST_SERVICES: _list_services,
    MessageType.FIND_INSTANCES: _find_instances,
    MessageType.NAMESPACES: _namespaces,
    MessageType.CHANGES: _changes,
    MessageType.RENEW: _renew,
}
