"""Handlers for node and cluster requests: status, shard map, backups and commands.

The handlers only decode a request, delegate it and encode the response. To add a request that needs
no connection state, put it in a module like this one and add that module's `HANDLERS` to the
server.
"""

from __future__ import annotations

from ssgovern.core.registry.sessions import ServerSession
from ssgovern.server.api.native.connection import Handler, NativeConnection
from ssgovern.wire.codec import decode
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2


def _status(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    status = connection.host.status(decode(native_pb2.StatusRequest, body))
    connection.reply(MessageType.STATUS, request_id, status.SerializeToString())


def _shard_map(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    request = decode(native_pb2.ShardMapRequest, body)
    connection.reply(
        MessageType.SHARD_MAP, request_id, connection.host.shard_map(connection, request)
    )


def _cluster_status(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    request = decode(native_pb2.ClusterStatusRequest, body)
    response = connection.host.cluster_status(request)
    connection.reply(MessageType.CLUSTER_STATUS, request_id, response.SerializeToString())


def _read_shard(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    request = decode(native_pb2.ReadShardRequest, body)
    response = connection.host.read_shard(connection, request)
    connection.reply(MessageType.READ_SHARD, request_id, response.SerializeToString())


def _cluster_command(
    connection: NativeConnection, _session: ServerSession, request_id: int, body: bytes
) -> None:
    connection.check_in_flight()
    request = decode(native_pb2.ClusterCommandRequest, body)
    connection.host.cluster_command(connection, request_id, request)
    connection.in_flight += 1


HANDLERS: dict[int, Handler] = {
    MessageType.STATUS: _status,
    MessageType.SHARD_MAP: _shard_map,
    MessageType.CLUSTER_STATUS: _cluster_status,
    MessageType.READ_SHARD: _read_shard,
    MessageType.CLUSTER_COMMAND: _cluster_command,
}
