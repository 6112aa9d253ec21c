"""Checks that sessions expire on time, and that mass-expiry protection does not last for ever.

Uses its own clock: the node's monotonic time minus simulated pauses. Independent of how the node
computes deadlines.
"""

from __future__ import annotations

from collections.abc import Callable

from ssgovern.core.registry.sessions import ServerSession, SessionTable
from ssgovern.server.node.config.keys import ServerConfig
from ssgovern.server.node.node import SESSION_TICK_MS
from ssgovern_sim.world.process import Process

# The node may underestimate a pause by up to two ticks.
_PAUSE_TOLERANCE_MS = 2 * SESSION_TICK_MS
_LATE_MS = 4 * SESSION_TICK_MS


class SessionsJudge:
    """Checks the expiry of one node's sessions.

    A session must not expire early (S1) or too late (S2), and mass-expiry protection must end (S3).
    """

    def __init__(self, process: Process, config: ServerConfig, fail: Callable[[str], None]) -> None:
        self._process = process
        self._session = config.session
        self._hold_ms = config.protection.hold_ms
        self._fail = fail
        self._paused_at: float | None = None
        self._paused_ms = 0.0
        self._pauses: list[tuple[float, float]] = []
        self._last_seen: dict[bytes, float] = {}
        self._closed: dict[bytes, float] = {}
        self._held: dict[bytes, float] = {}
        self._quiet: dict[bytes, float] = {}
        """The time added to the TTL of each quiet session (no instances, slow heartbeats)."""
        self.expired = 0

    def running_ms(self) -> float:
        """Return the node's monotonic time, minus the time that it spent paused."""
        now = self._process.monotonic() * 1000.0 if self._paused_at is None else self._paused_at
        return now - self._paused_ms

    # --- events ----------------------------------------------------------------------------

    def on_started(self) -> None:
        """Reset after a restart: the node has no sessions, and its clock may have been reset."""
        self._paused_at = None
        self._paused_ms = 0.0
        self._pauses.clear()
        self._last_seen.clear()
        self._closed.clear()
        self._held.clear()
        self._quiet.clear()

    def on_paused(self) -> None:
        self._paused_at = self._process.monotonic() * 1000.0

    def on_resumed(self) -> None:
        if self._paused_at is not None:
            length_ms = self._process.monotonic() * 1000.0 - self._paused_at
            self._paused_ms += length_ms
            self._paused_at = None
            self._pauses.append((self.running_ms(), length_ms))

    def on_ready(self, table: SessionTable) -> None:
        """Start the TTL of recovered sessions now, since clients could not connect earlier."""
        now = self.running_ms()
        for session_id in table._sessions:
            self._last_seen[session_id] = now

    def on_heard(self, session: ServerSession) -> None:
        self._last_seen[session.id] = self.running_ms()
        self._closed.pop(session.id, None)

    def on_quiet(self, session: ServerSession, *, wanted: bool) -> None:
        if wanted and not session.shards:
            self._quiet[session.id] = self._session.follower_interval_ms
        else:
            self._quiet.pop(session.id, None)

    def on_heartbeat_requested(self, session: ServerSession) -> None:
        if session.id in self._quiet:
            silent_ms = self.running_ms() - self._last_seen[session.id]
            extra_ms = max(0.0, silent_ms - self._session.heartbeat_interval_ms)
            self._quiet[session.id] = min(self._quiet[session.id], extra_ms)

    def on_detached(self, session: ServerSession) -> None:
        self._closed[session.id] = self.running_ms()

    def closed_at(self, session_id: bytes) -> float | None:
        """Return when the session disconnected (in `running_ms`), or None. Call before `on_end`."""
        return self._closed.get(session_id)

    def on_end(self, session: ServerSession, *, expired: bool) -> None:
        last_seen = self._last_seen.pop(session.id, None)
        closed = self._closed.pop(session.id, None)
        ttl_ms = self._ttl_ms(session)
        self._held.pop(session.id, None)
        self._quiet.pop(session.id, None)
        if not expired:
            return
        self.expired += 1
        if last_seen is None or session.ended:
            # Skip the check for a premature expiry. The session has already expired once: the node
            # could not write that to the log, and is now trying again.
            return
        now = self.running_ms()
        silent_ms, closed_ms = now - last_seen, 0.0 if closed is None else now - closed
        since = last_seen if closed is None else min(last_seen, closed)
        tolerance_ms = 1.0 + _PAUSE_TOLERANCE_MS * sum(when >= since for when, _ in self._pauses)
        is_silent = silent_ms >= ttl_ms - tolerance_ms
        is_closed = closed is not None and (
            closed_ms >= self._session.close_grace_ms - tolerance_ms
        )
        if not (is_silent or is_closed):
            self._fail(
                f"S1: session {session.id.hex()[:8]} expired {silent_ms:.0f} ms after last contact"
                + ("" if closed is None else f", {closed_ms:.0f} ms after its connection closed")
            )

    def _ttl_ms(self, session: ServerSession) -> float:
        if session.id in self._quiet and not session.shards:
            return self._session.ttl_ms + self._quiet[session.id]
        return session.ttl_ms if session.is_lease else self._session.ttl_ms

    # --- overdue sessions ------------------------------------------------------------------

    def check(self, table: SessionTable) -> None:
        """Check for overdue sessions. Call only while the node runs and its disk works."""
        now = self.running_ms()
        # Allow extra time, because the node extends every session's deadline by the length of each
        # stall or pause that it detects.
        slack_ms = _LATE_MS + 2 * max(table._stalled_ms, sum(length for _, length in self._pauses))
        held = {session.id: None for session in table._held}
        for session_id in [held_id for held_id in self._held if held_id not in held]:
            del self._held[session_id]
        for session in table._sessions.values():
            if session.id in held:
                since = self._held.setdefault(session.id, now)
                if now - since > self._hold_ms + slack_ms:
                    self._fail(
                        f"S3: session {session.id.hex()[:8]} is held for {now - since:.0f} ms"
                    )
                continue
            overdue_ms = now - self._last_seen.get(session.id, now) - self._ttl_ms(session)
            if session.id in self._closed:
                grace_ms = now - self._closed[session.id] - self._session.close_grace_ms
                overdue_ms = max(overdue_ms, grace_ms)
            if overdue_ms > slack_ms:
                self._fail(f"S2: session {session.id.hex()[:8]} is overdue by {overdue_ms:.0f} ms")
