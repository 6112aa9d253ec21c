"""Probes the paths from this node to its peers, and reports the results to a peer that asks.

A prober judges nothing. Invariant: however many peers ask, each path has at most one probe in
progress, and one probe a second.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from ssgovern import limits
from ssgovern.core.controller.safety import has_only_copy
from ssgovern.errors import InvalidArgumentError, SsGovernError
from ssgovern.model import NodeId
from ssgovern.sdk.client.admin.all_nodes import ask_nodes
from ssgovern.server.node.membership.metadata import Metadata
from ssgovern.transport.links import LARGE_PING, PeerLinks
from ssgovern.wire.codec import decode, encode
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import peer_pb2

log = logging.getLogger("ssgovern.links")

ANSWER_MS: Final = 3_000
"""How long a node waits for a prober, which may have to dial and probe first."""
_FRESH_S: Final = 1.0


@dataclass(slots=True)
class _Probe:
    """The latest probe of one path."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    ended_s: float = -math.inf
    passed: bool = False


class PeerProber:
    """Finds out which peers this node can exchange large messages with."""

    def __init__(self, me: NodeId, metadata: Metadata, links: PeerLinks) -> None:
        self._me = me
        self._metadata = metadata
        self._links = links
        self._probes: defaultdict[NodeId, _Probe] = defaultdict(_Probe)
        self._loop = asyncio.get_running_loop()

    async def answer(self, source: NodeId, body: bytes) -> bytes:
        """Answer a `ReachRequest`, or forward it to a prober that its sender cannot dial."""
        request = decode(peer_pb2.ReachRequest, body)
        if request.witness_id != self._me:
            if request.node_id != source:
                raise InvalidArgumentError("a request is forwarded only once", field="node_id")
            deadline = self._loop.time() + ANSWER_MS / 1000.0
            prober = NodeId(request.witness_id)
            return await self._links.request(prober, MessageType.REACH, body, deadline)
        reached = await self.reached(map(NodeId, request.targets))
        is_needed = has_only_copy(self._metadata.state, NodeId(request.node_id))
        return encode(
            peer_pb2.ReachResponse(reached=reached, is_needed=is_needed, index=self._metadata.index)
        )

    async def reached(self, nodes: Iterable[NodeId]) -> list[NodeId]:
        """Return those of `nodes` to which a link is open, and which answer a large ping."""
        linked = dict.fromkeys(filter(self._links.is_open, nodes))
        results = await ask_nodes(linked, self._probe)
        return [node for node, passed in results.items() if passed is True]

    async def _probe(self, node: NodeId) -> bool:
        probe = self._probes[node]
        async with probe.lock:
            if self._loop.time() - probe.ended_s >= _FRESH_S:
                try:
                    await self._links.ask_afresh(
                        node, MessageType.PEER_PING, LARGE_PING, limits.PEER_PROBE_TIMEOUT_MS
                    )
                    probe.passed = True
                except SsGovernError as error:
                    log.debug("node %d does not answer a large ping: %s", node, error)
                    probe.passed = False
                probe.ended_s = self._loop.time()
            return probe.passed
