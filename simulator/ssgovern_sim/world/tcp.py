"""The TCP stack of a simulated machine: ports, listeners and connection endpoints.

Simulated: the handshake with retries; acknowledgement, loss, retransmission with back-off and the
user timeout; buffers and windows; keepalive probes; half close, close and reset; endpoints lost in
a power cut. Not simulated: congestion control, selective retransmission, and the timeout after
unanswered keepalive probes.

Independent of loops and processes: an endpoint notifies its owner of readiness, and still completes
the close after its process has closed the socket or died.

Invariants:
- only sent bytes are received, once and in order;
- an endpoint learns about its peer only from packets that crossed the links;
- a cut or lossy link causes an error only through a reset or a timeout.
"""

from __future__ import annotations

import collections
import errno
import math
import zlib
from typing import Final

from ssgovern_sim.world import streams
from ssgovern_sim.world.links import LinkLayer
from ssgovern_sim.world.scheduler import Scheduler
from ssgovern_sim.world.streams import Bytes, ReceiveStream, SendStream, TcpSegment
from ssgovern_sim.world.system import Acceptor, Address, EndpointOwner, os_error
from ssgovern_sim.world.trace import TraceKind

# These three timeouts are the Linux defaults.
RETRANSMIT_SECONDS: Final = 0.2
RETRANSMIT_SECONDS_MAX: Final = 120.0
USER_TIMEOUT_SECONDS: Final = 924.0
_BACKOFF_MAX: Final = 10
_TIMEOUTS: Final = tuple(
    min(RETRANSMIT_SECONDS * (1 << backoff), RETRANSMIT_SECONDS_MAX)
    for backoff in range(_BACKOFF_MAX + 1)
)
# The minimum gap between segments in one direction, so that no two arrive at the same instant.
_SPACING_SECONDS: Final = 1e-7
_FIRST_EPHEMERAL_PORT: Final = 32768
_LOOPBACK_HOSTS: Final = frozenset({"localhost", "127.0.0.1", "::1"})
_ANY_HOSTS: Final = frozenset({"", "0.0.0.0", "::"})


class TcpHost:
    """A machine as TCP sees it: a name, power, ports and endpoints."""

    def __init__(self, name: str, number: int) -> None:
        self.name = name
        self.number = number
        self.powered = True
        # Listeners and endpoints are kept in order of creation.
        self.listeners: dict[int, Listener] = {}
        self.endpoints: dict[Endpoint, None] = {}
        self._port = _FIRST_EPHEMERAL_PORT

    def next_port(self) -> int:
        """Return a port not used before."""
        self._port += 1
        return self._port

    def bind(self, host: str | None, port: int) -> Listener:
        """Reserve a port; port 0 selects an ephemeral port."""
        loopback_only = host in _LOOPBACK_HOSTS
        if host is not None and not loopback_only and host not in (*_ANY_HOSTS, self.name):
            raise os_error(errno.EADDRNOTAVAIL, f"{host!r} is not an address of {self.name}")
        port = port or self.next_port()
        if port in self.listeners:
            raise os_error(errno.EADDRINUSE, f"port {port} of {self.name} is in use")
        listener = self.listeners[port] = Listener(self, port, loopback_only=loopback_only)
        return listener

    def listener(self, port: int, *, loopback: bool) -> Listener | None:
        """Return the listener that accepts connections on a port, or None."""
        listener = self.listeners.get(port)
        if listener is None or not listener.backlog or (listener.loopback_only and not loopback):
            return None
        return listener


class Listener:
    """A bound port. It refuses connections until `listen` sets `backlog`."""

    def __init__(self, machine: TcpHost, port: int, *, loopback_only: bool) -> None:
        self.address: Address = (machine.name, port)
        self.loopback_only = loopback_only
        self.backlog = 0
        self.queue: collections.deque[Endpoint] = collections.deque()
        self.owner: Acceptor | None = None
        self.is_open = True
        self._machine = machine

    def is_full(self) -> bool:
        return len(self.queue) > self.backlog

    def offer(self, endpoint: Endpoint) -> None:
        """Queue an established connection for the process to accept."""
        self.queue.append(endpoint)
        if self.owner is not None:
            self.owner.on_readable()

    def close(self) -> None:
        """Reset connections that were not accepted, and free the port."""
        if not self.is_open:
            return
        self.is_open = False
        self.owner = None
        self._machine.listeners.pop(self.address[1], None)
        while self.queue:
            self.queue.popleft().abort()


class Endpoint:
    """One end of a connection, created by `Network.connect` (client) or by a SYN (server)."""

    def __init__(
        self,
        world: Scheduler,
        network: LinkLayer,
        machine: TcpHost,
        remote_machine: TcpHost,
        local: Address,
        remote: Address,
        *,
        listener: Listener | None = None,
    ) -> None:
        self.machine = machine
        self.remote_machine = remote_machine
        self.local = local
        self.remote = remote
        self.owner: EndpointOwner | None = None
        self._world = world
        self._network = network
        self.link = network.link(machine.name, remote_machine.name)
        self.return_link = network.link(remote_machine.name, machine.name)
        self.number = network.next_endpoint()
        # The listener that queues this endpoint after the handshake, or None on the client side.
        self._listener = listener
        is_client = listener is None
        self._send = SendStream(0 if is_client else 1)
        self._receive = ReceiveStream(1 if is_client else 0)
        self._peer: Endpoint | None = None
        self._established = False
        self._closed = False
        self._gone = False
        self._error: OSError | None = None
        # `_due` is the retransmission deadline. `_timer_at` is the time of the next timer event,
        # which rechecks that deadline. `_progress_at` is when the peer last acknowledged progress.
        self._due = 0.0
        self._timer_at = math.inf
        self._backoff = 0
        self._progress_at = 0.0
        self._user_timeout = USER_TIMEOUT_SECONDS
        self._last_packet_at = world.now
        self._last_arrival = 0.0
        # Acknowledgements are cumulative, so it is enough to have one in flight at a time.
        self._ack_on_wire = False
        self._limit_advertised = 0
        self.is_damaging = False
        """If set, the next read has one flipped bit, as if the TCP checksum had missed it."""
        machine.endpoints[self] = None

    def __repr__(self) -> str:
        state = "gone" if self._gone else "closed" if self._closed else "open"
        return f"<Endpoint {self.number} {self.local} -> {self.remote} {state}>"

    # Socket operations

    def is_established(self) -> bool:
        return self._established and not self._gone

    def is_retransmitting(self) -> bool:
        """Whether data that was lost may still reach the peer."""
        return bool(self._backoff and self._send.unacked) and self.remote_machine.powered

    def is_readable(self) -> bool:
        receive = self._receive
        return bool(receive.received or receive.is_last_received or self._gone)

    def is_writable(self) -> bool:
        return self._gone or self._send.room > 0

    def send(self, payload: Bytes) -> int:
        """Buffer as many bytes as fit and return the count, or raise like `socket.send`."""
        send = self._send
        if self._gone or self._closed or send.is_finishing:
            self._raise_error()
            raise os_error(errno.EPIPE)
        room = send.room
        if room <= 0:
            raise os_error(errno.EAGAIN)
        self._start_clock()
        if len(payload) > room:
            payload = memoryview(payload)[:room]
        if self._established and (segment := send.write_through(payload)) is not None:
            self._transmit(segment)
            self._arm()
        else:
            send.write(payload)
            self._flush()
        return len(payload)

    def receive(self, count: int) -> bytes:
        """Return up to `count` bytes, sometimes fewer than are available. Return b"" at EOF."""
        unread = len(self._receive.received)
        if unread:
            rng, network = self._world.net_rng, self._network
            if unread > 1 and rng.random() < network.split_probability:
                count = min(count, rng.randrange(1, unread))
            payload = self._receive.read(count)
            if self._window_grew():
                self._acknowledge()
            return self._damaged(payload) if self.is_damaging else payload
        self._raise_error()
        if self._receive.is_last_received or self._gone:
            return b""
        raise os_error(errno.EAGAIN)

    def _damaged(self, payload: bytes) -> bytes:
        self.is_damaging = False
        bit = self._world.net_rng.randrange(8 * len(payload))
        changed = bytearray(payload)
        changed[bit // 8] ^= 1 << bit % 8
        return bytes(changed)

    def finish(self) -> None:
        """Half-close: send a FIN but keep receiving."""
        if self._gone:
            raise os_error(errno.ENOTCONN)
        self._start_clock()
        self._send.finish()
        self._flush()

    def set_user_timeout(self, seconds: float) -> None:
        """Set how long data may stay unacknowledged; 0 selects the system default."""
        self._user_timeout = seconds or USER_TIMEOUT_SECONDS

    def keep_alive(self, idle_s: float, interval_s: float) -> None:
        """Probe the peer every `interval_s` once it has sent nothing for `idle_s`."""
        if self._gone or self._closed:
            return
        due = self._last_packet_at + idle_s
        if due <= self._world.now:
            due = self._world.now + interval_s
            # As in Linux, retransmissions take the place of probes.
            if not self._send.is_outstanding:
                self._send_probe()
        self._world.at(due, self.keep_alive, idle_s, interval_s)

    def since_last_packet_s(self) -> float:
        """Return the time since data or an acknowledgement arrived."""
        return self._world.now - self._last_packet_at

    def close(self) -> None:
        """Close like `socket.close`: flush buffered data, or reset if there are unread bytes."""
        self.owner = None
        if self._gone or self._closed:
            return
        self._closed = True
        if not self._established:
            self.vanish()
        elif self._receive.unread:
            self.abort()
        else:
            self.finish()

    def abort(self) -> None:
        """Forget the connection and send a reset, which may be lost."""
        self._send_reset()
        self.vanish()

    def vanish(self) -> None:
        """Drop the connection without notifying the peer, as a power cut does."""
        self._gone = True
        self._send.discard()
        self.machine.endpoints.pop(self, None)

    def reset_by_network(self) -> None:
        """Reset both ends, as a middlebox would."""
        for end in (self, self._peer):
            if end is not None:
                self._world.after(0.0, end._on_reset)

    def _raise_error(self) -> None:
        if self._error is not None:
            error, self._error = self._error, None
            raise error

    def fail(self, code: int) -> None:
        """Drop the connection with an error, raised at the process's next send or receive."""
        self._error = os_error(code)
        self.vanish()
        if self.owner is None:
            return
        if self._established:
            self.owner.on_readable()
            self.owner.on_writable()
        else:
            self.owner.on_connected(os_error(code, f"Connect call failed {self.remote}"))

    # Handshake, for `ssgovern_sim.world.handshake`

    def is_connecting(self) -> bool:
        return not self._established and not self._gone

    def is_gone(self) -> bool:
        return self._gone

    def set_peer(self, peer: Endpoint) -> None:
        """Set the endpoint that receives this one's packets."""
        self._peer = peer

    def on_established(self) -> None:
        """Complete the handshake on the client side, after the SYN-ACK."""
        self._established = True
        if self.owner is not None:
            self.owner.on_connected(None)
        self._start_clock()
        self._flush()

    def _on_accepted(self) -> None:
        assert self._listener is not None, "only a server's end gets a first segment"
        self._established = True
        if self._listener.is_open:
            self._listener.offer(self)
        else:
            self.abort()

    # Sending

    def _start_clock(self) -> None:
        """Restart the timeout for unacknowledged data, unless some data is already waiting."""
        if not self._send.is_outstanding:
            self._progress_at = self._world.now

    def _flush(self) -> None:
        """Send all segments that fit the window, and arm the timer."""
        if not self._established:
            return
        send = self._send
        while (segment := send.next_segment()) is not None:
            self._transmit(segment)
        if send.is_outstanding:
            self._arm()

    def _transmit(self, segment: TcpSegment) -> bool:
        """Send a segment; return False if the link is cut and sending more is pointless."""
        world = self._world
        arrival = self._network.transit_or_lose(self.link, len(segment.payload))
        if arrival is not None:
            earliest = self._last_arrival + _SPACING_SECONDS
            self._last_arrival = arrival if arrival > earliest else earliest
            world.push(self._last_arrival, self._on_segment_at_remote, (segment,))
        if (deadline := self._retransmit_deadline()) > self._due:
            self._due = deadline
        return not self.link.cut

    def hold_back(self, delay_s: float) -> None:
        """Hold back new segments for `delay_s`, preserving their order."""
        self._last_arrival = max(self._last_arrival, self._world.now) + delay_s

    def _retransmit_deadline(self) -> float:
        """Return the retransmission deadline for the data sent so far.

        The deadline is the time at which the acknowledgement is expected, plus the current timeout
        with its back-off. A real kernel estimates the expected time from the round-trip time.
        """
        back = self.return_link
        expected = max(self._world.now, self._last_arrival, back.free_at)
        return expected + back.latency + back.jitter + _TIMEOUTS[self._backoff]

    def _arm(self) -> None:
        when = max(min(self._due, self._progress_at + self._user_timeout), self._world.now)
        if when < self._timer_at:
            self._timer_at = when
            self._world.push(when, self._on_timer, (when,))

    def _on_timer(self, when: float) -> None:
        """Retransmit with back-off, probe the window, or time out."""
        if when != self._timer_at:
            return
        self._timer_at = math.inf
        now = self._world.now
        if self._gone or not self._send.is_outstanding:
            return
        if now >= self._progress_at + self._user_timeout:
            self._world.trace.add(now, TraceKind.TIMEOUT, self.number)
            self.fail(errno.ETIMEDOUT)
            return
        if now >= self._due:
            self._backoff = min(self._backoff + 1, _BACKOFF_MAX)
            if self._send.unacked:
                self._retransmit()
            else:
                self._probe_window()
        self._arm()

    def _retransmit(self) -> None:
        for segment in self._send.unacked:
            if not self._transmit(segment):
                break

    def _probe_window(self) -> None:
        self._send_probe()
        self._due = self._retransmit_deadline()

    def _send_probe(self) -> None:
        arrival = self._network.transit_or_lose(self.link)
        if arrival is not None:
            self._world.at(arrival, self._on_probe_at_remote)

    def _on_ack(self, upto: int, limit: int) -> None:
        if self._gone:
            return
        self._last_packet_at = self._world.now
        advanced = self._send.on_ack(upto, limit)
        if advanced:
            self._backoff = 0
        if advanced or not self._send.unacked:
            # An answer to a window probe counts as progress even if the window stays closed,
            # because it shows that the peer is alive.
            self._progress_at = self._world.now
            self._due = self._retransmit_deadline()
        self._flush()
        if advanced and self.owner is not None:
            self.owner.on_writable()
        if self._closed:
            self._vanish_if_done()

    def _send_reset(self) -> None:
        arrival = self._network.transit_or_lose(self.link)
        if arrival is not None:
            # The reset must not overtake earlier segments.
            self._last_arrival = max(arrival, self._last_arrival + _SPACING_SECONDS)
            self._world.at(self._last_arrival, self._on_reset_at_remote)

    # Delivery of this endpoint's packets to the peer

    def _at_remote(self) -> Endpoint | None:
        """Return the peer, if a packet that arrives now reaches it."""
        link = self.link
        is_dropped = link.cut or (link.ports_closed and self._listener is None)
        return None if is_dropped or not self.remote_machine.powered else self._peer

    def _on_segment_at_remote(self, segment: TcpSegment) -> None:
        fits = len(segment.payload) <= self.link.segment_bytes_max
        if fits and (peer := self._at_remote()) is not None:
            peer._on_segment(segment)

    def _on_probe_at_remote(self) -> None:
        if (peer := self._at_remote()) is not None:
            peer._on_probe()

    def _on_reset_at_remote(self) -> None:
        if (peer := self._at_remote()) is not None:
            peer._on_reset()

    def _on_ack_at_remote(self, upto: int, limit: int) -> None:
        self._ack_on_wire = False
        if (peer := self._at_remote()) is not None:
            if limit > self._limit_advertised:
                self._limit_advertised = limit
            peer._on_ack(upto, limit)
            if self._receive.next > upto or self._window_grew():
                self._acknowledge()

    # Receiving

    def _on_segment(self, segment: TcpSegment) -> None:
        receive, world = self._receive, self._world
        self._network.segments += 1
        world.trace.add_segment(world.now, self.number, segment.start, zlib.crc32(segment.payload))
        if self._gone:
            self._send_reset()
            return
        if self._closed and segment.payload and segment.end > receive.next:
            # Data arrived for a closed socket. Send a reset, or the peer would keep sending.
            self.abort()
            return
        moved = receive.accept(segment)
        self._acknowledge()
        if not moved:
            return
        self._last_packet_at = world.now
        if not self._established:
            self._on_accepted()
        elif self.owner is not None:
            self.owner.on_readable()
        if self._closed:
            self._vanish_if_done()

    def _on_probe(self) -> None:
        if self._gone:
            self._send_reset()
        else:
            self._acknowledge()

    def _acknowledge(self) -> None:
        if self._ack_on_wire:
            return
        arrival = self._network.transit(self.link)
        if arrival is not None:
            self._ack_on_wire = True
            receive = self._receive
            self._world.push(arrival, self._on_ack_at_remote, (receive.next, receive.limit))

    def _window_grew(self) -> bool:
        return self._receive.limit - self._limit_advertised >= streams.RECEIVE_BUFFER_BYTES // 2

    def _on_reset(self) -> None:
        if self._gone:
            return
        self._world.trace.add(self._world.now, TraceKind.RESET, self.number)
        self.fail(errno.EPIPE if self._receive.is_last_received else errno.ECONNRESET)

    def _vanish_if_done(self) -> None:
        if self._send.is_finished and self._receive.is_last_received:
            self.vanish()
