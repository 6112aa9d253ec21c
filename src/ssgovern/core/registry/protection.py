"""Delays expiry after a mass silence or a mass disconnect, and limits the expiries of one tick.

Pure. `MassSilence` recognizes the first case, for clients of all protocols. This module recognizes
the second, among the sessions of one node. Both delay an expiry for at most `hold_ms`.

**A closed connection** is stronger evidence than silence: when a process exits, the OS closes its
connections. But a restarting switch or load balancer also closes connections, and the affected
clients then reconnect. The two cases can be told apart: when processes exit, other clients stay
connected. So after a mass disconnect, a session expires once it has had a full TTL to reconnect,
provided that enough other clients were connected throughout that TTL. Otherwise its expiry is
delayed like that of a silent session.

*Enough* means an eighth of the clients that own instances on this node. The node's own clients and
read-only clients do not count. A fixed number would not work, because the few clients that bypass
the load balancer could be enough to reach it. A larger share would delay removing the dead
instances of a service that was scaled down to a fifth of its size.

The other clients must be connected *throughout*, because only their connections show that the node
is reachable. The disconnected clients get a full TTL from the moment at which enough others are
connected. A client that is connected but silent times out within that TTL, and then no longer
counts as connected.

`ProxyFailures` covers a load balancer that more clients bypass.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass

from ssgovern import limits
from ssgovern.core.registry.proxy_failures import CONNECTED_SHARE, ProxyFailures
from ssgovern.core.registry.sessions import ServerSession, SessionCounts
from ssgovern.core.registry.silence import MassSilence

_PROGRAMS_MIN = 5
"""In a cluster with fewer programs, a mass silence is as likely to be a few crashes."""
_RECONNECTS_IN_GRACE_MAX = 1_000
"""If more clients than this are disconnected, it always counts as a mass disconnect.

They may be a small share of all clients, but they are too many to reconnect within
`close_grace_ms`.
"""


@dataclass(frozen=True, slots=True)
class ProtectionPolicy:
    """The thresholds at which a mass expiry is delayed, and the length of the delay.

    Expiry is delayed when more than `share` (0 to 1) of a group fall silent or disconnect together.
    A `share` of 1 disables this protection.
    """

    share: float = 0.5
    sessions_min: int = 32
    """A node with fewer sessions treats closed connections as exits, however many they are."""
    hold_ms: float = 30_000
    window_ms: float = 5_000
    """How long an expired session still counts towards a mass disconnect."""


class Protection:
    """Decides which timed-out sessions may expire now, and holds back a mass expiry."""

    def __init__(self, policy: ProtectionPolicy) -> None:
        self._policy = policy
        programs_min = min(_PROGRAMS_MIN, policy.sessions_min)
        self.silence = MassSilence(policy.share, programs_min, policy.hold_ms)
        losses_min = policy.sessions_min if policy.share < 1.0 else math.inf
        self.proxies = ProxyFailures[ServerSession](losses_min, policy.hold_ms)
        self._ended_ms: deque[float] = deque()
        """When the sessions expired that still count towards a mass disconnect."""
        self._reachable_since_ms: float | None = None
        """Since when enough clients have been connected to show that this node is reachable.

        It is None while too few are connected.
        """
        self._many_closed_ms = -math.inf
        """Time of the last node-wide mass disconnect."""

    def on_closed(self, counts: SessionCounts, now_ms: float) -> None:
        """Detect a mass disconnect. Call for each closed connection, after updating `counts`.

        Checking only when sessions are due to expire would miss it: most clients may have
        reconnected by then, although the remaining ones still need protection.
        """
        policy = self._policy
        if policy.share >= 1.0:
            return
        self._forget_ended(now_ms)
        closed, total = counts.closed + len(self._ended_ms), counts.owners + len(self._ended_ms)
        is_most = total >= policy.sessions_min and closed > policy.share * total
        if is_most or counts.closed > _RECONNECTS_IN_GRACE_MAX:
            self._many_closed_ms = now_ms

    def on_tick(self, due: Sequence[ServerSession], counts: SessionCounts, now_ms: float) -> None:
        """Record whether enough clients are connected. Call on every tick."""
        silent = sum(1 for session in due if session.connection is not None and session.shards)
        if counts.connected - silent < CONNECTED_SHARE * counts.owners:
            self._reachable_since_ms = None
        elif self._reachable_since_ms is None:
            self._reachable_since_ms = now_ms

    def judge(
        self, due: Sequence[ServerSession], counts: SessionCounts, now_ms: float
    ) -> tuple[list[ServerSession], list[ServerSession]]:
        """Split timed-out sessions into those that end now and those held back.

        Only a limited number end per call, so as not to stall the event loop; the rest are held
        until the next call. `counts` covers all live sessions, including the due ones.
        """
        self._forget_ended(now_ms)
        ending: list[ServerSession] = []
        holding: list[ServerSession] = []
        room = limits.SESSION_ENDS_PER_TICK
        for session in due:
            if self._is_protected(session, now_ms):
                if session.held_since_ms is None:
                    session.held_since_ms = now_ms
                if now_ms - session.held_since_ms < self._policy.hold_ms:
                    holding.append(session)
                    continue
            if room > 0:
                room -= 1 + session.shards.bit_count()
                ending.append(session)
            else:
                holding.append(session)
        self._ended_ms.extend(now_ms for ended in ending if ended.shards and not ended.is_lease)
        return ending, holding

    def _is_protected(self, session: ServerSession, now_ms: float) -> bool:
        closed_ms = session.closed_at_ms
        closed_with_many = closed_ms is not None and closed_ms <= self._many_closed_ms
        return bool(session.shards) and (
            session.is_cut_off
            or (closed_with_many and not self._is_surely_gone(session, now_ms))
            or (closed_ms is not None and self.proxies.covers(session.source))
        )

    def _is_surely_gone(self, session: ServerSession, now_ms: float) -> bool:
        """Whether a client is certainly gone: it closed its connection and stayed away for a TTL.

        Only time during which enough other clients were connected counts towards that TTL. Their
        connections show that the client could have reached this node.
        """
        closed_ms, reachable_ms = session.closed_at_ms, self._reachable_since_ms
        if closed_ms is None or reachable_ms is None or not session.closed_by_peer:
            return False
        return now_ms - max(closed_ms, reachable_ms) >= session.ttl_ms

    def _forget_ended(self, now_ms: float) -> None:
        while self._ended_ms and self._ended_ms[0] <= now_ms - self._policy.window_ms:
            self._ended_ms.popleft()
