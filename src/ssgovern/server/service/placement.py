"""The interface through which services check which shards this node may serve.

Services do not see the shard map, lease or log. They call a `Placement` first and return its error
to the client. Invariant: a request that fails a check has had no effect, so it can be retried on
any node.

In a shard mask, bit i stands for shard i. On the wire it is little-endian (`mask_from_wire`).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Protocol

from ssgovern.core.registry.sessions import shards_of
from ssgovern.errors import InvalidArgumentError, ShardMovedError
from ssgovern.model import SHARDS, ShardId
from ssgovern.wire.pb import native_pb2

ALL_SHARDS = (1 << SHARDS) - 1
"""The mask of every shard."""

_MASK_BYTES = SHARDS // 8


class Placement(Protocol):
    """Says which shards this node may read or write. Results are valid until the next await."""

    def check_write(self, shard: ShardId) -> None:
        """Raise unless entries of the shard may be proposed on this node.

        Raises ShardMovedError if another node is the primary, ShardUnavailableError if there is no
        primary or it may not act now, and OverloadedError if too many entries are pending.
        """

    def check_read(self, shard: ShardId, *, replica_too: bool) -> None:
        """Raise unless this node may serve reads as primary or, with `replica_too`, as replica.

        The error is ShardMovedError or ShardUnavailableError.
        """

    def holds(self, shard: ShardId) -> bool:
        """Whether this node can serve subscriptions to the shard, as its primary or a replica."""

    def map_update(self, since: int) -> native_pb2.ShardMapUpdate:
        """Return the shard map's changes after version `since`.

        Returns the full map if this node does not know version `since`.
        """

    @property
    def map_version(self) -> int:
        """Version of the shard map this node knows."""

    @property
    def apply_version(self) -> int:
        """The newest apply version that all nodes support.

        New entries are written with this version.
        """

    @property
    def capabilities(self) -> Collection[str]:
        """The capabilities whose entries every node can apply."""


# --- masks --------------------------------------------------------------------------------


def mask_of(shards: Iterable[ShardId]) -> int:
    """Return the mask of some shards."""
    mask = 0
    for shard in shards:
        mask |= 1 << shard
    return mask


def mask_from_wire(shards: bytes) -> int:
    """Decode a request's shard mask, or return 0 if it has none. Raises InvalidArgumentError."""
    mask = int.from_bytes(shards, "little")
    if len(shards) > _MASK_BYTES or (shards and not mask):
        raise InvalidArgumentError(
            f"a shard mask must select some of the {SHARDS} shards, with one bit for each; "
            "leave it out for all",
            field="shards",
        )
    return mask


def mask_to_wire(mask: int) -> bytes:
    """Encode a shard mask for a request."""
    return mask.to_bytes(_MASK_BYTES, "little")


def check_holds(placement: Placement, mask: int) -> None:
    """Raise ShardMovedError unless this node holds every shard of the mask."""
    missing = [shard for shard in shards_of(mask & ALL_SHARDS) if not placement.holds(shard)]
    if missing:
        raise ShardMovedError(
            f"this node does not hold {len(missing)} of the shards asked for, "
            f"shard {missing[0]} among them; ask each node only for the shards that it holds",
            field="shards",
            shard=missing[0],
            map_version=placement.map_version,
        )
