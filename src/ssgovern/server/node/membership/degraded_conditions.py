"""Finds the faults for which a node gives way to others, although it reaches its cluster."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable

from ssgovern.model import NodeId
from ssgovern.sdk.client.admin.all_nodes import ask_nodes
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.server.node.shards.log_driver import LogDriver
from ssgovern.transport.links import PeerLinks

_HOLD_S = 10.0
"""How long a result stands, so that the node does not leave and return in quick succession."""
_FREE_BYTES_MIN = 1 << 20


class DegradedConditions:
    """Watches one node's disk and certificate."""

    def __init__(
        self,
        metadata: Metadata,
        links: PeerLinks,
        log_driver: LogDriver,
        has_expired: Callable[[], bool],
    ) -> None:
        self._metadata = metadata
        self._links = links
        self._log = log_driver
        self._has_expired = has_expired
        self._refusals = 0
        self._is_full = self._has_valid_peer = False
        self._full_s = self._dialled_s = -math.inf

    async def check(self) -> str:
        """Return the degraded condition, as in "this node ..."; empty if there is none."""
        now_s, log = asyncio.get_running_loop().time(), self._log
        # A node without roles may write nothing, so only its free space shows the fault's end.
        if log.refusals > self._refusals or (self._is_full and log.free_bytes < _FREE_BYTES_MIN):
            self._refusals, self._full_s = log.refusals, now_s
            self._is_full = True
        elif self._is_full and now_s - self._full_s >= _HOLD_S:
            # The controller gives no shard to a node that reports a full disk.
            self._is_full, log.writes_refused = False, ""
        if self._is_full:
            return "has a full disk"
        if not self._has_expired():
            return ""
        # Certificates often expire together, and then a client that leaves can connect nowhere.
        if now_s - self._dialled_s >= _HOLD_S:
            live = filter(self._metadata.state.is_live, sorted(self._metadata.state.nodes))
            results = await ask_nodes(filter(self._links.is_open, live), self._dial)
            self._dialled_s, self._has_valid_peer = now_s, True in results.values()
        return "has an expired certificate" if self._has_valid_peer else ""

    async def _dial(self, node: NodeId) -> bool:
        if (row := self._metadata.state.nodes.get(node)) is None:
            return False
        async with self._links.connected(row.address):
            return True
