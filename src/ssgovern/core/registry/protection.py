"""Delays expiry when too many sessions would expire together.

Pure. When more than a set share of a shard's sessions are due to expire together, a fault of this
node or its network is likelier than the death of all those clients, and expiring them would empty
working services. So their expiry is delayed, and the delay is reported to operators. The delay has
a time limit. (Eureka's self-preservation has none, and keeps dead instances for ever.)

Clients cut off at the same moment fall due one after another, because their heartbeats were spread
over an interval. So "together" means within a time window: sessions that have already expired in
that window still count as due. The renewals of leases can be up to a TTL apart, so the window for a
lease is its TTL.

Sessions and leases arrive over separate ports, which can fail independently. So the share is also
computed separately for sessions and for leases.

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
"""

from __future__ import annotations

import heapq
import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from ssgovern import limits
from ssgovern.core.registry.sessions import ServerSession, SessionCounts, count_shards, shards_of
from ssgovern.model import SHARDS

_CONNECTED_SHARE = 1 / 8
"""Share of instance-owning clients that must be connected for the node to count as reachable."""
_RECONNECTS_IN_GRACE_MAX = 1_000
"""If more clients than this are disconnected, it always counts as a mass disconnect.

They may be a small share of all clients, but they are too many to reconnect within
`close_grace_ms`.
"""


@dataclass(frozen=True, slots=True)
class ProtectionPolicy:
    """The thresholds at which a mass expiry is delayed, and the length of the delay.

    Expiry is delayed when more than `share` (0 to 1) of a shard's sessions time out together. A
    `share` of 1 disables this protection.
    """

    share: float = 0.5
    sessions_min: int = 32
    hold_ms: float = 30_000
    window_ms: float = 5_000
    lease_window_ms_max: float = 60_000
    """Upper limit on how long an expired lease counts towards a mass expiry, whatever its TTL."""


class Protection:
    """Decides which timed-out sessions may expire now, and holds back a mass expiry."""

    def __init__(self, policy: ProtectionPolicy) -> None:
        self._policy = policy
        self._ended: list[tuple[float, int, bool]] = []
        """A heap of the recently expired sessions that still count towards a mass expiry.

        Each item holds the time until which the session counts, its shard mask, and whether it is a
        lease.
        """
        self._ended_per_shard = [0] * SHARDS
        self._leases_ended_per_shard = [0] * SHARDS
        self._owners_ended = 0
        self._reachable_since_ms: float | None = None
        """Since when enough clients have been connected to show that this node is reachable.

        It is None while too few are connected.
        """
        self._many_closed_ms = -math.inf
        """Time of the last node-wide mass disconnect."""
        self._many_closed_per_shard_ms = [-math.inf] * SHARDS

    def on_closed(self, session: ServerSession, counts: SessionCounts, now_ms: float) -> None:
        """Detect a mass disconnect. Call for each closed connection, after updating `counts`.

        Checking only when sessions are due to expire would miss it: most clients may have
        reconnected by then, although the remaining ones still need protection.
        """
        policy = self._policy
        if policy.share >= 1.0:
            return
        self._forget_ended(now_ms)
        ended = self._owners_ended
        if counts.closed > _RECONNECTS_IN_GRACE_MAX or self._too_many(
            counts.closed + ended, counts.owners + ended
        ):
            self._many_closed_ms = now_ms
            return
        for shard in shards_of(session.shards):
            ended = self._ended_per_shard[shard] - self._leases_ended_per_shard[shard]
            total = counts.per_shard[shard] - counts.leases_per_shard[shard]
            if self._too_many(counts.closed_per_shard[shard] + ended, total + ended):
                self._many_closed_per_shard_ms[shard] = now_ms

    def on_tick(self, due: Sequence[ServerSession], counts: SessionCounts, now_ms: float) -> None:
        """Record whether enough clients are connected. Call on every tick."""
        silent = sum(1 for each in due if each.connection is not None and each.shards)
        if counts.connected - silent < _CONNECTED_SHARE * counts.owners:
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
        of_sessions, of_leases = self._protected_shards(due, counts)
        ending: list[ServerSession] = []
        holding: list[ServerSession] = []
        room = limits.SESSION_ENDS_PER_TICK
        for session in due:
            protected = of_leases if session.is_lease else of_sessions
            if session.shards & protected or self._closed_with_many(session):
                if session.held_since_ms is None:
                    session.held_since_ms = now_ms
                session.protected_at_ms = now_ms
            if self._is_held(session, now_ms):
                holding.append(session)
                continue
            if room > 0:
                room -= 1 + session.shards.bit_count()
                ending.append(session)
            else:
                holding.append(session)
        for session in ending:
            until_ms = now_ms + self._window_ms(session)
            heapq.heappush(self._ended, (until_ms, session.shards, session.is_lease))
            self._count_ended(session.shards, 1, is_lease=session.is_lease)
        return ending, holding

    def _is_held(self, session: ServerSession, now_ms: float) -> bool:
        """Whether to go on delaying a session's expiry.

        A shard's protection against mass expiry ends once enough of its clients (by default half)
        have reconnected. Sessions are held for one more TTL after that, so that the remaining
        clients can reconnect too. No session is held for longer than `hold_ms`.
        """
        since_ms = session.held_since_ms
        return (
            since_ms is not None
            and now_ms - since_ms < self._policy.hold_ms
            and now_ms - session.protected_at_ms < session.ttl_ms
            and not self._is_surely_gone(session, now_ms)
        )

    def _closed_with_many(self, session: ServerSession) -> bool:
        closed_ms = session.closed_at_ms
        if closed_ms is None or not session.shards:
            return False
        return closed_ms <= self._many_closed_ms or any(
            closed_ms <= self._many_closed_per_shard_ms[shard]
            for shard in shards_of(session.shards)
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

    def _window_ms(self, session: ServerSession) -> float:
        policy = self._policy
        if not session.is_lease:
            return policy.window_ms
        return max(policy.window_ms, min(session.ttl_ms, policy.lease_window_ms_max))

    def _forget_ended(self, now_ms: float) -> None:
        while self._ended and self._ended[0][0] <= now_ms:
            _, shards, is_lease = heapq.heappop(self._ended)
            self._count_ended(shards, -1, is_lease=is_lease)

    def _count_ended(self, shards: int, by: int, *, is_lease: bool) -> None:
        count_shards(self._ended_per_shard, shards, by)
        if is_lease:
            count_shards(self._leases_ended_per_shard, shards, by)
        elif shards:
            self._owners_ended += by

    def _protected_shards(
        self, due: Sequence[ServerSession], counts: SessionCounts
    ) -> tuple[int, int]:
        """Return the shards in which a mass expiry must be delayed, as two masks.

        The first mask applies to client sessions, and the second to leases.
        """
        policy = self._policy
        if len(due) + len(self._ended) <= policy.share * policy.sessions_min:
            return 0, 0
        going = self._ended_per_shard.copy()
        leases_going = self._leases_ended_per_shard.copy()
        # Count sessions with the same shard mask together, which is faster, because all copies of
        # one program have the same mask. Speed matters here: sessions whose expiry is delayed are
        # counted again on every tick.
        for shards, sessions in Counter([session.shards for session in due]).items():
            count_shards(going, shards, sessions)
        for shards, sessions in Counter([s.shards for s in due if s.is_lease]).items():
            count_shards(leases_going, shards, sessions)
        of_sessions = of_leases = 0
        for shard, count in enumerate(going):
            if not count:
                continue
            total = counts.per_shard[shard] + self._ended_per_shard[shard]
            leases = leases_going[shard]
            leases_total = counts.leases_per_shard[shard] + self._leases_ended_per_shard[shard]
            too_many_leases = self._too_many(leases, leases_total)
            too_many_sessions = self._too_many(count - leases, total - leases_total)
            if not too_many_leases and not too_many_sessions and self._too_many(count, total):
                # Neither the sessions nor the leases reach the threshold on their own, but their
                # sum does. Protect both kinds.
                too_many_leases = too_many_sessions = True
            of_sessions |= too_many_sessions << shard
            of_leases |= too_many_leases << shard
        return of_sessions, of_leases

    def _too_many(self, going: int, total: int) -> bool:
        return total >= self._policy.sessions_min and going > self._policy.share * total
