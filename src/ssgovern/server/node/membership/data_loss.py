"""Tracks this node's data loss until the cluster knows of it (ADR 9).

Owns `damaged.json` while the node runs. Invariant: the list of damaged shards is cleared only after
the controller has accepted a registration that includes it. The flag for lost Raft state is cleared
only after this node has been removed from the voters.
"""

from __future__ import annotations

import asyncio
import logging
from dataclasses import replace

from ssgovern.model import ShardId
from ssgovern.runtime import Disk
from ssgovern.server.node.offline.markers import read_damaged, write_damaged

log = logging.getLogger("ssgovern.node")


class DataLoss:
    """Records which data this node has lost, as loaded from `damaged.json` at startup.

    Raises CorruptionError if that file is malformed.
    """

    def __init__(self, root: Disk) -> None:
        self._root = root
        self._lock = asyncio.Lock()
        self._damaged = read_damaged(root)
        if self._damaged.shards:
            log.warning(
                "%d shards were lost: fetching them from other nodes", len(self._damaged.shards)
            )
        if self._damaged.votes:
            log.warning(
                "this node lost its Raft state: it cannot vote as a candidate until it is "
                "removed as one (`ss-govern cluster candidates remove`) and added again"
            )

    def __repr__(self) -> str:
        return f"<DataLoss {self._damaged!r}>"

    @property
    def shards(self) -> tuple[ShardId, ...]:
        """Shards whose local copy is incomplete and must not be promoted."""
        return self._damaged.shards

    @property
    def votes(self) -> bool:
        """Whether this node lost its Raft state and must not vote."""
        return self._damaged.votes

    async def clear_shards(self) -> None:
        """Clear the list of damaged shards, once the controller has accepted a report of them."""
        async with self._lock:
            if self._damaged.shards:
                await write_damaged(self._root, replace(self._damaged, shards=()))
                self._damaged = replace(self._damaged, shards=())

    async def clear_votes(self) -> None:
        """Clear the flag for lost Raft state, once this node has been removed from the voters."""
        async with self._lock:
            if self._damaged.votes:
                await write_damaged(self._root, replace(self._damaged, votes=False))
                self._damaged = replace(self._damaged, votes=False)
                log.info("this node may become a candidate again")
