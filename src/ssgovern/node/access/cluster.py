"""Access control follows the metadata; with peers, the controller decides its changes.

What was set up while the node was alone is in its directory still (`access_store`): it holds
until the cluster is founded, and comes along if this node founds it.
"""

from __future__ import annotations

import asyncio

from google.protobuf.message import Message

from ssgovern.controller.access import NOBODY_YET, AccessState
from ssgovern.errors import InvalidArgumentError, UnavailableError
from ssgovern.node.access.setup import check_set_up, warn_if_open
from ssgovern.node.access.store import load
from ssgovern.node.config.keys import ServerConfig
from ssgovern.node.membership.cluster_secrets import ClusterSecrets, Secrets, check_strength
from ssgovern.node.membership.identity import Identity
from ssgovern.node.membership.member_driver import MemberDriver
from ssgovern.node.membership.metadata import Metadata, MetadataChange
from ssgovern.runtime import Disk
from ssgovern.service.access import Access
from ssgovern.transport.handshake import PeerIdentity
from ssgovern.wire.codec import encode
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import native_pb2, peer_pb2

_COMMAND_TIMEOUT_S = 30.0


def begin(config: ServerConfig, access: Access, root: Disk, identity: Identity) -> AccessState:
    """Return who was set up while the node was alone.

    Raises ConfigError if somebody has to be. What an empty node belongs to may have somebody:
    that is checked when a cluster is founded.
    """
    brought = NOBODY_YET if identity.clustered else load(root)
    access.replace(brought)
    if config.is_clustered:
        check_strength(config, founds=config.is_candidate and not identity.is_member)
    if not config.is_clustered or (config.is_candidate and not identity.clustered):
        check_set_up(config, access)
    warn_if_open(config, access)
    return brought


def follow(access: Access, metadata: Metadata) -> None:
    """Let what the metadata log says hold, as soon as there is a cluster and it says anything."""

    def on_change(_change: MetadataChange) -> None:
        state = metadata.state
        if state.cluster_id and state.access is not NOBODY_YET:
            access.replace(state.access)

    metadata.listeners.append(on_change)


def know_nodes(access: Access, me: PeerIdentity, secrets: ClusterSecrets) -> None:
    """Let other nodes be known by the same secrets whether they are links or clients."""

    def take(accepted: Secrets) -> None:
        me.secrets = accepted

    def tell() -> native_pb2.AcceptedSecrets:
        return native_pb2.AcceptedSecrets(
            node_id=me.node_id,
            marks=secrets.marks,
            file=secrets.file,
            fault=secrets.fault,
            accepts_older=me.accepts_older,
        )

    secrets.on_change = take
    access.secrets_told = tell
    assert access.nodes is not None, "`open_access` gives them to every node"
    access.nodes.accepts_older = lambda: me.accepts_older


async def command(
    member: MemberDriver, metadata: Metadata, request: native_pb2.ClusterCommandRequest
) -> native_pb2.ClusterCommandResponse:
    """Pass an operator's command on to the controller; return what it decided."""
    return await _forward(member, metadata, peer_pb2.ForwardedCommandRequest(command=request))


async def decide(
    member: MemberDriver,
    metadata: Metadata,
    config: ServerConfig,
    request: native_pb2.AccessRequest,
) -> str:
    """Have the controller decide a change of access; return its sentence."""
    if not config.cluster_secrets:
        raise InvalidArgumentError(
            "nodes know each other by cluster.secret where access is controlled: set it on every "
            "node first (`ss-govern cluster secret` makes one)"
        )
    forwarded = peer_pb2.ForwardedCommandRequest(access=request)
    return (await _forward(member, metadata, forwarded)).sentence


async def _forward(
    member: MemberDriver, metadata: Metadata, forwarded: Message
) -> native_pb2.ClusterCommandResponse:
    if not metadata.map_version:
        # It does not know yet who may do what.
        raise UnavailableError("this node does not know its cluster yet: ask another, or wait")
    deadline = asyncio.get_running_loop().time() + _COMMAND_TIMEOUT_S
    answer = await member.ask_controller(
        MessageType.FORWARDED_COMMAND, encode(forwarded), deadline, patient=True
    )
    return native_pb2.ClusterCommandResponse.FromString(answer)
