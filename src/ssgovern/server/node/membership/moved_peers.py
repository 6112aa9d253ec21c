"""Finds peers that have moved, while there is no controller to record their new addresses.

The metadata is the authority on addresses, but changing it needs a majority, which cannot meet at
addresses that are all out of date (ADR 137). Invariants:
- Another address replaces the recorded one only while this node has no controller, the recorded
  one fails, and the peer has passed the handshake at the other one.
- A node that a peer rejects as a copy looks for nobody, so copies of a running cluster's
  directories stay refused.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence

from ssgovern import limits
from ssgovern.core.controller.rows import NOBODY
from ssgovern.errors import SsGovernError
from ssgovern.model import NodeId
from ssgovern.transport.handshake import PeerIdentity
from ssgovern.transport.links import PeerLinks
from ssgovern.wire.frames import MessageType

log = logging.getLogger("ssgovern.node")

_ATTEMPT_S = (limits.PEER_DIAL_TIMEOUT_MS + limits.PEER_HELLO_TIMEOUT_MS) / 1000.0


class MovedPeers:
    """Corrects the addresses that a candidate dials. Nothing of this is stored."""

    def __init__(self, me: PeerIdentity, links: PeerLinks, seeds: Sequence[str]) -> None:
        self._me = me
        self._links = links
        self._seeds = tuple(seeds)
        self._recorded: dict[NodeId, str] = {}
        self._announced: dict[NodeId, str] = {}
        """The address that each peer gave when it last connected to this node."""
        self._found: dict[NodeId, str] = {}
        self._failures: dict[str, str] = {}

    def corrected(self, recorded: Mapping[NodeId, str]) -> dict[NodeId, str]:
        """Return the addresses to dial. A correction ends when the record changes."""
        self._found = {
            node: address
            for node, address in self._found.items()
            if recorded.get(node) == self._recorded[node]
        }
        self._recorded = dict(recorded)
        return self._recorded | self._found

    def on_hello(self, node: NodeId, address: str) -> None:
        """Note the address that an authenticated peer advertises."""
        if node in self._recorded:
            self._announced[node] = address
            if address == self._recorded[node]:
                # The peer may have moved back, which changes no record.
                self._found.pop(node, None)

    @property
    def has_leads(self) -> bool:
        """Whether the configuration or a peer names an address that differs from the records."""
        named = (*self._me.candidates, *self._announced.items())
        return any(self._recorded.get(node, at) != at for node, at in named) or any(
            seed not in self._recorded.values() for seed in self._seeds
        )

    async def run(self, has_controller: Callable[[], bool], on_found: Callable[[], None]) -> None:
        """Try the other addresses whenever there is no controller, until cancelled."""
        while True:
            # Long enough for each link to have tried its recorded address.
            await asyncio.sleep(_ATTEMPT_S)
            leads = self._leads()
            self._failures = {at: why for at, why in self._failures.items() if at in leads}
            for address in leads:
                if has_controller() or self._links.is_taken_for_copy:
                    break
                node = await self._node_at(address)
                if (before := self._missing().get(node, address)) != address:
                    log.warning("node %d has moved from %s to %s", node, before, address)
                    self._found[node] = address
                    on_found()

    def _missing(self) -> dict[NodeId, str]:
        """Return the peers without a link, and where they are dialled."""
        dialled = self._recorded | self._found
        others = (node for node in dialled if node != self._me.node_id)
        return {node: dialled[node] for node in others if not self._links.is_open(node)}

    def _leads(self) -> list[str]:
        missing = self._missing()
        named = (*self._me.candidates, *self._announced.items())
        leads = [at for node, at in named if missing.get(node, at) != at]
        leads += [seed for seed in self._seeds if missing and seed != self._me.address]
        return list(dict.fromkeys(leads))

    async def _node_at(self, address: str) -> NodeId:
        deadline = asyncio.get_running_loop().time() + _ATTEMPT_S
        try:
            hello, _ = await self._links.ask(address, MessageType.PEER_PING, b"", deadline)
        except SsGovernError as error:
            if self._failures.get(address) != error.message:
                log.warning("looking for moved nodes at %s: %s", address, error)
            self._failures[address] = error.message
            return NOBODY
        return hello.node_id
