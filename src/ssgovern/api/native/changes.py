"""What changed in the services of a pattern, as `service.changes` knows it.

Translates and decides nothing, as `questions` does.
"""

from __future__ import annotations

from ssgovern.api.native.connection import Handler, NativeConnection
from ssgovern.errors import InvalidArgumentError
from ssgovern.model import SHARDS, LogPosition, Reach, ShardId
from ssgovern.registry.sessions import Session
from ssgovern.service import checks
from ssgovern.service.changes import read_changes
from ssgovern.service.registry import RegistryService
from ssgovern.wire.codec import decode, key_to_wire
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2, raw_pb2


def changes_of(
    registry: RegistryService, request: native_pb2.ChangesRequest, reach: Reach | None
) -> raw_pb2.RawChangesResponse:
    """Return the changes within a reach.

    Raises InvalidArgumentError, or ShardMovedError for shards that this node does not hold.
    """
    pattern = checks.pattern(request.pattern)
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
            for shard, position in found.told.items()
        ],
        whole=found.whole,
        services=[
            raw_pb2.RawDelta(
                service=key_to_wire(each.key),
                epoch=each.position.epoch,
                since=each.since,
                revision=each.position.revision,
                upserted=each.upserted,
                removed=each.removed,
            ).SerializeToString()
            for each in found.services
        ],
    )


def _changes(connection: NativeConnection, _session: Session, request_id: int, body: bytes) -> None:
    request = decode(native_pb2.ChangesRequest, body)
    reach = connection.reach(request.reach)
    response = changes_of(connection.host.registry, request, reach)
    connection.reply(MessageType.CHANGES, request_id, response.SerializeToString())


HANDLERS: dict[int, Handler] = {MessageType.CHANGES: _changes}
