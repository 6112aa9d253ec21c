"""The sessions of one node and their expiry.

Pure: callers pass the time, in milliseconds of any monotonic clock. A heartbeat only records the
time. Each session is placed in a timer wheel at its earliest possible expiry. If it has had a
heartbeat when that time comes, it is rescheduled (a lazy form of ZooKeeper's ExpiryQueue). So a
heartbeat costs O(1) and a tick costs O(sessions due).

A lease is a session without a connection. It has its own TTL and is renewed by requests that carry
its secret. A node that renews it for a program's stream *releases* it when the program dies.

A session that owns nothing on this node may be *quiet*: its client sends heartbeats less often, and
`quiet_ms` is added to its TTL. The session loses this extra time as soon as it may own an instance
here, so a dead client's instances still expire after the normal TTL. The extra time is also cut
short when a request waits for the client to apply a change, so a dead subscriber delays that
request by at most the normal TTL.

Four rules keep live sessions from expiring: stalls of this node's event loop do not count; a
disconnected client has `close_grace_ms` to reconnect; an owner is kept while overload may block it;
and `Protection` delays mass expiry. This module only selects sessions to end; the end takes effect
when the log commits it.

Invariant: `counts` equals a full recount of all sessions.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from ssgovern import limits
from ssgovern.core.registry.expiry_hold import ExpiryHold
from ssgovern.core.registry.proxy_failures import ProxyFailures
from ssgovern.core.registry.silence import ClientOrigin, MassSilence, Silence, late_after_ms
from ssgovern.errors import SsGovernError
from ssgovern.model import SHARDS, SessionId, ShardId

_POSTPONED_MS = 1_000
"""How soon a session whose expiry was postponed is looked at again."""
_RELEASED_MS = 100
"""How long a released lease waits for the renewal of a stream that has just begun elsewhere."""
_HELD_PER_TICK = 20_000
"""Sets how many ticks are skipped while many sessions are held, that is, their expiry is delayed.

Each tick rescans all held sessions, which costs CPU time. So after a tick that expires nothing, one
tick is skipped for every `_HELD_PER_TICK` held sessions.
"""


class Connection(Protocol):
    """The part of a client connection that a session uses."""

    def refuse(self, error: SsGovernError) -> None:
        """Send the error and close."""

    def flush(self) -> None:
        """Send buffered responses."""

    def send_push(self, frame: bytes) -> None:
        """Send one push frame."""


class ServerSession:
    """A node's record of one client session or lease. Mutable, and owned by its `SessionTable`."""

    __slots__ = (
        "attached_at_ms",
        "closed_at_ms",
        "closed_by_peer",
        "connection",
        "ended",
        "held_since_ms",
        "id",
        "in_flight",
        "incomplete",
        "is_cut_off",
        "is_lease",
        "is_of_connection",
        "is_streamed",
        "last_heard_ms",
        "late_after_ms",
        "origin",
        "quiet_ms",
        "shards",
        "source",
        "stream_serial",
        "ttl_ms",
        "via_node",
        "wheel_slot",
    )

    def __init__(self, session_id: SessionId, now_ms: float, ttl_ms: float) -> None:
        self.id = session_id
        self.ttl_ms = ttl_ms
        self.quiet_ms = 0
        """Time added to the TTL while the client only subscribes and sends heartbeats less often.

        Always 0 if `shards` is not empty.
        """
        self.is_lease = False
        self.connection: Connection | None = None
        """The current connection, if any."""
        self.source = ""
        """The address from which the latest connection came, which may be a proxy's."""
        self.attached_at_ms = now_ms
        """When the session was opened or last attached to a connection."""
        self.last_heard_ms = now_ms
        self.closed_at_ms: float | None = None
        """When the connection was lost, or None if it was not lost or the client reconnected."""
        self.closed_by_peer = False
        """Whether the connection was closed from outside, by the client's OS or a middlebox.

        It is False if this node closed the connection, if it timed out, or if the client may have
        abandoned it in an outage. If it is True and the client does not reconnect, the client has
        probably exited.
        """
        self.held_since_ms: float | None = None
        self.is_cut_off = False
        """Whether a mass silence covers the session. Valid only while it is due."""
        self.late_after_ms = late_after_ms(ttl_ms)
        """The silence after which the client has missed a heartbeat."""
        self.via_node = 0
        """The node that received a lease's last renewal from its client; 0 if that is not known."""
        self.is_of_connection = False
        """Whether `via_node` renews the lease by itself while its client's connection is open."""
        self.stream_serial = 0
        """The highest serial of the streams that have renewed the lease."""
        self.is_streamed = False
        """Whether that stream may release the lease: the client has not renewed it by itself."""
        self.origin: ClientOrigin | None = None
        """A cache for `SessionTable.describe`."""
        self.ended = False
        """Whether the session has ended, but a shard's log refused the entry that records its end.

        Such a session must not be resumed.
        """
        self.incomplete = False
        """Whether registrations may have been lost, so that the client has to register again."""
        self.shards = 0
        """Bit i is set if the session may own instances in shard i, which this node leads.

        The bit is cleared when another node takes over the shard, or when a lease has no instances
        left in it. A client session keeps the bit after deregistering its instances.
        """
        self.in_flight = 0
        """The number of proposed registrations that have no outcome yet. Used only for leases."""
        self.wheel_slot = 0

    def __repr__(self) -> str:
        what = "Lease" if self.is_lease else "Session"
        return f"<{what} {self.id.hex()[:8]} heard={self.last_heard_ms:.0f}>"


@dataclass(frozen=True, slots=True)
class SessionTiming:
    """Session timeouts, in milliseconds."""

    ttl_ms: float = 5000
    """TTL of client sessions; each lease has its own."""
    close_grace_ms: float = 1000
    tick_ms: float = 250
    heartbeat_interval_ms: float = 1000
    quiet_ms: int = 0
    """The longer heartbeat interval granted to sessions that subscribe but own no instances."""


def _zeros() -> list[int]:
    return [0] * SHARDS


@dataclass(slots=True)
class SessionCounts:
    """Counts the sessions of each shard, and the owners on the whole node.

    An owner is a client session that may own instances; leases do not count. The counts are updated
    on every change, so that detecting a mass disconnect needs no scan of all sessions.
    """

    per_shard: list[int] = field(default_factory=_zeros)
    """How many sessions may own instances in each shard."""
    leases: int = 0
    owners: int = 0
    connected: int = 0
    """How many clients that may own instances are connected."""
    closed: int = 0
    """How many clients that may own instances lost their connection and have not reconnected.

    Excludes sessions recovered after a restart, which have not had a connection to this process.
    """

    def __repr__(self) -> str:
        return (
            f"<SessionCounts owners={self.owners} connected={self.connected} closed={self.closed}>"
        )

    def add(self, session: ServerSession, shards: int, by: int = 1) -> None:
        """Add a session to the counts of the shards in the mask `shards`.

        If the mask covers all of the session's shards, the node-wide counts change too. With
        `by=-1`, the session is subtracted instead. Which counts include a session depends on its
        fields, so subtract it before changing them.
        """
        if not shards:
            return
        if shards == session.shards and session.is_lease:
            self.leases += by
        elif shards == session.shards:
            self.owners += by
            self.connected += by * (session.connection is not None)
            self.closed += by * (session.closed_at_ms is not None)
        for shard in shards_of(shards):
            self.per_shard[shard] += by

    def remove(self, session: ServerSession, shards: int) -> None:
        """Take a session out of the counts. Call this before changing the session."""
        self.add(session, shards, -1)


def shards_of(mask: int) -> Iterator[ShardId]:
    """Yield the shards whose bits are set."""
    while mask:
        low = mask & -mask
        yield ShardId(low.bit_length() - 1)
        mask ^= low


class ExpiryGuard(Protocol):
    """Decides which timed-out sessions may expire. Implemented by `protection.Protection`."""

    silence: MassSilence
    proxies: ProxyFailures[ServerSession]

    def on_closed(self, counts: SessionCounts, now_ms: float) -> None:
        """Handle a lost connection; `counts` already includes it."""

    def on_tick(self, due: Sequence[ServerSession], counts: SessionCounts, now_ms: float) -> None:
        """Handle a tick of the expiry timer. Called even if no session has timed out."""

    def judge(
        self, due: Sequence[ServerSession], counts: SessionCounts, now_ms: float
    ) -> tuple[list[ServerSession], list[ServerSession]]:
        """Split timed-out sessions into those that end now and those whose expiry is delayed."""


def _on_own_machine(session: ServerSession) -> ClientOrigin:
    return ClientOrigin(session.id.hex(), "", "", "lease" if session.is_lease else "session", 0)


class SessionTable:
    """Holds all sessions of a node, tracks their heartbeats, and finds those that have expired."""

    def __init__(self, timing: SessionTiming, protection: ExpiryGuard) -> None:
        self._timing = timing
        self._protection = protection
        self._connected_late_after_ms = late_after_ms(timing.ttl_ms, timing.heartbeat_interval_ms)
        self._sessions: dict[SessionId, ServerSession] = {}
        self._wheel: dict[int, dict[ServerSession, None]] = {}
        self._next_slot: int | None = None
        self._held: dict[ServerSession, None] = {}
        self._heartbeat_requests: dict[ServerSession, None] = {}
        """Sessions that have lost their longer heartbeat interval, but were not told so yet."""
        self._ticks_to_skip = 0
        """Ticks left to skip before sessions are scanned again; see `_HELD_PER_TICK`."""
        self._last_tick_ms: float | None = None
        self._stalled_ms = 0.0
        self._latest_ms = math.inf
        """The highest value that `_running_ms` may return before the next tick.

        If more time passes without a tick, the event loop has stalled. The excess is ignored, so
        that it does not count against sessions.
        """
        self.counts = SessionCounts()
        self.last_protection_ms: tuple[float, float] | None = None
        """When the driver last saw protection start and end."""
        self.hold = ExpiryHold(protection.silence)
        self.describe: Callable[[ServerSession], ClientOrigin | None] = _on_own_machine
        """Returns where a session's client runs, or None if it has no instances."""
        protection.silence.watch(self._heard_from, self._silence_of, self._origin_of)
        self.are_clients_blocked: Callable[[], bool] = lambda: False
        """Whether this node keeps connections of the sessions' clients waiting."""

    def __len__(self) -> int:
        return len(self._sessions)

    def __repr__(self) -> str:
        return f"<SessionTable sessions={len(self)} held={len(self._held)}>"

    @property
    def held(self) -> int:
        """The number of timed-out sessions, connections and checks that protection holds back."""
        return len(self._held) + self.hold.silence.delayed

    @property
    def ttl_ms(self) -> float:
        """Time without a heartbeat after which a session expires."""
        return self._timing.ttl_ms

    @property
    def quiet_ms(self) -> int:
        """The longer heartbeat interval that `set_quiet` grants to clients that only subscribe."""
        return self._timing.quiet_ms

    def ids(self) -> Iterable[SessionId]:
        """Return the ids of all sessions, in no order."""
        return self._sessions.keys()

    def age_ms(self, then_ms: float, now_ms: float) -> float:
        """Return the age of a session timestamp, excluding stalls of this node."""
        return max(0.0, self._running_ms(now_ms) - then_ms)

    def find(self, session_id: SessionId) -> ServerSession | None:
        """Return the session with this id, or None if it is not in the table."""
        return self._sessions.get(session_id)

    # --- lifecycle -------------------------------------------------------------------------

    def open(self, session_id: SessionId, now_ms: float, shards: int = 0) -> ServerSession:
        """Add a new session with a full TTL."""
        session = self._add(session_id, now_ms, self._timing.ttl_ms)
        self.add_shards(session, shards)
        return session

    def open_lease(self, session_id: SessionId, now_ms: float, ttl_ms: float) -> ServerSession:
        """Add a new lease with a full TTL."""
        lease = self._add(session_id, now_ms, ttl_ms)
        lease.is_lease = True
        return lease

    def _add(self, session_id: SessionId, now_ms: float, ttl_ms: float) -> ServerSession:
        assert session_id not in self._sessions, f"session {session_id.hex()} opened twice"
        session = ServerSession(session_id, self._running_ms(now_ms), ttl_ms)
        self._sessions[session_id] = session
        self._schedule(session)
        return session

    def extend(self, lease: ServerSession, ttl_ms: float) -> None:
        """Raise a lease's TTL to `ttl_ms`; a granted TTL is never lowered."""
        if ttl_ms > lease.ttl_ms:
            self._set_ttl(lease, ttl_ms)

    def _set_ttl(self, session: ServerSession, ttl_ms: float) -> None:
        session.ttl_ms = ttl_ms
        self._reschedule(session)

    def set_quiet(self, session: ServerSession, *, wanted: bool) -> int:
        """Grant or withdraw a session's longer heartbeat interval; return that interval, or 0."""
        quiet_ms = self._timing.quiet_ms if wanted and not session.shards else 0
        if quiet_ms != session.quiet_ms:
            session.quiet_ms = quiet_ms
            self._reschedule(session)
        return quiet_ms

    def request_heartbeat(self, session: ServerSession, now_ms: float) -> None:
        """Ask for a heartbeat from a quiet client, that is, one that sends them less often.

        The session also loses its extra time: it now expires as if a normal client had sent its
        last heartbeat one interval ago.
        """
        silent_ms = self.age_ms(session.last_heard_ms, now_ms)
        quiet_ms = max(0, math.ceil(silent_ms - self._timing.heartbeat_interval_ms))
        if quiet_ms < session.quiet_ms:
            session.quiet_ms = quiet_ms
            self._reschedule(session)
            self._heartbeat_requests[session] = None

    def take_heartbeat_requests(self) -> list[ServerSession]:
        """Return the sessions whose clients must be asked to resume normal heartbeats."""
        requested = list(self._heartbeat_requests)
        self._heartbeat_requests.clear()
        return requested

    def add_shards(self, session: ServerSession, shards: int) -> None:
        """Note that the session may own instances in the shards of this mask."""
        added = shards & ~session.shards
        if added:
            session.shards |= added
            self.counts.add(session, added)
            if session.quiet_ms:
                self.set_quiet(session, wanted=False)
                self._heartbeat_requests[session] = None

    def remove_shards(self, session: ServerSession, shards: int) -> None:
        """Note that this node no longer has to expire the session in the shards of this mask."""
        gone = shards & session.shards
        self.counts.remove(session, gone)
        session.shards ^= gone

    def remove_shards_from_all(self, shards: int) -> int:
        """Stop expiring sessions in these shards, because another node leads them now.

        Drops the sessions that are left with neither a shard nor a connection, and returns their
        number. Each call scans all sessions, so pass all shards in one call.
        """
        shards &= sum(1 << shard for shard, count in enumerate(self.counts.per_shard) if count)
        if not shards:
            return 0
        touched = [session for session in self._sessions.values() if session.shards & shards]
        dropped = 0
        for session in touched:
            self.remove_shards(session, shards)
            dropped += self.drop_idle(session)
        return dropped

    def drop_idle(self, session: ServerSession) -> bool:
        """Drop a session that owns nothing on this node and has no connection to it.

        Return whether it was dropped. No log entry is proposed to end the session: the nodes on
        which it owns instances are responsible for expiring it.
        """
        if session.shards or session.connection is not None:
            return False
        self.end(session)
        return True

    def renew(self, session: ServerSession, now_ms: float) -> None:
        """Give a session a full TTL, even if its connection to this node was closed.

        Needed after a failover: the client sends heartbeats to the old primary until it learns of
        the new one.
        """
        if session.closed_at_ms is not None:
            self._set_connection(session, session.connection, None)
        self.touch(session, now_ms)

    def on_renewal(
        self,
        lease: ServerSession,
        now_ms: float,
        via_node: int,
        *,
        is_of_connection: bool,
        stream_serial: int = 0,
    ) -> None:
        """Give a lease a full TTL, and learn when and where to expect its next renewal."""
        # Most clients renew three times in a TTL, and some of their renewals come early.
        interval_ms = max(self.age_ms(lease.last_heard_ms, now_ms), lease.ttl_ms / 3)
        # The lease of a closed connection must not be late before its grace period is over.
        lease.late_after_ms = late_after_ms(
            lease.ttl_ms, math.inf if is_of_connection else interval_ms
        )
        lease.via_node, lease.is_of_connection, lease.origin = via_node, is_of_connection, None
        if stream_serial and stream_serial >= lease.stream_serial:
            lease.stream_serial, lease.is_streamed = stream_serial, True
        elif not is_of_connection:
            lease.is_streamed = False
        self.renew(lease, now_ms)

    def release(self, lease: ServerSession, stream_serial: int, now_ms: float) -> None:
        """Let a lease expire soon, because its stream has ended, unless there is a later stream."""
        if lease.is_streamed and stream_serial >= lease.stream_serial:
            # The stream's node has already waited for the grace period of a closed connection.
            waited_ms = self._timing.close_grace_ms - _RELEASED_MS
            self._set_connection(lease, None, self._running_ms(now_ms) - waited_ms)
            self._reschedule(lease)

    def renew_all(self, now_ms: float) -> None:
        """Give every session a full TTL, after a period in which this node was unreachable."""
        for session in self._sessions.values():
            self.renew(session, now_ms)

    def mark_all_incomplete(self) -> None:
        """Mark every session as possibly missing registrations."""
        for session in self._sessions.values():
            session.incomplete = True

    def touch(self, session: ServerSession, now_ms: float) -> None:
        """Record a heartbeat, or any other message from the client."""
        heard_ms = now_ms - self._stalled_ms
        # This repeats `_running_ms` inline for speed, because it runs for every request.
        session.last_heard_ms = heard_ms if heard_ms < self._latest_ms else self._latest_ms

    def attach(
        self, session: ServerSession, connection: Connection, now_ms: float
    ) -> Connection | None:
        """Attach a connection to the session; return the previous one."""
        before = session.connection
        self._set_connection(session, connection, None)
        self.touch(session, now_ms)
        self.set_quiet(session, wanted=False)
        session.attached_at_ms = session.last_heard_ms
        session.late_after_ms = self._connected_late_after_ms
        return before

    def detach(
        self, session: ServerSession, connection: Connection, now_ms: float, by_peer: bool = False
    ) -> None:
        """Handle a connection that closed without a goodbye: allow `close_grace_ms` to reconnect.

        Does nothing unless it is the session's current connection. `by_peer` means that neither
        this node nor a timeout closed it.
        """
        if session.connection is not connection:
            return
        closed_at_ms = self._running_ms(now_ms)
        self._set_connection(session, None, closed_at_ms)
        # A client closes its connection in an outage too, and the node sees that only afterwards.
        session.closed_by_peer = by_peer and not self._is_cut_off(session)
        self._protection.on_closed(self.counts, closed_at_ms)
        if session.shards and session.source:
            self._protection.proxies.on_lost(session.source, session, closed_at_ms)
        self._reschedule(session)

    def _set_connection(
        self, session: ServerSession, connection: Connection | None, closed_at_ms: float | None
    ) -> None:
        self.counts.remove(session, session.shards)
        session.connection = connection
        session.closed_at_ms = closed_at_ms
        self.counts.add(session, session.shards)

    def end(self, session: ServerSession) -> None:
        """Remove a session, so that its later requests fail. Call it when proposing its end."""
        del self._sessions[session.id]
        self.counts.remove(session, session.shards)
        session.connection = None
        self._unschedule(session)
        self._held.pop(session, None)

    # --- time ------------------------------------------------------------------------------

    def start(self, now_ms: float) -> None:
        """Start the clock, so that a stall before the first tick is detected too."""
        self._last_tick_ms = now_ms

    def tick(self, now_ms: float) -> list[ServerSession]:
        """Return the sessions to end now. Call every `tick_ms`; late calls count as a stall."""
        timing = self._timing
        if self._last_tick_ms is not None:
            late = now_ms - self._last_tick_ms - timing.tick_ms
            if late > timing.tick_ms:
                # No heartbeat can be received while the event loop is stalled, so that time does
                # not count against any session.
                self._stalled_ms += late
        self._last_tick_ms = now_ms
        running_ms = now_ms - self._stalled_ms
        self._latest_ms = running_ms + 2 * timing.tick_ms
        self.hold.silence.on_tick(running_ms)
        sources = (
            session.source
            for session in self._sessions.values()
            if session.shards and session.connection is not None
        )
        self._protection.proxies.on_tick(sources, self._origin_of, running_ms)

        if self._ticks_to_skip:
            self._ticks_to_skip -= 1
            return []
        due: list[ServerSession] = []
        for session in list(self._held):
            if self._deadline(session) <= running_ms:
                due.append(session)
                continue
            del self._held[session]
            session.held_since_ms = None
            self._schedule(session)
        due += self._take_due(running_ms)
        due = [
            server_session
            for server_session in due
            if not self._maybe_postpone(server_session, running_ms)
        ]
        self._protection.on_tick(due, self.counts, running_ms)
        if not due:
            return due
        for session in due:
            session.is_cut_off = self._is_cut_off(session)
        ending, holding = self._protection.judge(due, self.counts, running_ms)
        for session in holding:
            self._held[session] = None
        if not ending:
            self._ticks_to_skip = len(holding) // _HELD_PER_TICK
        return ending

    def _maybe_postpone(self, session: ServerSession, running_ms: float) -> bool:
        """Put a timed-out session back into the wheel if its client may be waiting for a node."""
        overdue_ms = running_ms - self._deadline(session)
        if session.is_lease:
            may_be_waiting = self.hold.postpones(overdue_ms, session.ttl_ms)
        else:
            # A session's client needs only this node's native port.
            may_postpone = bool(session.shards) and overdue_ms < limits.EXPIRY_HOLD_MS_MAX
            may_be_waiting = may_postpone and self.are_clients_blocked()
        if may_be_waiting:
            self.postpone(session, running_ms + self._stalled_ms)
        return may_be_waiting

    def postpone(self, session: ServerSession, now_ms: float) -> None:
        """Put a timed-out session back into the wheel, so that a later tick returns it again."""
        self._held.pop(session, None)
        session.held_since_ms = None
        self._schedule(session, now_ms - self._stalled_ms + _POSTPONED_MS)

    def _heard_from(self) -> list[ServerSession]:
        """Return the sessions whose heartbeats or silence are evidence about the network."""
        return [
            session
            for session in self._sessions.values()
            if session.shards
            and not (session.closed_at_ms is not None and session.closed_by_peer)
            and not (session.is_of_connection and not self._silence_of(session).is_late)
        ]

    def _silence_of(self, session: ServerSession) -> Silence:
        silent_ms = self.age_ms(session.last_heard_ms, self._last_tick_ms or 0.0)
        return Silence(silent_ms, session.late_after_ms, session.ttl_ms)

    def _origin_of(self, session: ServerSession) -> ClientOrigin | None:
        session.origin = session.origin or self.describe(session)
        return session.origin

    def _is_cut_off(self, session: ServerSession) -> bool:
        silence, ttl_ms = self.hold.silence, session.ttl_ms
        # Finding an origin is slow, so try the group of all clients first.
        return bool(silence.protected) and (
            silence.covers(None, ttl_ms) or silence.covers(self._origin_of(session), ttl_ms)
        )

    def _running_ms(self, now_ms: float) -> float:
        """Return the current time on a clock that stands still while the event loop is stalled.

        Even a stall that no tick has detected yet is subtracted. Otherwise a heartbeat read right
        after the stall would get a timestamp in the future, and a dead session would expire late by
        the length of the stall.
        """
        return min(now_ms - self._stalled_ms, self._latest_ms)

    def _take_due(self, running_ms: float) -> list[ServerSession]:
        due: list[ServerSession] = []
        wheel, tick_ms = self._wheel, self._timing.tick_ms
        now_slot = int(running_ms // tick_ms)
        first = self._next_slot
        if first is None:
            first = min(wheel, default=now_slot)
        for slot in range(first, now_slot + 1):
            for session in wheel.pop(slot, ()):
                deadline = self._deadline(session)
                if deadline <= running_ms:
                    due.append(session)
                    continue
                # The code of `_schedule` is inlined here for speed, because it runs for every live
                # session once per TTL.
                session.wheel_slot = later = int(deadline // tick_ms) + 1
                if later in wheel:
                    wheel[later][session] = None
                else:
                    wheel[later] = {session: None}
        self._next_slot = now_slot + 1
        return due

    def _deadline(self, session: ServerSession) -> float:
        deadline = session.last_heard_ms + session.ttl_ms + session.quiet_ms
        if session.closed_at_ms is not None:
            return min(deadline, session.closed_at_ms + self._timing.close_grace_ms)
        return deadline

    def _schedule(self, session: ServerSession, earliest_ms: float = -math.inf) -> None:
        # Use the first slot that begins after the deadline.
        slot = int(max(self._deadline(session), earliest_ms) // self._timing.tick_ms) + 1
        session.wheel_slot = max(slot, self._next_slot or 0)
        self._wheel.setdefault(session.wheel_slot, {})[session] = None

    def _reschedule(self, session: ServerSession) -> None:
        if session not in self._held:
            self._unschedule(session)
            self._schedule(session)

    def _unschedule(self, session: ServerSession) -> None:
        waiting = self._wheel.get(session.wheel_slot)
        if waiting is not None:
            waiting.pop(session, None)
            if not waiting:
                del self._wheel[session.wheel_slot]

    def validate(self) -> None:
        """Assert every invariant. For tests and the simulator; walks everything."""
        waiting = 0
        for slot, sessions in self._wheel.items():
            assert sessions, f"empty wheel slot {slot} was not removed"
            assert self._next_slot is None or slot >= self._next_slot, "a slot was skipped"
            for session in sessions:
                assert session.wheel_slot == slot
                assert self._sessions[session.id] is session
            waiting += len(sessions)
        assert waiting + len(self._held) == len(self._sessions), self
        counts = SessionCounts()
        for session in self._sessions.values():
            counts.add(session, session.shards)
            assert not (session.quiet_ms and session.shards), f"{session!r} is a quiet owner"
        assert counts == self.counts, f"{self.counts!r} should be {counts!r}"
