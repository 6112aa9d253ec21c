"""Pushes committed metadata to non-candidates as soon as it is replayed here.

Delivery is not tracked, and pushes may be lost. A node detects a gap from the next push or
heartbeat response, and fetches the missing entries.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from ssgovern.model import NodeId
from ssgovern.server.node.candidate.interfaces import PushLinks
from ssgovern.server.node.membership.metadata import Metadata, MetadataChange
from ssgovern.wire.frames import MessageType
from ssgovern.wire.pb import peer_pb2


class MetadataFeed:
    """Pushes new metadata entries to other nodes, from `begin` until `end` is called."""

    def __init__(
        self,
        metadata: Metadata,
        links: PushLinks,
        members: Callable[[], tuple[NodeId, ...]],
    ) -> None:
        """`members` returns the Raft members, which need no pushes: Raft sends them the log."""
        self._metadata = metadata
        self._links = links
        self._members = members
        self._loop = asyncio.get_running_loop()
        self._active = False
        self._is_due = False
        self._pushed = 0
        metadata.listeners.append(self._on_change)

    def begin(self) -> None:
        """Start pushing, and announce the new controller immediately."""
        self._active = True
        self._pushed = self._metadata.index
        self._broadcast(self._metadata.message(self._pushed))

    def end(self) -> None:
        """Stop pushing."""
        self._active = False

    def _on_change(self, _change: MetadataChange) -> None:
        if self._active and not self._is_due:
            # Defer the push, so that entries committed together are sent together.
            self._is_due = True
            self._loop.call_soon(self._push)

    def _push(self) -> None:
        self._is_due = False
        while self._active and self._pushed < self._metadata.index:
            body = self._metadata.message(self._pushed)
            self._broadcast(body)
            message = peer_pb2.Metadata.FromString(body)
            self._pushed = message.entries[-1].index if message.entries else message.after

    def _broadcast(self, body: bytes) -> None:
        members = self._members()
        for node in self._metadata.state.sorted_nodes():
            # Push to fenced nodes too: a stopping node is fenced, but needs the new shard map to
            # redirect its clients.
            if node.id not in members:
                self._links.send(node.id, MessageType.METADATA, body)
