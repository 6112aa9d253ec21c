"""The simulated network: resolves host names, opens connections and injects faults.

`links` models packet transit and `tcp` the connections. Invariant: a machine always reaches itself.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from typing import Final

from ssgovern_sim.world.handshake import Handshake
from ssgovern_sim.world.links import Link, LinkLayer
from ssgovern_sim.world.machine import Machine
from ssgovern_sim.world.scheduler import Scheduler
from ssgovern_sim.world.tcp import Endpoint
from ssgovern_sim.world.trace import TraceKind

_LOOPBACK_NAMES: Final = frozenset({"localhost", "127.0.0.1", "::1"})


class Network(LinkLayer):
    """The links between a world's machines, with fault injection."""

    def __init__(self, world: Scheduler) -> None:
        super().__init__(world)
        self.machines: dict[str, Machine] = {}

    def machine(self, name: str) -> Machine:
        """Return the machine with this host name, creating it on first use."""
        machine = self.machines.get(name)
        if machine is None:
            machine = self.machines[name] = Machine(self._world, name, number=len(self.machines))
        return machine

    # Faults

    def set_link(
        self,
        source: str,
        target: str,
        *,
        latency: float | None = None,
        jitter: float | None = None,
        loss: float | None = None,
        bytes_per_second: float | None = None,
        both: bool = True,
    ) -> None:
        """Change the given properties of a link. If `both` is set, change the reverse link too."""
        self._record(source, target, "set")
        for link in self._directions(source, target, both=both):
            link.latency = link.latency if latency is None else latency
            link.jitter = link.jitter if jitter is None else jitter
            link.loss = link.loss if loss is None else loss
            if bytes_per_second is not None:
                link.bytes_per_second = bytes_per_second

    def cut(self, source: str, target: str, *, both: bool = True) -> None:
        """Silently drop all packets from now on, in one direction or both."""
        if source == target:
            raise ValueError(f"machine {source!r} cannot be cut off from itself")
        self._record(source, target, "cut both" if both else "cut")
        for link in self._directions(source, target, both=both):
            link.cut = True

    def restore(self, source: str, target: str, *, both: bool = True) -> None:
        """Undo `cut`."""
        self._record(source, target, "restore both" if both else "restore")
        for link in self._directions(source, target, both=both):
            link.cut = False

    def close_ports(self, source: str, target: str) -> None:
        """Drop the packets to `target`'s listening ports. `target` can still dial `source`."""
        self._record(source, target, "close ports")
        self.link(source, target).ports_closed = True

    def drop_large(self, source: str, target: str, bytes_max: int) -> None:
        """Drop the segments in one direction that have more payload than `bytes_max`."""
        self._record(source, target, "drop large")
        self.link(source, target).segment_bytes_max = bytes_max

    def unfilter(self, source: str, target: str) -> None:
        """Undo `close_ports` and `drop_large`, in both directions."""
        self._record(source, target, "unfilter")
        for link in self._directions(source, target, both=True):
            link.ports_closed, link.segment_bytes_max = False, math.inf

    def partition(self, left: Iterable[str], right: Iterable[str]) -> None:
        """Cut every machine on the left off from every machine on the right."""
        right = list(right)
        for source in left:
            for target in right:
                self.cut(source, target)

    def isolate(self, name: str) -> None:
        """Cut a machine off from all other machines."""
        self.partition([name], [other for other in self.machines if other != name])

    def heal(self) -> None:
        """Restore every link that is cut or filtered. Latency, loss and bandwidth stay."""
        self._world.trace.add(self._world.now, TraceKind.LINK, note="heal")
        for link in self._links.values():
            link.cut, link.ports_closed, link.segment_bytes_max = False, False, math.inf

    def reset_connections(self, left: str, right: str) -> int:
        """Reset every connection between two machines, as a firewall would; return how many."""
        hit = self._connections(left, right)
        for endpoint in hit:
            endpoint.reset_by_network()
        return len(hit)

    def delay_connections(self, source: str, target: str, delay_s: float) -> int:
        """Delay one direction of the existing connections; return how many there are.

        New connections are unaffected, so their data can overtake data sent earlier.
        """
        hit = self._connections(source, target)
        for endpoint in hit:
            endpoint.hold_back(delay_s)
        return len(hit)

    def damage_connections(self, target: str, source: str) -> None:
        """Flip one bit in the next read on each of `target`'s connections with `source`."""
        for endpoint in self._connections(target, source):
            endpoint.is_damaging = True

    def _connections(self, left: str, right: str) -> list[Endpoint]:
        """Return `left`'s endpoints of its established connections with `right`."""
        return [
            endpoint
            for endpoint in self.machine(left).endpoints
            if endpoint.remote_machine.name == right and endpoint.is_established()
        ]

    def _directions(self, source: str, target: str, *, both: bool) -> Iterator[Link]:
        yield self.link(source, target)
        if both:
            yield self.link(target, source)

    def _record(self, source: str, target: str, note: str) -> None:
        machine = self.machine
        self._world.trace.add(
            self._world.now,
            TraceKind.LINK,
            machine(source).number,
            machine(target).number,
            note=note,
        )

    # Connections

    def resolve(self, source: Machine, host: str) -> Machine | None:
        """Resolve a host name on `source`; return None if it is unknown."""
        if host in _LOOPBACK_NAMES:
            return source
        return self.machines.get(host)

    def connect(self, source: Machine, target: Machine, port: int) -> Endpoint:
        """Start a handshake; the endpoint's owner is notified of the result."""
        local = (source.name, source.next_port())
        endpoint = Endpoint(self._world, self, source, target, local, (target.name, port))
        Handshake(self._world, self, endpoint).send_syn()
        return endpoint

    def close(self) -> None:
        """Drop all endpoints, listeners and links."""
        for machine in self.machines.values():
            machine.endpoints.clear()
            machine.listeners.clear()
        self._links.clear()
