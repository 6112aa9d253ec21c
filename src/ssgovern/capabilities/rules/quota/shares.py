"""Divides shared limits among the clients that use them, on the primary of the service's shard.

Pure. This is soft state: it is in no log, and a new primary rebuilds it from the clients' reports.
Handling a report takes constant time.

Shares and demands are integers, in millionths of the limit.

Invariant: the shares of a limit never add up to more than the whole. A client's share therefore
grows only after other clients have been sent smaller shares.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Hashable
from dataclasses import dataclass

from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.quota.bucket import DEMAND_MAX, WHOLE, GrantedShare

_COLD_S = 1.0
"""Clients that join a limit within this time after its first client divide its burst."""
_UNCLAIMED = WHOLE // 10
"""The most that a new primary may grant in total while it knows nothing of earlier shares.

This applies until some client reports a share that it received from the old primary.
"""


NO_GRANT = GrantedShare(0, 0, 0, contended=False)
"""An empty share. A client gets it when it leaves, or when the table of holders is full."""


@dataclass(slots=True)
class _LimitTotals:
    """The totals over all clients that hold a share of one limit."""

    recovers_until_s: float
    cold_until_s: float
    claimed: int = 0
    """The sum of the shares that clients report having received from an earlier primary."""
    holders: int = 0
    demand: int = 0
    granted: int = 0

    def capacity(self, now_s: float) -> int:
        if now_s >= self.recovers_until_s:
            return WHOLE
        # During recovery, do not hand out the whole limit: clients that have not reported yet are
        # still using their old shares.
        return min(WHOLE, max(self.claimed or _UNCLAIMED, self.granted))

    def due(self, demand: int, capacity: int) -> int:
        if self.demand > capacity:
            # Divide in proportion to demand, so that every call has the same chance of admission,
            # as with one central counter.
            return capacity * demand // self.demand
        return demand + (capacity - self.demand) // self.holders


@dataclass(slots=True)
class _ShareLease:
    reported_s: float = 0.0
    demand: int = 0
    share: int = 0
    """The largest share that the client may currently be using."""
    sent: int = 0
    """The share in the last answer, which the client may not have received."""


class ShareTable:
    """The shares of all limits on one node."""

    def __init__(self) -> None:
        self._totals: dict[Hashable, _LimitTotals] = {}
        self._leases: OrderedDict[tuple[Hashable, bytes], _ShareLease] = OrderedDict()
        """Each client's share, keyed by (limit, session), with the least recently reported first.
        """
        self._per_session: Counter[bytes] = Counter()

    def __repr__(self) -> str:
        return f"<ShareTable limits={self.limits} holders={self.holders}>"

    @property
    def limits(self) -> int:
        """The number of limits that have holders."""
        return len(self._totals)

    @property
    def holders(self) -> int:
        """The number of shares."""
        return len(self._leases)

    def on_report(
        self,
        limit: Hashable,
        session: bytes,
        demand: int,
        held: int,
        now_s: float,
        took_over_s: float | None = None,
    ) -> GrantedShare:
        """Record a client's demand and return its new share.

        `took_over_s` is when this node took over the limit's shard from another primary.
        """
        self.expire(now_s)
        lease = self._leases.get((limit, session))
        if lease is None:
            if (
                len(self._leases) >= limits.QUOTA_HOLDERS_MAX
                or self._per_session[session] >= limits.QUOTA_SESSION_HOLDERS_MAX
            ):
                return NO_GRANT
            lease = self._join(limit, session, min(held, WHOLE), now_s, took_over_s)
        self._leases.move_to_end((limit, session))
        totals = self._totals[limit]
        demand = min(demand, DEMAND_MAX)
        totals.demand += demand - lease.demand
        capacity = totals.capacity(now_s)
        due = totals.due(demand, capacity)
        others = totals.granted - lease.share
        share = min(due, capacity - others)
        # If the client reports a share other than the one last sent to it, it missed our last
        # answer. It may miss this answer too and go on using its old share, so keep the old share
        # reserved.
        kept = 0 if held == lease.sent else min(held, capacity - others)
        lease.share, lease.sent = max(share, kept), share
        lease.reported_s, lease.demand = now_s, demand
        totals.granted = others + lease.share
        return GrantedShare(
            share,
            due,
            totals.holders,
            contended=totals.demand > capacity,
            cold=now_s < totals.cold_until_s and not totals.claimed,
            recovering=now_s < totals.recovers_until_s,
        )

    def on_leave(self, limit: Hashable, session: bytes) -> None:
        """Free a client's share, if it has one."""
        lease = self._leases.pop((limit, session), None)
        if lease is None:
            return
        totals = self._totals[limit]
        totals.holders -= 1
        totals.demand -= lease.demand
        totals.granted -= lease.share
        if not totals.holders:
            del self._totals[limit]
        self._per_session[session] -= 1
        if not self._per_session[session]:
            del self._per_session[session]

    def expire(self, now_s: float) -> None:
        """Free the shares of clients that have not reported for `QUOTA_LEASE_MS`."""
        before_s = now_s - limits.QUOTA_LEASE_MS / 1000.0
        while self._leases:
            name, lease = next(iter(self._leases.items()))
            if lease.reported_s > before_s:
                return
            # A new primary is in recovery while it learns which shares the old primary granted.
            # During that time, do not give the expired share to other clients. Keep it reserved,
            # like the share of a client that has not reported yet.
            totals = self._totals[name[0]]
            if totals.claimed:
                totals.claimed = max(1, totals.claimed - lease.share)
            self.on_leave(*name)

    def _join(
        self, limit: Hashable, session: bytes, held: int, now_s: float, took_over_s: float | None
    ) -> _ShareLease:
        totals = self._totals.get(limit)
        if totals is None:
            recovers_until_s = _recovery_end(held, now_s, took_over_s)
            totals = _LimitTotals(recovers_until_s, now_s + _COLD_S)
            self._totals[limit] = totals
        totals.holders += 1
        totals.claimed += held
        self._per_session[session] += 1
        lease = self._leases[limit, session] = _ShareLease()
        return lease

    def validate(self) -> None:
        """Assert the invariants."""
        for limit, totals in self._totals.items():
            mine = [lease for (name, _), lease in self._leases.items() if name == limit]
            assert totals.holders == len(mine) > 0, limit
            assert totals.demand == sum(lease.demand for lease in mine), limit
            assert totals.granted == sum(lease.share for lease in mine) <= WHOLE, limit
            assert all(lease.share >= 0 for lease in mine), limit
        assert self._per_session == Counter(session for _, session in self._leases)


def _recovery_end(held: int, now_s: float, took_over_s: float | None) -> float:
    """Return when recovery ends. Until then, clients may use shares unknown to this node."""
    # `held` is the share that the client says it has. If there is one although this node does not
    # know of it, the node has lost state. That can happen without a change of primary, if the node
    # was paused or cut off. So start recovery now.
    since_s = now_s if held else took_over_s
    return now_s if since_s is None else since_s + limits.QUOTA_RECOVERY_MS / 1000.0
