"""The TCP handshake: SYN, SYN-ACK, and the client's first segment.

The kernel completes handshakes, so a paused process receives connections until its backlog is full.
An unanswered SYN is retransmitted; a port without a listener refuses the connection.
"""

from __future__ import annotations

import errno
from typing import Final

from ssgovern_sim.world.links import LinkLayer
from ssgovern_sim.world.scheduler import Scheduler
from ssgovern_sim.world.tcp import Endpoint
from ssgovern_sim.world.trace import TraceKind

# The Linux default, which gives seven SYN packets and a timeout after 127 seconds.
SYN_RETRIES: Final = 6


class Handshake:
    """The opening of one connection, from the client's first packet."""

    def __init__(self, world: Scheduler, network: LinkLayer, client: Endpoint) -> None:
        self._world = world
        self._network = network
        self._client = client
        self._server: Endpoint | None = None

    def send_syn(self, attempt: int = 0) -> None:
        """Send a SYN, and again after 1, 2, 4 ... seconds until there is an answer."""
        client = self._client
        if not client.is_connecting():
            return
        if attempt > SYN_RETRIES:
            client.fail(errno.ETIMEDOUT)
            return
        arrival = self._network.transit_or_lose(client.link)
        if arrival is not None:
            self._world.at(arrival, self._on_syn)
        self._world.after(float(1 << attempt), self.send_syn, attempt + 1)

    def _on_syn(self) -> None:
        """Handle the SYN at the server's machine."""
        client, network = self._client, self._network
        machine = client.remote_machine
        if client.link.cut or client.link.ports_closed or not machine.powered:
            return
        if self._server is None or self._server.is_gone():
            listener = machine.listener(client.remote[1], loopback=machine is client.machine)
            if listener is None:
                arrival = network.transit_or_lose(client.return_link)
                if arrival is not None:
                    self._world.at(arrival, self._on_refused)
                return
            if listener.is_full():
                # Drop the SYN; the client retransmits it.
                return
            self._server = Endpoint(
                self._world,
                network,
                machine,
                client.machine,
                client.remote,
                client.local,
                listener=listener,
            )
            self._server.set_peer(client)
        arrival = network.transit_or_lose(client.return_link)
        if arrival is not None:
            self._world.at(arrival, self._on_syn_ack, self._server)

    def _on_refused(self) -> None:
        client = self._client
        if client.is_connecting() and not client.return_link.cut:
            client.fail(errno.ECONNREFUSED)

    def _on_syn_ack(self, server: Endpoint) -> None:
        """Handle the SYN-ACK at the client's machine."""
        client, world = self._client, self._world
        if client.return_link.cut or not client.machine.powered or server is not self._server:
            return
        if client.is_connecting():
            world.trace.add(
                world.now,
                TraceKind.CONNECT,
                client.machine.number,
                client.remote_machine.number,
                client.number,
            )
            client.set_peer(server)
            client.on_established()
        elif client.is_gone():
            client.set_peer(server)
            client.abort()
