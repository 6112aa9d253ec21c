"""The task that expires sessions and measures event loop stalls.

Invariant: a node without a lease expires no sessions. Such a node sends its clients to other nodes,
so missing heartbeats do not mean that a client is gone. When the node regains the lease, every
session gets a full TTL.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from itertools import islice

from ssgovern.core.registry.sessions import ServerSession, shards_of
from ssgovern.core.replication.proposals import Proposal
from ssgovern.errors import SessionUnknownError
from ssgovern.model import Outcome, SessionId
from ssgovern.server.api.native.connection import NativeConnection
from ssgovern.server.api.native.server import NativeServer
from ssgovern.server.api.paused_members import MEMBERS_MAX, LaneMember, PausedMembers
from ssgovern.server.service.registry import RegistryService
from ssgovern.wire.frames import HEARTBEAT_PUSH
from ssgovern.wire.pb import log_pb2, model_pb2

log = logging.getLogger("ssgovern.sessions")

_USUAL_LATENESS_S = 0.002
_PROTECTION_PAUSE_MS = 3_000
"""Shorter pauses are not reported. A returning client is heard, disconnects, and is held again."""
_TICKS_UNTIL_LOST = 20
"""Ticks between two scans for persistent instances whose retention time has expired."""


class SessionDriver:
    """Expires sessions on a timer, and retries if the end of a session fails to commit."""

    def __init__(self, registry: RegistryService, tick_ms: float) -> None:
        self._registry = registry
        self._tick_s = tick_ms / 1000.0
        self._loop = asyncio.get_running_loop()
        self._protecting_ms: tuple[float, float] | None = None
        """When the current protection first and last held a client back."""
        self.has_lease: Callable[[], bool] = lambda: True
        """Whether this node holds a lease for its shards."""
        self.on_tick: Callable[[float, float], None] = _ignore
        """Called with the time in seconds and the tick's delay in milliseconds."""
        self.remove_lost: Callable[[], object] = lambda: None
        """Removes the persistent instances whose owner has been gone for the whole retention
        period.
        """
        self.is_removal_due: Callable[[], bool] = lambda: False
        """Whether `remove_lost` must run in this tick, ahead of its regular schedule."""
        self.paused: PausedMembers | None = None
        self._awaiting_placeholder: set[SessionId] = set()
        self.stall_ms_max = 0.0
        """The longest delay of a tick."""
        self.stalled_s = 0.0
        """The total delay of all ticks, excluding normal timer jitter."""

    async def run(self, server: NativeServer) -> None:
        """Tick the session table until cancelled."""
        ticks = 0
        frozen = False
        while True:
            due = self._loop.time() + self._tick_s
            await asyncio.sleep(self._tick_s)
            now = self._loop.time()
            late_ms = (now - due) * 1000.0
            self.stall_ms_max = max(self.stall_ms_max, late_ms)
            self.on_tick(now, late_ms)
            self.stalled_s += max(0.0, now - due - _USUAL_LATENESS_S)
            self._registry.sessions.hold.on_tick(now * 1000.0)
            if self.has_lease():
                if frozen:
                    self._registry.sessions.renew_all(now * 1000.0)
                frozen = False
                self._expire(now * 1000.0)
                self._registry.retry_ends()
            else:
                frozen = True
            for session in self._registry.sessions.take_heartbeat_requests():
                if session.connection is not None:
                    session.connection.send_push(HEARTBEAT_PUSH)
            ticks += 1
            if ticks % 4 == 0:
                server.sweep()
            if (ticks % _TICKS_UNTIL_LOST == 0 or self.is_removal_due()) and not frozen:
                self.remove_lost()

    def _expire(self, now_ms: float) -> None:
        sessions = self._registry.sessions
        expired = 0
        for session in sessions.tick(now_ms):
            if session.id in self._awaiting_placeholder or self._maybe_hold(session):
                sessions.postpone(session, now_ms)
            else:
                self._end(session)
                expired += 1
        if expired:
            log.info("%d sessions expired, %d are left", expired, len(sessions))
        self._report_protection(now_ms)

    def _maybe_hold(self, session: ServerSession) -> bool:
        """Delay the end of a silent session that has members of lanes, which may be paused."""
        connection = session.connection
        if self.paused is None or not isinstance(connection, NativeConnection):
            return False

        def expire() -> None:
            self._awaiting_placeholder.discard(session.id)
            if self._registry.sessions.find(session.id) is session and self.has_lease():
                self._end(session)

        is_held = self.paused.maybe_hold(connection.transport, self._lane_members(session), expire)
        if is_held:
            self._awaiting_placeholder.add(session.id)
        return is_held

    def _lane_members(self, session: ServerSession) -> list[LaneMember]:
        states = map(self._registry.state_at, shards_of(session.shards))
        owned = (entry for state in states for entry in state.owned.get(session.id, ()))
        members = []
        # A bridge owns thousands of instances, and is no developer's process.
        for entry in islice(owned, MEMBERS_MAX):
            instance = model_pb2.Instance.FromString(entry.encoded)
            if lane := instance.metadata.get("lane"):
                members.append(LaneMember(entry.key, instance.host, instance.port, lane))
        return members

    def _report_protection(self, now_ms: float) -> None:
        sessions = self._registry.sessions
        first_ms, last_ms = self._protecting_ms or (now_ms, now_ms)
        if sessions.held:
            if self._protecting_ms is None:
                scopes = ", ".join(sessions.hold.silence.silent_scopes())
                log.warning(
                    "mass expiry protection has started: many clients %s; their instances stay "
                    "listed in case a network cut them off (`ss-govern sessions` lists them)",
                    f"of {scopes} fell silent" if scopes else "are gone at once",
                )
            self._protecting_ms = first_ms, now_ms
        elif now_ms - last_ms > _PROTECTION_PAUSE_MS:
            self._protecting_ms, sessions.last_protection_ms = None, (first_ms, last_ms)
            log.warning("mass expiry protection has ended after %.0f s", (last_ms - first_ms) / 1e3)

    def _end(self, session: ServerSession) -> None:
        connection = session.connection
        self._registry.end_session(session, log_pb2.SESSION_END_EXPIRED, self)
        if connection is not None:
            connection.refuse(
                SessionUnknownError(
                    "the session expired: no heartbeat came in time; say hello again",
                    session_id=session.id.hex(),
                )
            )

    def on_outcome(self, proposal: Proposal, outcome: Outcome) -> None:
        """Schedule a retry if a session's end was not committed."""
        if outcome.error is not None:
            record = proposal.record
            assert isinstance(record, log_pb2.Record), f"{proposal!r} ends a session"
            ended = SessionId(record.session_ended.session_id)
            self._registry.retry_end(ended, proposal.shard, self._loop.time() * 1000.0)


def _ignore(_now_s: float, _late_ms: float) -> None:
    """Do nothing: the default callback."""
