"""Build the shard map of a standalone node, which runs without a controller."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from ssgovern.model import LogPosition, NodeId, ShardAssignment, ShardMap


def decide_shard_map(
    node_id: NodeId,
    recovered: Sequence[LogPosition],
    promised: Mapping[int, int],
    first_epoch: int = 1,
) -> ShardMap:
    """Make a node primary of all its shards, each at an epoch never used before.

    `recovered` holds each shard's last log position, and `promised` holds each shard's highest
    promised epoch. `first_epoch` is the initial epoch of the data directory.

    The map version is the number of epochs granted since `first_epoch`. It grows with every start
    of the node, because each start logs its new epochs.

    The map version must stay small, because this node may later found a cluster. The cluster's map
    versions begin at 1, and a client rejects every map whose version is lower than the one it
    already has.
    """
    shards = tuple(
        ShardAssignment(
            epoch=max(position.epoch, promised.get(shard, 0), first_epoch - 1) + 1,
            primary=node_id,
            replicas=(),
            in_sync=(node_id,),
        )
        for shard, position in enumerate(recovered)
    )
    highest = max(shard.epoch for shard in shards)
    return ShardMap(version=highest - first_epoch + 1, shards=shards)
