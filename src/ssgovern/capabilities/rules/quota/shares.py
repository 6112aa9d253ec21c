"""Divides shared limits among the clients that use them, on the primary of the service's shard.

Pure. This is soft state: it is in no log, and a new primary rebuilds it from the clients' reports.
Handling a report takes constant time.

Shares and demands are integers, in millionths of the limit. A number of calls is expressed as the
time, in microseconds, that the limit takes to allow that many calls. For example, under a limit of
1,000 calls per second, one call is expressed as 1,000 microseconds.

Invariant: the shares of a limit never add up to more than the whole. A client's share therefore
grows only after other clients have been sent smaller shares.
"""

from __future__ import annotations

import math
from collections import Counter, OrderedDict
from collections.abc import Hashable
from dataclasses import dataclass
from typing import NamedTuple

from ssgovern import limits

WHOLE = 1_000_000
DEMAND_MAX = 1_000 * WHOLE
COLD_S = 1.0
"""The length of a cold start: the time just after a limit comes into use.

During a cold start, the burst counts towards the rate instead of being allowed on top of it.
"""
_UNCLAIMED = WHOLE // 10
"""The most that a new primary may grant in total while it knows nothing of earlier shares.

This applies until some client reports a share that it received from the old primary.
"""
_VOTE_S = 1.0
"""How long a client's vote on asking counts (see `asking.py`)."""
_SLACK_MIN_US = 40_000
"""The primary grants extra calls only if the shares have left more than this much unused.

The unit is microseconds' worth of the limit. A smaller amount is just noise.
"""
_SLACK_MAX_US = 200_000
_SLACK_MEMORY_S = 1.0
_PART_MEMORY_S = 0.3
"""The time over which `_Slack.unused_part` is averaged."""
_SLACK_OFFERS = 2.0
"""How many extra calls are offered in one reporting period for each call that is spare.

A call is spare if the shares allowed it but no client made it. Clients leave many of their extra
calls unused, so more are offered than are really spare.
"""


class Usage(NamedTuple):
    """A client's use of its share since its last report; see `ShareReport` in quota.proto."""

    unused_us: int = 0
    rejected_us: int = 0
    asks: bool = False
    votes: bool = False


_NO_USAGE = Usage()


class GrantedShare(NamedTuple):
    """The primary's answer to a report; see `ShareGrant` in quota.proto."""

    share: int
    due: int
    holders: int
    contended: bool
    cold: bool = False
    recovering: bool = False
    extra_us: int = 0
    asks: bool = False
    unused: int = 0


NO_GRANT = GrantedShare(0, 0, 0, contended=False)
"""The answer to a client that is leaving, or for which the table of share holders has no room."""


@dataclass(slots=True)
class _Slack:
    """The unused part of a limit: calls that the shares recently allowed but that no client made.

    A client with few calls is slow to notice that its demand has changed. But the sum over all
    clients shows at once that some shares are going unused. The primary then grants extra calls to
    the clients that are rejecting calls. Using these extra calls reduces the slack.
    """

    at_s: float
    unused_us: float = 0.0
    unused_part: float = 0.0
    """The part of the limit that is unused just now, in millionths; negative if it is exceeded."""
    rejected_us: float = 0.0
    """The calls that all clients together have rejected in about one reporting period.

    Calls are measured as time: at a limit of 1,000 calls a second, one call is 1,000 microseconds.
    """

    def on_usage(self, usage: Usage, now_s: float) -> int:
        """Record a client's usage, and return how many extra calls that client may make.

        Calls are measured as time: at a limit of 1,000 calls a second, one call is 1,000
        microseconds.
        """
        seconds, self.at_s = now_s - self.at_s, now_s
        unused_us = self.unused_us * math.exp(-seconds / _SLACK_MEMORY_S) + usage.unused_us
        self.unused_us = max(0.0, min(unused_us, _SLACK_MAX_US))
        self.unused_part *= math.exp(-seconds / _PART_MEMORY_S)
        self.unused_part += usage.unused_us / _PART_MEMORY_S
        self.rejected_us *= math.exp(-seconds * 1000.0 / limits.QUOTA_REPORT_MS)
        self.rejected_us += usage.rejected_us
        if not usage.rejected_us or self.unused_us <= _SLACK_MIN_US:
            return 0
        offered_us = _SLACK_OFFERS * (self.unused_us - _SLACK_MIN_US)
        return int(offered_us * usage.rejected_us / self.rejected_us)


@dataclass(slots=True)
class _Division:
    """The totals over all clients that hold a share of one limit."""

    recovers_until_s: float
    cold_until_s: float
    slack: _Slack
    claimed: int = 0
    """The sum of the shares that clients report having received from an earlier primary."""
    holders: int = 0
    demand: int = 0
    granted: int = 0
    asks_until_s: float = 0.0
    """Until this time, all clients ask about each call, because one of them wanted to.

    If only some asked, they would get the whole limit, on top of the other clients' shares.
    """
    vetoed_until_s: float = 0.0
    """Until this time, no client is told to ask, because one is too old to obey."""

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
class _Holding:
    reported_s: float = 0.0
    demand: int = 0
    share: int = 0
    """The largest share that the client may currently be using."""
    sent: int = 0
    """The share in the last answer, which the client may not have received."""


class ShareTable:
    """The shares of all limits on one node."""

    def __init__(self) -> None:
        self._divisions: dict[Hashable, _Division] = {}
        self._holdings: OrderedDict[tuple[Hashable, bytes], _Holding] = OrderedDict()
        """Each client's share, keyed by (limit, session), with the least recently reported first.
        """
        self._per_session: Counter[bytes] = Counter()

    def __repr__(self) -> str:
        return f"<ShareTable limits={self.limits} holders={self.holders}>"

    @property
    def limits(self) -> int:
        """The number of limits that have holders."""
        return len(self._divisions)

    @property
    def holders(self) -> int:
        """The number of shares."""
        return len(self._holdings)

    def on_report(
        self,
        limit: Hashable,
        session: bytes,
        demand: int,
        held: int,
        now_s: float,
        took_over_s: float | None = None,
        usage: Usage = _NO_USAGE,
    ) -> GrantedShare:
        """Record a client's demand and return its new share.

        `took_over_s` is when this node took over the limit's shard from another primary.
        """
        self.expire(now_s)
        holding = self._holdings.get((limit, session))
        if holding is None:
            if (
                len(self._holdings) >= limits.QUOTA_HOLDERS_MAX
                or self._per_session[session] >= limits.QUOTA_SESSION_HOLDERS_MAX
            ):
                return NO_GRANT
            holding = self._join(limit, session, min(held, WHOLE), now_s, took_over_s)
        self._holdings.move_to_end((limit, session))
        division = self._divisions[limit]
        demand = min(demand, DEMAND_MAX)
        division.demand += demand - holding.demand
        capacity = division.capacity(now_s)
        due = division.due(demand, capacity)
        others = division.granted - holding.share
        share = min(due, capacity - others)
        # If the client reports a share other than the one last sent to it, it missed our last
        # answer. It may miss this answer too and go on using its old share, so keep the old share
        # reserved.
        kept = 0 if held == holding.sent else min(held, capacity - others)
        holding.share, holding.sent = max(share, kept), share
        holding.reported_s, holding.demand = now_s, demand
        division.granted = others + holding.share
        if not usage.votes:
            division.vetoed_until_s = now_s + _VOTE_S
        elif usage.asks:
            division.asks_until_s = now_s + _VOTE_S
        return GrantedShare(
            share,
            due,
            division.holders,
            contended=division.demand > capacity,
            cold=now_s < division.cold_until_s and not division.claimed,
            recovering=now_s < division.recovers_until_s,
            extra_us=division.slack.on_usage(usage, now_s),
            asks=division.vetoed_until_s <= now_s < division.asks_until_s,
            unused=round(max(-WHOLE, min(division.slack.unused_part, WHOLE))),
        )

    def on_leave(self, limit: Hashable, session: bytes) -> None:
        """Free a client's share, if it has one."""
        holding = self._holdings.pop((limit, session), None)
        if holding is None:
            return
        division = self._divisions[limit]
        division.holders -= 1
        division.demand -= holding.demand
        division.granted -= holding.share
        if not division.holders:
            del self._divisions[limit]
        self._per_session[session] -= 1
        if not self._per_session[session]:
            del self._per_session[session]

    def expire(self, now_s: float) -> None:
        """Free the shares of clients that have not reported for `QUOTA_LEASE_MS`."""
        before_s = now_s - limits.QUOTA_LEASE_MS / 1000.0
        while self._holdings:
            name, holding = next(iter(self._holdings.items()))
            if holding.reported_s > before_s:
                return
            # A new primary is in recovery while it learns which shares the old primary granted.
            # During that time, do not give the expired share to other clients. Keep it reserved,
            # like the share of a client that has not reported yet.
            division = self._divisions[name[0]]
            if division.claimed:
                division.claimed = max(1, division.claimed - holding.share)
            self.on_leave(*name)

    def _join(
        self, limit: Hashable, session: bytes, held: int, now_s: float, took_over_s: float | None
    ) -> _Holding:
        division = self._divisions.get(limit)
        if division is None:
            recovers_until_s = _recovery_end(held, now_s, took_over_s)
            division = _Division(recovers_until_s, now_s + COLD_S, _Slack(now_s))
            self._divisions[limit] = division
        division.holders += 1
        division.claimed += held
        self._per_session[session] += 1
        holding = self._holdings[limit, session] = _Holding()
        return holding

    def validate(self) -> None:
        """Assert the invariants."""
        for limit, division in self._divisions.items():
            mine = [each for (name, _), each in self._holdings.items() if name == limit]
            assert division.holders == len(mine) > 0, limit
            assert division.demand == sum(each.demand for each in mine), limit
            assert division.granted == sum(each.share for each in mine) <= WHOLE, limit
            assert all(each.share >= 0 for each in mine), limit
        assert self._per_session == Counter(session for _, session in self._holdings)


def _recovery_end(held: int, now_s: float, took_over_s: float | None) -> float:
    """Return when recovery ends. Until then, clients may use shares unknown to this node."""
    # `held` is the share that the client says it has. If there is one although this node does not
    # know of it, the node has lost state. That can happen without a change of primary, if the node
    # was paused or cut off. So start recovery now.
    since_s = now_s if held else took_over_s
    return now_s if since_s is None else since_s + limits.QUOTA_RECOVERY_MS / 1000.0
