"""A client's part of a divided limit: a token bucket that fills at the client's share of the rate.

Pure, and not thread-safe. No call waits for the primary. Until its first grant, a client assumes
that the limit is split equally among the clients that it last knew of. That grant takes back the
tokens that the client should not have had.

Invariant: apart from those first tokens, a client admits only calls that its shares have earned.
"""

from __future__ import annotations

import math
from typing import NamedTuple

from ssgovern.sdk.rules import limits
from ssgovern.sdk.rules.language.model import LimitRule
from ssgovern.sdk.rules.quota.bucket import (
    ADMITTED,
    CLOSED,
    DEMAND_MAX,
    WHOLE,
    Bucket,
    CallDecision,
    GrantedShare,
)

_LEASE_S = limits.QUOTA_LEASE_MS / 1000.0
_CAPACITY_MIN = 3.0
"""A smaller bucket would lose many tokens, because random calls come in clusters."""
_DEMAND_MEMORY_S = 0.3
"""The demand is an average over about this time. A longer time follows a jump later."""
_IDLE_S = 1.0


class DemandReport(NamedTuple):
    """A client's periodic report about one limit; see `ShareReport` in quota.proto."""

    demand: int
    held: int
    leaves: bool = False


class ShareBucket:
    """One client's token bucket for one limit."""

    def __init__(self, rule: LimitRule) -> None:
        self.is_active = False
        """Whether the client must report. A call sets this, and the last report clears it."""
        self._grant: GrantedShare | None = None
        self._holders = 1
        self._tokens = 0.0
        """Negative while calls queue, or while the client repays calls that it admitted early."""
        self._burst_part = 0.0
        """The part of the burst that the client was given at its start, without earning it."""
        self._filled_s = self._called_s = self._reported_s = 0.0
        self._lease_ends_s = 0.0
        self._is_cut_off = False
        self._calls = 0
        """The calls since the last report, admitted or not."""
        self._demand_per_s = 0.0
        self.configure(rule)

    def __repr__(self) -> str:
        return f"<ShareBucket share={self.share:.1%} tokens={self._tokens:.1f}>"

    def configure(self, rule: LimitRule) -> None:
        """Follow a new version of the rule. The share stays."""
        self._alone, self._whole = rule.alone, Bucket.of(rule)
        self._tokens = max(min(self._tokens, self._capacity), -self._whole.capacity)

    @property
    def share(self) -> float:
        """This client's part of the rate."""
        return 1.0 / self._holders if self._grant is None else self._grant.share / WHOLE

    @property
    def _capacity(self) -> float:
        # A client with little demand keeps an equal part of the burst, for its next batch of calls.
        part = max(self.share, 1.0 / self._holders)
        return max(self._whole.burst * part, min(self._whole.burst, _CAPACITY_MIN))

    # --- calls -----------------------------------------------------------------------------

    def take(self, now_s: float) -> CallDecision:
        """Decide on one call."""
        if not self.is_active:
            self._activate(now_s)
        self._calls += 1
        self._called_s = now_s
        if now_s >= self._lease_ends_s and self._alone != "last-share":
            return ADMITTED if self._alone == "open" else CLOSED
        self._fill(now_s)
        decision = ADMITTED
        if self._tokens < 1.0:
            # Queue calls for the due share, because a client that has just joined may hold none.
            part = self.share if self._grant is None else self._grant.due / WHOLE
            calls_per_s = self._whole.calls_per_s * part
            delay_s = (1.0 - self._tokens) / calls_per_s if calls_per_s else math.inf
            if delay_s > self._whole.wait_s:
                return CallDecision(admitted=False, delay_s=min(delay_s, _LEASE_S))
            decision = CallDecision(admitted=True, delay_s=delay_s)
        self._tokens -= 1.0
        return decision

    def refund(self) -> None:
        """Undo an admission, because another rule rejected the call."""
        self._tokens = min(self._tokens + 1.0, self._capacity)
        self._calls = max(0, self._calls - 1)

    def _activate(self, now_s: float) -> None:
        self.is_active = True
        self._filled_s = self._reported_s = now_s
        self._tokens, self._burst_part = self._capacity, 1.0 / self._holders
        self._calls, self._demand_per_s = 0, 0.0
        if not self._is_cut_off:
            self._lease_ends_s = now_s + _LEASE_S

    def _fill(self, now_s: float) -> None:
        earned = (now_s - self._filled_s) * self._whole.calls_per_s * self.share
        self._tokens, self._filled_s = min(self._tokens + earned, self._capacity), now_s

    # --- the primary -----------------------------------------------------------------------

    def report(self, now_s: float) -> DemandReport:
        """Return the next report for the primary.

        Afterwards, call `on_left`, `on_grant` or `on_failure`, depending on the outcome.
        """
        self._fill(now_s)
        idle_s = now_s - self._called_s
        # A client starts with a full bucket, so leaving earlier would give it a new burst.
        refill_s = self._whole.capacity / self._whole.calls_per_s
        if idle_s >= _IDLE_S and (self._tokens >= self._capacity or idle_s >= refill_s):
            self.is_active = False
            return DemandReport(0, 0, leaves=True)
        if (seconds := now_s - self._reported_s) > 0.0:
            weight = 1.0 - math.exp(-seconds / _DEMAND_MEMORY_S)
            self._demand_per_s += (self._calls / seconds - self._demand_per_s) * weight
            self._calls, self._reported_s = 0, now_s
        demand = math.ceil(WHOLE * self._demand_per_s / self._whole.calls_per_s)
        held = 0 if self._grant is None else self._grant.share
        return DemandReport(min(demand, DEMAND_MAX), held)

    def on_grant(self, grant: GrantedShare, sent_s: float, now_s: float) -> None:
        """Start to use a share that the primary has granted.

        Its lease counts from `sent_s`, when the report was sent, so that it ends on the client
        before it ends on the primary.
        """
        self._fill(now_s)
        # A recovering primary does not know all clients yet.
        self._holders = max(self._holders if grant.recovering else 1, grant.holders)
        is_first, self._grant, self._is_cut_off = self._grant is None, grant, False
        if is_first or grant.cold:
            # The clients that start together divide one burst. For a later client, a contended
            # limit has none left.
            part = 1.0 / self._holders if grant.cold or not grant.contended else 0.0
            tokens = self._tokens + (part - self._burst_part) * self._whole.burst
            # Forgive a larger debt, which would make the client reject all calls for long.
            self._tokens = max(tokens, min(self._tokens, -self._capacity))
            self._burst_part = part
        self._lease_ends_s = sent_s + _LEASE_S

    def on_left(self) -> None:
        """Forget the share, which the primary has freed."""
        self._grant, self._is_cut_off = None, False

    def on_failure(self, *, is_final: bool) -> None:
        """Handle a report that failed. The client keeps its last share.

        If the primary rejects reports (`is_final`), the lease on that share ends at once.
        """
        self._is_cut_off = True
        if is_final:
            self._lease_ends_s = 0.0
