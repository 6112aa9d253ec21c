"""Decides which heartbeats one connection sends, and when its node counts as silent.

Pure. `next_beat` is called once per heartbeat interval. Most beats are one-way, because writing a
response costs a node more than reading the beat. A connection that carries only subscriptions may
be *quiet*: with the node's permission it sends one heartbeat per `quiet_ms` and nothing in between.

Between requests, TCP acknowledgements show that the node is still reachable. `last_packet_s` is the
time since the last packet from the node's machine; TCP keepalive keeps that time short while the
network works. A proxy acknowledges packets itself, so a connection through one is never quiet.

Invariants: a silent node is detected early enough to reconnect before the session expires, if the
time to live allows it; a connection is quiet only while the node's latest response permits it, and
only if the client could still detect a broken network path before the node stops waiting for this
subscriber.
"""

from __future__ import annotations

import math
from enum import Enum

from ssgovern.wire.pb import native_pb2

SILENT_BEATS_MAX = 2
"""How many heartbeat requests in a row may time out before the connection is dropped.

Any message from the node resets the count.
"""
_BEATS_PER_REQUEST_MAX = 5
QUIET_BEATS_PER_REQUEST = 5
"""Some requests remain, for proxies that keep the client's address and port."""
_INTERVAL_MS_MIN = 10
_ACKNOWLEDGEMENT_S = 0.5
"""The time allowed for the acknowledgement of a keepalive probe."""


class HeartbeatKind(Enum):
    """The kind of message that one heartbeat interval sends."""

    NOTHING = "nothing"
    ONE_WAY = "one-way"
    REQUEST = "request"


class HeartbeatSchedule:
    """The heartbeats of one connection.

    The node's silence is counted in unanswered heartbeats, not in seconds, because this process may
    itself have stalled. The responses are then waiting in the socket buffer, and there is time to
    read them before the next heartbeat.
    """

    __slots__ = (
        "_beats_per_request",
        "_has_packet_times",
        "_is_direct",
        "_one_way_left",
        "_quiet_one_way_left",
        "_quiet_s",
        "_quiet_until_s",
        "interval_s",
        "keepalive_s",
        "silent",
    )

    def __init__(self, hello: native_pb2.HelloResponse, local_address: str = "") -> None:
        self._is_direct = bool(local_address) and hello.client_address == local_address
        self._has_packet_times = False
        interval_ms = max(hello.heartbeat_interval_ms, _INTERVAL_MS_MIN)
        self.interval_s = interval_ms / 1000.0
        # Only some beats are requests, which the node answers. Compute how many beats may pass
        # between two requests. The time to live must cover three things: those beats, the
        # unanswered requests that reveal a silent node, and one interval for reconnecting.
        fitting = hello.session_ttl_ms // interval_ms - SILENT_BEATS_MAX - 1
        most = _BEATS_PER_REQUEST_MAX if hello.one_way_heartbeats else 1
        self._beats_per_request = max(1, min(fitting, most))
        # Choose the keepalive time so that a quiet client notices a broken network before the node
        # stops waiting for it. The node waits at most the time to live minus one interval. That
        # period must cover the idle time before a keepalive probe, the probe's acknowledgement, and
        # one more interval for a heartbeat request.
        room_s = hello.session_ttl_ms / 1000.0 - 2 * self.interval_s - _ACKNOWLEDGEMENT_S
        self.keepalive_s = max(0, min(math.ceil(2 * self.interval_s), math.floor(room_s)))
        """The idle time after which TCP sends a keepalive probe.

        It is 0 if the time to live leaves no room for a probe. The connection must then never be
        quiet.
        """
        self._one_way_left = self._quiet_one_way_left = 0
        self._quiet_s = 0.0
        self._quiet_until_s: float | None = None
        """When the next heartbeat is due, or None if the connection is not quiet.

        `probe` sets it to minus infinity, which makes a request due at once.
        """
        self.silent = 0
        """How many requests in a row have timed out without any message from the node."""

    def __repr__(self) -> str:
        return f"<HeartbeatSchedule quiet_until={self._quiet_until_s} silent={self.silent}>"

    @property
    def is_silent(self) -> bool:
        """Whether the node has been silent for so long that the connection must be dropped."""
        return self.silent >= SILENT_BEATS_MAX

    def may_be_quiet(self, last_packet_s: float) -> bool:
        """Return whether TCP keepalive would reveal a broken path. Call this before each beat."""
        # Without keepalive, and in sandboxes such as gVisor, that time is always 0.
        self._has_packet_times |= last_packet_s > 0.0
        return self._is_direct and self._has_packet_times

    def next_beat(
        self, now_s: float, *, only_follows: bool, last_packet_s: float = 0.0
    ) -> HeartbeatKind:
        """Return the kind of heartbeat to send now.

        If the result is a request, call `on_response` or `on_timeout` before calling this again.
        """
        if self._until_overdue_s(last_packet_s) <= 0.0:
            self.probe()
        if self._quiet_until_s is not None:
            if only_follows and now_s < self._quiet_until_s:
                return HeartbeatKind.NOTHING
            if only_follows and self._quiet_one_way_left:
                self._quiet_one_way_left -= 1
                self._quiet_until_s = now_s + self._quiet_s
                return HeartbeatKind.ONE_WAY
        elif self._one_way_left:
            self._one_way_left -= 1
            return HeartbeatKind.ONE_WAY
        self._one_way_left = self._beats_per_request - 1
        self._quiet_until_s = None
        return HeartbeatKind.REQUEST

    def pause_s(self, beat: HeartbeatKind, last_packet_s: float, now_s: float) -> float:
        """Return the time to the next beat.

        On a quiet connection, the pause ends early when a keepalive acknowledgement is due. It
        also ends at a multiple of the interval, so that all quiet connections share one wake-up.
        """
        if beat is HeartbeatKind.REQUEST or self._quiet_until_s is None:
            return self.interval_s
        overdue_s = max(self._until_overdue_s(last_packet_s), _INTERVAL_MS_MIN / 1000.0)
        # The margin keeps a timer that fires slightly early from causing an extra wake-up.
        margin_s = self.interval_s / 50
        shared_s = self.interval_s + margin_s - (now_s + margin_s) % self.interval_s
        return min(self.interval_s, shared_s, overdue_s)

    def _until_overdue_s(self, last_packet_s: float) -> float:
        return self.keepalive_s + _ACKNOWLEDGEMENT_S - last_packet_s

    def on_response(self, sent_s: float, response: native_pb2.HeartbeatResponse) -> None:
        """Handle the response to the request sent at `sent_s`."""
        self.silent = 0
        if response.quiet_ms and self._quiet_until_s is None:
            self._quiet_s = response.quiet_ms / 1000.0
            self._quiet_until_s = sent_s + self._quiet_s
            self._quiet_one_way_left = QUIET_BEATS_PER_REQUEST - 1

    def on_timeout(self, *, received: bool, last_packet_s: float = 0.0) -> None:
        """Handle an unanswered request; `received` is whether the node sent anything else."""
        self.silent = 0 if received else self.silent + 1
        if self.silent and self._until_overdue_s(last_packet_s) <= 0.0:
            # Declare the node silent at once instead of sending another request. Another request
            # would help only if the node's process were merely stalled. But in that case its kernel
            # would still answer TCP keepalive probes, and those answers have stopped.
            self.silent = SILENT_BEATS_MAX
        self.probe()

    def probe(self) -> None:
        """Make the next heartbeat a request, which the node must answer.

        This holds even if a response that arrives in the meantime allows the connection to be
        quiet.
        """
        self._quiet_until_s = -math.inf
        self._quiet_one_way_left = 0
