"""Decides when the clients of a divided limit ask a node about each call. Pure.

Shares are inexact while each client has few calls, because chance then leaves tokens unused at one
client while another rejects calls. One counter at a node has no such loss, but calls wait for it.
"""

from __future__ import annotations

from ssgovern.capabilities.rules.quota.shares import WHOLE, GrantedShare

CROWDED_PER_S = 50.0
"""A limit counts as *crowded* if its rate per client is below this many calls per second."""
ASKED_PER_S_MAX = 1000.0
"""Up to this rate, the clients of a crowded limit always ask."""
ASKED_DEMAND_PER_S_MAX = 4000.0
"""Above `ASKED_PER_S_MAX`, they ask only under overload, and only up to this total demand.

More requests would overload the primary.
"""
_EXCESS_PER_S_MAX = 10.0
"""Nor do they ask if the demand exceeds the limit by more than this for each client.

Shares are exact then, because clients rarely leave a token unused.
"""
_STARTING_PART = 0.875
"""Clients start to ask only below this part of those bounds, so that they do not flap."""
_STARTING_GRANTS = 5
"""Clients start to ask only after this many answers in a row have shown a slight overload.

A jump of demand crosses any bound briefly.
"""
_THIN_PER_S, _THIN_LIMIT_PER_S = 100.0, 500.0
"""A limit that is not crowded is *thin* with less than the first rate for each client, and at most
the second in all. Its few clients cannot make up for one that lacks calls.
"""
_THIN_STARTING, _THIN_STOPPING = 1.5, 1.8
"""A thin limit asks under overload, from a demand below the first multiple of its rate until it
exceeds the second. The margin is wide, because a low demand is measured inexactly.
"""


def is_crowded(limit_per_s: float, holders: int) -> bool:
    """Whether the rate per client is very low."""
    return limit_per_s < CROWDED_PER_S * holders


class AskingVote:
    """Whether an overload is so slight that clients ask. All of them do if one wants to."""

    def __init__(self) -> None:
        self.wants = False
        """This client's opinion, which it reports to the primary."""
        self._must = self._is_crowded = False
        self._slight_grants = 0

    def __repr__(self) -> str:
        return f"<AskingVote wants={self.wants} must={self._must}>"

    @property
    def asks(self) -> bool:
        """Whether this client asks."""
        # Older nodes and clients cannot vote, so a crowded limit also asks on this client's wish.
        return self._must or (self.wants and self._is_crowded)

    def on_grant(self, grant: GrantedShare, limit_per_s: float, demand_per_s: float) -> None:
        """Follow the primary's answer. `demand_per_s` is this client's own demand."""
        # A recovering primary does not know the total demand yet.
        if not grant.recovering:
            most_per_s = self._demand_per_s_max(limit_per_s, grant.holders)
            # Under contention, the due share is this client's part of the total demand.
            is_slight = 0.0 < demand_per_s <= most_per_s * grant.due / WHOLE
            self._slight_grants = self._slight_grants + 1 if grant.contended and is_slight else 0
            self.wants = self._slight_grants >= (1 if self._must else _STARTING_GRANTS)
        self._is_crowded = is_crowded(limit_per_s, grant.holders)
        self._must = grant.asks

    def _demand_per_s_max(self, limit_per_s: float, holders: int) -> float:
        if is_crowded(limit_per_s, holders):
            most_per_s = min(limit_per_s + _EXCESS_PER_S_MAX * holders, ASKED_DEMAND_PER_S_MAX)
            return most_per_s if self._must else most_per_s * _STARTING_PART
        if limit_per_s > _THIN_LIMIT_PER_S or limit_per_s >= _THIN_PER_S * holders:
            return 0.0
        return limit_per_s * (_THIN_STOPPING if self._must else _THIN_STARTING)
