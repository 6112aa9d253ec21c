"""`node.json`: the node and cluster that a data directory belongs to.

It keeps a node from using another node's directory after a copy or a configuration mistake.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from ssgovern import limits
from ssgovern.core.controller.rows import first_epoch
from ssgovern.core.controller.state import NodeRow
from ssgovern.core.storage.files import create_durably, pin_names
from ssgovern.errors import ConfigError, CorruptionError
from ssgovern.model import NodeId
from ssgovern.runtime import Disk, Runtime
from ssgovern.server.node.offline.markers import check_finished

FILE = "node.json"
FORMAT = 1
_ID_BYTES = 16


class Identity(NamedTuple):
    """The cluster id, the node id, and a globally unique 16-byte directory id."""

    cluster_id: bytes
    """Empty if the node is configured with peers but has not joined yet."""
    node_id: NodeId
    node_uuid: bytes
    clustered: bool = False
    """Whether the directory was written by a node configured with peers."""
    candidate: bool = False
    """Whether the node has been a voter, in which case its Raft state must exist."""
    peers: tuple[tuple[NodeId, str], ...] = ()
    """The addresses of the other candidates, except those that the configuration already lists.

    The node may need them to reach a majority. The addresses are updated only while the node has a
    session, because its metadata may be stale at other times.
    """
    directories: tuple[tuple[NodeId, bytes], ...] = ()
    """The other candidates' directory ids, used to reject a candidate that lost its directory.

    Such a candidate has forgotten its votes and must not take part in an election. The ids are
    stored here because, after a restart, the metadata is unavailable until a leader is elected.
    """
    first_epoch: int = 1
    """The epoch at which the shard logs began, if this node started as a single node.

    See `rows.first_epoch`.
    """

    @property
    def is_member(self) -> bool:
        """Whether the node has joined a cluster, in which case its directory must hold a log."""
        return self.clustered and bool(self.cluster_id)


async def load_or_create(
    disk: Disk, node_id: NodeId, runtime: Runtime, *, clustered: bool = False
) -> Identity:
    """Load the identity from `disk`, or create one.

    Raises ConfigError if the directory belongs to another node, belongs to a cluster while none is
    configured, or has an unfinished repair or restore; CorruptionError if the file is malformed.
    """
    # Sync the directory first: a killed process may have left entries (this file, the access file,
    # subdirectories) only in the page cache, where a power cut would lose them.
    await pin_names(disk)
    check_finished(disk, has_identity=FILE in disk.names())
    if FILE in disk.names():
        identity = _parse(disk.read(FILE))
        check_ours(identity, node_id, clustered=clustered)
        return identity
    cluster_id = b"" if clustered else runtime.random_bytes(_ID_BYTES)
    identity = Identity(
        cluster_id,
        node_id,
        runtime.random_bytes(_ID_BYTES),
        clustered,
        # In a cluster the controller assigns the first epoch.
        first_epoch=1 if clustered else first_epoch(runtime.wall_ms()),
    )
    await _write(disk, identity)
    return identity


def check_ours(identity: Identity, node_id: int, *, clustered: bool) -> None:
    """Raise ConfigError if the directory does not match the configured node."""
    if identity.node_id != node_id:
        raise ConfigError(
            f"the data directory belongs to node {identity.node_id}, not to node {node_id}: "
            "set node.id to that, or name another data directory"
        )
    if identity.clustered and not clustered:
        raise ConfigError(
            f"the data directory belongs to a node of cluster {identity.cluster_id.hex()}: "
            "set cluster.candidates or cluster.join, or name another data directory"
        )


def known_candidates(
    nodes: Iterable[NodeRow], me: NodeId, named: Mapping[NodeId, str]
) -> dict[str, Any]:
    """Return the values of `Identity.peers` and `Identity.directories`, by field name.

    Both describe the other candidates in `nodes`. `named` holds the addresses that this node's
    configuration already lists; these addresses are left out of `peers`.
    """
    others = [node for node in nodes if node.candidate and node.id != me]
    elsewhere = [(node.id, node.address) for node in others if named.get(node.id) != node.address]
    return {
        "peers": tuple(elsewhere),
        "directories": tuple((node.id, node.directory_id) for node in others),
    }


def without_replaced(
    named: Mapping[NodeId, str], identity: Identity, own_address: str
) -> dict[NodeId, str]:
    """Return the configured candidates, except former ones whose address another node now has."""
    taken = {own_address, *dict(identity.peers).values()} if identity.is_member else set()
    present = dict(identity.directories)
    return {node: at for node, at in named.items() if node in present or at not in taken}


def read(disk: Disk) -> Identity:
    """Read the identity from `disk`.

    Raises ConfigError if there is none, or CorruptionError if it is malformed.
    """
    if FILE not in disk.names():
        raise ConfigError(f"there is no {FILE}: this is not the data directory of a node")
    return _parse(disk.read(FILE))


async def create(disk: Disk, identity: Identity) -> None:
    """Write a directory's first identity. Its initial data must already be in place."""
    assert FILE not in disk.names(), "a directory never changes its node"
    await _write(disk, identity)


async def change(disk: Disk, identity: Identity, changed: Identity) -> Identity:
    """Persist and return an updated identity.

    Raises DiskFullError (nothing was changed), StorageFailedError.
    """
    assert changed[1:3] == identity[1:3], "a directory never changes its node"
    if changed != identity:
        await _write(disk, changed)
    return changed


async def renumber(disk: Disk, identity: Identity, node_id: NodeId) -> Identity:
    """Give a new node id to a directory that has never belonged to a cluster."""
    assert not identity.cluster_id, "a member never changes its id"
    changed = Identity(b"", node_id, identity.node_uuid, clustered=True)
    await _write(disk, changed)
    return changed


async def _write(disk: Disk, identity: Identity) -> None:
    fields: dict[str, object] = {
        "format": FORMAT,
        "cluster_id": identity.cluster_id.hex(),
        "node_id": identity.node_id,
        "node_uuid": identity.node_uuid.hex(),
        # After a rollback, the previous release accepts weaker proofs unless it finds these.
        "upgraded_at_ms": 0,
        "refuses_older": True,
    }
    for name in ("clustered", "candidate"):
        if getattr(identity, name):
            fields[name] = True
    if identity.peers:
        fields["peers"] = {str(node): address for node, address in identity.peers}
    if identity.directories:
        fields["directories"] = {str(node): uuid.hex() for node, uuid in identity.directories}
    if identity.first_epoch != 1:
        fields["first_epoch"] = identity.first_epoch
    await create_durably(disk, FILE, [json.dumps(fields, indent=2).encode()])


def _parse(content: bytes) -> Identity:
    try:
        fields = json.loads(content)
        if fields["format"] > FORMAT:
            raise ConfigError(
                f"{FILE} has format {fields['format']}, this version knows up to {FORMAT}: "
                "the data directory was written by a newer version"
            )
        cluster_id = bytes.fromhex(fields["cluster_id"])
        node_uuid = bytes.fromhex(fields["node_uuid"])
        node_id = fields["node_id"]
        clustered = fields.get("clustered", False) is True
        candidate = fields.get("candidate", False) is True
        peers = tuple((NodeId(int(node)), str(at)) for node, at in fields.get("peers", {}).items())
        directories = tuple(
            (NodeId(int(node)), bytes.fromhex(uuid))
            for node, uuid in fields.get("directories", {}).items()
        )
        began_in = fields.get("first_epoch", 1)
        lengths = (0, _ID_BYTES) if clustered else (_ID_BYTES,)
        if (
            len(cluster_id) not in lengths
            or len(node_uuid) != _ID_BYTES
            or type(node_id) is not int
            or type(began_in) is not int
            or not 1 <= began_in <= limits.EPOCH_MAX
        ):
            raise ValueError("an id of the wrong length or type")
        return Identity(
            cluster_id,
            NodeId(node_id),
            node_uuid,
            clustered,
            candidate,
            peers,
            directories,
            began_in,
        )
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise CorruptionError(
            f"not a node identity: {error}", segment=FILE, offset=0, shard=None
        ) from error
