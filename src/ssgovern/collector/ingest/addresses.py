"""Learns which service is behind an address.

OpenTelemetry's client spans usually name only the address that was called. The server span of the
same call names the service, and has the client span as its parent, so joining the two gives the
answer. Either span may arrive first.

Envoy's spans name an upstream cluster instead of an address. That name is treated as an address
that is valid for one caller only.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Collection, Hashable

from ssgovern.capabilities.telemetry import limits
from ssgovern.collector.ingest.caches import RecentTable, sender_cache
from ssgovern.model.hosts import is_loopback
from ssgovern.sdk.telemetry.abandoned import AbandonedCalls

AddressPlace = tuple[str, str, str]
"""An address together with the scope in which it is valid: (namespace, address, caller).

The caller is "" if the address leads to the same service for every caller.
"""

_FRESH_MS = 60_000
"""How long a learned address is trusted before it is checked again.

Another service may have taken the address over in the meantime.
"""


@sender_cache(32_768)
def _place_of(sender: str) -> str:
    # Processes reach a collector on their own machine by IPv4 or by IPv6.
    return socket.gethostname() if is_loopback(sender) else sender


class AddressBook:
    """Maps the addresses found in client spans to the services that answer at them."""

    def __init__(self) -> None:
        most = limits.TELEMETRY_JOINED_SPANS_MAX
        self._services: RecentTable[AddressPlace, tuple[str, int]] = RecentTable(most)
        self._clients: RecentTable[int, AddressPlace] = RecentTable(most)
        self._servers: RecentTable[int, tuple[str, str]] = RecentTable(most)
        self._machines: RecentTable[str, str] = RecentTable(most)
        """The machine that senders at an address have named; "" if they have named several."""
        self.spawning: RecentTable[AddressPlace, int] = RecentTable(most)
        """When an Envoy proxy last sent a client span, for each of its upstream clusters."""
        self.consuming: RecentTable[tuple[str, str, str], int] = RecentTable(most)
        """When a service last sent a span of its work on a message, for each of its brokers."""
        self.marks: RecentTable[tuple[str, str, str], tuple[str, list[str], int]] = RecentTable(
            most
        )
        """By an agent's namespace, service and id: the starter's two marks, and their time."""
        self.abandoned: RecentTable[Hashable, AbandonedCalls] = RecentTable(most // 4)
        """The rule's state for each process that has had an abandoned call."""
        self.registered: Callable[[str, str], str] = lambda _namespace, _address: ""
        """Returns the service that is registered at an address, if the registry is being read.

        It names the callee of calls whose two spans cannot be joined.
        """
        self.collector_ports: Callable[[], Collection[int]] = frozenset
        """Returns the HTTP ports to which the cluster tells senders to report."""
        self.learned: dict[AddressPlace, str] = {}
        """The addresses whose service has just been found out, each with that service's name.

        Calls that arrived earlier were stored with the address as their callee. An entry stays here
        until the store has replaced the address with the service's name in those calls.
        """

    def expire(self, now_s: int) -> None:
        """Forget the spans that found no partner, and the processes and addresses that are gone."""
        for spans in (self._clients, self._servers):
            spans.expire(now_s, limits.TELEMETRY_JOIN_S)
        of_processes = self.spawning, self.consuming, self.marks, self.abandoned
        for table in (self._services, self._machines, *of_processes):
            table.expire(now_s, limits.TELEMETRY_SENDER_IDLE_S)

    def machine_at(self, sender: str, named: str) -> str:
        """Return the machine of a process that sends from the address `sender`.

        If the process has not `named` one, it is the machine that its neighbours name.
        """
        if not sender:
            return named
        place = _place_of(sender)
        known = self._machines.get(place)
        if named and known != named:
            self._machines.put(place, named if known is None else "")
        return named or known or place

    def on_client_span(self, span: int, place: AddressPlace, now_ms: int) -> str:
        """Note a client span, and return the name of the service that it called.

        If the service behind the span's address is not known yet, return the address itself.
        """
        namespace, address, _ = place
        known = self._services.get(place)
        if known is not None and now_ms < known[1]:
            return known[0]
        server = self._servers.get(span)
        if server is not None and server[0] == namespace:
            self._learn(place, server[1], now_ms)
            return server[1]
        self._clients.put(span, place)
        if known is not None and now_ms < known[1] + _FRESH_MS:
            return known[0]
        return self.registered(namespace, address) or (address if known is None else known[0])

    def on_server_span(self, parent: int, server: tuple[str, str], now_ms: int) -> None:
        """Note which service answered the call whose client span has the id `parent`.

        `server` is that service's namespace and name.
        """
        place = self._clients.get(parent)
        if place is None:
            self._servers.put(parent, server)
        elif place[0] == server[0]:
            self._learn(place, server[1], now_ms)

    def _learn(self, place: AddressPlace, service: str, now_ms: int) -> None:
        is_new = self._services.get(place) is None
        if is_new and len(self.learned) < limits.TELEMETRY_JOINED_SPANS_MAX:
            self.learned[place] = service
        self._services.put(place, (service, now_ms + _FRESH_MS))
