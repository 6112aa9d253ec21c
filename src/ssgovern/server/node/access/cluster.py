"""Keeps access control in step with the metadata, and forwards changes to the controller.

A node that used to run as a single node still has its users, tokens and roles in a local file (see
`store`). They apply until the cluster is founded. If this node founds the cluster, the cluster
imports them.
"""

from __future__ import annotations

import asyncio

from google.protobuf.message import Message

from ssgovern.core.controller.access import EMPTY_ACCESS, AccessState
from ssgovern.errors import InvalidArgumentError, UnavailableError
from ssgovern.runtime import Disk
from ssgovern.server.node.access.setup import check_set_up, warn_if_open
from ssgovern.server.node.access.store import load
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.membership.cluster_secrets import ClusterSecrets, Secrets, check_strength
from ssgovern.server.node.membership.identity import Identity
from ssgovern.server.node.membership.member_driver import MemberDriver
from ssgovern.server.node.membership.metadata import Metadata, MetadataChange
from ssgovern.server.service.access import Access
from ssgovern.transport.handshake import PeerIdentity
from ssgovern.wire.codec import encode
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2, peer_pb2

_COMMAND_TIMEOUT_S = 30.0


def begin(config: ServerConfig, access: Access, root: Disk, identity: Identity) -> AccessState:
    """Load and return the users, tokens and roles stored while this node ran as a single node.

    Raises ConfigError if an admin is required and missing. For a cluster node without data, that
    check is postponed until it founds a cluster: the node may instead join a cluster that already
    has an admin.
    """
    brought = EMPTY_ACCESS if identity.clustered else load(root)
    access.replace(brought)
    if config.is_clustered:
        check_strength(config, founds=config.is_candidate and not identity.is_member)
    if not config.is_clustered or (config.is_candidate and not identity.clustered):
        check_set_up(config, access)
    warn_if_open(config, access)
    return brought


def follow(access: Access, metadata: Metadata) -> None:
    """Keep `access` up to date with the users, tokens and roles in the cluster's metadata.

    `access` is left unchanged until the metadata contains any of them.
    """

    def on_change(_change: MetadataChange) -> None:
        state = metadata.state
        if state.cluster_id and state.access is not EMPTY_ACCESS:
            access.replace(state.access)

    metadata.listeners.append(on_change)


def know_nodes(access: Access, me: PeerIdentity, secrets: ClusterSecrets) -> None:
    """Keep `me.secrets`, with which links between nodes are authenticated, up to date.

    Also lets `access` report on the secrets.
    """

    def on_change(accepted: Secrets) -> None:
        me.secrets = accepted

    def describe() -> native_pb2.AcceptedSecrets:
        return native_pb2.AcceptedSecrets(
            node_id=me.node_id,
            marks=secrets.marks,
            file=secrets.file,
            fault=secrets.fault,
        )

    secrets.on_change = on_change
    access.describe_secrets = describe
    assert access.nodes is not None, "`open_access` gives them to every node"
    access.nodes.are_unprovable = not secrets.accepted


async def command(
    member: MemberDriver, metadata: Metadata, request: native_pb2.ClusterCommandRequest
) -> native_pb2.ClusterCommandResponse:
    """Forward an operator's command to the controller and return the response."""
    return await _forward(member, metadata, peer_pb2.ForwardedCommandRequest(command=request))


async def decide(
    member: MemberDriver,
    metadata: Metadata,
    config: ServerConfig,
    request: native_pb2.AccessRequest,
) -> str:
    """Forward an access change to the controller; return its description of the result."""
    if not config.cluster_secrets:
        raise InvalidArgumentError(
            "access control requires cluster.secret to authenticate nodes: set it on every "
            "node first (`ss-govern cluster secret` makes one)"
        )
    forwarded = peer_pb2.ForwardedCommandRequest(access=request)
    return (await _forward(member, metadata, forwarded)).sentence


async def _forward(
    member: MemberDriver, metadata: Metadata, forwarded: Message
) -> native_pb2.ClusterCommandResponse:
    if not metadata.map_version:
        # Without metadata, this node does not know the cluster's users, tokens and roles.
        raise UnavailableError("this node does not know its cluster yet: ask another, or wait")
    deadline = asyncio.get_running_loop().time() + _COMMAND_TIMEOUT_S
    answer = await member.ask_controller(
        MessageType.FORWARDED_COMMAND, encode(forwarded), deadline, patient=True
    )
    return native_pb2.ClusterCommandResponse.FromString(answer)
