"""A client's part of a divided limit: admits calls from its share, and measures the demand.

Pure, and not thread-safe. No call waits for the primary.

Until a client receives its first share, it assumes that the limit is split equally among the
clients that it last knew of. If demand turns out to exceed the limit (the limit is *contended*),
the calls admitted on that assumption are deducted from the first share.

During the first second in which a limit is used (a *cold start*), a client has no burst: it admits
only as many calls as its shares allow in one second.
"""

from __future__ import annotations

import math
from typing import NamedTuple

from ssgovern import limits
from ssgovern.capabilities.rules.language.model import LimitRule
from ssgovern.capabilities.rules.quota.shares import COLD_S, DEMAND_MAX, WHOLE, GrantedShare, Usage

BURST_S = 0.2
"""The default burst of a limit is the number of calls that its rate allows in this time.

The burst absorbs random variation in the calls between two reports.
"""
_SPARE_CALLS = 3.0
"""Added to every client's burst, because calls come in clusters even at a low rate."""
CROWDED_PER_S = 50.0
"""A limit counts as *crowded* if its rate per client is below this many calls per second.

With so few calls, random variation makes the clients' shares inexact.
"""
ASKED_PER_S_MAX = 1000.0
"""Up to this rate, the clients of a crowded limit always ask the primary about each call."""
ASKED_DEMAND_PER_S_MAX = 4000.0
"""Above `ASKED_PER_S_MAX`, clients ask only under overload, and only up to this total demand.

More requests would overload the primary.
"""
_ASKED_EXCESS_PER_S_MAX = 10.0
"""Nor do they ask if the demand exceeds the limit by more than this for each client.

Shares are exact then, because clients rarely leave a token unused.
"""
_ASKING_S = 1.0
"""How long clients go on asking after the demand has left that range, so that they do not flap."""
COLD_PART = 0.9
"""The fraction of the limit that is admitted during a cold start.

The rest is a reserve for the calls that clients admit before they receive their first shares.
"""
_CROWDED_PART = 0.99
"""The fraction of its share that a client uses while clients compete for a crowded limit.

See `CROWDED_PER_S`. With this margin, random variation rarely pushes the total above the limit.
"""
_IDLE_S = 1.0
_JOINING_S = 0.2
_PEAK_S = 0.5
_RECENT_S, _USUAL_S = 0.3, 2.0
_JUMP_DEVIATIONS = 4.0
"""The change of rate, in standard deviations, that counts as a jump in demand.

The threshold is high because a jump resizes this process's share. If noise is mistaken for a jump
and the primary then fails, the share stays wrong until the failover.
"""


class CallVerdict(NamedTuple):
    """Whether a call is admitted, and how long it waits before it starts or should be retried."""

    admitted: bool
    delay_s: float = 0.0


ADMITTED = CallVerdict(admitted=True)
CLOSED = CallVerdict(admitted=False, delay_s=limits.QUOTA_LEASE_MS / 1000.0)


class Demand(NamedTuple):
    """A client's periodic report to the primary about one limit.

    `ShareReport` in quota.proto describes the fields.
    """

    demand: int
    held: int
    leaves: bool
    usage: Usage


class _DemandMeter:
    """Estimates a rate of calls.

    It averages over several seconds to remove noise, but follows a sudden large change at once.
    """

    def __init__(self) -> None:
        self.per_s = 0.0
        self._recent_per_s = 0.0
        self._age_s = 0.0
        """The time since the last jump."""

    @property
    def is_steady(self) -> bool:
        return self._age_s >= _USUAL_S / 2

    def add(self, calls: int, seconds: float) -> None:
        self._recent_per_s += (calls / seconds - self._recent_per_s) * _weight(seconds, _RECENT_S)
        # Just after a jump in the rate, let a smaller difference count as another jump, which
        # replaces the estimate. The first measurement after a jump is inexact, because the period
        # that it covers usually began before the jump.
        is_fresh = self._age_s < 1.5 * limits.QUOTA_REPORT_MS / 1000.0
        if not self._age_s or self._differs(calls / seconds, seconds * (4 if is_fresh else 1)):
            self.per_s = self._recent_per_s = calls / seconds
            self._age_s = seconds
        elif self._differs(self._recent_per_s, 2 * _RECENT_S):
            self.per_s, self._age_s = self._recent_per_s, seconds
        else:
            self._age_s = min(self._age_s + seconds, max(seconds, _USUAL_S))
            self.per_s += (calls / seconds - self.per_s) * seconds / self._age_s

    def _differs(self, per_s: float, seconds: float) -> bool:
        """Whether a measured rate differs from the estimate by more than random noise."""
        noise = math.sqrt(max(per_s, self.per_s) * seconds)
        return abs(per_s - self.per_s) * seconds > _JUMP_DEVIATIONS * noise


def _weight(seconds: float, memory_s: float) -> float:
    return 1.0 - math.exp(-seconds / memory_s)


class Allowance:
    """One client's token bucket for one limit."""

    def __init__(self, rule: LimitRule) -> None:
        self.is_active = False
        """Whether the client must report on this limit.

        A call sets the flag. The last report of a client that has become idle clears it.
        """
        self._held: int | None = None
        self._holders = 1
        self._peak = 0.0
        """The client's highest recent share.

        The token bucket is sized for this share, so that it stays large enough for calls that come
        in batches.
        """
        self._extra = 0.0
        """How many tokens the bucket may hold beyond its usual capacity.

        The primary sometimes grants a client extra calls on top of its share. The capacity is
        raised by the recent grants, so that their tokens fit into the bucket.
        """
        self._due = 0.0
        self._advance_until_s = 0.0
        """Until this time, the client may use its fair share before the primary has granted it.

        This happens after a jump in the client's demand, so that it need not wait for the grant.
        """
        self._tokens = 0.0
        self._borrowed = 0
        self._filled_s = self._reported_s = self._called_s = self._trusted_until_s = 0.0
        self._asked = self._admitted = 0
        self._earned = 0.0
        """How many calls this client could have admitted since the last report, given its share."""
        self._meter = _DemandMeter()
        self._is_cut_off = self._is_contended = False
        self._granted_s = self._asking_until_s = 0.0
        self._cold_until_s = self._cold_calls = 0.0
        """`_cold_calls` is how many more calls this client may admit during a cold start.

        It is the number of calls that the client's shares have allowed so far, minus the number
        that it has admitted.
        """
        self.configure(rule)

    def __repr__(self) -> str:
        return f"<Allowance share={self.share:.1%} tokens={self._tokens:.1f}>"

    def configure(self, rule: LimitRule) -> None:
        """Follow a new version of the rule. The share stays."""
        assert rule.rate is not None, "only rate limits are shared"
        self._rule = rule
        self._calls_per_s = rule.rate.calls / rule.rate.per_s
        self._burst = rule.burst or self._calls_per_s * BURST_S
        self._tokens = min(self._tokens, self._capacity)

    @property
    def is_hurried(self) -> bool:
        """Whether to report early, because this client holds much less than its fair share."""
        return self.share < 0.75 * self._due

    @property
    def is_cold(self) -> bool:
        """Whether the limit was still in its cold start at the last report."""
        return self._reported_s < self._cold_until_s

    @property
    def is_new(self) -> bool:
        """Whether a cold start has just begun, so that further clients are probably joining."""
        return self._cold_until_s - self._reported_s > COLD_S - _JOINING_S

    @property
    def is_crowded(self) -> bool:
        """Whether the client holds a share of a limit whose rate per client is very low.

        Shares of such a limit are inexact; see `CROWDED_PER_S`.
        """
        return self._held is not None and self._calls_per_s < CROWDED_PER_S * self._holders

    @property
    def is_asking(self) -> bool:
        """Whether a node should decide each call, with the share only as a fallback."""
        return self.is_crowded and (
            self._calls_per_s <= ASKED_PER_S_MAX or self._granted_s < self._asking_until_s
        )

    @property
    def is_overloaded(self) -> bool:
        """Whether demand exceeds the limit and the cold start is over."""
        return self._is_contended and not self.is_cold

    @property
    def share(self) -> float:
        """This client's part of the limit."""
        return 1.0 / self._holders if self._held is None else self._held / WHOLE

    @property
    def _capacity(self) -> float:
        part = self.share if self._held is None else max(self.share, self._peak, self._due)
        # Halve the default burst under steady overload. Otherwise tokens could be saved in one
        # second and spent in the next, and that second would exceed the limit.
        is_halved = self._is_contended and self._meter.is_steady and self._rule.burst is None
        return _SPARE_CALLS + self._extra + self._burst * part * (0.5 if is_halved else 1.0)

    # --- calls -----------------------------------------------------------------------------

    def take(self, now_s: float) -> CallVerdict:
        """Decide on one call."""
        if not self.is_active:
            self._wake(now_s)
        self._asked += 1
        self._called_s = now_s
        if now_s >= self._trusted_until_s and self._rule.alone != "last-share":
            return ADMITTED if self._rule.alone == "open" else CLOSED
        calls_per_s = self._fill(now_s)
        if self._cold_until_s and self._held is not None:
            self._keep_cold_start(now_s)
        verdict = ADMITTED
        if self._tokens < 1.0:
            if not calls_per_s:
                return CallVerdict(admitted=False, delay_s=limits.QUOTA_REPORT_MS / 1000.0)
            delay_s = (1.0 - self._tokens) / calls_per_s
            if delay_s > self._rule.wait_s:
                return CallVerdict(admitted=False, delay_s=min(delay_s, CLOSED.delay_s))
            verdict = CallVerdict(admitted=True, delay_s=delay_s)
        self._tokens -= 1.0
        self._cold_calls -= 1.0
        self._borrowed += 1
        self._admitted += 1
        return verdict

    def _keep_cold_start(self, now_s: float) -> None:
        left_s = self._cold_until_s - now_s
        if left_s <= 0.0:
            self._cold_until_s = 0.0
            return
        coming = left_s * self._calls_per_s * max(self.share, self._due) * COLD_PART
        self._tokens = min(self._tokens, max(0.0, self._cold_calls + coming))

    def give_back(self) -> None:
        """Undo an admission, because another rule rejected the call."""
        self._tokens = min(self._tokens + 1.0, self._capacity)
        self._borrowed = max(0, self._borrowed - 1)
        self._cold_calls += 1.0
        self._asked = max(0, self._asked - 1)
        self._admitted = max(0, self._admitted - 1)

    def _wake(self, now_s: float) -> None:
        self.is_active = True
        self._filled_s = self._reported_s = now_s
        self._asked = self._admitted = self._borrowed = 0
        self._earned = 0.0
        self._cold_until_s, self._cold_calls = now_s + COLD_S, 0.0
        self._meter = _DemandMeter()
        self._tokens = self._capacity
        if not self._is_cut_off:
            self._trusted_until_s = now_s + limits.QUOTA_LEASE_MS / 1000.0

    def _fill(self, now_s: float) -> float:
        calls_per_s = self._calls_per_s * self.share
        if self._is_contended and self.is_crowded:
            calls_per_s *= _CROWDED_PART
        if now_s > self._filled_s:
            earned = (now_s - self._filled_s) * calls_per_s
            if self._held is not None:
                self._cold_calls += earned * COLD_PART
                self._earned += earned
            if (advance_s := min(now_s, self._advance_until_s) - self._filled_s) > 0.0:
                earned += advance_s * self._calls_per_s * (self._due - self.share)
            self._tokens = min(self._tokens + earned, self._capacity)
            self._filled_s = now_s
        return calls_per_s

    # --- the primary -----------------------------------------------------------------------

    def report(self, now_s: float) -> Demand:
        """Return the next report for the primary.

        Afterwards, call `on_left`, `on_grant` or `on_failure`, depending on the outcome.
        """
        if now_s - self._called_s >= _IDLE_S:
            self.is_active = False
            return Demand(0, 0, leaves=True, usage=Usage())
        self._fill(now_s)
        usage = Usage()
        seconds = now_s - self._reported_s
        if not self._meter.per_s:
            # Measure over at least one report interval. Otherwise a single call just after a pause
            # would look like a high rate.
            seconds = max(seconds, limits.QUOTA_REPORT_MS / 1000.0)
        if seconds > 0.0:
            self._meter.add(self._asked, seconds)
            self._peak -= self._peak * _weight(seconds, _PEAK_S)
            self._extra -= self._extra * _weight(seconds, _PEAK_S)
            call_us = 1e6 / self._calls_per_s
            unused, rejected = self._earned - self._admitted, self._asked - self._admitted
            usage = Usage(round(unused * call_us), round(rejected * call_us))
            self._asked, self._admitted, self._earned, self._reported_s = 0, 0, 0.0, now_s
        demand = math.ceil(WHOLE * self._meter.per_s / self._calls_per_s)
        return Demand(min(demand, DEMAND_MAX), self._held or 0, leaves=False, usage=usage)

    def on_grant(self, grant: GrantedShare, sent_s: float, now_s: float) -> None:
        """Start to use a share that the primary has granted.

        The share is valid for a limited time, its lease. The client measures that time from
        `sent_s`, the moment it sent its report. The lease therefore ends on the client before it
        ends on the primary.
        """
        self._fill(now_s)
        if self._held is None and grant.contended:
            self._tokens = -min(self._borrowed, self._capacity)
        if self._held is None and (self._rule.burst is not None or not grant.cold):
            self._cold_until_s = 0.0
        self._held = min(grant.share, WHOLE)
        # A recovering primary does not know all clients yet, so do not lower the count of clients.
        self._holders = max(self._holders if grant.recovering else 1, grant.holders)
        self._is_contended = grant.contended
        self._due = min(grant.due, WHOLE) / WHOLE
        self._granted_s = now_s
        slight_per_s = self._calls_per_s + _ASKED_EXCESS_PER_S_MAX * self._holders
        asked_per_s_max = min(slight_per_s, ASKED_DEMAND_PER_S_MAX)
        # Under contention, the due share is this client's part of the total demand.
        if grant.contended and 0.0 < self._meter.per_s <= asked_per_s_max * self._due:
            self._asking_until_s = now_s + _ASKING_S
        self._peak = max(self.share, self._peak)
        extra = grant.extra_us / 1e6 * self._calls_per_s
        self._extra = max(self._extra, min(extra, _SPARE_CALLS))
        self._tokens = min(self._tokens + extra, self._capacity)
        is_advanced = self.is_hurried and not self._meter.is_steady
        self._advance_until_s = now_s + limits.QUOTA_REPORT_MS / 1000.0 if is_advanced else 0.0
        self._trusted_until_s = sent_s + limits.QUOTA_LEASE_MS / 1000.0
        self._is_cut_off = False

    def on_left(self) -> None:
        """Forget the share, which the primary has freed."""
        self._held = None
        self._peak = self._due = self._advance_until_s = 0.0
        self._is_cut_off = self._is_contended = False

    def on_failure(self, *, is_final: bool) -> None:
        """Handle a report that failed. The client keeps its last share.

        If the primary rejects reports (`is_final`), the lease on that share ends at once.
        """
        self._is_cut_off = True
        if is_final:
            self._trusted_until_s = 0.0
